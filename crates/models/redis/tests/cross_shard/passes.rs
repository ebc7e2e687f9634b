//! The work of a cross-shard transaction is linear in the keys that it uses: ten times the keys take the same passes, and
//! about ten times the rows. With `--nocapture` the counts are printed.
//!
//! A *pass* runs the transaction on the rows that its coordinator has fetched so far, and is repeated if it misses one.

use bytes::Bytes;
use quorate_model_redis::commands::spec::Find;
use quorate_model_redis::commands::{self, Spec};
use quorate_proto::{Run, Token};

use super::shards::Shards;
use super::{ask, many, parse, run_of, script_of, text_of};
use crate::redis::line;
use crate::scripts::call_with;

const SIZES: [u64; 2] = [4, 40];

/// Enough elements for a collection to have a row for each.
const ELEMENTS: u64 = 140;

/// The commands that make the large value `k#` of a type, each with requests on such values. In those commands, `$` stands
/// for [`ELEMENTS`] numbers, `%` for as many numbers with a member each, and `&` for a long text.
///
/// In a request, `@` stands for the number of keys, and what is in brackets is repeated for each key. A request without
/// brackets is itself repeated, once in a transaction and once in a script.
const CASES: &[(&str, &[&str])] = &[
    (
        "setrange k# 66000 x",
        &[
            "mget [k#]",
            "mset [k# v]",
            "msetnx [new# v]",
            "msetex @ [k# v] ex 100",
            "bitop or to [k#]",
            "del [k#]",
            "unlink [k#]",
            "exists [k#]",
            "touch [k#]",
            "lcs k# none len",
            "rename k# to#",
            "renamenx k# to#",
        ],
    ),
    (
        r#"json.set k# . {"a":"&&&","n":1}"#,
        &[
            "json.mget [k#] .n",
            "json.mset [k# .n 2]",
            "json.numincrby k# .n 1",
        ],
    ),
    (
        "bf.insert k# capacity 9000 items $",
        &["bf.madd k# a b c", "bf.mexists k# 1 2 x"],
    ),
    ("pfadd k# $", &["pfcount [k#]", "pfmerge to [k#]"]),
    ("hset k# %", &["hgetall k#", "hincrby k# new 1", "copy k# to#"]),
    (
        "rpush k# $",
        &[
            "lrange k# 0 9",
            "lmpop @ [k#] left",
            "blmpop 0 @ [k#] left",
            "blpop [k#] 0",
            "brpop [k#] 0",
            "lmove k# to# left right",
            "blmove k# to# left right 0",
            "rpoplpush k# to#",
            "brpoplpush k# to# 0",
            "sort k# store to#",
            "sort_ro k# by nosort limit 0 5 get w*",
        ],
    ),
    (
        "sadd k# $ 1000#",
        &[
            "sunion [k#]",
            "sunionstore to [k#]",
            "sinter [k#]",
            "sinterstore to [k#]",
            "sintercard @ [k#]",
            "sdiff [k#]",
            "sdiffstore to [k#]",
            "zunion @ [k#]",
            "smove k# to# 7",
        ],
    ),
    (
        "zadd k# % 0 own#",
        &[
            "zunion @ [k#]",
            "zunionstore to @ [k#]",
            "zinter @ [k#]",
            "zinterstore to @ [k#]",
            "zintercard @ [k#]",
            "zdiff @ [k#]",
            "zdiffstore to @ [k#]",
            "zmpop @ [k#] min",
            "bzmpop 0 @ [k#] min",
            "bzpopmin [k#] 0",
            "bzpopmax [k#] 0",
            "zrangestore to# k# 0 9",
            "geosearchstore to# k# frommember m1 byradius 1 m",
            "georadius k# -180 -85 100 km store to#",
            "georadiusbymember k# m1 1 m store to#",
        ],
    ),
    (
        "xadd k# 1 f &; xadd k# 2 f &; xgroup create k# g 0",
        &["xread streams [k#] [0]", "xreadgroup group g c streams [k#] [>]"],
    ),
];

/// The numbers of passes and of fetched rows.
type Work = (usize, usize);

fn filled(fill: &str, keys: u64) -> Shards {
    let mut shards = Shards::new();
    for nth in 0..keys {
        let fill = fill
            .replace('#', &nth.to_string())
            .replace('&', &"v".repeat(5000));
        let fill = fill
            .replace('$', &many(ELEMENTS, "#"))
            .replace('%', &many(ELEMENTS, "# m#"));
        ask(&mut shards, &fill);
    }
    shards
}

