//! Which requests a connection (`ClientSession`) sends to the store, and in which order, for commands and pipelines
//! that span several slots (section Q of `docs/internals/rules.md`).
//!
//! The *coordinator* runs commands over several shards. Pipelined commands are *gathered* when they are sent as the
//! *steps* of one request.

use std::collections::BTreeSet;

use quorate_model_redis::commands::Spec;
use quorate_model_redis::commands::spec::PipelineRole;
use quorate_model_redis::scripts::gathered;
use quorate_model_redis::{commands, slot_of};
use quorate_proto::{
    Answer, CLUSTER_VERSION_MAX, COORDINATOR_SLOT, CoordinatorReason, ForwardBody, Op, Query, Reply,
    UnknownReason, Work,
};
use quorate_resp::PipelineOrder;
use quorate_store::{ClientOutcome, ClientRequest, Refusal, RouteMode, Target};

use crate::client_support::{FakeStore, Harness, view};

const OK: ClientOutcome = ClientOutcome::Done(Answer::Ok);
/// The outcome of a script that has left its slot: it has used a key that it did not declare.
const LEFT: ClientOutcome =
    ClientOutcome::NotApplied(Refusal::NeedsCoordinator(CoordinatorReason::UndeclaredData));

/// A session that expects short replies, and has the scripts `x` and `y`.
fn session(order: PipelineOrder) -> Harness {
    let mut node = Harness::new(view(&[0, 8192]), 1);
    (node.view.cluster_version, node.view.config.pipeline_order) = (CLUSTER_VERSION_MAX, order);
    for text in ["x", "y"].repeat(8) {
        node.line(&format!("EVAL {text} 0"));
        while let Some(request) = node.take().pop() {
            let found = Reply::of(|reply| reply.bulk(text.as_bytes()));
            node.complete(&request, ClientOutcome::Done(Answer::Reply(found)));
        }
    }
    node.output();
    node
}

/// Runs the test that the seed selects, for mutation testing.
#[allow(dead_code, reason = "only that search calls it")]
pub(crate) fn run(seed: u64) {
    let cases = [
        a_pipeline_waits_where_its_order_asks_for_it,
        every_write_keeps_the_order_that_it_declares,
        only_a_script_that_shows_its_keys_is_overtaken,
        work_is_not_announced_behind_a_write_that_failed,
        requests_that_would_wait_for_each_other_are_gathered,
        the_full_order_waits_only_between_shards_and_after_reads,
        steps_wait_for_a_write_that_has_passed_them,
        steps_that_have_not_run_are_sent_again,
        a_script_that_leaves_its_slot_is_sent_on_with_those_behind_it,
        mget_is_a_transaction_if_a_key_changes_between_its_looks,
    ];
    cases[seed as usize % cases.len()]();
}

#[track_caller]
fn expect_sent(sent: &str, expected: &str) {
    assert!(
        sent == expected,
        "requests are sent in their order: {sent:?}, not {expected:?}"
    );
}

fn send(node: &mut Harness, pipeline: &str) {
    node.line(&pipeline.replace("; ", "\r\n"));
}

/// The number of steps, if this is a gathered pipeline.
fn steps(request: &ClientRequest) -> usize {
    match &request.body {
        ForwardBody::Write(Op::CrossShard(cross_shard))
        | ForwardBody::Read(Query::CrossShard(cross_shard)) => match &cross_shard.work {
            Work::Run { run, .. } => gathered::steps(run).count(),
            _ => 0,
        },
        ForwardBody::Write(op) => op.commands().map_or(0, |(_, run)| gathered::steps(run).count()),
        _ => 0,
    }
}

/// The answer to a gathered pipeline of which `count` steps have run and changed these keys.
fn ran(count: usize, changed: &[&str]) -> ClientOutcome {
    ClientOutcome::Done(Answer::Reply(Reply::of(|reply| {
        reply.array(1 + count);
        reply.array(changed.len());
        changed.iter().for_each(|key| reply.bulk(key.as_bytes()));
        (0..count).for_each(|_| reply.ok());
    })))
}

