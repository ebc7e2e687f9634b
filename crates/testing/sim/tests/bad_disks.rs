//! Scripted tests of disks that are slow or hang, at the default timing (H2 and H4 in `docs/internals/rules.md`).
//!
//! `wish` sends an operator's request to a node.

use std::cell::Cell;
use std::rc::Rc;

use quorate_proto::{DiskReport, DiskState};
use quorate_sim::script::{MILLISECOND, Next};
use quorate_sim::{Call, Ended, SECOND, Setup, Violation, World};
use quorate_storage::StoreId;

type Played = Result<(), Violation>;

const SHARDS: u16 = 5;
const HEALTHY_PERIOD_US: u64 = 30 * SECOND;
const REPLACE_AFTER_US: u64 = 15 * SECOND;

macro_rules! scenes {
    ($($scene:ident)+) => {
        /// All scenes, for the search for mutants.
        #[allow(dead_code, reason = "the tests call each scene directly")]
        pub(crate) const SCENES: &[fn(u64) -> Played] = &[$($scene),+];

        #[cfg(test)]
        mod tests {
            $(#[test]
            fn $scene() {
                // Even seeds have several workers. Unless more effort is asked for, each scene runs with only one kind.
                let first = stringify!($scene).len() as u64;
                (first..first + quorate_testing::effort(1, 6)).try_for_each(super::$scene).unwrap();
            })+
        }
    };
}

scenes! {
    leaders_leave_a_disk_of_150_ms
    leaders_leave_a_disk_of_300_ms
    leaders_leave_a_disk_of_800_ms
    an_idle_store_is_still_measured
    a_disk_that_is_slow_now_and_then_loses_its_leaders_for_good
    nothing_moves_unless_one_disk_is_far_behind
    a_store_whose_disk_hangs_is_replaced_and_comes_back
    recovering_stores_take_over_from_a_disk_that_hangs
    the_only_replica_can_move_to_a_slow_store
}

/// A scheduled cluster with a light load of writes, which come through a node with a good disk.
struct Stage {
    world: World,
    /// The node whose disk will fail. It leads the controller, and its share of the other shards.
    bad: usize,
    good: usize,
    is_writing: Rc<Cell<bool>>,
    /// On a node with several workers, the simulator deschedules one now and then for up to a tick.
    pause_us_max: u64,
}

impl Stage {
    fn new(seed: u64, nodes: u64) -> Result<Self, Violation> {
        let mut setup = Setup::new(nodes)
            .seed(seed)
            .shards(SHARDS)
            .replicas(3)
            .ticks(50, 2, 10)
            .scheduled();
        if let Some(policy) = &mut setup.plan.store.schedule {
            policy.replace_after_us = REPLACE_AFTER_US;
        }
        let pause_us_max = u64::from(setup.plan.workers != [1]) * setup.plan.store.tick_us;
        let mut world = setup.start();
        let bad = world.await_leader(0)?;
        let good = (bad + 1) % world.node_count();
        world.run_for(4 * SECOND)?;
        let is_writing = Rc::new(Cell::new(true));
        let (goes_on, mut count) = (Rc::clone(&is_writing), 0);
        world.spawn("writer", move |_, ended: Option<&Ended>| {
            if ended.is_some() || !goes_on.get() {
                return Next::Sleep(100 * MILLISECOND);
            }
            count += 1;
            Call::put(format!("key {count}"), "v").via(good).into()
        });
        world.run_for(4 * SECOND)?;
        Ok(Self {
            world,
            bad,
            good,
            is_writing,
            pause_us_max,
        })
    }

    fn leads(&self) -> usize {
        leads(&self.world, self.bad)
    }

    /// The sum of all shards' terms. Each change of a leader raises it.
    fn terms(&self) -> u64 {
        let term = |shard: &u64| self.world.leaders(*shard).iter().map(|(_, term)| term.0).max();
        self.world.shards().iter().filter_map(term).sum()
    }

    fn shards(&self) -> u64 {
        self.world.shards().len() as u64
    }

    /// The 90th percentile of the writes that ended in the last four seconds.
    fn p90_us(&self) -> u64 {
        let recent = self.world.history().iter().filter_map(|write| {
            let (ended_us, ended) = write.ended.as_ref()?;
            (ended.is_done() && ended_us + 4 * SECOND >= self.world.now_us())
                .then(|| ended_us - write.called_us)
        });
        let mut took_us = Vec::from_iter(recent);
        assert!(took_us.len() >= 30, "writes go on: {took_us:?}");
        took_us.sort_unstable();
        took_us[took_us.len() * 9 / 10]
    }

