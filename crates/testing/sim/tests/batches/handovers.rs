//! Tests that a WATCH stays intact when its key gets another leader by a transfer, a split or a merge, and still breaks
//! if the key is written (V5).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions. Codes such as V5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Manage, MergeBody, PeerMessage};
use quorate_sim::script::{Fate, MessageKind};
use quorate_sim::{SECOND, Setup, Violation};
use quorate_storage::ShardId;

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Stage, expect, is_raft_of};

scenes! {
    a_watch_outlasts_each_change
    a_watch_outlasts_a_merge_whose_leader_is_not_elected
    a_watch_outlasts_a_merge_that_is_rolled_back
    a_transaction_that_is_proposed_behind_a_split_keeps_its_watch
    a_write_before_or_after_a_change_breaks_the_watch
    a_write_between_a_split_and_a_merge_breaks_the_watch
    a_write_behind_the_handover_breaks_the_watch
    a_lost_handover_breaks_the_watch
    a_leader_that_returns_knows_what_became_of_its_watches
    a_watch_that_comes_too_late_is_not_adopted
}

type Change = fn(&mut Stage) -> Played;

/// It leaves the same value, so only the watch can tell.
const WRITE: &str = "set b 1";
const EXEC: &str = "multi; get b; exec";
const CHANGES: [Change; 4] = [transfer, split, merge_as_left, merge_as_right];

fn stage(seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    (stage.world).wait_until("the keys are converted", 30 * SECOND, |world| {
        world.is_converted()
    })?;
    stage.check(A, WRITE, "OK")?;
    Ok(stage)
}

/// Asks for a split or a merge until it has happened.
fn manage(stage: &mut Stage, shard: u64, request: &Manage) -> Played {
    let before = stage.world.shards().to_vec();
    for _ in 0..50 {
        stage.world.wish(A, shard, request.clone());
        stage.pass(400)?;
        if stage.world.shards() != before {
            return Ok(());
        }
    }
    panic!("{request:?} does not end")
}

fn transfer(stage: &mut Stage) -> Played {
    stage.world.transfer_leader(SHARD_B, COORDINATOR).map(drop)
}

/// The new shard gets `b`.
fn split(stage: &mut Stage) -> Played {
    let (slot, ids) = (Some(1_000), None);
    manage(stage, SHARD_B, &Manage::Split { slot, ids })
}

fn merge(stage: &mut Stage, left: u64, right: u64) -> Played {
    let (right, is_automatic) = (ShardId(right), false);
    manage(stage, left, &Manage::Merge { right, is_automatic })
}

fn merge_as_left(stage: &mut Stage) -> Played {
    merge(stage, SHARD_B, 2)
}

/// The merged shard is led by another node than `b` was.
fn merge_as_right(stage: &mut Stage) -> Played {
    split(stage)?;
    let child = *stage.world.shards().last().unwrap();
    stage.world.transfer_leader(SHARD_B, A)?;
    merge(stage, SHARD_B, child)
}

/// Watches `b`, and runs a transaction after `meanwhile`.
fn exec_after(mut stage: Stage, meanwhile: impl FnOnce(&mut Stage) -> Played, expected: &str) -> Played {
    let client = stage.send(A, "watch b");
    expect(&stage.reply(client)?, "OK")?;
    meanwhile(&mut stage)?;
    let client = stage.send_more(client, EXEC);
    expect(&stage.reply(client)?, expected)?;
    stage.end()
}

fn a_watch_outlasts_each_change(seed: u64) -> Played {
    (CHANGES.into_iter()).try_for_each(|change| exec_after(stage(seed)?, change, "[1]"))
}

fn a_watch_outlasts_a_merge_whose_leader_is_not_elected(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        let decider = stage.decider;
        let unheard = stage.world.filter(move |passing| match passing.message {
            PeerMessage::Raft(envelope) if passing.from == B && envelope.shard.0 > decider => Fate::Drop,
            _ => Fate::Pass,
        });
        merge_as_left(stage)?;
        let merged = *stage.world.shards().last().unwrap();
        assert_ne!(stage.world.await_leader(merged)?, B);
        stage.world.unfilter(unheard);
        Ok(())
    };
    exec_after(stage(seed)?, meanwhile, "[1]")
}

