//! Adds up the *work* (processor time, in microseconds per second) and the bytes of each store for the controller's
//! balancers, and sets the thresholds above which a difference between stores is worth a move.
//!
//! Replicas that are being moved count at their destination, and so do those that the current run has planned to move.
//!
//! Work, bytes and numbers of replicas cannot all be even, so they are balanced in that order. A move for one of them
//! always makes that one more even, and never takes a store above the [`Levels`] of an earlier one. Under a steady
//! load, the moves therefore end.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

use super::figures::Disk;
use super::view::{ClusterView, Condition, ShardView};

/// Less work than this, about two reads a second, counts as none. Heartbeats do not report changes below it.
pub(crate) const IDLE_US: u64 = 20;
/// The least work for which a shard is split or a store is relieved.
pub(super) const WORK_MIN_US: u64 = 200;
/// Stores whose sizes differ by less than this count as equal.
const BYTES_NOISE: u64 = 8 << 20;

/// Replicas leave a disk this many seconds before it would be full at the current rate.
const WARNING_SECONDS: u64 = 60;
/// The most bytes by which the margin of a disk grows with its `low_space_bytes`.
const RESERVE_MARGIN_MAX: u64 = 128 << 20;
/// The most bytes of disk that one written byte is taken to occupy, in the log and in the engine together.
const WRITE_AMPLIFICATION: u64 = 4;

/// The thresholds for balancing one quantity over the stores of a group.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Levels {
    /// A store above this level is relieved.
    high: u64,
    /// Moves for other purposes may fill a store up to this level. The gap to `high` is the hysteresis.
    ceiling: u64,
    /// Differences up to this may be mere chance.
    noise: u64,
}

impl Levels {
    fn around(mean: u64, noise: u64) -> Self {
        Self {
            high: mean + mean / 8 + noise,
            ceiling: mean + mean / 16 + noise / 4,
            noise,
        }
    }

    pub(super) fn is_high(self, amount: u64) -> bool {
        amount > self.high
    }

    /// Whether a move leaves its target clearly below what its source had, so that moving back would be worse.
    pub(super) fn improves(self, source_before: u64, target_after: u64) -> bool {
        target_after + source_before / 16 + self.noise <= source_before
    }

    /// Whether a move for another purpose gives no reason for a move back.
    pub(super) fn tolerates(self, source_before: u64, target_after: u64) -> bool {
        target_after <= self.ceiling || self.improves(source_before, target_after)
    }
}

/// The totals and thresholds of a group of stores.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct GroupUsage {
    /// The workers of the stores that are not draining.
    pub(super) workers: u64,
    /// The number of those stores.
    stores: u64,
    /// The thresholds for [`Usage::work`].
    pub(super) work: Levels,
    /// The thresholds for [`Usage::bytes`].
    pub(super) bytes: Levels,
    /// The work above which a shard is too busy: half as much again as if each worker led two equal shards.
    pub(super) split_us: u64,
    /// The number of small shards that automatic splits have made.
    pub(super) fragments: u64,
}

impl GroupUsage {
    /// The number of shards that lets each worker lead two, so that there is something to balance.
    pub(super) fn shards_wanted(&self) -> u64 {
        2 * self.workers
    }

    /// Whether a shard has so little work that, merged with another such, it would still be far from too busy.
    pub(super) fn is_quiet(&self, shard: &ShardView) -> bool {
        shard.figures.leader_us < self.split_us / 4
    }
}

#[derive(Clone, Copy, Default, Debug)]
struct Tally {
    work_us: u64,
    bytes: u64,
    /// Bytes per second that are written to the store's replicas.
    written_bytes: u64,
    /// The disk space that arriving replicas will take.
    arriving_bytes: u64,
    /// The disk space that leaving replicas will free.
    leaving_bytes: u64,
}

/// The work, bytes and space of each store.
#[derive(Clone, Default, Debug)]
pub(super) struct Usage(BTreeMap<StoreId, Tally>);

