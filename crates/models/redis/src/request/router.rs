//! Decides whether a request runs at a shard or at a coordinator of cross-shard transactions, and at which one.
//!
//! A shard is cheaper: it needs one log entry, or none for a read, where a coordinator needs locks and two-phase commit.
//!
//! A client's connection only finds the [`address`] of a request, by which it orders its pipeline: one slot, or none. A request
//! without a slot is [routed](route) by the store, which knows whether one shard has all the keys (C15), and which coordinators
//! it can reach (C20). What a shard returns because it cannot run it goes to a coordinator.
//!
//! Only database 0 is sharded. The databases 1 to 15 and the stored scripts are in the shard of slot 0, but a database can
//! move to a *dedicated* shard. The router names slot 0 for such a database too, and the store finds its shard.
//!
//! Codes such as C15 name rules in `docs/internals/rules.md`.

use quorate_proto::{Attempt, Destination, Unsplittable, UnsplittableSet};

use super::view::{Scope, View};
use crate::layout::{DATABASES_SLOT, slot_of};

/// The slot whose shard runs requests without keys. They all go to one shard, so that its log orders published messages.
const KEYLESS_SLOT: u16 = 0;

/// The number of a request's keys that the choice among the coordinators looks at.
const KEYS_MAX: usize = 8;

/// A request needs several slots, but its client expects Redis Cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CrossSlot;

/// The slot of a request, or [`Destination::ACROSS_SLOTS`]. `dedicated` gives the databases that have a dedicated shard.
#[inline]
pub fn address(request: &impl View, dedicated: impl Fn() -> UnsplittableSet) -> Destination {
    match request.scope() {
        Scope::Unsharded if crosses_dedicated_shards(request, dedicated()) => Destination::ACROSS_SLOTS,
        scope => only_slot(scope).map_or(Destination::ACROSS_SLOTS, Destination::Shard),
    }
}

/// Like [`address`], for a client that expects Redis Cluster.
///
/// # Errors
///
/// If the request names keys of several slots that it would have to change together.
#[inline]
pub fn address_for_cluster_client(request: &impl View) -> Result<Destination, CrossSlot> {
    let scope = match request.scope() {
        // The shard of the named keys runs the commands, and each reports by itself what it cannot reach.
        Scope::AllKeys => Scope::of_keys(request),
        scope => scope,
    };
    if scope == Scope::Slots {
        return Err(CrossSlot);
    }
    Ok(only_slot(scope).map_or(Destination::ACROSS_SLOTS, Destination::Shard))
}

/// Chooses where a request runs that has the address [`Destination::ACROSS_SLOTS`].
#[inline]
pub fn route(request: &impl View, attempt: &Attempt<'_>) -> Destination {
    let shard = || match request.scope() {
        Scope::Slots | Scope::EachKey if (attempt.is_one_shard)(&mut request.slots()) => {
            Some(request.slots().next().unwrap_or(KEYLESS_SLOT))
        }
        scope => only_slot(scope),
    };
    match attempt.may_try_shard.then(shard).flatten() {
        Some(slot) => Destination::Shard(slot),
        None => Destination::Coordinator(
            (attempt.required_coordinator)
                .unwrap_or_else(|| coordinator_of_keys(request, attempt.coordinators)),
        ),
    }
}

/// The slot whose shard can run all requests of this scope, however the slots are divided among the shards.
#[inline]
fn only_slot(scope: Scope) -> Option<u16> {
    match scope {
        Scope::Slot(slot) => Some(slot),
        Scope::Anywhere => Some(KEYLESS_SLOT),
        Scope::Unsharded | Scope::CodeStorage => Some(DATABASES_SLOT),
        Scope::Slots | Scope::EachKey | Scope::AllKeys | Scope::Cluster => None,
    }
}

/// Whether a MOVE, COPY or SWAPDB is known to need two shards. A request with a script goes to its shard first all the same,
/// because only that may have the script's text.
fn crosses_dedicated_shards(request: &impl View, dedicated: UnsplittableSet) -> bool {
    let is_dedicated = |database| dedicated.contains(Unsplittable::Database(database));
    dedicated != UnsplittableSet::NONE
        && request.database_pairs().flatten().any(is_dedicated)
        && !request.has_script()
}

/// Spreads requests over the coordinators so that those with the same keys meet in one batch. The databases 1 to 15 share one
/// lock, so all their requests go to the first.
fn coordinator_of_keys(request: &impl View, reachable: &[u8]) -> u8 {
    if reachable.is_empty() || request.database() > 0 {
        return 0;
    }
    let slot = request.keys().take(KEYS_MAX).map(|key| slot_of(key)).min();
    slot.map_or(0, |slot| reachable[usize::from(slot) % reachable.len()])
}