fn succeed(request: &ClientRequest) -> ClientOutcome {
    match steps(request) {
        0 => OK,
        count => ran(count, &[]),
    }
}

/// For each request the key that has its slot, or `*` for the coordinator; and the number of steps if it is gathered.
fn shown(requests: &[ClientRequest]) -> String {
    let name = |request: &ClientRequest| {
        let mut keys = (b'a'..=b'z')
            .map(|key| (slot_of(&[key]), key))
            .chain([(COORDINATOR_SLOT, b'*')]);
        let found = keys.find(|(slot, _)| request.target == Target::Slot(*slot));
        let key = found.map_or('?', |(_, key)| key.into());
        match steps(request) {
            0 => key.to_string(),
            count => format!("{key}{count}"),
        }
    };
    requests.iter().map(name).collect()
}

/// Answers all that is under way, again and again. Returns what was under way together.
fn waves(node: &mut Harness, mut outcome: impl FnMut(&ClientRequest) -> ClientOutcome) -> String {
    let mut waves = Vec::new();
    while let requests @ [_, ..] = &node.take()[..] {
        waves.push(shown(requests));
        requests
            .iter()
            .for_each(|request| node.complete(request, outcome(request)));
    }
    waves.join(" ")
}

#[cfg_attr(test, test)]
fn a_pipeline_waits_where_its_order_asks_for_it() {
    for (pipeline, expected) in [
        ("SET a 1; SET b 1; GET c", ["abc", "abc", "a bc"]),
        (
            "HSET a f 1; LPUSH q a; HSET b f 1; LPUSH q b",
            ["aqbq", "ab qq", "a *3"],
        ),
        ("SET a 1; ZADD q 1 a; ZCARD q; GET b", ["aqqb", "ab qq", "a qq b"]),
        (
            "GET a; LPUSH b 1; LPUSH c 1; SADD d 1",
            ["abcd", "abc d", "a bc d"],
        ),
        ("SET a 1; LPUSH a 1; LPUSH b 1", ["aab", "aa b", "aa b"]),
        ("SET a 1; MULTI; SET b 1; EXEC", ["ab", "a b", "a b"]),
        (
            "EVAL x 1 a; EVAL x 1 a; EVAL x 1 b; GET c",
            ["aabc", "*3 c", "*3 c"],
        ),
        ("SET a 1; EVAL x 1 a; GET a", ["aaa", "aa a", "a a a"]),
        (
            "SET a 1; PUBLISH news 1; SET b 1; PUBLISH news 2",
            ["ab ??", "ab ??", "a *3"],
        ),
        (
            "GET a; RENAME a b; RENAME b c; GET c",
            ["a ** c", "a ** c", "a ** c"],
        ),
        (
            "RENAME c d; EVAL x 2 a b; EVAL x 2 a c; EVAL x 2 b c",
            ["****", "*4", "*4"],
        ),
    ] {
        let orders = [PipelineOrder::Slot, PipelineOrder::Work, PipelineOrder::Full];
        for (order, expected) in orders.into_iter().zip(expected) {
            let mut node = session(order);
            send(&mut node, pipeline);
            expect_sent(&waves(&mut node, succeed), expected);
            assert!(node.session.has_answered());
        }
    }
}

