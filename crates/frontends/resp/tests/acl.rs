//! ACL users and rules: compared with a real Redis, checked for the commands that Redis lacks, and fuzzed before a
//! login.
//!
//! `QUORATE_ACL_USERS` sets how many random users are compared, `QUORATE_FUZZ_SECONDS` how long the fuzzing lasts, and
//! `QUORATE_SEED` the seed.

use std::time::Instant;

use quorate_store::Standing;
use quorate_testing::resp::encode;
use quorate_testing::setting;

use crate::client_support::redis::{Pair, Redis};
use crate::client_support::{FakeStore, Harness, Random, view};

/// An administrator's connection and a client's, to both servers.
struct Scene {
    pairs: [Pair; 2],
    compared: usize,
    differences: Vec<String>,
}

const ADMIN: usize = 0;
const CLIENT: usize = 1;

impl Scene {
    fn new(redis: &Redis) -> Self {
        Self {
            pairs: [Pair::new(redis), Pair::new(redis)],
            compared: 0,
            differences: Vec::new(),
        }
    }

    /// Returns our reply.
    fn ask(&mut self, who: usize, line: &str) -> String {
        let (pair, request) = (&mut self.pairs[who], format!("{line}\r\n"));
        let ours = String::from_utf8(pair.ask_ours(request.as_bytes())).unwrap();
        let theirs = String::from_utf8(pair.ask_redis_alone(request.as_bytes())).unwrap();
        self.compared += 1;
        if comparable(line, &ours) != comparable(line, &theirs) {
            self.differences
                .push(format!("{line}\n   ours: {ours:?}\n  redis: {theirs:?}"));
        }
        let [own, other] = self.pairs.get_disjoint_mut([who, 1 - who]).unwrap();
        other.ours.follow(&own.ours);
        ours
    }

    fn finish(self) {
        let shown = &self.differences[..self.differences.len().min(30)];
        assert!(
            shown.is_empty(),
            "{} differ:\n{}",
            self.differences.len(),
            shown.join("\n")
        );
        println!("{} replies are alike", self.compared);
    }
}

/// The reply itself, but listings without hashes and without the rules for commands. Redis lists those as they were
/// given, and Quorate describes their result; `random_rules_judge_random_commands_as_in_redis` checks its meaning.
fn comparable(line: &str, reply: &str) -> Vec<String> {
    let mut lines: Vec<String> = reply.split("\r\n").map(str::to_owned).collect();
    // Redis goes on with advice about a setting that we do not have.
    let refused = "-ERR DEBUG command not allowed";
    if reply.starts_with(refused) {
        lines[0].truncate(refused.len());
    }
    // The catalog of ACL is that of Redis 7.0.
    if line.starts_with("ACL CAT") && reply.starts_with('*') {
        let catalog = ["fast", "slow"]
            .map(|category| quorate_acl::commands_in(category).unwrap())
            .concat();
        lines.retain(|name| {
            catalog.contains(&name.as_str()) || quorate_acl::CATEGORIES.contains(&name.as_str())
        });
        lines.retain(|name| !RECATEGORIZED.contains(&name.as_str()));
        lines.sort();
    }
    if line.starts_with("ACL LIST") || line.starts_with("ACL GETUSER") {
        lines.retain(|line| !line.starts_with('$') || line == "$-1");
        for line in &mut lines {
            let spaced = line.replace(')', " )");
            let mut words: Vec<&str> = spaced
                .split(' ')
                .map(|word| match word.len() {
                    64 => "<hidden>",
                    65 => "#<hidden>",
                    _ => word,
                })
                .collect();
            words.retain(|word| !word.starts_with(['+', '-']));
            *line = words.join(" ");
        }
    }
    lines
}

/// Commands that Redis has put into other categories since 7.0. Stored rules depend on the categories, so ours stay.
const RECATEGORIZED: [&str; 1] = ["wait"];