    fn assert_writes_are_quick(&self, healthy_us: u64) {
        let p90_us = self.p90_us();
        assert!(
            p90_us <= 2 * healthy_us + self.pause_us_max,
            "writes are as quick as before: {p90_us} us, and {healthy_us} then"
        );
    }

    /// What the good node has heard of the bad disk.
    fn report(&self) -> DiskReport {
        let mut disks = self.world.first_worker(self.good).unwrap().disks();
        let found = disks.find(|(store, _)| *store == store_of(self.bad));
        found.map(|(_, report)| report).unwrap_or_default()
    }

    /// Lets time pass, and checks every 100 ms that `holds`.
    fn keep(&mut self, what: &str, for_us: u64, holds: impl Fn(&Self) -> bool) -> Played {
        for passed_ms in (0..for_us / MILLISECOND).step_by(100) {
            assert!(
                holds(self),
                "{what}: not after {passed_ms} ms, with {:?}",
                self.report()
            );
            self.world.run_for(100 * MILLISECOND)?;
        }
        Ok(())
    }

    fn end(mut self) -> Played {
        self.world.heal_and_check().map(|_| ())
    }
}

fn store_of(node: usize) -> StoreId {
    StoreId(node as u64 + 1)
}

fn leads(world: &World, node: usize) -> usize {
    let shards = world.shards().iter();
    shards
        .filter(|shard| world.leader_of(**shard) == Some(node))
        .count()
}

fn holds(world: &World, node: usize) -> bool {
    let mut shards = world.shards().iter();
    shards.any(|shard| world.holders(*shard).contains(&store_of(node)))
}

fn is_slow(world: &World, node: usize) -> bool {
    world
        .first_worker(node)
        .is_some_and(|store| store.health().is_slow)
}

fn leaders_leave_a_disk_of_150_ms(seed: u64) -> Played {
    leaders_leave(seed, 150 * MILLISECOND)
}

fn leaders_leave_a_disk_of_300_ms(seed: u64) -> Played {
    leaders_leave(seed, 300 * MILLISECOND)
}

fn leaders_leave_a_disk_of_800_ms(seed: u64) -> Played {
    leaders_leave(seed, 800 * MILLISECOND)
}

fn leaders_leave(seed: u64, delay_us: u64) -> Played {
    let mut stage = Stage::new(seed, 3)?;
    let (healthy_us, terms, bad) = (stage.p90_us(), stage.terms(), stage.bad);
    assert!(stage.leads() > 0);
    stage.world.delay_syncs(bad, delay_us, 14 * SECOND);
    stage.world.run_for(9 * SECOND)?;
    stage.keep(
        "a slow store is reported and leads nothing",
        5 * SECOND,
        |stage| {
            let report = stage.report();
            (report.state, stage.leads()) == (DiskState::Slow, 0)
                && (delay_us..delay_us + 10 * MILLISECOND).contains(&report.sync_us)
                && report.peers_sync_us.is_some_and(|us| us <= 2 * MILLISECOND)
        },
    )?;
    stage.assert_writes_are_quick(healthy_us);
    stage.keep(
        "leaders return only after the healthy period",
        HEALTHY_PERIOD_US - SECOND,
        |stage| stage.report().is_slow() && stage.leads() == 0,
    )?;
    // The period begins once the last slow sync has ended and its round is over. The report may be a round old too.
    let left_ms = (SECOND + delay_us + 1_500 * MILLISECOND) / MILLISECOND;
    assert!(stage.report().recovers_in_ms().is_some_and(|ms| ms <= left_ms));
    assert!(stage.terms() <= terms + stage.shards(), "no leader moves twice");
    stage
        .world
        .wait_until("leaders return", 8 * SECOND, |world| leads(world, bad) > 0)?;
    stage.end()
}

fn an_idle_store_is_still_measured(seed: u64) -> Played {
    let mut stage = Stage::new(seed, 3)?;
    let bad = stage.bad;
    stage.world.delay_syncs(bad, 150 * MILLISECOND, 50 * SECOND);
    stage.world.run_for(SECOND)?;
    stage.is_writing.set(false);
    stage.world.run_for(8 * SECOND)?;
    stage.keep(
        "an idle store is measured",
        HEALTHY_PERIOD_US + 10 * SECOND,
        |stage| stage.report().state == DiskState::Slow && stage.leads() == 0,
    )?;
    stage.end()
}