#[cfg_attr(test, test)]
fn requests_that_would_wait_for_each_other_are_gathered() {
    for (pipeline, expected) in [
        ("EVAL x 1 a; EVAL x 1 a", "a2"),
        ("EVAL x 1 a; EVAL x 1 b", "a b"),
        ("EVAL x 1 a; EVAL x 1 b; EVAL x 1 c", "*3"),
        ("EVAL x 1 a; TTL b; SETNX c 1; EVAL x 1 d; GET e; GET f", "*4 ef"),
        ("GET a; SET b 1; EVAL x 1 a; EVAL x 1 b; EVAL x 1 c", "ab *3"),
        ("SADD a 1; LPUSH b 1; SET e 1; SADD c 1; LPUSH d 1", "ae *3"),
        ("SADD a 1; LPUSH b 1; GET e; SADD c 1; LPUSH d 1", "ae b c d"),
        ("HSET a f 1; LPUSH q a; HSET b f 1; LPUSH q b", "ab qq"),
        ("EVAL x 2 a b; EVAL x 2 b c", "*2"),
        ("EVAL x 1 a; EVAL x 1 a; BLPOP a 0", "a2 a a"),
        ("GET a; SET b 1; GET c; SET d 1", "abcd"),
        (
            "GET a; SET a 1; GET a; SET a 1; GET a; SET a 1; GET a",
            "aaa a3 a",
        ),
    ] {
        let mut node = session(PipelineOrder::Work);
        send(&mut node, pipeline);
        expect_sent(&waves(&mut node, succeed), expected);
        assert_eq!(
            node.output().lines().count(),
            pipeline.split(';').count(),
            "{pipeline}"
        );
    }
}

/// The keys `b`, `c` and `f` are in one shard, and `a`, `d` and `e` in the other.
#[cfg_attr(test, test)]
fn the_full_order_waits_only_between_shards_and_after_reads() {
    let many_reads = ["GET a; GET b"; 9].join("; ");
    for (pipeline, expected) in [
        ("SET b 1; INCR c; HSET f x 1; GET c; HGETALL f", "bcfcf"),
        ("SET a 1; SET b 1; SET c 1", "a bc"),
        ("GET a; GET b; GET d", "a b d"),
        ("SET a 1; SET b 1; SET d 1; SET c 1", "a *3"),
        ("SET b 1; GET c; SET f 1; GET b; SET c 1", "bc *3"),
        ("HSET b x 1; LPUSH c b", "b c"),
        ("GET b; MSET c 1; MSET f 1", "bcf"),
        ("SET b 1; QUORATE MODE cluster; SET b 2", "b b"),
        ("QUORATE READS stale; GET a; GET b; SET b 1", "ab b"),
        ("SET d 1; QUORATE ORDER slot; SET a 1; SET b 1", "d ab"),
        ("QUORATE ORDER slot; SET d 1; RESET; SET a 1; SET b 1", "d a b"),
        (&many_reads, "a *17"),
    ] {
        let mut node = session(PipelineOrder::Full);
        send(&mut node, pipeline);
        expect_sent(&waves(&mut node, succeed), expected);
        assert!(node.session.has_answered(), "{pipeline}");
    }

    // The first write of the next pipeline is gathered too, until that saves nothing.
    let mut node = session(PipelineOrder::Full);
    for (pipeline, expected) in [
        ("SET a 1; SET b 1; SET d 1; SET c 1", "a *3"),
        ("SET a 1; SET b 1; SET d 1; SET c 1", "*4"),
        ("SET b 1; SET c 1", "bc"),
        ("SET a 1; SET b 1; SET d 1; SET c 1", "a *3"),
    ] {
        send(&mut node, pipeline);
        expect_sent(&waves(&mut node, succeed), expected);
    }
}

#[test]
fn writes_with_long_replies_are_not_gathered_again_for_each() {
    let mut node = session(PipelineOrder::Full);
    send(&mut node, &["INCR a; INCR b"; 7].join("; "));
    let sent = waves(&mut node, |request| match steps(request) {
        0 => OK,
        _ => ClientOutcome::Done(Answer::Reply(Reply::of(|reply| {
            reply.array(2);
            reply.array(0);
            reply.bulk(&vec![0; gathered::bytes_max()]);
        }))),
    });
    assert_eq!(sent.matches('*').count(), 2, "{sent}");
}