/// The ways to run a request on so many keys.
fn runs_of(request: &str, keys: u64) -> Vec<Run> {
    if !request.contains('[') {
        let all = Vec::from_iter((0..keys).map(|nth| line(&request.replace('#', &nth.to_string()))));
        return vec![script_of(&all, 1), run_of(all, 1)];
    }
    let request = request.replace('@', &keys.to_string());
    let parts = request.split(['[', ']']).enumerate();
    let text = String::from_iter(parts.map(|(at, part)| {
        if at % 2 == 1 {
            many(keys, part)
        } else {
            part.into()
        }
    }));
    let mut run = parse(&text);
    // A client's node declares the keys.
    let is_key = |word: &[u8]| {
        ["k", "new", "to"]
            .iter()
            .any(|start| word.starts_with(start.as_bytes()))
    };
    run.keys = Vec::from_iter(line(&text).into_iter().filter(|word| is_key(word)));
    vec![run]
}

fn work_of(shards: &mut Shards, run: Run) -> Work {
    let reply = shards.try_run(run.clone());
    assert!(
        !reply.errors().any(|is_error| is_error),
        "{:?}: {}",
        run.commands[0][0],
        text_of(&reply)
    );
    (shards.passes, shards.fetched_rows)
}

#[test]
fn ten_times_the_keys_take_the_same_passes_and_ten_times_the_rows() {
    let mut faults = Vec::new();
    for (fill, requests) in CASES {
        let mut all = SIZES.map(|keys| (filled(fill, keys), keys));
        for request in *requests {
            let [small, large] = all.each_mut().map(|(shards, keys)| {
                Vec::from_iter(
                    runs_of(request, *keys)
                        .into_iter()
                        .map(|run| work_of(shards, run)),
                )
            });
            for (small, large) in small.into_iter().zip(large) {
                let counts = format!("{request}: (passes, rows) are {small:?} and {large:?}");
                println!("{counts}");
                // An answer that is cut within a collection costs a pass. An intersection probes all its sets but one.
                if large.0 > small.0 + 1 || large.1 > 14 * small.1 {
                    faults.push(counts);
                }
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn collections_that_are_read_whole_are_fetched_together() {
    let mut shards = filled("sadd k# $", 2);
    // One pass finds the collections, and the next has their members.
    let (least, _) = work_of(&mut shards, runs_of("smove [k#] none", 2).remove(0));
    for request in ["sinter [k#]", "sunion [k#]", "sdiff [k#]"] {
        let (passes, _) = work_of(&mut shards, runs_of(request, 2).remove(0));
        assert_eq!(passes, least, "{request}");
    }
}

#[test]
fn every_command_on_several_keys_has_a_case() {
    let has_several_keys = |spec: &&Spec| match spec.keys {
        [] => false,
        [only] => !matches!(only.find, Find::Range { last, .. } if last == only.at),
        _ => true,
    };
    let requests = || CASES.iter().flat_map(|(_, requests)| *requests);
    let names = commands::all().filter(has_several_keys).map(|spec| spec.name);
    let missing =
        Vec::from_iter(names.filter(|name| !requests().any(|text| text.split(' ').next() == Some(name))));
    assert!(missing.is_empty(), "CASES lacks {missing:?}");
}

/// Runs a command for a program; `None` if the program is aborted.
type Call<'a> = &'a mut dyn FnMut(&str) -> Option<Vec<Token>>;
type Program = fn(Call<'_>, &[&str]) -> Option<usize>;

/// Scripts whose commands depend on replies, by name. Like many real ones, they fail on a reply that they do not expect.
pub(super) const PROGRAMS: &[(&str, Program)] = &[("sum", sum), ("follow", follow), ("purge", purge)];

fn texts(tokens: Vec<Token>) -> Vec<String> {
    let bulks = tokens.into_iter().filter_map(|token| match token {
        Token::Bulk(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    });
    bulks.collect()
}

/// Runs a command with `args[0]` numbers in place of `#`, and sums up the lengths of the last strings in its replies.
fn sum(call: Call<'_>, args: &[&str]) -> Option<usize> {
    let commands = (0..args[0].parse().unwrap()).map(|nth: usize| args[1].replace('#', &nth.to_string()));
    commands
        .map(|command| Some(texts(call(&command)?).pop()?.len()))
        .sum()
}

/// Runs a command with its last reply in place of `#`, until that is nil or for `args[0]` steps. Counts the steps.
fn follow(call: Call<'_>, args: &[&str]) -> Option<usize> {
    let (mut name, mut steps) = (Some("0".to_owned()), 0);
    while let Some(next) = name.filter(|_| steps < args[0].parse().unwrap()) {
        (name, steps) = (texts(call(&args[1].replace('#', &next))?).pop(), steps + 1);
    }
    Some(steps)
}

/// Deletes the keys that match a pattern, with SCAN. Counts them.
fn purge(call: Call<'_>, args: &[&str]) -> Option<usize> {
    let (mut cursor, mut deleted) = ("0".to_owned(), 0);
    loop {
        let mut page = texts(call(&format!("scan {cursor} match {}", args[0]))?);
        cursor = page.remove(0);
        for key in page {
            deleted += call(&format!("del {key}"))?.len();
        }
        if cursor == "0" {
            return Some(deleted);
        }
    }
}

fn program(words: &[&str]) -> Run {
    let args = Vec::from_iter(words.iter().map(|word| Bytes::from(word.to_string())));
    run_of(vec![call_with(&args).command()], 1)
}

#[test]
fn a_script_that_fails_on_empty_replies_reads_many_collections_in_few_passes() {
    let mut shards = filled("hset k# f &", 200);
    for (is_declared, passes_max) in [(true, [4, 4]), (false, [8, 10])] {
        for (keys, passes_max) in [20, 200].into_iter().zip(passes_max) {
            let mut run = program(&["sum", &keys.to_string(), "hgetall k#"]);
            run.keys = if is_declared {
                line(&many(keys, "k#"))
            } else {
                Vec::new()
            };
            assert_eq!(text_of(&shards.try_run(run)), format!(":{}", keys * 5000));
            let (passes, calls) = (shards.passes, shards.calls as u64);
            assert!(
                passes <= passes_max && calls <= 5 * keys,
                "{keys} keys: {passes} passes, {calls} calls"
            );
        }
    }
}

#[test]
fn a_chain_of_keys_takes_a_trip_a_step_and_linear_work() {
    const STEPS: usize = 1_100;
    for (link, step) in [
        ("set # >", "get #"),
        ("hset node:# id # next > size 7", "hget node:# next"),
    ] {
        let mut shards = Shards::new();
        let links = (0..STEPS).map(|at| {
            line(
                &link
                    .replace('#', &at.to_string())
                    .replace('>', &(at + 1).to_string()),
            )
        });
        shards.run(&[run_of(links.collect(), 1)]);
        // The coordinator runs ahead by an eighth, which is wasted if the script stops before the chain does.
        for (wanted, steps, trips_max) in [(9_999, STEPS + 1, STEPS + 1), (400, 400, 450)] {
            let reply = shards.try_run(program(&["follow", &wanted.to_string(), step]));
            assert_eq!(text_of(&reply), format!(":{steps}"));
            let counts = (shards.trips, shards.passes, shards.calls);
            assert!(
                counts.0 <= trips_max && counts.1 <= 60 && counts.2 <= 12 * steps,
                "{step}: {counts:?}"
            );
        }
    }
}

#[test]
fn shards_leave_out_the_keys_that_do_not_match() {
    let mut shards = Shards::new();
    for database in [0, 1] {
        let select = format!("select {database}");
        ask(
            &mut shards,
            &format!(
                "{select}; mset {} {}",
                many(6000, "other# v"),
                many(100, "wp:# v")
            ),
        );
        let keys = ask(
            &mut shards,
            &format!("{select}; set wp:7x v; del wp:71; keys wp:7?"),
        );
        assert!(
            keys.starts_with("+OK +OK :1 *10 ") && keys.contains("wp:7x") && !keys.contains("wp:71"),
            "{keys}"
        );
        assert!(shards.fetched_rows < 150, "{} rows", shards.fetched_rows);

        let mut run = program(&["purge", "wp:*"]);
        run.commands.insert(0, line(&select));
        assert_eq!(text_of(&shards.try_run(run)), "+OK :100");
        let counts = (shards.passes, shards.fetched_rows);
        assert!(counts.0 <= 7 && counts.1 < 400, "{counts:?}");
    }
}

#[test]
fn one_page_of_a_scan_is_bounded_although_nothing_matches() {
    let mut shards = Shards::new();
    ask(&mut shards, &format!("mset {}", many(3000, "other# v")));
    assert!(!ask(&mut shards, "scan 0 match none count 1").starts_with("*2 0 "));
    assert_eq!(ask(&mut shards, "scan 0 match none count 3000"), "*2 0 *0");
}

#[test]
fn shards_match_the_pattern_of_a_listing() {
    let mut shards = Shards::new();
    ask(&mut shards, &format!("mset {}", many(500, "k# v")));
    assert_eq!(ask(&mut shards, "keys k77"), "*1 k77");
    assert!(shards.fetched_rows < 500);
}
