//! Scripted tests of the order of a connection's commands across the slots of a shard (O8) and across shards (Q7).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. In an expected reply, `|` separates alternatives. Codes such as O8
//! name rules in `docs/internals/rules.md`.

use quorate_proto::Manage;
use quorate_sim::script::MessageKind;
use quorate_sim::{SECOND, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Sent, Stage, expect, is_raft_of};

scenes! {
    a_write_follows_one_of_its_connection_that_waits_for_a_lock
    a_read_follows_one_of_its_connection_that_waits_for_a_lock
    a_command_follows_one_of_its_connection_that_yields
    a_read_follows_one_of_its_connection_that_removes_an_expired_key
    a_read_follows_a_forwarded_write_of_its_connection
    a_split_refuses_no_command_of_a_pipeline
    a_pipeline_in_one_shard_takes_the_trips_of_one_command
    reads_do_not_wait_for_writes_of_other_clients_and_keys
    a_long_pipeline_over_shards_takes_few_trips
    commands_for_other_shards_go_on_in_an_outage
}

/// The slot of the key `f`. That of `b` is a little higher, in the same shard.
const SLOT_F: u16 = 3168;

fn all_replies(stage: &mut Stage, sent: Sent) -> Result<String, Violation> {
    Ok(stage.replies(sent)?.join(" "))
}

fn a_write_follows_one_of_its_connection_that_waits_for_a_lock(seed: u64) -> Played {
    for node in [A, B] {
        let mut stage = Stage::new(seed)?;
        let finish = stage.leave_prepared("mset a 1 b 1", "OK")?;
        let sent = stage.send(node, "incr b; incr f");
        stage.pass(40)?;
        stage.check(COORDINATOR, "get f", "nil")?;
        stage.deliver(finish);
        expect(&all_replies(&mut stage, sent)?, "2 1")?;
        stage.end()?;
    }
    Ok(())
}

fn a_read_follows_one_of_its_connection_that_waits_for_a_lock(seed: u64) -> Played {
    for node in [A, B] {
        let mut stage = Stage::new(seed)?;
        let finish = stage.leave_prepared("mset a 1 b 1", "OK")?;
        let sent = stage.send(node, "get b; get f");
        stage.pass(20)?;
        stage.check(COORDINATOR, "set f 1", "OK")?;
        stage.deliver(finish);
        expect(&all_replies(&mut stage, sent)?, "1 1")?;
        stage.end()?;
    }
    Ok(())
}

fn a_command_follows_one_of_its_connection_that_yields(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let blocked = stage.send(COORDINATOR, "blpop b 0");
    stage.pass(100)?;
    let pop = stage.detain(|passing| {
        (passing.from, passing.to, passing.kind()) == (COORDINATOR, B, MessageKind::Request)
    });
    stage.check(B, "rpush b 1", "1")?;
    stage.reach(&pop)?;
    let (writes, reads) = (stage.send(A, "lpop b; incr f"), stage.send(A, "llen b; get {f}2"));
    stage.pass(40)?;
    stage.check(B, "get f", "nil")?;
    stage.check(B, "set {f}2 1", "OK")?;
    stage.deliver(pop);
    expect(&all_replies(&mut stage, blocked)?, "[b 1]")?;
    expect(&all_replies(&mut stage, writes)?, "nil 1")?;
    expect(&all_replies(&mut stage, reads)?, "0 1")?;
    stage.end()
}

fn a_read_follows_one_of_its_connection_that_removes_an_expired_key(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.set_clocks_right();
    stage.check(B, "set b old px 50", "OK")?;
    let commits =
        stage.detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_B));
    stage.pass(60)?;
    let reads = stage.send(A, "get b; get f");
    stage.pass(10)?;
    let writes = stage.send(B, "set f new; set b new");
    stage.pass(20)?;
    // The last answers commit the removal and the writes together.
    for (from, to, message) in stage.lose(commits).into_iter().rev() {
        stage.world.forge(from, to, message);
    }
    stage.reply(writes)?;
    expect(&all_replies(&mut stage, reads)?, "nil nil | nil new | new new")?;
    stage.end()
}