#[cfg_attr(test, test)]
fn steps_wait_for_a_write_that_has_passed_them() {
    let mut node = session(PipelineOrder::Work);
    send(&mut node, "SADD a 1; LPUSH b 1; SET e 1; SADD c 1; LPUSH d 1");
    for request in node.take() {
        expect_sent(&shown(&node.requests), "");
        node.complete(&request, OK);
    }
    expect_sent(&shown(&node.requests), "*3");
}

#[cfg_attr(test, test)]
fn steps_that_have_not_run_are_sent_again() {
    let error = ClientOutcome::Done(Answer::Reply(Reply::of(|reply| reply.error(b"ERR too much"))));
    for (outcome, expected, reply) in [
        (ran(1, &[]), "*5 *4", "+OK"),
        (ran(3, &[]), "*5 d e", "+OK"),
        (error, "*5 a b c d e", "+OK"),
        (
            ClientOutcome::NotApplied(Refusal::DiskFull),
            "*5 a b c d e",
            "+OK",
        ),
        (ClientOutcome::Unknown(UnknownReason::Timeout), "*5", "-UNKNOWN"),
    ] {
        let mut node = session(PipelineOrder::Work);
        send(
            &mut node,
            "EVAL x 1 a; EVAL x 1 b; EVAL x 1 c; EVAL x 1 d; EVAL x 1 e",
        );
        let mut first = Some(outcome);
        let sent = waves(&mut node, |request| first.take().unwrap_or(succeed(request)));
        expect_sent(&sent, expected);
        assert_eq!(node.output().matches(reply).count(), 5);
    }
}

fn writes() -> impl Iterator<Item = &'static Spec> {
    commands::all().filter(|spec| spec.writes && spec.name != "xgroup")
}

/// A request that gets as far as a shard. All its keys are named `1`, which also serves as any number.
fn example(spec: &Spec) -> String {
    let arguments = match spec.name {
        "blmove" => "1 1 LEFT LEFT 1".into(),
        "blmpop" => "1 1 1 LEFT".into(),
        "bzmpop" => "1 1 1 MIN".into(),
        "xreadgroup" => "GROUP g c BLOCK 1 STREAMS 1 >".into(),
        // Without these options they would be reads.
        "getex" => "1 PERSIST".into(),
        "bitfield" => "1 SET u1 1 1".into(),
        "sort" => "1 STORE 1".into(),
        "georadius" => "1 1 1 1 m STORE 1".into(),
        "georadiusbymember" => "1 1 1 m STORE 1".into(),
        name => "1 ".repeat(spec.arity.unsigned_abs() as usize - name.split('|').count()),
    };
    format!("{} {arguments}", spec.name.replace('|', " "))
}

#[cfg_attr(test, test)]
fn every_write_keeps_the_order_that_it_declares() {
    for spec in writes().filter(|spec| !spec.alone) {
        for order in [PipelineOrder::Work, PipelineOrder::Full] {
            let mut node = session(order);
            // The key `1` is in the other shard.
            node.view.routes = view(&[0, 12_000]).routes;
            send(&mut node, &format!("LPOP a; {}", example(spec)));
            let follows = spec.order == PipelineRole::Announces || order == PipelineOrder::Full;
            let first = node.take();
            expect_sent(
                &format!("{} {}", spec.name, shown(&first)),
                &format!("{} {}", spec.name, if follows { "a" } else { "a?" }),
            );
            if follows {
                node.complete(&first[0], ClientOutcome::NotApplied(Refusal::Busy));
                let output = node.output();
                let is_refused = node.take().is_empty() && output.contains("-NOTAPPLIED an earlier write");
                assert!(
                    is_refused == (spec.order == PipelineRole::Announces),
                    "requests are sent in their order: {} behind {output}",
                    spec.name
                );
            }
        }
    }
}

