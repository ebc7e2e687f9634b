//! A blocked client is served before the next command on its key, whichever routes the commands take (W5, W6).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions. Codes such as W5 name rules in `docs/internals/rules.md`.

use std::cell::Cell;
use std::rc::Rc;

use quorate_proto::{Answer, ForwardBody, Manage, Outcome, PeerMessage, Query};
use quorate_sim::script::{Fate, FilterId, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation};
use quorate_storage::StoreId;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Sent, Stage, expect, is_raft_of};

scenes! {
    each_blocking_command_is_served_before_a_deletion
    no_route_overtakes_a_blocked_client
    transactions_of_one_batch_do_not_overtake_it
    writes_behind_a_slow_script_do_not_overtake_it
    nobody_is_served_inside_a_transaction_or_a_script
    clients_of_other_databases_are_served_first
    a_client_that_renews_its_wait_is_served_first
    a_client_that_blocks_before_a_deletion_is_applied_is_served_first
    a_silent_node_delays_only_its_keys_and_not_for_long
    a_write_that_has_yielded_respects_locks_and_its_pipeline
    moves_between_two_lists_deadlock_nothing
    a_burst_of_pushes_takes_a_few_trips
    scripts_join_a_burst_only_if_they_push
    a_pop_hides_no_reader_of_a_stream
    a_client_is_served_at_once_after_its_node_has_got_a_replica
    a_client_has_one_wait_for_each_shard
    a_wait_follows_the_keys_that_a_split_gives_away
}

const PUSH_SCRIPT: &str = "eval return~redis.call('rpush','a','x')";
const DELETE_SCRIPT: &str = "eval return~redis.call('del','a')";

fn stage(seed: u64) -> Result<Stage, Violation> {
    Stage::steady(Setup::new(3), seed)
}

impl Stage {
    fn block(&mut self, node: usize, commands: &str) -> Result<Sent, Violation> {
        let sent = self.send(node, commands);
        self.pass(150)?;
        assert!(!self.is_answered(sent), "{commands} blocks");
        Ok(sent)
    }

    /// Delays or drops the answers from the leader of `a` to [`B`], which include its wake-ups.
    fn hinder_wakeups(&mut self, verdict: Fate) -> FilterId {
        self.world
            .filter(move |passing| match (passing.from, passing.to, passing.kind()) {
                (A, B, MessageKind::Response) => verdict,
                _ => Fate::Pass,
            })
    }

    /// Blocks a client at [`B`], and sends the pipelines one after the other. Checks what the client gets, and the last
    /// reply.
    fn race(&mut self, node: usize, blocking: &str, pipelines: &[&str], [got, last]: [&str; 2]) -> Played {
        let (client, mut reply) = (self.block(B, blocking)?, String::new());
        for pipeline in pipelines {
            reply = self.ask(node, pipeline)?;
        }
        let said =
            |got: &str, last: &str| format!("{blocking} gets {got}, and {pipelines:?} at node {node} {last}");
        expect(&said(&self.reply(client)?, &reply), &said(got, last))
    }
}

fn each_blocking_command_is_served_before_a_deletion(seed: u64) -> Played {
    const ENTRY: [&str; 2] = ["[[a [[1-1 [f x]]]]]", "1"];
    let mut stage = stage(seed)?;
    stage.hinder_wakeups(Fate::Delay(20 * MILLISECOND));
    for (blocking, push, replies) in [
        ("blpop a 2", "rpush a x", ["[a x]", "0"]),
        ("once @ 1 blpop a 2", "rpush a x", ["[a x]", "0"]),
        ("blpop {a}2 a 2", "rpush a x", ["[a x]", "0"]),
        // `d` is in another slot of the same shard.
        ("blpop d a 2", "rpush a x", ["[a x]", "0"]),
        ("blpop b a 2", "rpush a x", ["[a x]", "0"]),
        ("once @ 1 blpop b a 2", "rpush a x", ["[a x]", "0"]),
        ("blmove a f left left 2", "rpush a x", ["x", "0"]),
        ("bzpopmin a 2", "zadd a 1 x", ["[a x 1]", "0"]),
        ("xread block 2000 streams a $", "xadd a 1-1 f x", ENTRY),
        ("xread block 2000 streams d a 0 0", "xadd a 1-1 f x", ENTRY),
        ("xread block 2000 streams b a 0 0", "xadd a 1-1 f x", ENTRY),
        (
            "xgroup create a g 0 mkstream; xreadgroup group g c block 2000 streams a >",
            "xadd a 1-1 f x",
            ENTRY,
        ),
    ] {
        for (node, pipelines) in [
            (A, &[&*format!("{push}; del a")][..]),
            (COORDINATOR, &[push, "del a"]),
            (A, &[push, "del a b"]),
        ] {
            let blocking = blocking.replace('@', &stage.ask(A, "once open")?);
            let began_us = stage.world.now_us();
            stage.race(node, &blocking, pipelines, replies)?;
            let took_us = stage.world.now_us() - began_us;
            assert!(
                took_us < 640 * MILLISECOND,
                "no reservation has to expire: {blocking}, {pipelines:?}"
            );
        }
    }
    stage.end()
}

