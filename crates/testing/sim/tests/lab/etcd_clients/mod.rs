//! etcd's front end on simulated nodes, under clients that judge it by what they are told.
//!
//! The production code for gRPC, locks, elections, renewals and watches runs here on virtual time. The clients behave as
//! Go's library does: they count a TTL from its answer, repeat a call at another node, and resume their watches.
//!
//! | file | subject |
//! | --- | --- |
//! | `stage` | lets the cluster, the front ends and the clients take turns |
//! | `front_end` | the front end of one node |
//! | `client` | a client's gRPC calls |
//! | `holders` | clients that keep a lease, and take a lock or campaign with it |
//! | `watchers` | clients that write, read and watch keys |
//! | `rules` | what the clients are promised |
//! | `faults` | crashes, partitions, pauses, slow writes, restores and forced recovery |

mod client;
mod faults;
mod front_end;
mod holders;
mod rules;
mod stage;
mod watchers;

use quorate_sim::{SECOND, Setup, Violation};

use super::support::{self, Chance};
use holders::Recipe;
use stage::Stage;

const NODES: usize = 5;
const FAULTS: usize = 10;

/// Runs one seed. Every third ends with a forced recovery.
pub(crate) fn run(seed: u64) -> Result<(), Violation> {
    play(seed, FAULTS).map(drop)
}

/// Returns a digest of all that the cluster has done.
fn play(seed: u64, faults: usize) -> Result<u64, Violation> {
    // With so few rows, the scans for contenders are jobs, which a fault can slow down.
    let mut world = Setup::new(NODES as u64)
        .replicas(3)
        .seed(seed)
        .work_rows(16)
        .start();
    world.await_nodes()?;
    // A client cannot tell a clock that runs fast from a lease that ends early.
    (0..NODES).for_each(|node| world.set_clock_rate(node, 0));
    let (mut stage, mut chance) = (Stage::new(world, seed), Chance::new(seed));
    let shard = stage.create_key_space()?;
    support::move_to(&mut stage.world, shard, faults::HOLDERS)?;

    for recipe in [Recipe::Lock, Recipe::Election] {
        for _ in 0..3 {
            stage.spawn(|client| holders::contender(client, recipe));
        }
    }
    stage.spawn(holders::observer);
    for _ in 0..2 {
        stage.spawn(holders::registrant);
        stage.spawn(watchers::writer);
    }
    for _ in 0..3 {
        stage.spawn(watchers::watcher);
    }

    for _ in 0..faults {
        stage.run_for(chance.range(SECOND / 5, 2 * SECOND))?;
        faults::any(&mut stage, &mut chance, shard)?;
    }
    let loses_majority = seed.is_multiple_of(3);
    if loses_majority {
        faults::lose_the_majority(&mut stage, shard)?;
    }
    stage.finish()?;
    let digest = stage.world.digest();
    if !loses_majority {
        support::close(stage.world)?;
    }
    Ok(digest)
}

#[test]
fn etcds_clients_keep_their_locks_and_miss_no_event() {
    for first in [0, 2] {
        support::row("etcds_clients", support::CLUSTER_SEEDS, |seed| {
            run(3 * seed + first)
        });
    }
}

#[test]
fn a_seed_of_etcds_clients_can_be_replayed() {
    assert_eq!(play(4, 3).unwrap(), play(4, 3).unwrap());
}