/// The work that a shard causes its leader and each follower, as far as it counts for balance.
pub(super) fn work_of(view: &ClusterView, shard: &ShardView) -> (u64, u64) {
    if view.is_busy && shard.figures.leader_us >= IDLE_US {
        let leader_us = shard.figures.leader_us;
        (leader_us, shard.figures.follower_us.min(leader_us))
    } else {
        (0, 0)
    }
}

/// The disk space that a new replica of the shard needs.
pub(super) fn footprint(shard: &ShardView) -> u64 {
    shard.figures.bytes + shard.figures.bytes / 4
}

/// How far chance may take an average of work from its true value. Requests that arrive at random give it a standard
/// deviation of about its square root.
fn work_noise(work_us: u64) -> u64 {
    4 * work_us.isqrt()
}

fn workers(view: &ClusterView, store: StoreId) -> u64 {
    let known = view.stores.get(&store).map(|of| of.figures.workers);
    known.unwrap_or(0).max(1).into()
}

pub(super) fn disk(view: &ClusterView, store: StoreId) -> Option<Disk> {
    view.stores.get(&store)?.figures.disk
}

impl Usage {
    pub(super) fn of(view: &ClusterView) -> Self {
        let mut usage = Self::default();
        for of in view.shards.values() {
            for member in &of.members {
                usage.count(view, of, member.store, member.is_joining);
            }
            for store in &of.leaving {
                usage.entry(*store).leaving_bytes += of.figures.bytes;
            }
            let (leader_us, follower_us) = work_of(view, of);
            usage.entry(of.successor.unwrap_or(of.leader)).work_us += leader_us - follower_us;
        }
        usage
    }

    /// The totals of a group with these stores, whose shards' leaders have `shards_us` of work.
    pub(super) fn of_group(&self, view: &ClusterView, stores: &[StoreId], shards_us: u64) -> GroupUsage {
        let stays = |store: &&StoreId| view.condition(**store) != Condition::Draining;
        let staying = || stores.iter().filter(stays).copied();
        let up = || staying().filter(|store| view.condition(*store) == Condition::Up);
        let mut group = GroupUsage {
            workers: staying().map(|store| workers(view, store)).sum::<u64>().max(1),
            stores: (staying().count() as u64).max(1),
            ..GroupUsage::default()
        };
        let up_workers = up().map(|store| workers(view, store)).sum::<u64>().max(1);
        let up_us: u64 = up().map(|store| self.tally(store).work_us).sum();
        let mean_us = scale(up_us, group.workers, up_workers * group.stores);
        group.work = Levels::around(mean_us, work_noise(mean_us));
        group.work.high = group.work.high.max(WORK_MIN_US);
        let up_bytes: u64 = up().map(|store| self.bytes(store)).sum();
        group.bytes = Levels::around(up_bytes / (up().count() as u64).max(1), BYTES_NOISE);
        let split_us = scale(shards_us, 3, 2 * group.shards_wanted());
        group.split_us = (split_us + work_noise(split_us)).max(WORK_MIN_US);
        group
    }

    fn tally(&self, store: StoreId) -> Tally {
        self.0.get(&store).copied().unwrap_or_default()
    }

    fn entry(&mut self, store: StoreId) -> &mut Tally {
        self.0.entry(store).or_default()
    }

    fn count(&mut self, view: &ClusterView, shard: &ShardView, store: StoreId, is_arriving: bool) {
        let tally = self.entry(store);
        tally.work_us += work_of(view, shard).1;
        tally.bytes += shard.figures.bytes;
        tally.written_bytes += shard.figures.written_bytes;
        if is_arriving {
            tally.arriving_bytes += footprint(shard);
        }
    }

    /// Accounts for a planned replica.
    pub(super) fn add_replica(&mut self, view: &ClusterView, shard: &ShardView, store: StoreId) {
        self.count(view, shard, store, true);
    }

    /// Accounts for the planned removal of a replica.
    pub(super) fn remove_replica(&mut self, view: &ClusterView, shard: &ShardView, store: StoreId) {
        let tally = self.entry(store);
        tally.work_us -= work_of(view, shard).1;
        tally.bytes -= shard.figures.bytes;
        tally.written_bytes -= shard.figures.written_bytes;
        tally.leaving_bytes += shard.figures.bytes;
    }

