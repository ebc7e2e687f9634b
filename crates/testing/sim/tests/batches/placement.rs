//! Clients do not notice where replicas are, or that shards split and merge (O6 in `docs/internals/rules.md`).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. In an expected reply, `|` separates alternatives.

use quorate_proto::{ForwardBody, Manage, PeerMessage, Query};
use quorate_sim::script::{Fate, MILLISECOND, MessageKind, Passing};
use quorate_sim::{SECOND, Setup, Violation};
use quorate_storage::{ShardId, StoreId};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_B, Sent, Stage, expect};

scenes! {
    a_node_with_a_quarantined_replica_forwards
    a_node_with_a_new_replica_forwards
    commands_on_all_shards_outlast_merges_and_splits
    a_flush_by_shards_follows_a_split
    keys_goes_on_where_it_began_while_leaders_change
    a_chosen_leader_stays_and_others_return
    a_merge_does_not_wait_for_a_transaction_that_waits_for_it
    a_new_shard_waits_for_votes_that_take_longer_than_a_tick
}

const SPLIT: Manage = Manage::Split {
    slot: Some(1_000),
    ids: None,
};
const MERGE: Manage = Manage::Merge {
    right: ShardId(2),
    is_automatic: false,
};

/// The replica cannot be rebuilt, because one voter is down.
fn a_node_with_a_quarantined_replica_forwards(seed: u64) -> Played {
    let mut stage = Stage::of(Setup::new(5), seed)?;
    stage.world.crash(4);
    assert!(stage.world.lose_log(3));
    stage.world.start_node(3);
    for (leader, count) in [(B, "1"), (A, "2")] {
        stage.world.transfer_leader(SHARD_B, leader)?;
        stage.pass(2_000)?;
        // Successive connections may go to different workers.
        stage.check(3, "incr b", count)?;
        stage.check(3, "get b", count)?;
        stage.check(3, "copy b a replace", "1")?;
    }
    assert!(stage.world.replica(3, SHARD_B).unwrap().rebuild.is_some());
    stage.world.start_node(4);
    stage.end()
}

/// The replica takes no part until its first state is durable.
fn a_node_with_a_new_replica_forwards(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.stall_disk(A, 4 * SECOND);
    stage.world.split(B, SHARD_B, 1_000, 3);
    stage.pass(1_000)?;
    stage.check(A, "incr b", "1")?;
    let child = *stage.world.shards().last().unwrap();
    assert_eq!(stage.world.replica(A, child).unwrap().leader, None);
    stage.end()
}

/// Three keys in three shards. The election timeout is so long that a merge can be held up without being rolled back.
fn filled(seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::of(Setup::new(3).ticks(20, 2, 30), seed)?;
    stage
        .world
        .wait_until("the keys are converted", 30 * SECOND, |world| {
            world.is_converted()
        })?;
    stage.check(A, "mset a 1 b 1 c 1", "OK")?;
    // A merge is refused while a transaction is still finishing.
    stage.pass(500)?;
    Ok(stage)
}

fn commands_on_all_shards_outlast_merges_and_splits(seed: u64) -> Played {
    let commands = [
        ("wait 2 0", "2"),
        ("waitaof 1 2 0", "[1 2]"),
        ("script kill", "NOTBUSY…"),
        ("dbsize", "3"),
        ("keys *", "[b c a]"),
        // A page may end at the new border, with a cursor for slot 1000.
        ("scan 0", "[0 [b c a]] | [4294967296000 []]"),
        ("randomkey", "a | b | c"),
        ("cluster countkeysinslot 3300", "1"),
    ];
    for change in [MERGE, SPLIT] {
        let mut stage = filled(seed)?;
        let before = stage.world.shards().to_vec();
        let mut clients = Vec::new();
        for node in 0..3 {
            clients.extend(commands.map(|(command, reply)| (stage.send(node, command), command, reply)));
        }
        // The clients go on for a while after the change.
        let mut left_ms = 100;
        for ms in 0.. {
            assert!(ms < 5_000, "{change:?} does not end");
            if stage.world.shards() != before {
                left_ms -= 1;
            } else if ms % 100 == 0 {
                stage.world.wish(B, SHARD_B, change.clone());
            }
            if left_ms == 0 {
                break;
            }
            stage.pass(1)?;
            for (sent, command, _) in &mut clients {
                if stage.is_answered(*sent) {
                    *sent = stage.send_more(*sent, command);
                }
            }
        }
        for (sent, _, allowed) in clients {
            stage
                .replies(sent)?
                .iter()
                .try_for_each(|reply| expect(reply, allowed))?;
        }
        stage.end()?;
    }
    Ok(())
}