/// Lines that begin with `>` are the client's.
const TABLE: &str = r#"
    ACL
    ACL nope
    ACL LIST
    ACL USERS x
    ACL WHOAMI
    ACL CAT
    ACL CAT nope
    ACL CAT a b
    ACL GETUSER default
    ACL GETUSER nobody
    ACL GENPASS 0
    ACL GENPASS 4097
    ACL GENPASS x
    ACL GENPASS 1 2
    ACL LOG x
    ACL LOG 1 2
    ACL LOG RESET
    ACL LOG -1
    ACL SETUSER "a b"
    ACL SETUSER u
    ACL SETUSER u "" ON >one >two >one
    ACL SETUSER u <three
    ACL SETUSER u #abc
    ACL SETUSER u #8B5B9DB0C13DB24256C829AA364AA90C6D2EBA318B9232A4AB9313B954D3555F
    ACL SETUSER u #8b5b9db0c13db24256c829aa364aa90c6d2eba318b9232a4ab9313b954d3555f <one
    ACL SETUSER u nope
    ACL SETUSER u +nope
    ACL SETUSER u +@nope
    ACL SETUSER u +config|nope
    ACL SETUSER u +config|get|x
    ACL SETUSER u +select|
    ACL SETUSER u -select|0
    ACL SETUSER u ~* ~a
    ACL SETUSER u &* &a
    ACL SETUSER u "~a b"
    ACL SETUSER u %X~a
    ACL SETUSER u %RR~a
    ACL SETUSER u (+get ~a
    ACL SETUSER u (+get on)
    ACL SETUSER u ((+get))
    ACL SETUSER u () "(+set ~s)" +get +sort +select|0 +@transaction +acl|whoami %R~r* %W~w* ~b* &news.*
    ACL LIST
    ACL GETUSER u
    ACL DRYRUN nobody get a
    ACL DRYRUN u nope
    ACL DRYRUN u get
    ACL DRYRUN u config nope
    ACL DRYRUN u publish a b
    > AUTH u one
    > AUTH nobody one
    > AUTH two
    > AUTH u two
    > AUTH u three
    > ACL WHOAMI
    > PING
    > CONFIG GET x
    > GET r
    > GET w
    > SET s 1
    > SET b 1
    > SELECT 0
    > SELECT 1
    > SORT b BY nosort
    > SORT b BY x*
    > SORT b LIMIT 0 1 GET #
    > SORT b STORE r
    > MULTI
    > GET w
    > GET r
    > EXEC
    ACL SETUSER u off -exec
    > GET r
    > MULTI
    > EXEC
    > AUTH u two
    ACL SETUSER u on !8b5b9db0c13db24256c829aa364aa90c6d2eba318b9232a4ab9313b954d3555f
    > AUTH u three
    CONFIG SET requirepass word
    > RESET
    > GET a
    > GET
    > nope
    > MULTI
    > EXEC
    > HELLO 3
    > HELLO 3 AUTH u wrong
    > AUTH wrong
    > AUTH word
    > HELLO 2 AUTH u two SETNAME me
    > ACL WHOAMI
    > AUTH default word
    CONFIG SET requirepass ""
    ACL DELUSER u default
    ACL DELUSER u u nobody
    ACL USERS
"#;

#[test]
#[ignore = "needs redis-server"]
fn the_table_is_answered_as_by_redis() {
    let redis = Redis::start();
    let mut scene = Scene::new(&redis);
    for hello in ["HELLO 2", "HELLO 3"] {
        scene.ask(ADMIN, hello);
        for line in TABLE.trim().lines().map(str::trim) {
            scene.ask(usize::from(line.starts_with('>')), line.trim_start_matches("> "));
        }
    }
    for category in quorate_acl::CATEGORIES {
        scene.ask(ADMIN, &format!("ACL CAT {category}"));
    }
    scene.finish();
}

fn pick<'a>(random: &mut Random, words: &'a str) -> &'a str {
    let words: Vec<&str> = words.split(' ').collect();
    words[random.below(words.len())]
}

