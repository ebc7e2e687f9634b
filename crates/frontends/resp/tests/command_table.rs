//! Compares every command of the table with a real Redis: how COMMAND describes it, and where it is allowed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_testing::resp::Reply;

use crate::client_support::redis::{Pair, Redis};

fn parse(bytes: &[u8]) -> Reply {
    Reply::read(&mut &bytes[..])
}

fn elements(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::Aggregate(_, elements) => elements,
        Reply::Scalar(_) => &[],
    }
}

/// The names of COMMAND LIST, on our side and on Redis's.
fn listed(pair: &mut Pair) -> [BTreeSet<String>; 2] {
    let request = b"COMMAND LIST\r\n";
    [pair.ask_ours(request), pair.ask_redis(request)].map(|list| parse(&list).texts().into_iter().collect())
}

/// The commands and subcommands that both sides have, without containers.
pub(crate) fn common(pair: &mut Pair) -> Vec<String> {
    let [ours, theirs] = listed(pair);
    let is_container = |name: &String| ours.iter().any(|other| other.starts_with(&format!("{name}|")));
    let common = Vec::from_iter(
        ours.intersection(&theirs)
            .filter(|name| !is_container(name))
            .cloned(),
    );
    assert!(common.len() > 300, "{common:?}");
    common
}

/// The entry of a command in COMMAND INFO, on our side and on Redis's.
fn entries(pair: &mut Pair, name: &str) -> [Vec<Reply>; 2] {
    let request = format!("COMMAND INFO {name}\r\n").into_bytes();
    [pair.ask_ours(&request), pair.ask_redis(&request)]
        .map(|info| elements(&elements(&parse(&info))[0]).to_vec())
}

#[test]
#[ignore = "needs redis-server"]
fn the_page_lists_the_unsupported_commands() {
    let redis = Redis::start();
    let [ours, theirs] = listed(&mut Pair::new(&redis));
    let missing = theirs.difference(&ours).filter(|name| !name.contains('|'));
    let missing = BTreeSet::from_iter(missing.map(|name| name.to_uppercase()));
    let row = format!("| unsupported | {} |\n", Vec::from_iter(missing).join(" "));
    let page = include_str!("../../../../docs/commands.md");
    assert!(page.contains(&row), "docs/commands.md lacks\n{row}");
}

/// Cluster clients route by the positions of keys, and choose replicas by the flags.
#[test]
#[ignore = "needs redis-server"]
fn command_info_is_that_of_redis() {
    let redis = Redis::start();
    let mut differences = Vec::new();
    for protocol in ["HELLO 2", "HELLO 3"] {
        let mut pair = Pair::new(&redis);
        pair.lines(protocol);
        for name in common(&mut pair) {
            let [ours, theirs] = entries(&mut pair, &name);
            for (at, (ours, theirs)) in ours.iter().zip(&theirs).enumerate().filter(|(_, (a, b))| a != b) {
                // Stored ACL rules fix the categories as those of Redis 7.0, where waiting for replicas is not blocking.
                let is_excused = name.starts_with("wait") && matches!(at, 2 | 6);
                if !is_excused {
                    differences.push(format!(
                        "{name} {at}: {:?}, but Redis {:?}",
                        ours.texts(),
                        theirs.texts()
                    ));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// A field of a map in RESP2.
fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let pair = elements(map).chunks(2).find(|pair| pair[0].texts() == [name])?;
    Some(&pair[1])
}

/// The grammar of the arguments in COMMAND DOCS, without their names. Alternatives and options are sorted.
fn grammar(docs: &Reply) -> Vec<String> {
    let describe = |argument: &Reply| {
        let [kind, token, flags] = ["type", "token", "flags"]
            .map(|name| field(argument, name).map_or_else(String::new, |of| of.texts().join(",")));
        let mut inner = grammar(argument);
        if kind == "oneof" {
            inner.sort();
        }
        format!("{token}:{kind}:{flags}({})", inner.join(" "))
    };
    field(docs, "arguments")
        .map_or(&[][..], elements)
        .iter()
        .map(describe)
        .collect()
}

/// Commands whose arguments Redis groups or types in another way. Only their keywords are compared.
const REGROUPED: [&str; 8] = [
    "client|kill",
    "delex",
    "georadius",
    "georadiusbymember",
    "set",
    "xadd",
    "xinfo|stream",
    "xtrim",
];

/// Keywords of Redis that Quorate does not document: an old name, and options that it lacks.
const UNDOCUMENTED: [&str; 3] = ["SLAVE", "IDMP", "IDMPAUTO"];

fn keywords(grammar: &str) -> BTreeSet<&str> {
    let words = grammar.split([':', ' ', '(', ')']);
    words
        .filter(|word| word.starts_with(char::is_uppercase) && !UNDOCUMENTED.contains(word))
        .collect()
}

/// redis-cli makes `help set` and its hints from them.
#[test]
#[ignore = "needs redis-server"]
fn arguments_are_those_of_redis() {
    let redis = Redis::start();
    let mut pair = Pair::new(&redis);
    let mut differences = BTreeMap::new();
    for name in common(&mut pair) {
        let request = format!("COMMAND DOCS {name}\r\n").into_bytes();
        let [ours, theirs] = [pair.ask_ours(&request), pair.ask_redis(&request)];
        let [ours, theirs] = [ours, theirs].map(|docs| grammar(&elements(&parse(&docs))[1]).join(" "));
        let is_regrouped = REGROUPED.contains(&name.as_str());
        if ours != theirs && !(is_regrouped && keywords(&ours) == keywords(&theirs)) {
            differences.insert(name, (ours, theirs));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Each command is sent with as many arguments as it needs, so most fail when they run. What counts is that both sides
/// queue it, and that EXEC has an element for it.
#[test]
#[ignore = "needs redis-server"]
fn what_redis_allows_in_a_transaction_is_allowed() {
    let redis = Redis::start();
    let mut pair = Pair::new(&redis);
    // The test's store has no interpreter. The tests of whole nodes run scripts in transactions.
    let is_script = |name: &str| {
        name.starts_with("eval")
            || name.starts_with("fcall")
            || name.starts_with("function|")
            || name.starts_with("script|")
    };
    for name in common(&mut pair) {
        // These are never queued, and DEBUG is off on both sides.
        if matches!(&*name, "exec" | "discard" | "quit" | "reset" | "debug") {
            continue;
        }
        let arity: i64 = entries(&mut pair, &name)[1][1].texts()[0].parse().unwrap();
        let mut words = Vec::from_iter(name.split('|'));
        words.resize(arity.unsigned_abs() as usize, "x");
        let last = if name == "auth" { "CLIENT ID" } else { "GET k" };
        let queued = format!("MULTI\r\nSET k 1\r\n{}\r\n{last}\r\n", words.join(" "));
        pair.compare(
            &format!("queued {name}"),
            format!("{queued}DISCARD\r\n").as_bytes(),
        );
        if is_script(&name) || matches!(&*name, "multi" | "watch") {
            continue;
        }
        pair.ask_ours(queued.as_bytes());
        let reply = pair.ask_ours(b"EXEC\r\n");
        let rest = &mut &reply[..];
        let array = Reply::read(rest);
        assert!(
            elements(&array).len() == 3 && rest.is_empty(),
            "{name}: {}",
            reply.escape_ascii()
        );
        pair.ask_ours(b"RESET\r\n");
    }
    pair.finish();
}
