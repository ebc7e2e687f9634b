//! Bulk insertion into a sorted set: stores the members one by one, but adds them to the set's B+tree (its
//! index by score) in one pass, and writes each changed page once.

use std::collections::BTreeSet;
use std::hash::BuildHasher as _;

use bytes::Bytes;
use quorate_storage::engine::EngineError;
use rustc_hash::FxBuildHasher;

use super::scores::{Scored, key_of, score_of, value_of};
use super::{Draft, SortedSet, by_position, rows_of};
use crate::collections::Collection as _;
use crate::keys::{Keys, Sink, Steps};

/// For fewer members than this, single lookups are faster than a group.
const GROUP_MIN: usize = 8;
/// Single lookups are also faster in a set with fewer members than this, whose rows probably are in the
/// processor's cache.
const GROUPED_FROM: u64 = 2048;

/// A sorted set whose tree is incomplete until [`Bulk::finish`].
#[must_use]
pub(crate) struct Bulk<'s> {
    set: &'s mut SortedSet,
    slot: u16,
    /// The keys that are still to be added to the tree.
    waiting: BTreeSet<Vec<u8>>,
    draft: Draft,
    is_one_by_one: bool,
}

impl<'s> Bulk<'s> {
    /// The most members for one call of [`Self::scores`].
    pub(crate) const GROUP_MAX: usize = 128;

    /// Prepares to insert `count` members. `slot` is the key's slot.
    pub(crate) fn new(set: &'s mut SortedSet, slot: u16, count: usize) -> Self {
        Self {
            set,
            slot,
            waiting: BTreeSet::new(),
            draft: Draft::default(),
            is_one_by_one: count == 1,
        }
    }

    pub(crate) fn score(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<Option<f64>, EngineError> {
        self.set.score(keys, member)
    }

    /// The scores of the members that are inserted next, read together. Empty if that would gain nothing, or if a score may
    /// change before its turn, because a member is given twice.
    pub(crate) fn scores<'m>(
        &self,
        keys: &Keys<'_, '_>,
        group: impl ExactSizeIterator<Item = &'m [u8]> + Clone,
    ) -> Result<Vec<Option<f64>>, EngineError> {
        let is_worthwhile = group.len() >= GROUP_MIN && self.set.len() >= GROUPED_FROM && !keys.spans_shards;
        if !is_worthwhile || !are_distinct(group.clone()) {
            return Ok(Vec::new());
        }
        let values = self.set.members.get_all(keys, group)?.into_iter();
        values
            .map(|value| value.as_deref().map(score_of).transpose())
            .collect()
    }

    /// As [`SortedSet::insert`].
    pub(crate) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        member: &Bytes,
        score: f64,
    ) -> Result<Option<f64>, EngineError> {
        let before = self.score(keys, member)?;
        self.replace(keys, member, before, score).map(|()| before)
    }

    /// Like [`Self::insert`], for a caller that has read the old [score](Self::score).
    pub(crate) fn replace(
        &mut self,
        keys: &mut Keys<'_, '_>,
        member: &Bytes,
        before: Option<f64>,
        score: f64,
    ) -> Result<(), EngineError> {
        let (set, slot) = (&mut *self.set, self.slot);
        if self.is_one_by_one || set.is_old() || set.members.rows().is_none() {
            return set.insert(keys, slot, member, score).map(drop);
        }
        set.members
            .put(keys, slot, (member, value_of(score)), before.is_none())?;
        if let Some(before) = before
            && !self.waiting.remove(&key_of(before, member))
        {
            set.take_from_order(&mut self.draft, keys, member, before)?;
        }
        self.waiting.insert(key_of(score, member));
        Ok(())
    }

    pub(crate) fn finish(mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        // Each member that has left the tree waits to return.
        if self.waiting.is_empty() {
            return Ok(());
        }
        let (new, rows) = (Vec::from_iter(self.waiting), rows_of(&mut self.set.members)?);
        self.draft.add_all((&mut self.set.tree, rows), keys, &new)?;
        self.draft.write(rows, keys);
        Ok(())
    }
}

impl SortedSet {
    /// Builds a set from the distinct members that `scan` finds, however many they are. A small set stores them in the order that
    /// `arrange` gives them.
    pub(crate) fn collect(
        keys: &mut Keys<'_, '_>,
        slot: u16,
        arrange: fn(&mut [Scored]),
        scan: impl Fn(&Keys<'_, '_>, &mut Sink<'_, Scored>) -> Result<bool, EngineError>,
    ) -> Result<Self, EngineError> {
        let mut set = Self::default();
        let add = |_: &mut (), keys: &mut Keys<'_, '_>, mut members: Vec<Scored>| {
            if set.is_empty() {
                arrange(&mut members);
                return Self::of(keys, slot, members).map(|first| set = first);
            }
            let mut bulk = Bulk::new(&mut set, slot, members.len());
            for (member, score) in by_position(&members) {
                bulk.replace(keys, member, None, *score)?;
            }
            bulk.finish(keys)
        };
        keys.in_steps(Steps::CopyToTree, &mut (), |(), keys, sink| scan(keys, sink), add)?;
        Ok(set)
    }
}

/// Whether no member is there twice. Members with the same hash count as one.
fn are_distinct<'m>(members: impl Iterator<Item = &'m [u8]>) -> bool {
    let mut hashes = Vec::from_iter(members.map(|member| FxBuildHasher.hash_one(member)));
    hashes.sort_unstable();
    hashes.is_sorted_by(|a, b| a < b)
}