fn no_route_overtakes_a_blocked_client(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    stage.hinder_wakeups(Fate::Delay(20 * MILLISECOND));
    // The commands after these are gathered, for the shard or for the coordinator.
    let (at_shard, at_coordinator) = (
        "eval return~1 1 a; eval return~1 1 a",
        "eval return~1 1 b; eval return~1 1 c; eval return~1 1 b",
    );
    for push in [
        "rpush a x",
        &format!("{PUSH_SCRIPT} 1 a"),
        &format!("{PUSH_SCRIPT} 1 {{a}}2"),
        "multi; incr c; rpush a x; exec",
        "rpush b x; rename b a",
        &format!("{at_shard}; rpush a x"),
        &format!("{at_coordinator}; rpush a x"),
    ] {
        for (nth, (next, reply)) in [
            ("lpop a", "nil"),
            ("llen a", "0"),
            ("lpush a y", "1"),
            ("set a y", "OK"),
            ("pexpireat a 1", "0"),
            ("multi; del a; exec", "[0]"),
            (&format!("{DELETE_SCRIPT} 1 a"), "0"),
            (&format!("{DELETE_SCRIPT} 1 {{a}}2"), "0"),
            (&format!("{DELETE_SCRIPT} 2 b c"), "0"),
            ("del a d", "0"),
            ("rename a b", "ERR no such key"),
            ("flushall", "OK"),
        ]
        .into_iter()
        .enumerate()
        {
            let node = [A, COORDINATOR][(nth + seed as usize) % 2];
            for pipelines in [&[&*format!("{push}; {next}")][..], &[push, next]] {
                stage.race(node, "blpop a 2", pipelines, ["[a x]", reply])?;
                stage.ask(A, "del a")?;
            }
        }
    }
    stage.race(A, "blpop {a}2 a 2", &["rpush a x; rpush {a}2 y"], ["[a x]", "1"])?;
    stage.race(
        A,
        "blmove a {a}3 left left 2",
        &["rpush a x; lpop {a}3"],
        ["x", "x"],
    )?;
    stage.end()
}

/// Regression test (seed 19 of the route `one-shard`): the script takes longer than a write may yield.
fn writes_behind_a_slow_script_do_not_overtake_it(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    stage.hinder_wakeups(Fate::Delay(20 * MILLISECOND));
    for (node, script, pipeline) in [
        (A, "eval return~1 1 a", "rpush a x; del a"),
        (
            COORDINATOR,
            "eval return~1 2 a c",
            "multi; rpush a x; del c; exec; del a c",
        ),
    ] {
        let client = stage.block(B, "blpop a 4")?;
        stage.world.set_round_us(1_300 * MILLISECOND);
        let slow = stage.send(node, script);
        stage.pass(100)?;
        stage.world.set_round_us(MILLISECOND);
        expect(&stage.ask(node, pipeline)?, "0")?;
        expect(&stage.reply(slow)?, "1")?;
        expect(&stage.reply(client)?, "[a x]")?;
    }
    // The script's cost is known by now, so these writes are admitted at once, and wait in the sequencer.
    for _ in 0..20 {
        stage.check(A, "eval return~2 1 a", "2")?;
    }
    let client = stage.block(B, "blpop a 4")?;
    stage.world.set_round_us(1_300 * MILLISECOND);
    let slow = stage.send(A, "eval return~2 1 a");
    stage.pass(20)?;
    stage.world.set_round_us(MILLISECOND);
    let push = stage.send(A, "rpush a x");
    stage.pass(20)?;
    stage.check(A, "del a", "0")?;
    expect(&stage.reply(push)?, "1")?;
    expect(&stage.reply(slow)?, "2")?;
    expect(&stage.reply(client)?, "[a x]")?;
    stage.end()
}