/// Redis marks the commands that can add data with `denyoom`, which is a second opinion on the declarations.
#[test]
fn what_can_add_an_element_announces_work_and_the_manual_lists_it() {
    let mut names = BTreeSet::new();
    for spec in writes() {
        let is_on_records = [
            "string",
            "bitmap",
            "hash",
            "hyperloglog",
            "json",
            "bloom",
            "search",
        ]
        .contains(&spec.group);
        if spec.order == PipelineRole::Announces {
            names.extend(spec.name.split('|').next().map(str::to_uppercase));
        } else {
            let adds = spec.has_flag("denyoom") && spec.name != "xsetid";
            assert!(is_on_records || !adds, "{}", spec.name);
        }
    }
    let list = Vec::from_iter(names).join(" ");
    let page = include_str!("../../../../docs/guarantees.md").replace('\n', " ");
    assert!(
        page.contains(&format!("```text {list} ```")),
        "docs/guarantees.md lacks\n{list}"
    );
}

#[cfg_attr(test, test)]
fn only_a_script_that_shows_its_keys_is_overtaken() {
    let shows_its_keys = [
        "return 1",
        "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call(\"pexpire\", KEYS[1], tonumber(ARGV[1])) end",
        "local key, other = KEYS[1], KEYS[#KEYS] local seen = {} seen[key] = 1 redis.call('rename', key, other)",
        "for _, key in ipairs(KEYS) do redis.pcall('del', key) end return redis.status_reply('OK')",
        "redis.call('hset', KEYS[1], unpack(ARGV)) -- redis.call('get', 'b')\nredis.call('time')",
        "--[==[ redis.call('get', 'b') ]==] redis.call('xgroup', 'create', KEYS[1], 'it\\'s, (', [[redis]])",
    ];
    let may_use_others = [
        "redis.call('get', 'b')",
        "redis.call('get', ARGV[1])",
        "redis.call('get', KEYS[1] .. 'b')",
        "redis.call(ARGV[1], KEYS[1])",
        "redis.call('get' .. '', 'b')",
        "redis.call('\\103et', 'b')",
        "redis.call('rename', KEYS[1], 'b')",
        "redis.call('del', KEYS[1], unpack(ARGV))",
        "redis.call('mset', KEYS[1], unpack(ARGV))",
        "redis.call('bitop', unpack(ARGV))",
        "redis.call('zunionstore', KEYS[1], ARGV[1], 'b')",
        "redis.call('sort', KEYS[1], 'by', '*')",
        "redis.call('copy', KEYS[1], KEYS[1], 'db', 1)",
        "redis.call('keys', '*')",
        "redis.call('select', 1)",
        "local key = KEYS[1] .. 'b' redis.call('get', key)",
        "local key = KEYS[2] or 'b' redis.call('get', key)",
        "local one, key = KEYS[1], 'b' redis.call('get', key)",
        "local key = KEYS[1] key = 'b' redis.call('get', key)",
        "local key, t = KEYS[1], {} key, t[1].x = 'b' redis.call('get', key)",
        "local key, t = KEYS[1], {} key, (t).x = 'b' redis.call('get', key)",
        "local key = KEYS[1] key, f'x'.y = 'b' redis.call('get', key)",
        "local key = KEYS[1] key, t:f{}.y = 'b' redis.call('get', key)",
        "local key = KEYS[1] local function f(key) redis.call('get', key) end f('b')",
        "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('get', key) end",
        "for key in ipairs(KEYS) do redis.call('get', key) end",
        "for key = KEYS[1], 9 do redis.call('get', key) end",
        "KEYS[1] = 'b' redis.call('get', KEYS[1])",
        "local KEYS = ARGV redis.call('get', KEYS[1])",
        "table.insert(KEYS, 1, 'b') redis.call('get', KEYS[1])",
        "local call = redis.call call('get', 'b')",
        "local r = redis r.call('get', 'b')",
        "redis['call']('get', 'b')",
        "_G['red' .. 'is'].call('get', 'b')",
        "loadstring(ARGV[1])()",
        "local s = '\\\\' redis.call('get', 'b') --'",
        "redis.call('get', KEYS[1]",
        "redis.call(",
        "redis.call()",
        "local s = [[",
    ];
    for (scripts, expected) in [(&shows_its_keys[..], "abc"), (&may_use_others[..], "a bc")] {
        for script in scripts {
            let mut node = session(PipelineOrder::Slot);
            let length = script.len();
            node.send(
                format!("*4\r\n$4\r\nEVAL\r\n${length}\r\n{script}\r\n$1\r\n1\r\n$1\r\na\r\n").as_bytes(),
            );
            send(&mut node, "EVAL x 1 b; GET c");
            let found = Answer::Reply(Reply::of(|reply| reply.bulk(script.as_bytes())));
            let sent = waves(&mut node, |_| ClientOutcome::Done(found.clone()));
            // A script that is new to the node is first kept by the shard that has the texts.
            let sent = sent.trim_start_matches(['?', ' ']);
            expect_sent(&format!("{script}: {sent}"), &format!("{script}: {expected}"));
        }
    }
}