fn a_disk_that_is_slow_now_and_then_loses_its_leaders_for_good(seed: u64) -> Played {
    let mut stage = Stage::new(seed, 3)?;
    let (healthy_us, terms, bad) = (stage.p90_us(), stage.terms(), stage.bad);
    // The healthy periods are 1, 4 and 16 s, and the third outlasts the time between two stalls.
    for _ in 0..3 {
        stage.world.stall_disk(bad, 1_200 * MILLISECOND);
        stage.world.run_for(10 * SECOND)?;
    }
    let settled = stage.terms();
    assert!(settled <= terms + 3 * stage.shards());
    for _ in 0..3 {
        stage.world.stall_disk(bad, 1_200 * MILLISECOND);
        stage.keep(
            "the healthy period grows with each relapse",
            10 * SECOND,
            |stage| stage.report().is_slow() && stage.terms() == settled,
        )?;
    }
    stage.assert_writes_are_quick(healthy_us);
    stage.end()
}

fn nothing_moves_unless_one_disk_is_far_behind(seed: u64) -> Played {
    let mut stage = Stage::new(seed, 3)?;
    let terms = stage.terms();
    for delays_ms in [
        [60, 15, 15],
        [150, 150, 150],
        [300, 120, 120],
        [0; 3],
        [800, 800, 800],
        [0; 3],
    ] {
        let for_us = if delays_ms == [0; 3] { 4 } else { 8 } * SECOND;
        for (node, delay_ms) in delays_ms.into_iter().enumerate() {
            stage.world.delay_syncs(node, delay_ms * MILLISECOND, for_us);
        }
        let what = format!("no store is slow beside peers that are alike ({delays_ms:?} ms)");
        stage.keep(&what, for_us, |stage| {
            stage.terms() == terms && (0..3).all(|node| !is_slow(&stage.world, node))
        })?;
    }
    stage.end()
}

fn a_store_whose_disk_hangs_is_replaced_and_comes_back(seed: u64) -> Played {
    let mut stage = Stage::new(seed, 4)?;
    let (healthy_us, terms, bad, good) = (stage.p90_us(), stage.terms(), stage.bad, stage.good);
    let lacking = |world: &World| world.first_worker(good).unwrap().under_replicated();
    stage
        .world
        .wait_until("all replicas are counted", 10 * SECOND, |world| {
            lacking(world) == Some(0)
        })?;
    stage.world.stall_disk(bad, 32 * SECOND);
    stage.world.run_for(6 * SECOND)?;
    let held = stage.world.status(bad).len() as u64;
    stage.keep(
        "the replicas on a hung disk count as missing",
        REPLACE_AFTER_US - 3 * SECOND,
        |stage| {
            stage.report().hung_ms().is_some() && stage.leads() == 0 && lacking(&stage.world) == Some(held)
        },
    )?;
    stage.assert_writes_are_quick(healthy_us);
    assert!(stage.terms() <= terms + stage.shards());
    stage
        .world
        .wait_until("a store whose disk hangs is replaced", 12 * SECOND, |world| {
            !holds(world, bad) && lacking(world) == Some(0)
        })?;
    stage.world.wait_until("the disk answers", 15 * SECOND, |world| {
        world.status(bad).is_empty()
    })?;
    stage.keep(
        "it gets nothing before the healthy period ends",
        HEALTHY_PERIOD_US - 15 * SECOND,
        |stage| stage.report().is_slow() && !holds(&stage.world, bad),
    )?;
    stage
        .world
        .wait_until("the store gets its share again", 45 * SECOND, |world| {
            leads(world, bad) > 0
        })?;
    stage.end()
}

fn recovering_stores_take_over_from_a_disk_that_hangs(seed: u64) -> Played {
    let mut stage = Stage::new(seed, 3)?;
    let (bad, good) = (stage.bad, stage.good);
    for other in [good, 3 - bad - good] {
        stage.world.delay_syncs(other, 150 * MILLISECOND, 7 * SECOND);
        stage.world.run_for(9 * SECOND)?;
    }
    assert_eq!(stage.leads() as u64, stage.shards());
    stage.world.stall_disk(bad, 12 * SECOND);
    stage
        .world
        .wait_until("leaders leave a hung disk for slow ones", 8 * SECOND, |world| {
            leads(world, bad) == 0
        })?;
    assert!(is_slow(&stage.world, good));
    stage.end()
}

/// The change cannot end until the old replica has handed over.
fn the_only_replica_can_move_to_a_slow_store(seed: u64) -> Played {
    let mut world = Setup::new(3).seed(seed).replicas(1).ticks(50, 2, 10).start();
    let from = world.await_leader(1)?;
    let to = (from + 1) % 3;
    world.run_for(4 * SECOND)?;
    world.delay_syncs(to, 150 * MILLISECOND, 120 * SECOND);
    world.wait_until("an unused disk is probed", 70 * SECOND, |world| {
        is_slow(world, to)
    })?;
    let (add, remove) = (vec![store_of(to)], vec![store_of(from)]);
    world.wish(from, 1, quorate_proto::Manage::Change { add, remove });
    world.await_held_by(1, &[to], 15 * SECOND)?;
    world.heal_and_check().map(|_| ())
}