fn transactions_of_one_batch_do_not_overtake_it(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let client = stage.block(B, "blpop a 2")?;
    let earlier = stage.slow_commits(stage.decider, 80);
    let sent = ["del a c", "multi; rpush a x; del c; exec", "del a c"].map(|commands| {
        let sent = stage.send(COORDINATOR, commands);
        stage.pass(25).map(|()| sent)
    });
    stage.world.unfilter(earlier);
    for (sent, reply) in sent.into_iter().zip(["0", "[1 0]", "0"]) {
        expect(&stage.reply(sent?)?, reply)?;
    }
    expect(&stage.reply(client)?, "[a x]")?;
    stage.end()
}

fn nobody_is_served_inside_a_transaction_or_a_script(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    for (commands, reply) in [
        ("multi; rpush a x; del a; exec", "[1 1]"),
        ("multi; rpush a x; del a b; exec", "[1 1]"),
        (
            "eval redis.call('rpush','a','x')~return~redis.call('del','a') 1 a",
            "1",
        ),
    ] {
        stage.race(A, "blpop a 0.5", &[commands], ["nil", reply])?;
    }
    stage.end()
}

fn clients_of_other_databases_are_served_first(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    stage.check(A, "quorate split database 2", "…")?;
    stage.pass(1000)?;
    for shard in stage.world.shards().to_vec() {
        stage.world.transfer_leader(shard, A)?;
    }
    stage.hinder_wakeups(Fate::Delay(20 * MILLISECOND));
    for select in ["select 1", "select 2"] {
        for (next, reply) in [
            ("del a", "0"),
            (&format!("{DELETE_SCRIPT} 0"), "0"),
            ("move a 0", "0"),
            ("move a 3", "0"),
            ("flushdb", "OK"),
            ("flushall", "OK"),
            ("swapdb 1 2", "OK"),
        ] {
            let pipeline = format!("{select}; rpush a x; {next}");
            stage.race(A, &format!("{select}; blpop a 2"), &[&pipeline], ["[a x]", reply])?;
        }
    }
    let swaps = "select 3; rpush a x; swapdb 1 3; swapdb 1 3";
    stage.race(A, "select 1; blpop a 2", &[swaps], ["[a x]", "OK"])?;
    stage.end()
}

fn a_client_that_renews_its_wait_is_served_first(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let client = stage.block(B, "blpop a 0")?;
    stage.pass(9_400)?;
    let renewal = stage.detain(|passing| {
        matches!(passing.message, PeerMessage::Response(response)
            if passing.to == B && response.outcome == Outcome::Done(Answer::Nil))
    });
    stage.reach(&renewal)?;
    let writes = stage.send(A, "rpush a x; del a");
    stage.pass(100)?;
    stage.deliver(renewal);
    expect(&stage.reply(writes)?, "0")?;
    expect(&stage.reply(client)?, "[a x]")?;
    stage.end()
}

fn a_client_that_blocks_before_a_deletion_is_applied_is_served_first(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    for old_value in ["rpush b old", "set b old"] {
        stage.ask(A, old_value)?;
        stage.check(A, "set a 1", "OK")?;
        let finish = stage.leave_prepared("del a b", "2")?;
        let client = stage.block(A, "blpop b 2")?;
        let writes = stage.send(B, "rpush b x; del b");
        stage.pass(20)?;
        stage.deliver(finish);
        expect(&stage.reply(client)?, "[b x]")?;
        expect(&stage.replies(writes)?.join(" "), "1 0")?;
    }
    stage.end()
}