#[cfg_attr(test, test)]
fn work_is_not_announced_behind_a_write_that_failed() {
    for failure in [
        ClientOutcome::NotApplied(Refusal::Busy),
        ClientOutcome::Unknown(UnknownReason::Timeout),
        // Seed 1798818555472419 of the profile `everything`.
        ClientOutcome::NotApplied(Refusal::SessionFromFuture),
    ] {
        let mut node = session(PipelineOrder::Work);
        send(&mut node, "HSET a f 1; LPUSH q a; LLEN q; PUBLISH news a");
        let mut first = Some(failure);
        expect_sent(&waves(&mut node, |_| first.take().unwrap_or(OK)), "a q");
        assert_eq!(node.output().matches("-NOTAPPLIED an earlier write").count(), 2);
        // Now the client knows.
        send(&mut node, "LPUSH q a");
        assert_eq!(waves(&mut node, |_| OK), "q");
    }
}

#[cfg_attr(test, test)]
fn a_script_that_leaves_its_slot_is_sent_on_with_those_behind_it() {
    let mut node = session(PipelineOrder::Work);
    send(&mut node, "EVAL x 1 a; EVAL y 1 a; GET a");
    let mut first = Some(LEFT);
    let sent = waves(&mut node, |request| first.take().unwrap_or(succeed(request)));
    expect_sent(&sent, "a2 *2 a");
    assert_eq!(node.output(), "+OK\r\n".repeat(3));
    // Only the first is known to leave.
    for (script, expected) in [("EVAL x 1 b", "*"), ("EVAL y 1 b", "b")] {
        send(&mut node, script);
        expect_sent(&waves(&mut node, succeed), expected);
    }
}

#[cfg_attr(test, test)]
fn mget_is_a_transaction_if_a_key_changes_between_its_looks() {
    let (mut node, mut other) = (session(PipelineOrder::Work), session(PipelineOrder::Work));
    let mut store = FakeStore::new(node.view.routes.clone());
    other.ask(&mut store, "MSET a 1 b 1");
    for (value, expected) in [(1, "ba a"), (2, "ba * a")] {
        send(&mut node, "MGET a b; GET c; INCRBY a 0");
        let looks = node.take();
        expect_sent(&shown(&looks), "abc");
        for request in looks {
            node.complete(&request, ClientOutcome::Done(store.answer(&request, 0)));
            if value == 2 {
                other.ask(&mut store, "MSET a 2 b 2");
            }
        }
        let waves = waves(&mut node, |request| ClientOutcome::Done(store.answer(request, 0)));
        let replies = format!("*2\r\n$1\r\n{value}\r\n$1\r\n{value}\r\n$-1\r\n:{value}\r\n");
        expect_sent(&waves, expected);
        assert_eq!(node.output(), replies);
    }
}

