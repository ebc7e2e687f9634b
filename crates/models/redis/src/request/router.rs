//! Decides whether a request runs at a shard or at a coordinator of cross-shard transactions, and at which one.
//!
//! A shard is cheaper: it needs one log entry, or none for a read, where a coordinator needs locks and two-phase commit.
//! [`route`] is a pure function, which is asked again whenever more is known about a request:
//!
//! 1. The client's connection asks first. It orders its pipeline by slots, so its map does not tell which slots share a shard.
//! 2. The store asks before each attempt at a request that the connection has given to a coordinator. Its map may show that
//!    one shard has all the keys (C15), and lists the coordinators (C20).
//! 3. Either of them asks after a refusal.
//!
//! Only database 0 is sharded. The databases 1 to 15 and the stored scripts are in the shard of slot 0, but a database can
//! move to a *dedicated* shard. The router names slot 0 for such a database too, and the store finds its shard.
//!
//! Codes such as C15 name rules in `docs/internals/rules.md`.

use quorate_proto::{CoordinatorReason, Destination, Unsplittable, UnsplittableSet};

use super::view::{Scope, View};
use crate::layout::{DATABASES_SLOT, slot_of};

/// The slot whose shard runs requests without keys. They all go to one shard, so that its log orders published messages.
const KEYLESS_SLOT: u16 = 0;

/// The number of a request's keys that the choice among the coordinators looks at.
const KEYS_MAX: usize = 8;

/// What the caller knows about the shards. The defaults say that it knows nothing, which is always safe: a shard returns a
/// request that it cannot run.
pub trait ShardMap {
    /// Whether one shard is known to have all these slots.
    fn is_one_shard(&self, _slots: impl Iterator<Item = u16>) -> bool {
        false
    }

    /// The databases that are known to have a dedicated shard.
    fn dedicated(&self) -> UnsplittableSet {
        UnsplittableSet::NONE
    }

    /// The numbers of the coordinators that can be reached.
    fn coordinators(&self) -> &[u8] {
        &[]
    }
}

/// The map of a caller that knows no shards.
#[derive(Clone, Copy, Debug)]
pub struct NoShardMap;

impl ShardMap for NoShardMap {}

/// What a route depends on, besides the request and the shards.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// The destinations that the caller can use.
    pub allowed: Allowed,
    /// Why the last attempt was returned.
    pub last_refusal: Option<CoordinatorReason>,
    /// The coordinator to use, if one is needed and the caller cannot use any other.
    pub coordinator: Option<u8>,
}

impl Conditions {
    /// The conditions of a first attempt.
    #[inline]
    #[must_use]
    pub fn new(allowed: Allowed) -> Self {
        Self {
            allowed,
            last_refusal: None,
            coordinator: None,
        }
    }
}

/// The destinations that a caller can use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowed {
    /// Commands must stay in one slot: the client expects Redis Cluster.
    OneSlot,
    /// A shard or a coordinator.
    Any,
    /// Only a coordinator can keep the request in order with others of its connection.
    Coordinator,
}

/// A request needs a coordinator, but must stay in one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CrossSlot;

/// Chooses the destination of a request's next attempt.
///
/// # Errors
///
/// If the request needs a coordinator that it cannot have. A first attempt fails only under [`Allowed::OneSlot`].
#[inline]
pub fn route(
    request: &impl View,
    shards: &impl ShardMap,
    conditions: Conditions,
) -> Result<Destination, CrossSlot> {
    let coordinator = || {
        Destination::Coordinator(
            conditions
                .coordinator
                .unwrap_or_else(|| coordinator_of_keys(request, shards)),
        )
    };
    let may_cross = conditions.allowed != Allowed::OneSlot;
    match conditions.last_refusal {
        // Transactions that compete for a key meet in one batch there, instead of taking turns.
        Some(CoordinatorReason::Conflict) => return Ok(Destination::Coordinator(0)),
        Some(_) if !may_cross => return Err(CrossSlot),
        Some(_) => return Ok(coordinator()),
        None if conditions.allowed == Allowed::Coordinator => return Ok(coordinator()),
        None => {}
    }
    let scope = match request.scope() {
        // The shard of the named keys runs the commands, and each reports by itself what it cannot reach.
        Scope::AllKeys if !may_cross => Scope::of_keys(request),
        scope => scope,
    };
    Ok(match scope {
        Scope::Slot(slot) => Destination::Shard(slot),
        Scope::Anywhere => Destination::Shard(KEYLESS_SLOT),
        Scope::Unsharded if may_cross && crosses_dedicated_shards(request, shards) => coordinator(),
        Scope::Unsharded | Scope::CodeStorage => Destination::Shard(DATABASES_SLOT),
        Scope::Slots if !may_cross => return Err(CrossSlot),
        Scope::Slots | Scope::EachKey if shards.is_one_shard(request.slots()) => {
            Destination::Shard(request.slots().next().unwrap_or(KEYLESS_SLOT))
        }
        Scope::Slots | Scope::EachKey | Scope::AllKeys | Scope::Cluster => coordinator(),
    })
}

/// Whether a MOVE, COPY or SWAPDB is known to need two shards. A request with a script goes to its shard first all the same,
/// because only that may have the script's text.
fn crosses_dedicated_shards(request: &impl View, shards: &impl ShardMap) -> bool {
    let dedicated = shards.dedicated();
    let is_dedicated = |database| dedicated.contains(Unsplittable::Database(database));
    dedicated != UnsplittableSet::NONE
        && request.database_pairs().flatten().any(is_dedicated)
        && !request.has_script()
}

/// Spreads requests over the coordinators so that those with the same keys meet in one batch. The databases 1 to 15 share one
/// lock, so all their requests go to the first.
fn coordinator_of_keys(request: &impl View, shards: &impl ShardMap) -> u8 {
    let reachable = shards.coordinators();
    if reachable.is_empty() || request.database() > 0 {
        return 0;
    }
    let slot = request.keys().take(KEYS_MAX).map(|key| slot_of(key)).min();
    slot.map_or(0, |slot| reachable[usize::from(slot) % reachable.len()])
}