fn a_read_follows_a_forwarded_write_of_its_connection(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let commits =
        stage.detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_B));
    let sent = stage.send(A, "incr b; get f");
    stage.reach(&commits)?;
    let other = stage.send(COORDINATOR, "incr f; get b");
    stage.pass(20)?;
    // The last answers commit both writes together, so both reads see them.
    for (from, to, message) in stage.lose(commits).into_iter().rev() {
        stage.world.forge(from, to, message);
    }
    expect(&[stage.reply(sent)?, stage.reply(other)?].join(" "), "1 1")?;
    stage.end()
}

fn a_split_refuses_no_command_of_a_pipeline(seed: u64) -> Played {
    for node in [A, B] {
        let mut stage = Stage::new(seed)?;
        stage.slow_commits(SHARD_B, 30);
        let is_split = |stage: &Stage| stage.world.shards().len() > 5;
        stage.world.wish(
            B,
            SHARD_B,
            Manage::Split {
                slot: Some(SLOT_F + 1),
                ids: None,
            },
        );
        let (mut sent, mut count) = (stage.send(node, "ping"), 0);
        while !is_split(&stage) {
            assert!(stage.world.now_us() < 30 * SECOND, "the shard splits");
            (sent, count) = (stage.send_more(sent, "incr b; incr f"), count + 1);
            stage.pass(5)?;
        }
        let expected = (1..=count).fold("PONG".to_owned(), |text, value| format!("{text} {value} {value}"));
        expect(&all_replies(&mut stage, sent)?, &expected)?;
        stage.end()?;
    }
    Ok(())
}

/// The round trips that a pipeline takes on a connection whose replies are known to be short.
fn trips(stage: &mut Stage, node: usize, commands: &str, repeats: usize) -> Result<u64, Violation> {
    let connection = stage.send(node, &["incr unused"; 40].join("; "));
    stage.reply(connection)?;
    let (_, trips) = stage.count_trips(|stage| {
        let sent = stage.send_more(connection, &vec![commands; repeats].join("; "));
        stage.reply(sent)
    })?;
    Ok(trips)
}

fn a_pipeline_in_one_shard_takes_the_trips_of_one_command(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    for (node, commands, expected) in [
        (B, "set b 1; set f 1", "1"),
        (B, "get b; get f", "0"),
        (A, "incr b; incr f", "2"),
        (A, "mset b 1; del f", "2"),
        (A, "get {b}2; hlen {f}2", "1"),
    ] {
        let trips = trips(&mut stage, node, commands, 8)?;
        expect(
            &format!("{commands}: {trips}"),
            &format!("{commands}: {expected}"),
        )?;
    }
    stage.end()
}

fn reads_do_not_wait_for_writes_of_other_clients_and_keys(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let commits =
        stage.detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_B));
    let write = stage.send(B, "set {b}2 1");
    stage.reach(&commits)?;
    let reads = stage.send(A, "get b; get f; get b");
    stage.pass(40)?;
    expect(&stage.is_answered(reads).to_string(), "true")?;
    stage.deliver(commits);
    stage.reply(write)?;
    stage.end()
}

fn a_long_pipeline_over_shards_takes_few_trips(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    for commands in ["get a; get b", "incr a; incr b", "get a; incr b; mget b f"] {
        let trips = trips(&mut stage, COORDINATOR, commands, 60)?;
        expect(
            &(trips <= 12)
                .then_some("few".into())
                .unwrap_or(format!("{commands}: {trips}")),
            "few",
        )?;
    }
    stage.end()
}

fn commands_for_other_shards_go_on_in_an_outage(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let majority = stage.detain(|passing| is_raft_of(passing, SHARD_B));
    stage.pass(4000)?;
    // If each command for the lost shard waited for a tick in its turn, these would not end in time.
    let sent = stage.send(A, &["incr b; incr a"; 400].join("; "));
    let replies = stage.replies(sent)?;
    for (count, pair) in (1..).zip(replies.chunks(2)) {
        expect(&pair[0], "NOTAPPLIED…")?;
        expect(&pair[1], &count.to_string())?;
    }
    stage.lose(majority);
    stage.pass(2000)?;
    stage.check(A, "mget a b", "[400 nil]")?;
    stage.end()
}
