//! Scripted tests of commands on several slots of one shard, which run there without the coordinator (C15, C16).
//!
//! The keys `f`, `b` and `j` have ascending slots, all in the shard that [`B`] leads.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions in *batches*. In an expected reply, `|` separates alternatives. Codes
//! such as C15 name rules in `docs/internals/rules.md`.

use quorate_model_redis::slot_of;
use quorate_proto::{Answer, KeyEvents, Outcome, PeerMessage, Publication, Topic, TopicKind};
use quorate_sim::script::MessageKind;
use quorate_sim::{SECOND, Setup};

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_B, Stage, expect, is_raft_of};

scenes! {
    a_write_takes_two_trips_and_a_read_one
    a_large_collection_is_renamed_to_another_slot
    a_split_that_comes_first_leaves_all_keys_to_the_coordinator
    a_retry_finds_its_answer_on_the_other_route
    each_key_of_an_mset_keeps_its_answer
    a_lost_answer_is_found_after_a_split
    every_key_waits_for_its_lock
    a_read_follows_a_write_that_waits_for_another_slot
    a_follower_leaves_several_slots_to_the_leader
    a_pipeline_keeps_its_order
    every_key_is_watched_awaited_and_published
}

const BOTH: &str = "multi; incr f; incr b; exec";
/// A script that increments `f`, which it declares, and `b`, which it does not.
const UNDECLARED: &str = "eval return~{redis.call('incr','f'),redis.call('incr','b')} 1 f";

impl Stage {
    /// How many commands the nodes have sent to the coordinator.
    fn coordinated(&self) -> u64 {
        let counters = (0..self.world.node_count()).filter_map(|node| self.world.counters(node));
        counters.map(|counters| counters.commands_across_shards).sum()
    }

    /// Begins to split the shard between `f` and `b`.
    fn begin_split(&mut self) {
        self.world.split(B, SHARD_B, slot_of(b"b"), 3);
    }

    fn await_split(&mut self) -> Played {
        let is_split = |world: &quorate_sim::World| world.shards().len() == 6;
        self.world.wait_until("a shard is split", SECOND, is_split)?;
        self.pass(200)
    }
}

fn a_write_takes_two_trips_and_a_read_one(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let before = stage.coordinated();
    for (node, forwards) in [(A, 1), (B, 0), (COORDINATOR, 1)] {
        for (command, reply, commits) in [
            ("mset f 1 b 2 j 3", "OK", 1),
            (BOTH, "[2 3]", 1),
            (&format!("multi; {UNDECLARED}; exec"), "[[3 4]]", 1),
            (
                "multi; eval return~redis.call('renamenx','f','b') 2 f b; exec",
                "[0]",
                1,
            ),
            ("mget f b j", "[3 4 3]", 0),
            ("exists f b n", "2", 0),
            ("multi; get f; get b; exec", "[3 4]", 0),
            ("del f b j", "3", 1),
        ] {
            // Only EXEC is counted. The text of a script is stored when the script is queued.
            let (queued, last) = command.rsplit_once("; ").unwrap_or(("ping", command));
            let sent = stage.send(node, queued);
            stage.reply(sent)?;
            let (seen, trips) = stage.count_trips(|stage| {
                let sent = stage.send_more(sent, last);
                stage.reply(sent)
            })?;
            expect(&seen, reply)?;
            let expected = forwards + commits;
            expect(&format!("{command}: {trips}"), &format!("{command}: {expected}"))?;
        }
    }
    expect(&(stage.coordinated() - before).to_string(), "0")?;
    stage.end()
}

/// The rows of its elements are stored under the key's slot.
fn a_large_collection_is_renamed_to_another_slot(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let elements = String::from_iter((0..600).map(|number| format!(" element-{number}")));
    stage.check(A, &format!("rpush f{elements}"), "600")?;
    stage.check(A, "rename f b", "OK")?;
    stage.check(A, "lindex b 300", "element-300")?;
    stage.check(A, "eval return~redis.call('rename',KEYS[1],'j') 1 b", "OK")?;
    stage.check(A, "lindex j 300", "element-300")?;
    stage.end()
}

