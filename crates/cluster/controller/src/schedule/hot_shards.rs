//! Spreads the leaders of busy shards by their numbers of requests, in a cluster whose version is too old for heartbeats
//! to report work. In a newer one `balance_work` takes its place.
//!
//! A leadership moves only to a store whose load, including that shard, stays clearly below the current leader's.
//! Moving it back would then make things worse, so it cannot oscillate. A shard that outweighs all others together
//! stays where it is; only a split helps there.

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::load::Load;
use super::view::{ClusterView, ShardView};
use super::{Operator, balance_leaders};

/// The operations per second at which a shard counts as hot.
const HOT: u64 = 500;
/// Below this load, a shard's leader is placed by count alone.
pub(crate) const COLD: u64 = HOT / 2;
/// The target must end up below the source's load by that load divided by this.
const DEAD_BAND: u64 = 8;

/// Whether `to`, with the shard added, would have clearly less load than the current leader's store has now. Also true
/// if the shard's load is negligible.
pub(super) fn improves_load(load: &Load, shard: &ShardView, to: StoreId) -> bool {
    let before = load.served(shard.leader);
    let after = load.served(to).saturating_add(shard.load);
    shard.load < COLD || after <= before - before / DEAD_BAND
}

/// Transfers the leadership of a hot shard to the least loaded member, if that is an improvement.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    if shard_view.load < HOT || shard == CONTROLLER {
        return None;
    }
    let targets = balance_leaders::targets(view, shard_view);
    let to: StoreId = targets.min_by_key(|store| (load.served(*store), *store))?;
    improves_load(load, shard_view, to).then_some(Operator {
        shard,
        epoch: shard_view.epoch,
        task: Task::Leader { to },
        reason: Reason::Hot,
    })
}
