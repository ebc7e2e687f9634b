//! Scripted tests of cross-shard transactions on a network in which one link is cut, or all are slow.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`,
//! `Finish`).

use quorate_sim::script::BatchStep::Finish;
use quorate_sim::script::{Fate, LinkFailure, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup};

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_B, Stage, asks, expect};

scenes! {
    a_cut_between_coordinator_and_participant_closes_no_key
    writes_keep_their_order_when_the_path_changes
    a_write_that_was_never_proposed_is_not_applied
}

/// Regression test: the link was cut before a Finish had crossed it. The slot stayed locked for as long as the cut
/// lasted, and its keys could not be read through any node, although every shard had a leader and a majority.
fn a_cut_between_coordinator_and_participant_closes_no_key(seed: u64) -> Played {
    for how in [LinkFailure::Reset, LinkFailure::Silent, LinkFailure::OneWay] {
        let mut stage = Stage::new(seed)?;
        let finish = stage.detain(|passing| passing.to == B && asks(passing, Finish));
        stage.check(A, INCREMENT, "[1 1]")?;
        stage.world.sever_link(COORDINATOR, B, how);
        stage.lose(finish);
        stage.pass(if how == LinkFailure::Reset { 3_000 } else { 5_000 })?;
        for (count, node) in (1..).zip([A, B, COORDINATOR]) {
            stage.check(node, "get b", &count.to_string())?;
            stage.check(node, "set c 1; set f 1", "OK")?;
            stage.check(node, INCREMENT, &format!("[{0} {0}]", count + 1))?;
            stage.check(node, "dbsize", "4")?;
            let pop = stage.send(node, "blpop {a}list {b}list 0");
            stage.pass(50)?;
            stage.check(A, "rpush {b}list x", "1")?;
            expect(&stage.reply(pop)?, "[{b}list x]")?;
        }
        let leaders = [SHARD_B, stage.decider].map(|shard| stage.world.leader_of(shard));
        assert_eq!(leaders, [Some(B), Some(COORDINATOR)], "no leader had to move");
        stage.end()?;
    }
    Ok(())
}

/// A connection's writes go to the far side, while the link is cut and mended again and again.
fn writes_keep_their_order_when_the_path_changes(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.pass(1_500)?;
    let mut sent = stage.send(COORDINATOR, "incr b");
    let mut count = 1;
    for _ in 0..2 {
        let relayed = stage.world.counts().links.relayed;
        stage.world.sever_link(COORDINATOR, B, LinkFailure::Reset);
        for step in 0..200 {
            if step == 140 {
                stage.world.mend_link();
            }
            sent = stage.send_more(sent, "incr b");
            count += 1;
            stage.pass(5)?;
        }
        assert!(
            stage.world.counts().links.relayed > relayed + 20,
            "writes took the other path"
        );
    }
    let counts = Vec::from_iter((1..=count).map(|count| count.to_string()));
    expect(&stage.replies(sent)?.join(" "), &counts.join(" "))?;
    let relayed = stage.world.counts().links.relayed;
    stage.pass(1_500)?;
    assert_eq!(
        stage.world.counts().links.relayed,
        relayed,
        "a link that is whole is used"
    );
    stage.end()
}

/// Regression test: a leader refused a waiting write shortly before its deadline. The refusal arrived too late, or the
/// retry was in flight at the deadline, so the client got `UNKNOWN`. Here writes wait at a locked slot and at the
/// coordinator.
fn a_write_that_was_never_proposed_is_not_applied(seed: u64) -> Played {
    let mut setup = Setup::new(3).ticks(50, 2, 10);
    let limits = &mut setup.plan.transactions.get_or_insert_default().limits;
    limits.request_timeout_ms = 1_000;
    let mut stage = Stage::of(setup, seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    for delay_ms in [0, 8, 30, 60] {
        let slow = stage.world.filter(move |passing| match passing.kind() {
            MessageKind::Request | MessageKind::Response => Fate::Delay(delay_ms * MILLISECOND),
            _ => Fate::Pass,
        });
        let mut writes = Vec::new();
        for _ in 0..8 {
            writes.extend([A, B].map(|node| stage.send(node, "incr b")));
            writes.push(stage.send(A, INCREMENT));
            stage.pass(7)?;
        }
        for write in writes {
            expect(&stage.reply(write)?, "NOTAPPLIED…")?;
        }
        stage.world.unfilter(slow);
    }
    let read = stage.ask(A, "get b")?;
    assert!(
        read.starts_with("CLUSTERDOWN") && !read.contains("leader"),
        "the shard has a leader: {read}"
    );
    stage.deliver(finish);
    stage.world.run_for(SECOND)?;
    stage.check(A, "mget a b", "[1 1]")?;
    stage.end()
}
