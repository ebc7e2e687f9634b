//! Spreads the leaders of busy shards, so that no store of a group serves much more than another.
//!
//! The leadership of a busy shard goes to a store that has clearly less to do even with it. To move it back would then
//! make things worse, so it does not go back and forth. A shard that outweighs all others together stays where it is;
//! only a split helps there.

use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::view::{ClusterView, Load, ShardView};
use super::{Operator, Reason, Task, balance_leaders};

/// Operations per second from which on a shard counts as busy.
const HOT: u64 = 500;
/// Below this load a shard is placed by number alone.
pub(crate) const COLD: u64 = HOT / 2;
/// A difference of one part in so many of what the busier store serves is left alone.
const DEAD_BAND: u64 = 8;

/// Whether a store would have clearly less to do with the shard than its leader's store has now, or the shard's load is
/// too small to matter.
pub(super) fn is_bearable(load: &Load, of: &ShardView, to: StoreId) -> bool {
    let before = load.served(of.leader);
    let after = load.served(to).saturating_add(of.load);
    of.load < COLD || after <= before - before / DEAD_BAND
}

/// Transfers the leadership of a busy shard to the member with the least to do, if that one can bear it.
pub(super) fn check(view: &ClusterView, load: &Load, shard: ShardId, of: &ShardView) -> Option<Operator> {
    if of.load < HOT || shard == CONTROLLER {
        return None;
    }
    let targets = balance_leaders::targets(view, of);
    let to: StoreId = targets.min_by_key(|store| (load.served(*store), *store))?;
    is_bearable(load, of, to).then_some(Operator {
        shard,
        epoch: of.epoch,
        task: Task::Leader { to },
        reason: Reason::Hot,
    })
}
