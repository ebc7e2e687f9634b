//! The replicas of a store, whichever worker has them (K2).
//!
//! A split makes a replica for another worker than the one that applies it, and a snapshot may take slots only if no other
//! replica has them. A message would come too late for either. So whoever creates or removes a replica, or gives it slots,
//! looks at the roster, writes to the engine and changes the roster under one lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_raft::ReplicaId;
use quorate_storage::ShardId;

use crate::replica::descriptor::Descriptor;

/// The first slot, and the one behind the last.
type Slots = (u16, u16);

/// What workers share. Clones are handles of the same value.
#[derive(Debug, Default)]
pub(crate) struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        // The panic of one worker ends them all.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A replica as the engine has it.
#[derive(Debug)]
struct Listed {
    replica: ReplicaId,
    slots: Slots,
    /// The slots of a complete snapshot that it is about to install.
    claimed: Slots,
    /// A split has given it its first state, and its worker does not know that yet.
    is_being_born: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    listed: BTreeMap<ShardId, Listed>,
    /// The newest replica of each shard that was removed from this store (M4).
    removed: BTreeMap<ShardId, ReplicaId>,
    /// Replicas that the log knows and the engine does not. Such a replica, and those with lower ids, are not created
    /// again (P4).
    orphans: BTreeMap<ShardId, ReplicaId>,
}

fn overlap(one: Slots, other: Slots) -> bool {
    one.0 < other.1 && other.0 < one.1
}

impl Roster {
    /// The number of replicas.
    pub(crate) fn len(&self) -> usize {
        self.listed.len()
    }

    /// The store's replica of a shard.
    pub(crate) fn replica_of(&self, shard: ShardId) -> Option<ReplicaId> {
        self.listed.get(&shard).map(|listed| listed.replica)
    }

    /// Lists a replica that the engine held when the store was opened.
    pub(crate) fn found(&mut self, of: &Descriptor) {
        let listed = Listed {
            replica: of.replica,
            slots: (of.start_slot, of.end_slot),
            claimed: Slots::default(),
            is_being_born: false,
        };
        self.listed.insert(of.shard, listed);
    }

    /// The engine has got a new descriptor.
    pub(crate) fn written(&mut self, of: &Descriptor) {
        let slots = (of.start_slot, of.end_slot);
        let mut others = self.listed.iter().filter(|(shard, _)| **shard != of.shard);
        let other = others.find(|(_, other)| overlap(other.slots, slots));
        assert!(
            other.is_none(),
            "slots {slots:?} of shard {} lie in another one of this store: {other:?}",
            of.shard
        );
        self.found(of);
    }

    /// Says whether a replica waits for its worker to learn of a split.
    pub(crate) fn set_being_born(&mut self, shard: ShardId, is_being_born: bool) {
        self.listed
            .entry(shard)
            .and_modify(|listed| listed.is_being_born = is_being_born);
    }

    pub(crate) fn is_being_born(&self, shard: ShardId) -> bool {
        self.listed.get(&shard).is_some_and(|listed| listed.is_being_born)
    }

    /// Whether no replica has any of these slots, and none but that of `shard` is about to get them.
    pub(crate) fn is_free(&self, shard: ShardId, slots: Slots) -> bool {
        let has_any = |(of, listed): (&ShardId, &Listed)| {
            overlap(listed.slots, slots) || *of != shard && overlap(listed.claimed, slots)
        };
        !self.listed.iter().any(has_any)
    }

    /// Keeps slots for the snapshot of a replica that has none, if they are free.
    pub(crate) fn claim(&mut self, shard: ShardId, slots: Slots) -> bool {
        let is_free = self.is_free(shard, slots);
        if is_free {
            self.listed
                .entry(shard)
                .and_modify(|listed| listed.claimed = slots);
        }
        is_free
    }

    /// The snapshot was not installed.
    pub(crate) fn release(&mut self, shard: ShardId) {
        self.listed
            .entry(shard)
            .and_modify(|listed| listed.claimed = Slots::default());
    }

    /// The engine has the tombstone of a replica.
    pub(crate) fn remove(&mut self, shard: ShardId, replica: ReplicaId) {
        if self.replica_of(shard) == Some(replica) {
            self.listed.remove(&shard);
        }
        self.removed.insert(shard, replica);
    }

    /// Whether this replica, or a later one of the shard, was removed from this store.
    pub(crate) fn is_removed(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.removed.get(&shard).is_some_and(|left| replica <= *left)
    }

    pub(crate) fn add_orphan(&mut self, shard: ShardId, replica: ReplicaId) {
        self.orphans.insert(shard, replica);
    }

    pub(crate) fn is_orphan(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.orphans.get(&shard).is_some_and(|orphan| replica <= *orphan)
    }

    /// Whether this store has had this replica, or may have had it.
    pub(crate) fn was_here(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.is_removed(shard, replica) || self.orphans.contains_key(&shard)
    }

    /// Whether this store has a replica of the shard, or has removed one.
    pub(crate) fn knows(&self, shard: ShardId) -> bool {
        self.listed.contains_key(&shard) || self.removed.contains_key(&shard)
    }
}