fn a_silent_node_delays_only_its_keys_and_not_for_long(seed: u64) -> Played {
    for (next, clients) in [("lpop a", 1), ("lpop a", 6), ("lmove a c left left", 6)] {
        let mut stage = stage(seed)?;
        for _ in 0..clients {
            stage.block(B, "blpop a 0")?;
        }
        stage.hinder_wakeups(Fate::Drop);
        stage.check(A, "rpush a x", "1")?;
        let (pop, began_us) = (stage.send(A, next), stage.world.now_us());
        for other in [
            "incr {a}2",
            "incr d; get d",
            "eval return~redis.call('incr',KEYS[1]) 1 {a}3",
        ] {
            stage.check(A, other, "1")?;
        }
        assert!(!stage.is_answered(pop), "other keys do not wait");
        expect(&stage.reply(pop)?, "x")?;
        let most_us = if clients == 1 { SECOND / 2 } else { SECOND };
        assert!(
            stage.world.now_us() - began_us < most_us + SECOND / 4,
            "a write yields for a limited time"
        );
        stage.world.crash(B);
        stage.end()?;
    }
    Ok(())
}

fn a_write_that_has_yielded_respects_locks_and_its_pipeline(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let client = stage.block(B, "blpop a 2")?;
    stage.hinder_wakeups(Fate::Delay(100 * MILLISECOND));
    let writes = stage.send(A, "rpush a x; del a {a}2 {a}3; set {a}3 y; get {a}3");
    stage.pass(40)?;
    stage.slow_commits(stage.decider, 200);
    stage.check(A, "mset {a}2 1 c 1", "OK")?;
    expect(&stage.reply(client)?, "[a x]")?;
    expect(&stage.replies(writes)?.join(" "), "1 1 OK y")?;
    stage.check(A, "get {a}3", "y")?;
    stage.end()
}

fn moves_between_two_lists_deadlock_nothing(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    for other in ["{a}2", "d", "b"] {
        let moves = |from, to| vec![format!("blmove {from} {to} left right 0"); 20].join("; ");
        let clients = [
            stage.block(B, &moves("a", other))?,
            stage.block(COORDINATOR, &moves(other, "a"))?,
        ];
        // Both are woken at once, and each writes the key of the other.
        stage.check(A, &format!("multi; rpush a x; rpush {other} x; exec"), "[1 1]")?;
        let count = format!("eval return~redis.call('llen',KEYS[1])+redis.call('llen',KEYS[2]) 2 a {other}");
        let began_us = stage.world.now_us();
        stage.check(A, &count, "2")?;
        assert!(
            stage.world.now_us() - began_us < SECOND / 2,
            "no reservation has to expire"
        );
        for client in clients {
            expect(&stage.replies(client)?.concat(), &"x".repeat(20))?;
        }
        stage.check(A, &format!("del a {other}"), "2")?;
    }
    stage.end()
}

fn a_burst_of_pushes_takes_a_few_trips(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    for (push, trips_max) in [
        ("lpush a x", 6),
        ("sadd b 1; lpush a x", 16),
        ("multi; sadd b 1; lpush a x; exec", 16),
    ] {
        let workers = Vec::from_iter((0..40).map(|_| stage.send(B, "brpop a 0")));
        stage.pass(100)?;
        let pipeline = format!("{}; del a", [push; 40].join("; "));
        let ((), trips) = stage.count_trips(|stage| stage.check(A, &pipeline, "0"))?;
        expect(
            &format!("{push}: {trips}"),
            &format!("{push}: {}", trips.min(trips_max)),
        )?;
        for worker in workers {
            expect(&stage.reply(worker)?, "[a x]")?;
        }
    }
    stage.end()
}

fn scripts_join_a_burst_only_if_they_push(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, &format!("{PUSH_SCRIPT} 1 a; {DELETE_SCRIPT} 1 a"), "1")?;
    stage.hinder_wakeups(Fate::Delay(300 * MILLISECOND));
    for (keys, script) in ["1 a", "2 a c"]
        .into_iter()
        .flat_map(|keys| [(keys, DELETE_SCRIPT), (keys, PUSH_SCRIPT)])
    {
        let client = stage.block(B, "blpop a 0")?;
        stage.check(A, "rpush a first", "1")?;
        let scripts = Vec::from_iter((0..12).map(|_| stage.send(A, &format!("{script} {keys}"))));
        stage.pass(200)?;
        let passed = scripts.iter().filter(|sent| stage.is_answered(**sent)).count();
        expect(
            &passed.min(8).to_string(),
            if script == PUSH_SCRIPT { "8" } else { "0" },
        )?;
        expect(&stage.reply(client)?, "[a first]")?;
        for sent in scripts {
            stage.reply(sent)?;
        }
        stage.ask(A, "del a")?;
    }
    stage.end()
}