fn a_watch_outlasts_a_merge_that_is_rolled_back(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        stage.world.filter(|passing| match passing.message {
            PeerMessage::Merge(message) if matches!(message.body, MergeBody::Ready { .. }) => Fate::Drop,
            _ => Fate::Pass,
        });
        stage.pass(500)?;
        let (right, is_automatic) = (ShardId(2), false);
        stage
            .world
            .wish(B, SHARD_B, Manage::Merge { right, is_automatic });
        stage.pass(2_000)?;
        assert!(
            stage
                .world
                .replica(B, SHARD_B)
                .is_some_and(|left| !left.frozen && left.version > 1)
        );
        Ok(())
    };
    exec_after(stage(seed)?, meanwhile, "[1]")
}

/// Regression test (seed 10 of `routes`): the client is at the leader, whose retry had only the entry's verdicts.
fn a_transaction_that_is_proposed_behind_a_split_keeps_its_watch(seed: u64) -> Played {
    let mut stage = stage(seed)?;
    let client = stage.send(B, "watch b");
    expect(&stage.reply(client)?, "OK")?;
    let uncommitted = stage.world.filter(|passing| {
        if is_raft_of(passing, SHARD_B) {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    let (slot, ids) = (Some(1_000), None);
    stage.world.wish(B, SHARD_B, Manage::Split { slot, ids });
    stage.pass(50)?;
    let client = stage.send_more(client, "multi; incr b; exec");
    stage.pass(10)?;
    stage.world.unfilter(uncommitted);
    expect(&stage.reply(client)?, "[2]")?;
    stage.end()
}

fn a_write_before_or_after_a_change_breaks_the_watch(seed: u64) -> Played {
    let write: Change = |stage| stage.check(B, WRITE, "OK");
    for change in CHANGES {
        for [first, second] in [[write, change], [change, write]] {
            exec_after(
                stage(seed)?,
                |stage| first(stage).and_then(|()| second(stage)),
                "nil",
            )?;
        }
    }
    Ok(())
}

/// The table of the shard that was split still has the key, and has not seen the write.
fn a_write_between_a_split_and_a_merge_breaks_the_watch(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        split(stage)?;
        stage.check(B, WRITE, "OK")?;
        merge(stage, SHARD_B, *stage.world.shards().last().unwrap())
    };
    exec_after(stage(seed)?, meanwhile, "nil")
}

/// The transfer fails after the watches are handed over. The old leader takes a write, and then its successor is elected.
fn a_write_behind_the_handover_breaks_the_watch(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        let order = stage.detain(|passing| passing.kind() == MessageKind::TimeoutNow);
        stage.world.ask_transfer(SHARD_B, COORDINATOR);
        stage.reach(&order)?;
        stage.check(B, WRITE, "OK")?;
        stage.pass(100)?;
        stage.deliver(order);
        stage.pass(100)?;
        assert_eq!(stage.world.leader_of(SHARD_B), Some(COORDINATOR));
        Ok(())
    };
    exec_after(stage(seed)?, meanwhile, "nil")
}

/// No watches are handed over, so only the first leader has the watch. It applies the other one's write as a follower.
fn a_leader_that_returns_knows_what_became_of_its_watches(seed: u64) -> Played {
    for (command, expected) in [("set f 1", "[1]"), (WRITE, "nil")] {
        let meanwhile = |stage: &mut Stage| {
            lose_watches(stage);
            transfer(stage)?;
            stage.check(A, command, "OK")?;
            stage.world.transfer_leader(SHARD_B, B).map(drop)
        };
        exec_after(stage(seed)?, meanwhile, expected)?;
    }
    Ok(())
}

fn lose_watches(stage: &mut Stage) {
    stage.world.filter(|passing| match passing.kind() {
        MessageKind::Watches => Fate::Drop,
        _ => Fate::Pass,
    });
}

fn a_lost_handover_breaks_the_watch(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        lose_watches(stage);
        transfer(stage)
    };
    exec_after(stage(seed)?, meanwhile, "nil")
}

/// The successor applies a write before it gets the list of watches.
fn a_watch_that_comes_too_late_is_not_adopted(seed: u64) -> Played {
    let meanwhile = |stage: &mut Stage| {
        let watches = stage.detain(|passing| passing.kind() == MessageKind::Watches);
        let order =
            stage.detain(|passing| is_raft_of(passing, SHARD_B) && passing.kind() == MessageKind::TimeoutNow);
        stage.world.ask_transfer(SHARD_B, COORDINATOR);
        stage.reach(&order)?;
        stage.check(B, WRITE, "OK")?;
        stage.pass(300)?;
        stage.deliver(watches);
        stage.pass(20)?;
        stage.deliver(order);
        stage.pass(100)
    };
    exec_after(stage(seed)?, meanwhile, "nil")
}
