//! The registry of all replicas of a store, shared by its workers (K2).
//!
//! A split may create a replica for a different worker than the one that applies it, and a snapshot may claim a span
//! only if no other replica overlaps it. Messages between workers would be too slow to prevent races here. So whoever
//! creates or removes a replica, or changes its span, holds the registry's lock while checking it, writing to the
//! engine and updating it.
//!
//! A *span* is a shard's range of slots or keys, and a *descriptor* the engine's record of a replica. A replica is *frozen*
//! from the log entry that begins its shard's merge.
//!
//! Codes such as K2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::Merge;
use quorate_raft::{ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::ShardId;

use crate::records::descriptor::Descriptor;

/// A replica as recorded in the engine.
#[derive(Debug)]
struct Listed {
    replica: ReplicaId,
    span: Span,
    /// The span of a fully received snapshot that the replica is about to install.
    claimed: Span,
    /// Whether a split has written the replica's initial state, and its worker has not started it yet.
    is_awaiting_start: bool,
    /// The shard that a merge is to make, if the replica is frozen for one.
    frozen_for: Option<ShardId>,
}

#[derive(Debug, Default)]
pub(crate) struct Registry {
    listed: BTreeMap<ShardId, Listed>,
    /// The newest replica of each shard that was removed from this store (M4).
    removed: BTreeMap<ShardId, ReplicaId>,
    /// Replicas that were lost with the engine, with the last term in their log. Such a replica must never start like a
    /// new one, since it may have voted and acknowledged entries (P3).
    orphans: BTreeMap<ShardId, (ReplicaId, Term)>,
    /// The two parts of each merge that this store is carrying out, and its new shard (F3).
    merging: BTreeSet<ShardId>,
}

impl Registry {
    /// The number of replicas.
    pub(crate) fn len(&self) -> usize {
        self.listed.len()
    }

    /// The store's replica of a shard.
    pub(crate) fn replica_of(&self, shard: ShardId) -> Option<ReplicaId> {
        self.listed.get(&shard).map(|listed| listed.replica)
    }

    /// Lists a replica that the engine held when the store was opened.
    pub(crate) fn found(&mut self, descriptor: &Descriptor) {
        let listed = Listed {
            replica: descriptor.replica,
            span: descriptor.span.clone(),
            claimed: Span::NONE,
            is_awaiting_start: false,
            frozen_for: descriptor.frozen().map(|frozen| frozen.merge.merged),
        };
        self.listed.insert(descriptor.shard, listed);
    }

    /// Records a descriptor that was just written to the engine. Panics if its span overlaps another replica's.
    pub(crate) fn written(&mut self, descriptor: &Descriptor) {
        let mut others = self
            .listed
            .iter()
            .filter(|(shard, _)| **shard != descriptor.shard);
        let other = others.find(|(_, other)| other.span.overlaps(&descriptor.span));
        assert!(
            other.is_none(),
            "{} of shard {} lie in another one of this store: {other:?}",
            descriptor.span,
            descriptor.shard
        );
        self.found(descriptor);
    }

    /// Sets whether a replica is waiting for its worker to learn of the split that created it.
    pub(crate) fn set_awaiting_start(&mut self, shard: ShardId, is_awaiting_start: bool) {
        self.listed
            .entry(shard)
            .and_modify(|listed| listed.is_awaiting_start = is_awaiting_start);
    }

    pub(crate) fn is_awaiting_start(&self, shard: ShardId) -> bool {
        self.listed
            .get(&shard)
            .is_some_and(|listed| listed.is_awaiting_start)
    }

    /// Commits this store to carrying out a merge that is decided, if it has both replicas frozen for it (F3). From then
    /// on nothing else may remove or change them.
    pub(crate) fn begin_merge(&mut self, merge: &Merge) {
        let parts = [merge.left.shard, merge.right.shard];
        let is_frozen =
            |shard| self.listed.get(shard).and_then(|listed| listed.frozen_for) == Some(merge.merged);
        if parts.iter().all(is_frozen) {
            self.merging.extend(parts);
            self.merging.insert(merge.merged);
        }
    }

    pub(crate) fn end_merge(&mut self, merge: &Merge) {
        for shard in [merge.left.shard, merge.right.shard, merge.merged] {
            self.merging.remove(&shard);
        }
    }

    /// Whether this store is carrying out a merge that ends or makes the shard.
    pub(crate) fn is_merging(&self, shard: ShardId) -> bool {
        self.merging.contains(&shard)
    }

    /// Whether `span` overlaps neither the span of any replica, nor a span claimed by a shard other than `shard`.
    pub(crate) fn is_free(&self, shard: ShardId, span: &Span) -> bool {
        let has_any = |(of, listed): (&ShardId, &Listed)| {
            listed.span.overlaps(span) || *of != shard && listed.claimed.overlaps(span)
        };
        !self.listed.iter().any(has_any)
    }

    /// Reserves a span for the snapshot of an uninitialized replica. Returns false if the span is not free.
    pub(crate) fn claim(&mut self, shard: ShardId, span: &Span) -> bool {
        let is_free = self.is_free(shard, span);
        if is_free {
            self.listed
                .entry(shard)
                .and_modify(|listed| listed.claimed = span.clone());
        }
        is_free
    }

    /// Drops a shard's claim, because its snapshot was not installed.
    pub(crate) fn release(&mut self, shard: ShardId) {
        self.listed
            .entry(shard)
            .and_modify(|listed| listed.claimed = Span::NONE);
    }

    /// Records the removal of a replica. Returns the highest id among the shard's replicas that were removed from this
    /// store.
    pub(crate) fn remove(&mut self, shard: ShardId, replica: ReplicaId) -> ReplicaId {
        if self.replica_of(shard) == Some(replica) {
            self.listed.remove(&shard);
        }
        let newest = self.removed.entry(shard).or_default();
        *newest = replica.max(*newest);
        *newest
    }

    /// Whether this replica, or a later one of the shard, was removed from this store.
    pub(crate) fn is_removed(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.removed.get(&shard).is_some_and(|left| replica <= *left)
    }

    pub(crate) fn add_orphan(&mut self, shard: ShardId, replica: ReplicaId, term: Term) {
        self.orphans.insert(shard, (replica, term));
    }

    /// The last term in this replica's log, if it is an orphan.
    pub(crate) fn orphan_term(&self, shard: ShardId, replica: ReplicaId) -> Option<Term> {
        let (orphan, term) = *self.orphans.get(&shard)?;
        (orphan == replica).then_some(term)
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