/// The writes enter the log after the split, before the leader has applied it.
fn a_split_that_comes_first_leaves_all_keys_to_the_coordinator(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let before = stage.coordinated();
    let commits =
        stage.detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_B));
    stage.begin_split();
    stage.reach(&commits)?;
    let writes = [
        stage.send(A, BOTH),
        stage.send(B, BOTH),
        stage.send(A, "multi; incr b; incr f; exec"),
        stage.send(B, UNDECLARED),
        stage.send(A, &UNDECLARED.replace("1 f", "2 f b")),
    ];
    let read = stage.send(A, "multi; get f; get b; exec");
    stage.pass(10)?;
    stage.deliver(commits);
    let mut replies = Vec::new();
    for write in writes {
        replies.push(stage.reply(write)?);
    }
    replies.sort();
    expect(&replies.concat(), "[1 1][2 2][3 3][4 4][5 5]")?;
    let seen = stage.reply(read)?;
    expect(&seen, "[nil nil] | [1 1] | [2 2] | [3 3] | [4 4] | [5 5]")?;
    stage.check(A, "mget f b", "[5 5]")?;
    expect(&(stage.coordinated() - before).to_string(), "5 | 6")?;
    stage.end()
}

fn a_retry_finds_its_answer_on_the_other_route(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let id = stage.ask(A, "once open")?;
    let writes = [
        (format!("multi; incr f; incr b; once {id} 1 exec"), "[1 1]"),
        (format!("multi; incr b; incr f; once {id} 2 exec"), "[2 2]"),
        (
            format!("once {id} 3 {}", UNDECLARED.replace("1 f", "2 b f")),
            "[3 3]",
        ),
    ];
    // The first write goes to the coordinator, because another one of its connection is under way there.
    stage.check(A, &format!("mset a 1 c 1; {}", writes[0].0), writes[0].1)?;
    for (write, reply) in &writes {
        stage.check(A, write, reply)?;
    }
    stage.begin_split();
    stage.await_split()?;
    for (write, reply) in &writes {
        stage.check(COORDINATOR, write, reply)?;
    }
    stage.check(A, &format!("once status {id} 2 b"), "[ran [2 2]]")?;
    stage.check(A, "mget f b", "[3 3]")?;
    stage.end()
}

/// S5: after the split, the retries need the answers of both shards.
fn each_key_of_an_mset_keeps_its_answer(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let id = stage.ask(A, "once open")?;
    let writes = [
        (format!("once {id} 1 mset f 1 b 1 j 1"), "OK"),
        (format!("once {id} 2 del j f n"), "2"),
    ];
    for (write, reply) in &writes {
        let ((), trips) = stage.count_trips(|stage| stage.check(A, write, reply))?;
        expect(&trips.to_string(), "2")?;
    }
    stage.check(A, "mset f 2 b 2 j 2", "OK")?;
    for is_split in [false, true] {
        if is_split {
            stage.begin_split();
            stage.await_split()?;
        }
        for (write, reply) in &writes {
            stage.check(COORDINATOR, write, reply)?;
        }
        stage.check(
            A,
            &format!("once {id} 1 mset f 1 b 1 j 3 n 3"),
            "NOTAPPLIED… | ERR…",
        )?;
        stage.check(A, "mget f b j n", "[2 2 2 nil]")?;
    }
    stage.end()
}

/// The node repeats the write under a session of its own, whose answer the split has given to the new shard.
fn a_lost_answer_is_found_after_a_split(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let answer = stage.detain(|passing| {
        matches!(passing.message, PeerMessage::Response(response)
            if passing.to == A && matches!(response.outcome, Outcome::Done(Answer::Reply(_))))
    });
    let write = stage.send(A, "multi; incr b; incr f; exec");
    stage.reach(&answer)?;
    stage.lose(answer);
    stage.begin_split();
    stage.await_split()?;
    // The node stops waiting for a leader that was replaced.
    stage.world.transfer_leader(SHARD_B, COORDINATOR)?;
    expect(&stage.reply(write)?, "[1 1]")?;
    stage.check(A, "mget f b", "[1 1]")?;
    stage.end()
}