fn a_pop_hides_no_reader_of_a_stream(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let pop = stage.block(B, "blpop a 0")?;
    stage.check(A, "xgroup create a g 0 mkstream", "OK")?;
    let reader = stage.block(B, "xreadgroup group g c block 0 streams a >")?;
    stage.check(A, "del a", "1")?;
    expect(&stage.reply(reader)?, "NOGROUP…")?;
    stage.check(A, "rpush a x", "1")?;
    expect(&stage.reply(pop)?, "[a x]")?;
    stage.end()
}

/// The new replica learns its shard's members before it knows the leader. If the node took that for a change of leaders, it
/// would send the wait again, and the leader would keep the element for the first copy, which nobody awaits.
fn a_client_is_served_at_once_after_its_node_has_got_a_replica(seed: u64) -> Played {
    let (mut stage, own) = (stage(seed)?, vec![StoreId(A as u64 + 1)]);
    let change = |add, remove| Manage::Change { add, remove };
    stage.world.wish(B, SHARD_B, change(Vec::new(), own.clone()));
    stage.pass(3_000)?;
    assert!(stage.world.replica(A, SHARD_B).is_none());
    let client = stage.block(A, "blpop b 0")?;
    // The first message creates the replica.
    let mut is_created = false;
    let silence = stage.world.filter(move |passing| {
        if passing.to == A && is_raft_of(passing, SHARD_B) && std::mem::replace(&mut is_created, true) {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    stage.world.wish(B, SHARD_B, change(own, Vec::new()));
    stage.pass(400)?;
    stage.world.unfilter(silence);
    stage.pass(1_000)?;
    stage.check(B, "rpush b x", "1")?;
    stage.pass(100)?;
    let reply = if stage.is_answered(client) {
        stage.reply(client)?
    } else {
        "nothing yet".to_owned()
    };
    expect(&reply, "[b x]")?;
    stage.end()
}

fn a_client_has_one_wait_for_each_shard(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let waits = Rc::new(Cell::new(0));
    let counted = Rc::clone(&waits);
    stage.world.filter(move |passing| {
        let is_wait = matches!(passing.message, PeerMessage::Request(request) if matches!(request.body, ForwardBody::Read(Query::Wait(_))));
        counted.update(|count| count + u32::from(is_wait));
        Fate::Pass
    });
    let queues = String::from_iter((0..2_000).map(|nth| format!("queue:{nth} ")));
    let client = stage.block(COORDINATOR, &format!("brpop {queues}5"))?;
    expect(&waits.get().to_string(), "3")?;
    stage.check(B, "rpush queue:1777 x; del queue:1777", "0")?;
    expect(&stage.reply(client)?, "[queue:1777 x]")?;
    stage.end()
}

/// The keys `f` and `b` share a wait, which is routed by the first of them.
fn a_wait_follows_the_keys_that_a_split_gives_away(seed: u64) -> Played {
    for (keys, pushed) in [("f b a", "b"), ("f b a", "f"), ("b f a", "b"), ("b f a", "f")] {
        let mut stage = stage(seed)?;
        let client = stage.block(COORDINATOR, &format!("blpop {keys} 0"))?;
        let (slot, ids) = (Some(3_200), None);
        stage.world.wish(B, SHARD_B, Manage::Split { slot, ids });
        stage.pass(500)?;
        assert_eq!(stage.world.slots_of(SHARD_B), (0, 3_200));
        stage.check(B, &format!("rpush {pushed} x; del {pushed}"), "0")?;
        expect(&stage.reply(client)?, &format!("[{pushed} x]"))?;
        stage.end()?;
    }
    Ok(())
}
