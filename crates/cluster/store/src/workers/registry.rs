//! The replicas of a store, whichever worker has them (K2).
//!
//! A split makes a replica for another worker than the one that applies it, and a snapshot may take slots only if no other
//! replica has them. A message would come too late for either. So whoever creates or removes a replica, or gives it slots,
//! looks at the registry, writes to the engine and changes the registry under one lock.

use std::collections::BTreeMap;

use quorate_raft::{ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::ShardId;

use crate::records::descriptor::Descriptor;

/// A replica as the engine has it.
#[derive(Debug)]
struct Listed {
    replica: ReplicaId,
    span: Span,
    /// The span of a complete snapshot that it is about to install.
    claimed: Span,
    /// A split has given it its first state, and its worker does not know that yet.
    is_being_born: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Registry {
    listed: BTreeMap<ShardId, Listed>,
    /// The newest replica of each shard that was removed from this store (M4).
    removed: BTreeMap<ShardId, ReplicaId>,
    /// Replicas that have lost their data, with the last term in their log. Such a replica never begins as a new one would,
    /// since it may have voted and acknowledged entries (P3).
    orphans: BTreeMap<ShardId, (ReplicaId, Term)>,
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
    pub(crate) fn found(&mut self, of: &Descriptor) {
        let listed = Listed {
            replica: of.replica,
            span: of.span.clone(),
            claimed: Span::NONE,
            is_being_born: false,
        };
        self.listed.insert(of.shard, listed);
    }

    /// The engine has got a new descriptor.
    pub(crate) fn written(&mut self, of: &Descriptor) {
        let mut others = self.listed.iter().filter(|(shard, _)| **shard != of.shard);
        let other = others.find(|(_, other)| other.span.overlaps(&of.span));
        assert!(
            other.is_none(),
            "{} of shard {} lie in another one of this store: {other:?}",
            of.span,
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

    /// Whether no replica has a part of this span, and none but that of `shard` is about to get one.
    pub(crate) fn is_free(&self, shard: ShardId, span: &Span) -> bool {
        let has_any = |(of, listed): (&ShardId, &Listed)| {
            listed.span.overlaps(span) || *of != shard && listed.claimed.overlaps(span)
        };
        !self.listed.iter().any(has_any)
    }

    /// Keeps a span for the snapshot of a replica that has none, if it is free.
    pub(crate) fn claim(&mut self, shard: ShardId, span: &Span) -> bool {
        let is_free = self.is_free(shard, span);
        if is_free {
            self.listed
                .entry(shard)
                .and_modify(|listed| listed.claimed = span.clone());
        }
        is_free
    }

    /// The snapshot was not installed.
    pub(crate) fn release(&mut self, shard: ShardId) {
        self.listed
            .entry(shard)
            .and_modify(|listed| listed.claimed = Span::NONE);
    }

    /// A replica was removed from this store. Returns the shard's newest one that was.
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
    pub(crate) fn orphans_term(&self, shard: ShardId, replica: ReplicaId) -> Option<Term> {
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
