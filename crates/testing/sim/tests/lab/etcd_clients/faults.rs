//! The faults that a simulated cluster suffers while etcd clients use it: crashes, shutdowns, partitions, pauses,
//! slow background jobs, leader transfers, restores and forced recoveries. Each has ended when its function returns.
//!
//! A *front end* is a node's gRPC server. `set_losing_writes` tells the checker that acknowledged writes may be lost.

use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::{BackupPage, Lease, LeasesPage, LeasesQuery, RestoreStep, State};
use quorate_model_etcd::{Read, Write};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Violation};

use super::NODES;
use super::stage::Stage;
use super::support::Chance;

/// The nodes that hold the key space. The others only forward.
pub(super) const HOLDERS: [usize; 3] = [2, 3, 4];

/// Injects one random fault. `shard` is that of etcd's key space.
pub(super) fn any(stage: &mut Stage, chance: &mut Chance, shard: u64) -> Result<(), Violation> {
    let (node, us) = (
        chance.below(NODES as u64) as usize,
        chance.range(SECOND / 4, 4 * SECOND),
    );
    match chance.below(12) {
        0 => {
            stage.world.crash_power(node);
            stage.run_for(us)?;
        }
        1 => {
            stage.front_ends[node]
                .iter()
                .for_each(|front_end| front_end.close());
            stage.run_for(300 * MILLISECOND)?;
            stage.world.shut_down(node);
            stage.until("a node stops", |stage| {
                Ok((!stage.world.is_up(node)).then_some(()))
            })?;
            stage.run_for(us / 4)?;
        }
        2 => {
            let survivor = HOLDERS[node % 3];
            HOLDERS
                .iter()
                .filter(|node| **node != survivor)
                .for_each(|node| stage.world.crash(*node));
            stage.run_for(2 * us)?;
        }
        3..6 => {
            stage.world.isolate(node);
            stage.run_for(us)?;
        }
        6..8 => {
            // Several short pauses have more chances to fall between a request and its answer.
            for _ in 0..4 {
                stage.world.pause(node, us / 3);
                let until_us = stage.world.now_us() + us / 3;
                stage.front_ends[node]
                    .iter_mut()
                    .for_each(|front_end| front_end.paused_until_us = until_us);
                stage.run_for(us / 3 + chance.below(SECOND / 4))?;
            }
        }
        8..10 => {
            stage.world.set_job_us(us / 2);
            stage.run_for(us)?;
            stage.world.set_job_us(100);
        }
        10 => {
            for to in HOLDERS {
                stage.world.ask_transfer(shard, to);
                stage.run_for(us / 3)?;
            }
        }
        _ => restore(stage, us)?,
    }
    stage.world.heal_network();
    stage.world.start_all();
    Ok(())
}

/// Takes a backup, and restores it `after_us` later with the steps of `quorate restore`.
fn restore(stage: &mut Stage, after_us: u64) -> Result<(), Violation> {
    let all = stage.read_all()?;
    let listed: LeasesPage = stage.ask(&Read::Leases(LeasesQuery::default()).body(b""))?;
    let leases = listed.leases.iter().map(|lease| Lease {
        id: lease.id,
        ttl: lease.ttl,
        ..Lease::default()
    });
    let mut backup = BackupPage {
        revision: all.header.unwrap().revision,
        leases: leases.collect(),
        kvs: all.kvs,
        is_first: true,
        ..BackupPage::default()
    };
    // These two reads are not of one moment, as a backup is.
    (backup.kvs).retain(|pair| pair.lease == 0 || backup.leases.iter().any(|lease| lease.id == pair.lease));
    stage.run_for(after_us)?;

    stage.shared.rules.borrow_mut().set_losing_writes(true);
    let step = RestoreStep {
        restore: listed.state.unwrap().restore + 1,
        ..RestoreStep::default()
    };
    while !stage
        .ask::<State>(&Write::Clear(step.clone()).body(b""))?
        .clear_from
        .is_empty()
    {}
    stage.ask::<Empty>(&Write::Load(backup).body(b""))?;
    stage.ask::<State>(&Write::Open(step).body(b""))?;
    stage.shared.rules.borrow_mut().set_losing_writes(false);
    Ok(())
}

/// Two holders are lost for good, and the third goes on by force although it lacks writes that clients have seen.
pub(super) fn lose_the_majority(stage: &mut Stage, shard: u64) -> Result<(), Violation> {
    let [survivor, lost @ ..] = HOLDERS;
    stage.run_for(2 * SECOND)?;
    stage.shared.rules.borrow_mut().set_losing_writes(true);
    stage.world.crash(survivor);
    stage.run_for(3 * SECOND)?;
    for node in lost {
        stage.world.crash(node);
        stage.world.lose(node);
    }
    stage.world.start_node(survivor);
    let losses = stage.until("the losses are known", |stage| {
        Ok(stage.world.losses(&lost).and_then(Result::ok))
    })?;
    assert_ne!(
        stage.world.give_up(shard, survivor),
        [],
        "the survivor lacks writes"
    );
    let recoveries = losses.into_iter().filter_map(|loss| loss.recovery).collect();
    let operator = stage.world.client("operator");
    assert!(stage.world.recover(operator, &lost, recoveries)?.is_done());
    stage.ask::<State>(&Read::State(Empty {}).body(b""))?;
    stage.shared.rules.borrow_mut().set_losing_writes(false);
    Ok(())
}