/// A connection in cluster mode to `A`, which leads all shards of slots, and so flushes them all.
fn in_cluster_mode(seed: u64) -> Result<(Stage, Sent), Violation> {
    let mut stage = filled(seed)?;
    stage.world.transfer_leader(SHARD_B, A)?;
    // A flush is refused for a while after a change of leader.
    stage.pass(3_000)?;
    let client = stage.send(A, "quorate mode cluster");
    expect(&stage.reply(client)?, "OK")?;
    Ok((stage, client))
}

/// The split gives `b` away, and is proposed before the flush arrives.
fn a_flush_by_shards_follows_a_split(seed: u64) -> Played {
    let (mut stage, client) = in_cluster_mode(seed)?;
    let slow = stage.slow_commits(SHARD_B, 200);
    stage.world.wish(A, SHARD_B, SPLIT);
    stage.pass(100)?;
    let client = stage.send_more(client, "flushall; quorate mode proxy; exists a b c");
    expect(&stage.replies(client)?.join(" "), "OK OK OK 0")?;
    stage.world.unfilter(slow);
    assert_eq!(stage.world.slots_of(SHARD_B), (0, 1_000));
    stage.end()
}

fn body_of<'a>(passing: &Passing<'a>) -> Option<&'a ForwardBody> {
    match passing.message {
        PeerMessage::Request(request) => Some(&request.body),
        _ => None,
    }
}

/// The shard of `b` has two pages, and gets another leader between them.
fn keys_goes_on_where_it_began_while_leaders_change(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let pairs = String::from_iter((0..5_000).map(|number| format!(" {{b}}{number} 1")));
    stage.check(B, &format!("mset b 1{pairs}"), "OK")?;
    let is_further_page = |passing: &Passing<'_>| matches!(body_of(passing), Some(ForwardBody::Read(Query::Listing { page, .. })) if page.from.hash > 0);
    let further = stage.detain(is_further_page);
    let client = stage.send(A, "keys ?");
    stage.reach(&further)?;
    stage.world.transfer_leader(SHARD_B, COORDINATOR)?;
    // A listing that began again would see this.
    stage.check(A, "del b", "1")?;
    stage.deliver(further);
    expect(&stage.reply(client)?, "[b]")?;
    stage.end()
}

fn a_chosen_leader_stays_and_others_return(seed: u64) -> Played {
    let mut setup = Setup::new(3).seed(seed);
    setup.plan.store.spread_leaders = true;
    let mut world = setup.start();
    world.run_for(3 * SECOND)?;
    let home = world.await_leader(1)?;
    let chosen = (home + 1) % 3;
    for via in 0..3 {
        let to = StoreId(chosen as u64 + 1);
        world.wish(via, 1, Manage::Transfer { to });
        world.run_for(3 * SECOND)?;
        assert!(world.leader_of(1) == Some(chosen), "a chosen leader stays");
        // Whoever takes over from a node that stops was not chosen.
        for stopping in [chosen, home] {
            world.shut_down(stopping);
            world.run_for(SECOND)?;
            world.start_node(stopping);
            world.run_for(4 * SECOND)?;
            assert_eq!(world.leader_of(1), Some(home));
        }
    }
    world.heal_and_check().map(drop)
}

/// The transaction locks `c` after the shard of `b` has frozen, and before that of `c` is asked to.
fn a_merge_does_not_wait_for_a_transaction_that_waits_for_it(seed: u64) -> Played {
    let mut stage = filled(seed)?;
    let prepare = stage.detain(|passing| passing.kind() == MessageKind::Merge);
    stage.world.wish(B, SHARD_B, MERGE);
    stage.reach(&prepare)?;
    let transaction = stage.send(COORDINATOR, "multi; incr c; incr b; exec");
    stage.pass(20)?;
    stage.deliver(prepare);
    stage
        .world
        .wait_until("the right shard freezes soon", 150 * MILLISECOND, |world| {
            world.replica(A, 2).is_none_or(|right| right.frozen)
        })?;
    expect(&stage.reply(transaction)?, "[2 2]")?;
    stage.end()
}

fn a_new_shard_waits_for_votes_that_take_longer_than_a_tick(seed: u64) -> Played {
    let mut stage = filled(seed)?;
    stage.world.filter(|passing| match passing.kind() {
        MessageKind::VoteResponse => Fate::Delay(70 * MILLISECOND),
        _ => Fate::Pass,
    });
    stage.world.wish(B, SHARD_B, SPLIT);
    stage
        .world
        .wait_until("the first campaign succeeds", SECOND, |world| {
            let child = *world.shards().last().unwrap();
            child > stage.decider && world.leader_of(child) == Some(B)
        })?;
    stage.end()
}
