//! Keeps the deletion of abandoned rows from racing with a merge of shards, across all workers of a store.
//!
//! A *space* is a key prefix in the storage engine. A merge copies one shard's rows into its neighbor's space. It must
//! *claim* that space first, which fails while the space has undeleted garbage or another shard's claim.
//!
//! Codes such as F4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model_common::Space;
use quorate_storage::ShardId;

use crate::model::garbage::Garbage;
use crate::shared::Shared;

/// The rows in each space that belong to no shard. A merge copies no rows into a space that has any, because they might
/// be deleted with them (F4).
#[derive(Clone, Debug, Default)]
pub(crate) struct Undeleted(Shared<Unowned>);

#[derive(Debug, Default)]
struct Unowned {
    /// How many pieces of garbage some worker has yet to delete.
    garbage: BTreeMap<Space, usize>,
    /// The shard whose rows are being copied into a space. They become garbage unless its merge happens.
    claims: BTreeMap<Space, ShardId>,
    /// The claimed spaces that another shard has asked for. Its merge may be decided, and then its keys are down meanwhile.
    awaited: BTreeSet<Space>,
}

impl Unowned {
    fn admits(&self, space: Space, shard: ShardId) -> bool {
        !self.garbage.contains_key(&space) && self.claims.get(&space).is_none_or(|copied| *copied == shard)
    }
}

impl Undeleted {
    /// Counts garbage from the moment it is abandoned, which is before `SpaceList::drop_data` gets it.
    pub(crate) fn add(&self, garbage: &[Garbage]) {
        let counts = &mut self.0.lock().garbage;
        for garbage in garbage {
            *counts.entry(garbage.space()).or_default() += 1;
        }
    }

    pub(crate) fn remove(&self, space: Space) {
        let counts = &mut self.0.lock().garbage;
        let count = counts
            .get_mut(&space)
            .expect("garbage is counted when it is abandoned");
        *count -= 1;
        if *count == 0 {
            counts.remove(&space);
        }
    }

    /// Whether the rows of a shard may be copied into a space.
    pub(crate) fn admits(&self, space: Space, shard: ShardId) -> bool {
        self.0.lock().admits(space, shard)
    }

    pub(crate) fn is_claimed(&self, space: Space) -> bool {
        self.0.lock().claims.contains_key(&space)
    }

    /// Whether another shard has claimed the space, or waits for it.
    pub(crate) fn is_contested(&self, space: Space, shard: ShardId) -> bool {
        let unowned = self.0.lock();
        unowned.awaited.contains(&space) || unowned.claims.get(&space).is_some_and(|copied| *copied != shard)
    }

    /// Reserves a space for the rows of a shard, if it admits them.
    pub(crate) fn claim(&self, space: Space, shard: ShardId) -> bool {
        let mut unowned = self.0.lock();
        let is_admitted = unowned.admits(space, shard);
        if is_admitted {
            unowned.claims.insert(space, shard);
        } else if unowned.claims.contains_key(&space) {
            unowned.awaited.insert(space);
        }
        is_admitted
    }

    /// Ends a claim. The copied rows must belong to a shard by now, or be counted as garbage.
    pub(crate) fn release(&self, space: Space) {
        let mut unowned = self.0.lock();
        unowned.awaited.remove(&space);
        assert!(
            unowned.claims.remove(&space).is_some(),
            "{space:?} was not claimed"
        );
    }
}