#[test]
fn a_pop_waits_at_each_shard_and_leaves_them_all() {
    let is_leave = |request: &ClientRequest| matches!(request.body, ForwardBody::Read(Query::Leave { .. }));
    let mut node = session(PipelineOrder::Work);
    send(&mut node, "BLPOP a b {a}2 0");
    let waits = node.take();
    assert_eq!(shown(&waits), "ba");
    node.complete(&waits[0], OK);
    // Too late: it has been left.
    node.complete(&waits[1], OK);
    let next = node.take();
    assert!(shown(&next) == "a*" && is_leave(&next[0]), "{next:?}");
    node.complete(&next[1], OK);
    assert!(shown(&node.requests) == "b" && node.take().iter().all(is_leave));
    assert_eq!(node.output(), "+OK\r\n");

    let keys = String::from_iter((0..2000).map(|key| format!("{key} ")));
    send(&mut node, &format!("BLPOP {keys}0"));
    assert_eq!(node.take().len(), 2, "one wait for each shard");
    node.session.hang_up();
    node.send(b"");
    assert!(node.requests.len() == 2 && node.requests.iter().all(is_leave));
}

#[test]
fn slots_are_crossed_except_in_cluster_mode() {
    for command in [
        "RENAME a b",
        "MSETNX a 1 b 1",
        "WATCH a b",
        "BLPOP a b 0",
        "EVAL x 2 a b",
        "MULTI; GET a; GET b; EXEC",
    ] {
        for (mode, crosses) in [("cluster", false), ("proxy", true), ("direct", true)] {
            let mut node = session(PipelineOrder::Work);
            node.view
                .routes
                .iter_mut()
                .for_each(|route| route.leader = Some(node.view.store));
            send(&mut node, &format!("QUORATE MODE {mode}; {command}"));
            assert_eq!(
                node.output().contains("-CROSSSLOT"),
                !crosses,
                "{command}, {mode}"
            );
            assert_eq!(node.requests.is_empty(), !crosses);
            assert!(
                node.requests
                    .iter()
                    .all(|request| request.mode == RouteMode::Proxy)
            );
        }
    }
}

#[test]
fn a_write_over_slots_is_one_request() {
    for (command, expected) in [("MSET a 1 b 1", "*"), ("UNLINK a {a}2", "a"), ("FLUSHDB", "*")] {
        let mut node = session(PipelineOrder::Work);
        send(&mut node, command);
        assert_eq!(waves(&mut node, |_| OK), expected, "{command}");
    }
}

#[test]
fn no_two_commands_of_a_connection_draw_the_same_random_numbers() {
    // The connection is never idle.
    for line in ["SPOP a", "EVAL x 1 a"] {
        let (mut node, mut seeds) = (session(PipelineOrder::Slot), BTreeSet::new());
        node.line(line);
        for nth in 0..1000 {
            node.wall_ms += u64::from(nth < 100);
            node.line(line);
            let request = node.requests.remove(0);
            let ForwardBody::Write(Op::Run(run)) = &request.body else {
                panic!("{request:?}")
            };
            assert!(seeds.insert(run.seed), "{line}, number {nth}");
            node.complete(&request, OK);
            node.output();
        }
    }
}

#[test]
fn a_write_over_slots_invalidates_the_cache_of_its_own_client_with_the_reply() {
    for options in ["", "NOLOOP"] {
        let mut node = session(PipelineOrder::Work);
        let mut store = FakeStore::new(node.view.routes.clone());
        node.ask(&mut store, "HELLO 3");
        node.ask(&mut store, &format!("CLIENT TRACKING ON {options}"));
        for (commands, expected) in [
            ("MSET a 1 b 1", "ab"),
            ("MULTI; INCR a; INCR b; EXEC", "ab"),
            ("BLPOP a b 0", "ab"),
            ("FLUSHDB", "_"),
            ("EVAL_RO y 1 a", ""),
            ("EVAL x 1 a", "_"),
            // By now it is known to leave its slot.
            ("EVAL x 1 a", "_"),
            ("SUNION a b", ""),
        ] {
            node.ask(&mut store, "GET a");
            send(&mut node, commands);
            assert!(!node.output().contains("invalidate"), "{commands}");
            waves(&mut node, |request| match request.body {
                ForwardBody::Write(Op::Run(_)) => LEFT,
                _ => OK,
            });
            let output = node.output();
            let told = String::from_iter(output.lines().filter(|line| line.len() == 1));
            assert!(output.starts_with("+OK"), "{commands}: {output}");
            assert_eq!(told, if options.is_empty() { expected } else { "" }, "{commands}");
        }
    }
}