/// Each request is routed by `f`, while `b` is prepared.
fn every_key_waits_for_its_lock(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let id = stage.ask(A, "once open")?;
    for (commands, reply, after) in [
        (BOTH, "[1 2]", "[1 2]"),
        (UNDECLARED, "[1 2]", "[1 2]"),
        (&UNDECLARED.replace("1 f", "2 f b"), "[1 2]", "[1 2]"),
        ("multi; get f; get b; exec", "[nil 1]", "[nil 1]"),
        (&format!("once {id} 1 del f b"), "1", "[nil nil]"),
        ("multi; incr f; get j; exec", "nil", "[nil 1]"),
    ] {
        stage.ask(A, "del a b f")?;
        let connection = stage.send(A, if reply == "nil" { "watch b" } else { "ping" });
        stage.reply(connection)?;
        let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
        let sent = stage.send_more(connection, commands);
        stage.pass(30)?;
        stage.deliver(finish);
        expect(&stage.reply(sent)?, reply)?;
        stage.check(A, "mget f b", after)?;
    }
    stage.end()
}

/// R8: the read waits for the write, but not for long.
fn a_read_follows_a_write_that_waits_for_another_slot(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    for (round, pause_ms, seen) in [(1, 5, "1"), (2, 250, "1")] {
        let finish = stage.leave_prepared("mset a 0 b 0", "OK")?;
        let write = stage.send(B, &format!("mset f {round} b {round}"));
        stage.pass(2)?;
        let read = stage.send(B, "get f");
        stage.pass(pause_ms)?;
        stage.deliver(finish);
        expect(&stage.reply(read)?, seen)?;
        expect(&stage.reply(write)?, "OK")?;
    }
    stage.end()
}

/// With a read index from before the batch, a follower would show the later write of `f`, but not the prepared `b`.
fn a_follower_leaves_several_slots_to_the_leader(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let index = stage.detain(|passing| {
        matches!(passing.message, PeerMessage::Response(response)
            if matches!(response.outcome, Outcome::Done(Answer::ReadIndex(_))))
    });
    let read = stage.send(A, "readonly; multi; get f; get b; exec");
    stage.pass(10)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    stage.check(B, "set f 1", "OK")?;
    stage.pass(110)?;
    stage.deliver(index);
    stage.pass(10)?;
    stage.deliver(finish);
    expect(&stage.reply(read)?, "[nil nil] | [nil 1] | [1 1]")?;
    stage.end()
}

/// The first command waits for a lock, or is sent back by the shard. The second could run there at once.
fn a_pipeline_keeps_its_order(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    let sent = stage.send(A, "mset f 1 b 1");
    stage.pass(5)?;
    let sent = stage.send_more(sent, "mset f 2 j 2");
    stage.pass(20)?;
    stage.deliver(finish);
    expect(&stage.replies(sent)?.concat(), "OKOK")?;
    stage.check(A, "mget f b j", "[2 1 2]")?;
    // Requests for different stores would wait for each other anyway.
    stage.world.transfer_leader(stage.decider, B)?;
    stage.pass(100)?;
    let leaves = "eval redis.call('mset','f',3,'a',3) 2 f b";
    stage.check(A, &format!("{leaves}; mset f 4 j 4; mget f a"), "[4 3]")?;
    // The two shards have the same leader, which does not order them with each other.
    stage.slow_commits(super::stage::SHARD_A, 30);
    stage.check(
        A,
        "mset a 5 d 5; mset c 5 g 5; multi; get a; get c; exec",
        "[5 5]",
    )?;
    stage.end()
}

fn every_key_is_watched_awaited_and_published(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.set_key_events(A, KeyEvents::parse(b"El").unwrap());
    let topic = Topic {
        kind: TopicKind::Pattern,
        name: "__keyevent@0__:*".into(),
    };
    stage.world.subscribe(COORDINATOR, topic, 1);
    stage.world.confirm(COORDINATOR);
    let watch = stage.send(A, "watch j b");
    stage.pass(300)?;
    let pop = stage.send(COORDINATOR, "blpop n b 0");
    stage.pass(20)?;
    stage.check(A, "multi; rpush f 1; rpush b 2; exec", "[1 1]")?;
    expect(&stage.reply(pop)?, "[b 2]")?;
    let exec = stage.send_more(watch, "multi; incr j; exec");
    expect(&stage.reply(exec)?, "nil")?;
    let key_of = |event: &Publication| match event {
        Publication::KeyEvent { key, .. } => key.escape_ascii().to_string(),
        other => format!("{other:?}"),
    };
    let keys = String::from_iter(stage.world.subscriptions(COORDINATOR).flatten().map(key_of));
    // The last event is that of the pop.
    expect(&keys, "fbb")?;
    stage.end()
}