fn random_rules(random: &mut Random, commands: &str) -> String {
    let rule = |random: &mut Random| {
        let (sign, pattern) = (pick(random, "+ + -"), pick(random, "a* b? [ab]1 c a1 *1 ?"));
        match random.below(12) {
            0..=2 => format!("{sign}@{}", quorate_acl::CATEGORIES[random.below(21)]),
            3 | 4 => format!("{sign}{}", pick(random, commands)),
            5..=8 => format!("{}{pattern}", pick(random, "~ ~ %R~ %W~ %rw~ &")),
            9 => "+@all".to_owned(),
            _ => pick(
                random,
                "allkeys resetkeys &* resetchannels nocommands +select|1 +get|a1 %R~* %W~*",
            )
            .to_owned(),
        }
    };
    (0..=random.below(7))
        .map(|_| rule(random))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Commands whose keys or rights depend on their arguments. `K` is a key.
const SHAPED: &str = "set,K,v,get set,K,get bitfield,K,get,u8,0 bitfield,K,overflow,sat,set,u8,0,1 bitfield,K,get,u8 \
    sort,K,store,K zunionstore,K,2,K,K zinter,2,K,K lmpop,2,K,K,left sintercard,1,K,limit,1 mset,K,K,K,K \
    georadius,K,0,0,1,m,store,K georadiusbymember,K,x,1,m,storedist,K publish,K,K spublish,K,K subscribe,K,K psubscribe,a*";

#[test]
#[ignore = "needs redis-server"]
fn random_rules_judge_random_commands_as_in_redis() {
    let redis = Redis::start();
    let mut scene = Scene::new(&redis);
    let mut random = Random(setting("QUORATE_SEED", 1) * 2 + 1);
    let known = ["fast", "slow"]
        .map(|category| quorate_acl::commands_in(category).unwrap())
        .concat();
    let listed = String::from_utf8(scene.pairs[ADMIN].ask_ours(b"COMMAND LIST\r\n")).unwrap();
    let ours = listed
        .lines()
        .filter(|name| known.contains(name) && !RECATEGORIZED.contains(name))
        .collect::<Vec<_>>()
        .join(" ");
    let (known, mut refused) = (known.join(" "), 0);
    scene.ask(ADMIN, "ACL SETUSER u on nopass");
    scene.ask(CLIENT, "AUTH u x");
    for _ in 0..setting("QUORATE_ACL_USERS", 500) {
        let begin = pick(
            &mut random,
            "reset reset clearselectors >a <a nopass on skip-sanitize-payload",
        );
        let mut rules = format!("{begin} {}", random_rules(&mut random, &known));
        if random.below(3) == 0 {
            rules += &format!(" ({})", random_rules(&mut random, &known));
        }
        scene.ask(ADMIN, &format!("ACL SETUSER u {rules}"));
        let listing = scene.ask(ADMIN, "ACL GETUSER u");
        // If our description of the commands is right, giving it to Redis changes nothing.
        if random.below(2) == 0 {
            let described = listing
                .lines()
                .skip_while(|line| *line != "commands")
                .nth(2)
                .unwrap();
            scene.pairs[ADMIN].ask_redis(format!("ACL SETUSER u {described}\r\n").as_bytes());
        }
        scene.ask(ADMIN, "ACL LIST");
        for _ in 0..40 {
            let shape = match random.below(4) {
                0 => pick(&mut random, SHAPED).to_owned(),
                _ => pick(&mut random, &ours).replace('|', ",") + &",K".repeat(random.below(5)),
            };
            let words = shape.split(',').map(|word| {
                if word == "K" {
                    pick(&mut random, "a1 a2 b1 c d2")
                } else {
                    word
                }
            });
            let command = words.collect::<Vec<_>>().join(" ");
            let is_refused = scene
                .ask(ADMIN, &format!("ACL DRYRUN u {command}"))
                .starts_with('$');
            if is_refused && !command.contains("publish") && !command.contains("subscribe") {
                refused += 1;
                assert!(scene.ask(CLIENT, &command).starts_with('-'), "{command}");
            }
        }
    }
    assert!(refused > 0);
    println!("{refused} commands were refused");
    scene.finish();
}

/// An administrator, and a client that is logged in as a user with these rules.
fn logged_in(rules: &str) -> (Harness, Harness, FakeStore) {
    let view = view(&[0]);
    let mut store = FakeStore::new(view.routes.clone());
    let [mut admin, mut client] = [1, 2].map(|id| Harness::new(view.clone(), id));
    assert_eq!(
        admin.ask(&mut store, &format!("ACL SETUSER u on >the-password {rules}")),
        "+OK\r\n"
    );
    client.follow(&admin);
    assert_eq!(client.ask(&mut store, "AUTH u the-password"), "+OK\r\n");
    (admin, client, store)
}

#[test]
fn commands_that_redis_lacks_are_no_way_around_the_rules() {
    let id = "0".repeat(32);
    for (rules, command, is_allowed) in [
        ("+set ~a", "ONCE ID 1 SET a 1", true),
        ("+set ~a", "ONCE OPEN", true),
        ("+set ~a", "ONCE ID 1 SET b 1", false),
        ("+set ~a", "ONCE ID 2 ACK 1 DEL a", false),
        ("+set %W~a", "ONCE STATUS ID 1 a", false),
        ("+sentinel|masters", "SENTINEL MASTERS", true),
        ("+sentinel|masters", "SENTINEL myid", false),
        ("+cluster|slots", "SENTINEL myid", true),
        ("+@all -sentinel", "SENTINEL myid", false),
        ("+@admin", "SENTINEL failover x", true),
        ("+sentinel|failover", "SENTINEL failover x", true),
        ("+sentinel", "SENTINEL failover x", false),
        ("+@all -@admin", "SENTINEL failover x", false),
        ("+@all -sentinel", "SENTINEL failover x", false),
        ("+sentinel|failover -sentinel", "SENTINEL failover x", false),
        ("+watch ~a", "WATCHMARK a", true),
        ("+watch ~a", "WATCHMARK b", false),
        ("+@all -watch ~a", "WATCHMARK a", false),
        ("+watch ~a", "IFUNCHANGED a 0 b 0", false),
        ("+@string ~a", "CAS a 1 2", true),
        ("+@all -cas ~a", "CAS a 1 2", false),
        ("+cas -@write ~a", "CAS a 1 2", false),
        ("+@all %W~a", "CAS a 1 2", false),
        ("+@hash ~a", "HGETDEL a FIELDS 1 f", true),
        ("+@write ~a", "HGETDEL a FIELDS 1 f", true),
        ("+hgetdel ~a", "HGETDEL a FIELDS 1 f", true),
        ("-hgetdel +@fast ~a", "HGETDEL a FIELDS 1 f", true),
        ("+@read ~a", "HGETDEL a FIELDS 1 f", false),
        ("+hdel ~a", "HGETDEL a FIELDS 1 f", false),
        ("+@all -@write ~a", "HGETDEL a FIELDS 1 f", false),
        ("+@all -hdel ~a", "HGETDEL a FIELDS 1 f", false),
        ("+@all -hgetdel ~*", "HGETDEL a FIELDS 1 f", false),
        ("+hgetdel -@hash ~a", "HGETDEL a FIELDS 1 f", false),
        ("+@all %W~a", "HGETDEL a FIELDS 1 f", false),
        ("+@json ~a", "JSON.SET a $ 1", true),
        ("+@json ~a", "BF.ADD a 1", false),
        ("+@bloom ~a", "BF.ADD a 1", true),
        ("+@read ~a", "JSON.GET a", true),
        ("+@read ~a", "JSON.DEL a", false),
        ("+@string +@hash ~a", "JSON.GET a", false),
        ("+@all -@dangerous ~a", "JSON.SET a $ 1", true),
        ("+@all -@write +set ~a", "JSON.SET a $ 1", false),
        ("+@all -@json ~a", "JSON.GET a", false),
        ("+@all -json.debug ~a", "JSON.DEBUG MEMORY a", false),
        ("+@json -@write ~a", "JSON.DEL a", false),
        ("+@json +@read -@stream ~a", "JSON.GET a", true),
        ("+@json ~a", "JSON.MGET a b $", false),
        ("+@json ~a", "JSON.MSET a $ 1 b $ 1", false),
        ("+@all -@scripting ~a", "SCRIPT SHOW x", false),
        ("+set ~a", "SET a 1 IFEQ 2", true),
        ("+set %W~a", "SET a 1 IFEQ 2", false),
        ("+@string %W~a", "DELEX a", true),
        ("+@string %W~a", "DELEX a IFEQ 2", false),
        ("+@read ~a", "DIGEST a", true),
        ("", "QUORATE MODE cluster", true),
        ("", "QUORATE MODE single", false),
        ("+@connection", "QUORATE store drain 1", false),
        ("+@all -@admin", "QUORATE SPLIT 1", false),
        ("+@all -@admin", "QUORATE TOKEN 1", false),
        ("+@all -@admin", "QUORATE MAP", true),
        ("+@all -@dangerous", "QUORATE MAP", false),
        ("+quorate -quorate|split", "QUORATE SPLIT 1", false),
        ("+quorate -quorate|split", "QUORATE STORE DRAIN 1", true),
    ] {
        let (_, mut client, _) = logged_in(rules);
        client.line(&command.replace("ID", &id));
        assert_eq!(
            !client.output().starts_with("-NOPERM"),
            is_allowed,
            "{rules}: {command}"
        );
        assert!(is_allowed || client.take().is_empty());
    }
}

#[test]
fn a_transaction_is_judged_again_if_the_rules_have_changed() {
    let (mut admin, mut client, mut store) = logged_in("+@all ~*");
    for (rule, reply) in [("-get", "*1\r\n:1"), ("-incr", "-EXECABORT")] {
        client.ask(&mut store, "MULTI\r\nINCR a");
        admin.line(&format!("ACL SETUSER u {rule}"));
        client.follow(&admin);
        assert!(client.ask(&mut store, "EXEC").starts_with(reply));
    }
}

#[test]
fn commands_wait_while_the_users_are_in_doubt() {
    for (change, standing, reply) in [
        ("PING", Standing::Current, ":1\r\n"),
        ("ACL SETUSER u -incr", Standing::Current, "-NOPERM"),
        ("PING", Standing::CutOff, "-NOTAPPLIED"),
        (
            "ACL DELUSER u\r\nACL SETUSER u on nopass +@all ~*",
            Standing::Current,
            "",
        ),
    ] {
        let (mut admin, mut client, mut store) = logged_in("+@all ~*");
        client.view.access.standing = Standing::InDoubt;
        assert_eq!(client.ask(&mut store, "INCR a"), "");
        admin.line(change);
        admin.view.access.standing = standing;
        client.follow(&admin);
        client.settle(&mut store);
        let output = client.output();
        assert!(output.starts_with(reply), "{change}: {output}");
        assert_eq!(
            [output.is_empty(), client.session.closing()],
            [reply.is_empty(); 2]
        );
    }
}

#[test]
fn fuzz_nothing_runs_and_little_is_held_before_a_login() {
    const WORDS: &str = "AUTH auth HELLO HELLO 2 3 SETNAME RESET default u the-passwor MULTI EXEC GET SET ONCE ACL SETUSER \
                         nopass QUORATE MODE INFO \" '\\x ";
    const HEADS: &str =
        "*11\r\n *10\r\n *-1\r\n *0\r\n $16384\r\n $16385\r\n *1\r\n$536870912\r\n *2147483647\r\n \r \n";
    let (mut admin, ..) = logged_in("+@all ~*");
    admin.line("CONFIG SET requirepass another-password");
    let (began, seconds, first) = (
        Instant::now(),
        setting("QUORATE_FUZZ_SECONDS", 0),
        setting("QUORATE_SEED", 1),
    );
    let mut seed = first;
    while seed < first + 3000 || began.elapsed().as_secs() < seconds {
        let (mut random, mut anonymous) = (
            Random(quorate_random::scatter(seed) | 1),
            Harness::new(admin.view.clone(), 3),
        );
        for _ in 0..30 {
            let words: Vec<&[u8]> = (0..=random.below(6))
                .map(|_| pick(&mut random, WORDS).as_bytes())
                .collect();
            let mut bytes = match random.below(40) {
                0 => vec![random.below(256) as u8; random.below(70_000)],
                1 | 2 => pick(&mut random, HEADS).into(),
                3..10 => [&words.join(&b' ')[..], b"\r\n"].concat(),
                _ => encode(&words),
            };
            let at = random.below(bytes.len() * 8 + 1);
            bytes
                .get_mut(at)
                .into_iter()
                .for_each(|byte| *byte = random.below(256) as u8);
            let (front, back) = bytes.split_at(random.below(bytes.len() + 1));
            for piece in [front, back] {
                if anonymous.session.wants_input(0) {
                    anonymous.send(piece);
                }
            }
            assert!(anonymous.session.held() < 300 << 10, "seed {seed}");
            assert!(
                !anonymous.session.is_logged_in()
                    && anonymous.take().is_empty()
                    && anonymous.node_commands.is_empty(),
                "seed {seed}"
            );
            let output = anonymous.output();
            assert!(
                output
                    .lines()
                    .all(|line| line.starts_with('-') || line == "+RESET"),
                "seed {seed}: {output}"
            );
        }
        seed += 1;
    }
    println!("{} connections", seed - first);
}