#[test]
fn a_gathered_pipeline_invalidates_only_the_keys_that_it_has_changed() {
    let mut node = session(PipelineOrder::Work);
    let mut store = FakeStore::new(node.view.routes.clone());
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET a", "GET z"] {
        node.ask(&mut store, line);
    }
    send(&mut node, "EVAL x 1 a; EVAL x 1 b; EVAL x 1 c");
    expect_sent(&waves(&mut node, |_| ran(3, &["z"])), "*3");
    let invalidation = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nz\r\n";
    assert_eq!(node.output(), "+OK\r\n".repeat(3) + invalidation);
}

#[test]
fn an_mget_that_is_too_long_for_a_transaction_is_refused() {
    let mut node = session(PipelineOrder::Work);
    let mut store = FakeStore::new(node.view.routes.clone());
    send(&mut node, "MGET a b");
    waves(&mut node, |request| {
        ClientOutcome::Done(match request.body {
            ForwardBody::Read(Query::ValidateRead(_)) => Answer::Nil,
            ForwardBody::Read(Query::CrossShard(_)) => {
                Answer::Reply(Reply::of(|reply| reply.error(b"ERR too long")))
            }
            _ => store.answer(request, 0),
        })
    });
    assert_eq!(node.output(), "-ERR too long\r\n");
}

/// Seed 726 of the profile `transactions`. The last push needs only the transaction, whose refusal counted for nothing.
#[test]
fn work_is_not_announced_behind_a_write_that_the_pipeline_has_refused() {
    let mut node = session(PipelineOrder::Work);
    send(&mut node, "LPUSH a 1; MULTI; SET b 1; EXEC; LPUSH q b");
    let mut first = Some(ClientOutcome::NotApplied(Refusal::Busy));
    expect_sent(&waves(&mut node, |_| first.take().unwrap_or(OK)), "a");
}

#[test]
fn a_script_for_two_databases_invalidates_its_own_cache_with_the_reply() {
    let mut node = session(PipelineOrder::Work);
    let mut store = FakeStore::new(node.view.routes.clone());
    let mut dedicated = node.view.routes[1].clone();
    dedicated.span = quorate_proto::Unsplittable::Database(3).span();
    node.view.regions.push(dedicated);
    for line in ["HELLO 3", "CLIENT TRACKING ON", "SELECT 1"] {
        node.ask(&mut store, line);
    }
    // The second call goes straight to the coordinator.
    for _ in 0..2 {
        node.ask(&mut store, "GET a");
        send(&mut node, "EVAL redis.call([[move]],KEYS[1],3) 1 a");
        waves(&mut node, |request| match request.body {
            ForwardBody::Write(Op::RunIn(_)) => LEFT,
            _ => OK,
        });
        assert_eq!(node.output(), "+OK\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n");
    }
}

/// SWAPDB needs the shard of slot 0, while the other steps may be for a dedicated shard.
#[test]
fn swapdb_is_never_a_step_of_a_gathered_pipeline() {
    let mut node = session(PipelineOrder::Work);
    let alternating = "GET a; SET a 1; ".repeat(6);
    send(
        &mut node,
        &format!("SELECT 3; {alternating}SWAPDB 1 2; {alternating}GET a"),
    );
    let mut gathered = 0;
    waves(&mut node, |request| {
        if steps(request) > 0 {
            gathered += 1;
            assert!(!format!("{request:?}").to_lowercase().contains("swapdb"));
        }
        succeed(request)
    });
    assert!(gathered >= 2, "the commands around it are gathered");
}