    /// Accounts for a planned transfer of the shard's leadership to `to`.
    pub(super) fn leads(&mut self, view: &ClusterView, shard: &ShardView, to: StoreId) {
        let (leader_us, follower_us) = work_of(view, shard);
        self.entry(shard.leader).work_us -= leader_us - follower_us;
        self.entry(to).work_us += leader_us - follower_us;
    }

    /// A store's work with `more_us` added, scaled as if the store had its group's average number of workers.
    pub(super) fn work(&self, view: &ClusterView, group: &GroupUsage, store: StoreId, more_us: u64) -> u64 {
        let work_us = self.tally(store).work_us + more_us;
        scale(work_us, group.workers, group.stores * workers(view, store))
    }

    pub(super) fn is_overloaded(&self, view: &ClusterView, group: &GroupUsage, store: StoreId) -> bool {
        view.is_busy && group.work.is_high(self.work(view, group, store, 0))
    }

    /// Whether `work_us` can move from one store to another without giving a reason to move it back.
    pub(super) fn tolerates_work(
        &self,
        view: &ClusterView,
        group: &GroupUsage,
        (from, to): (StoreId, StoreId),
        work_us: u64,
    ) -> bool {
        let (before, after) = (
            self.work(view, group, from, 0),
            self.work(view, group, to, work_us),
        );
        work_us == 0 || group.work.tolerates(before, after)
    }

    pub(super) fn bytes(&self, store: StoreId) -> u64 {
        self.tally(store).bytes
    }

    /// The room that a store should keep: for compactions, and for what is written until replicas have left.
    ///
    /// The free space also shrinks while a snapshot arrives, and rewritten keys take no more of it. So the rate counts
    /// only as far as both the free space and the writes show it.
    fn margin(&self, store: StoreId, disk: Disk) -> u64 {
        let tally = self.tally(store);
        let rate = disk
            .shrinkage_bytes
            .min(WRITE_AMPLIFICATION * tally.written_bytes);
        (disk.reserved_bytes / 2).min(RESERVE_MARGIN_MAX) + tally.bytes / 8 + WARNING_SECONDS * rate
    }

    /// Whether the store's disk is full or soon will be, even without the replicas that are leaving.
    pub(super) fn is_filling(&self, view: &ClusterView, store: StoreId) -> bool {
        disk(view, store).is_some_and(|disk| {
            let freed = self.tally(store).leaving_bytes;
            i128::from(disk.room_bytes) + i128::from(freed) < i128::from(self.margin(store, disk))
        })
    }

    pub(super) fn is_emptying(&self, store: StoreId) -> bool {
        self.tally(store).leaving_bytes > 0
    }

    /// Whether the store would have `margins` times its margin left after it got a replica of the shard. With 0 the
    /// replica just fits; with 1 the store is not [filling](Self::is_filling) afterwards.
    pub(super) fn has_room(
        &self,
        view: &ClusterView,
        store: StoreId,
        shard: &ShardView,
        margins: u64,
    ) -> bool {
        disk(view, store).is_none_or(|disk| {
            let own_margin = shard.figures.bytes / 8 + WARNING_SECONDS * shard.figures.written_bytes;
            let taken = self.tally(store).arriving_bytes + footprint(shard);
            let needed = taken + margins * (self.margin(store, disk) + own_margin);
            i128::from(disk.room_bytes) >= i128::from(needed)
        })
    }

    /// Whether the store can get a replica of the shard and stay far from filling.
    pub(super) fn has_ample_room(&self, view: &ClusterView, store: StoreId, shard: &ShardView) -> bool {
        self.has_room(view, store, shard, 2)
    }

    /// Whether the store's disk allows it to get a replica that could as well stay where it is.
    pub(super) fn has_room_for(&self, view: &ClusterView, store: StoreId, shard: &ShardView) -> bool {
        self.has_ample_room(view, store, shard) && disk(view, store).is_none_or(|disk| !disk.was_short)
    }
}

/// `amount * numerator / denominator`, without overflow in between.
pub(super) fn scale(amount: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(amount) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
