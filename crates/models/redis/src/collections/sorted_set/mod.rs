//! Sorted sets.
//!
//! A large sorted set has its [`Members`], whose values are the scores, and an index sorted by score and
//! member. That index is a [`Tree`], whose keys are eight bytes of score followed by the member. Before
//! cluster version 11 it was an [`LegacyIndex`]. During the conversion a set has both, with each member in one
//! of them. The key's value is:
//!
//! ```text
//! members  [254 tree]  [gaps of the legacy index]
//! ```

mod bulk;
mod gaps;
mod legacy;
mod ranks;
mod scores;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use self::legacy::LegacyIndex;
use self::scores::{key_of, place_of, value_of};
use super::common::{SMALL_ELEMENTS_MAX, to_copy};
use super::members::position_of;
use super::{Collection, Draft, Members, Rows, Tree};
use crate::keys::{Keys, Sink, Steps};
use crate::layout::{EncodingLevel, Kind, malformed};
use crate::txn::Order;

pub(crate) use bulk::Bulk;
pub(crate) use ranks::Ranks;
pub(crate) use scores::{Ordered, Scored, score_of};

/// The tag before an encoded tree. Encoded gaps never begin with this byte.
const HAS_TREE: u8 = 254;

/// The most members, and bytes of members, that one step of the conversion moves.
const CONVERTED_MAX: usize = 1024;
const CONVERTED_BYTES_MAX: usize = 1 << 20;

/// A removal writes the pages that it has changed after so many members, which bounds its memory.
const DRAFTED_MAX: u64 = 1024;

/// A sorted set. A small one has only its members.
#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    members: Members,
    tree: Tree,
    legacy: Option<LegacyIndex>,
}

impl Collection for SortedSet {
    const KIND: Kind = Kind::SortedSet;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (members, mut rest) = Members::decode_front(payload, slot)?;
        let mut tree = Tree::default();
        if rest.first() == Some(&HAS_TREE) {
            tree = Tree::decode(&rest[1..])?;
            rest = rest.slice(1 + Tree::ENCODED_BYTES..);
        }
        let legacy = (!rest.is_empty())
            .then(|| LegacyIndex::decode(rest))
            .transpose()?;
        Ok(Self {
            members,
            tree,
            legacy,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.members.encode(out);
        if self.has_tree() {
            out.push(HAS_TREE);
            self.tree.encode(out);
        }
        if let Some(legacy) = &self.legacy {
            legacy.encode(out);
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl SortedSet {
    /// Builds a set from distinct members. `slot` is the key's slot.
    pub(crate) fn of(keys: &mut Keys<'_, '_>, slot: u16, mut all: Vec<Scored>) -> Result<Self, EngineError> {
        if let Some(set) = Self::in_buckets(keys, slot, &mut all)? {
            return Ok(set);
        }
        let mut set = Self::default();
        if all.len() <= SMALL_ELEMENTS_MAX || !keys.creates(EncodingLevel::Indexed)? {
            for (member, score) in all {
                set.insert(keys, slot, &member, score)?;
            }
            return Ok(set);
        }
        for (member, score) in by_position(&all) {
            set.members.insert_new(keys, slot, member, value_of(*score))?;
        }
        set.build_tree(keys, &mut all)?;
        Ok(set)
    }

    /// As [`Members::in_buckets`]. If a member is there twice, the result is shorter than `all`, and must not be used.
    pub(crate) fn in_buckets(
        keys: &mut Keys<'_, '_>,
        slot: u16,
        all: &mut [Scored],
    ) -> Result<Option<Self>, EngineError> {
        let pairs = all
            .iter()
            .map(|(member, score)| (member.clone(), value_of(*score)));
        let Some(members) = Members::in_buckets(keys, slot, pairs)? else {
            return Ok(None);
        };
        let mut set = Self {
            members,
            ..Self::default()
        };
        if set.len() == all.len() as u64 {
            set.build_tree(keys, all)?;
        }
        Ok(Some(set))
    }

    /// See [`Members::copy`]. The set must not be [old](Self::is_old).
    pub(crate) fn copy(&self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<Self, EngineError> {
        Ok(Self {
            members: self.members.copy(keys, slot, true)?,
            tree: self.tree,
            legacy: None,
        })
    }

    pub(crate) fn len(&self) -> u64 {
        self.members.len()
    }

    /// The members, whose values [`score_of`] reads.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn score(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<Option<f64>, EngineError> {
        self.members
            .get(keys, member)?
            .map(|score| score_of(&score))
            .transpose()
    }

    // ---- changes ----

    /// Reads the rows that inserting a member will need, for [`Keys::look_ahead`]. `score_after` maps the old
    /// score to the new one, or to `None` for no change.
    pub(crate) fn read_for_insert(
        &self,
        keys: &Keys<'_, '_>,
        member: &[u8],
        score_after: impl FnOnce(Option<f64>) -> Option<f64>,
    ) -> Result<(), EngineError> {
        let Some(rows) = self.members.rows() else {
            return Ok(());
        };
        // While the member's row is not fetched, the best guess is to fetch the pages for a new member.
        let found = self.score(keys, member);
        let before = found.as_ref().ok().copied().flatten();
        let Some(score) = score_after(before).filter(|score| before != Some(*score)) else {
            return found.map(drop);
        };
        let new_place = self.tree.rank(rows, keys, &key_of(score, member));
        let old_place = before.map_or(Ok(()), |before| {
            self.tree.read_for_removal(rows, keys, &key_of(before, member))
        });
        found.and(new_place).and(old_place)
    }

    /// Reads the rows that removing a member will need.
    fn read_for_removal(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<(), EngineError> {
        match (self.members.rows(), self.score(keys, member)?) {
            (Some(rows), Some(score)) => self.tree.read_for_removal(rows, keys, &key_of(score, member)),
            _ => Ok(()),
        }
    }

    /// Adds a member or changes its score. Returns the old score.
    pub(crate) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        member: &Bytes,
        score: f64,
    ) -> Result<Option<f64>, EngineError> {
        let was_large = self.members.rows().is_some();
        let before = self.members.insert(keys, slot, member, value_of(score))?;
        let before = before.map(|score| score_of(&score)).transpose()?;
        if was_large {
            if before != Some(score) {
                let mut draft = Draft::default();
                self.put_in_order(&mut draft, keys, member, score)?;
                let edge = before.map(|before| self.take_from_order(&mut draft, keys, member, before));
                let edge = edge.transpose()?;
                self.write(draft, keys);
                if let Some(edge) = edge {
                    self.after_removal(keys, edge.as_slice(), 1)?;
                }
            }
        } else if self.members.rows().is_some() {
            let mut all: Vec<_> = self.unordered(keys).collect::<Result<_, _>>()?;
            if keys.creates(EncodingLevel::Indexed)? {
                self.build_tree(keys, &mut all)?;
            } else {
                let (rows, legacy) = (
                    rows_of(&mut self.members)?,
                    self.legacy.insert(LegacyIndex::default()),
                );
                for (member, score) in all {
                    legacy.put(rows, keys, &member, score + 0.0)?;
                }
            }
        }
        Ok(before)
    }

    /// Removes members. Returns how many of them were there.
    pub(crate) fn remove<'m>(
        &mut self,
        keys: &mut Keys<'_, '_>,
        members: impl IntoIterator<Item = &'m Bytes> + Clone,
    ) -> Result<u64, EngineError> {
        keys.look_ahead(members.clone(), |member| self.read_for_removal(keys, member))?;
        let (mut count, mut edges, mut draft) = (0, Vec::new(), Draft::default());
        let (start, held) = (keys.txn.mark(), keys.txn.set_holds_reads(false));
        for member in members {
            if let Some(score) = self.members.take(keys, member)? {
                edges.extend(self.take_from_order(&mut draft, keys, member, score_of(&score)?)?);
                count += 1;
                if count % DRAFTED_MAX == 0 {
                    self.write(std::mem::take(&mut draft), keys);
                }
            }
        }
        self.write(draft, keys);
        keys.txn.set_holds_reads(held);
        keys.txn.waive(start);
        if count > 0 && !self.is_empty() {
            self.after_removal(keys, &edges, count)?;
        }
        Ok(count)
    }

    /// Removes the members that `scan` finds, and shows each to `removed`. They must be consecutive by rank, in ascending or
    /// descending order.
    pub(crate) fn remove_found(
        &mut self,
        keys: &mut Keys<'_, '_>,
        scan: impl Fn(&Self, &Keys<'_, '_>, &mut Sink<'_, Scored>) -> Result<bool, EngineError>,
        mut removed: impl FnMut(&Keys<'_, '_>, &[Scored]),
    ) -> Result<(), EngineError> {
        keys.in_steps(Steps::RemoveFromTree, self, scan, |set, keys, run| {
            removed(keys, &run);
            set.remove_run(keys, &run)
        })
    }

    /// Removes members that are consecutive by rank, in ascending or descending order.
    pub(super) fn remove_run(&mut self, keys: &mut Keys<'_, '_>, run: &[Scored]) -> Result<(), EngineError> {
        let (Some(ranks), [first, .., last]) = (self.ranks(keys)?, run) else {
            return self.remove(keys, run.iter().map(|(member, _)| member)).map(drop);
        };
        let (member, score) = std::cmp::min_by_key(first, last, |end| place_of(end));
        let start = ranks.before(*score, member)?;
        keys.look_ahead(run, |(member, _)| self.members.get(keys, member))?;
        for (member, _) in by_position(run) {
            self.members.take(keys, member)?;
        }
        self.tree
            .remove_range(rows_of(&mut self.members)?, keys, start..start + run.len() as u64)
    }

    /// Builds the tree of a set that has just become large.
    fn build_tree(&mut self, keys: &mut Keys<'_, '_>, all: &mut [Scored]) -> Result<(), EngineError> {
        all.sort_unstable_by(|a, b| place_of(a).cmp(&place_of(b)));
        let new = Vec::from_iter(all.iter().map(|(member, score)| key_of(*score, member)));
        self.tree.add_all(rows_of(&mut self.members)?, keys, &new)
    }

    /// Writes the pages that `put_in_order` and `take_from_order` have changed. A small set has none.
    fn write(&self, draft: Draft, keys: &mut Keys<'_, '_>) {
        if let Some(rows) = self.members.rows() {
            draft.write(rows, keys);
        }
    }

    fn put_in_order(
        &mut self,
        draft: &mut Draft,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
        score: f64,
    ) -> Result<(), EngineError> {
        let (has_tree, rows) = (self.has_tree(), rows_of(&mut self.members)?);
        match &mut self.legacy {
            Some(legacy) if !has_tree => legacy.put(rows, keys, member, score + 0.0),
            _ => draft
                .insert((&mut self.tree, rows), keys, &key_of(score, member), b"")
                .map(drop),
        }
    }

    /// Returns what [`LegacyIndex::take`] does.
    fn take_from_order(
        &mut self,
        draft: &mut Draft,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
        score: f64,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(rows) = self.members.rows_mut() else {
            return Ok(None);
        };
        let removed = draft.remove((&mut self.tree, rows), keys, &key_of(score, member));
        match (&self.legacy, removed) {
            (Some(legacy), Ok(None)) => legacy.take(rows, keys, member, score),
            (_, removed) => removed.map(|_| None),
        }
    }

    // ---- reads by score and rank ----

    /// Access by rank, if the set is large and not [old](Self::is_old). Otherwise members must be counted one
    /// by one.
    pub(crate) fn ranks<'k, 't, 'v>(
        &'k self,
        keys: &'k Keys<'t, 'v>,
    ) -> Result<Option<Ranks<'k, 't, 'v>>, EngineError> {
        match self.members.rows().filter(|_| !self.is_old()) {
            Some(_) if self.tree.len() != self.len() => Err(malformed("order of a sorted set")),
            rows => Ok(rows.map(|rows| Ranks {
                tree: self.tree,
                rows,
                keys,
            })),
        }
    }

    /// The members by score, and by their bytes where scores are equal.
    pub(crate) fn ordered<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        order: Order,
    ) -> Result<Ordered<'k>, EngineError> {
        self.by_score(keys, order, f64::NEG_INFINITY, f64::INFINITY)
    }

    /// Like [`Self::ordered`], for the scores from `min` to `max`, inclusive.
    pub(crate) fn by_score<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        order: Order,
        min: f64,
        max: f64,
    ) -> Result<Ordered<'k>, EngineError> {
        if let Some(ranks) = self.ranks(keys)? {
            return ranks.by_score(order, min, max);
        }
        if let (Some(rows), Some(legacy)) = (self.members.rows(), &self.legacy) {
            let is_exact = keys.is_corrected() || self.has_tree();
            let left = legacy.named(rows, keys, &legacy::of_scores(min, max), order, is_exact);
            let moved = Ranks {
                tree: self.tree,
                rows,
                keys,
            };
            return Ok(merge(left, moved.by_score(order, min, max)?, order));
        }
        let mut all: Vec<_> = self.unordered(keys).collect::<Result<_, _>>()?;
        all.retain(|(_, score)| (min..=max).contains(score));
        all.sort_unstable_by(|a, b| place_of(a).cmp(&place_of(b)));
        if order == Order::Descending {
            all.reverse();
        }
        Ok(Box::new(all.into_iter().map(Ok)))
    }

    /// The members from `member` on, in a set where all have this score. A few earlier members may come
    /// first.
    pub(crate) fn near_member<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        order: Order,
        score: f64,
        member: &[u8],
    ) -> Result<Ordered<'k>, EngineError> {
        let Some(rows) = self.members.rows() else {
            return self.ordered(keys, order);
        };
        let moved = Ranks {
            tree: self.tree,
            rows,
            keys,
        };
        let ranks = match order {
            Order::Ascending => moved.before(score, member)?..self.tree.len(),
            Order::Descending => 0..moved.through(score, member)?,
        };
        let moved = moved.members(ranks, order);
        let Some(legacy) = &self.legacy else {
            return Ok(moved);
        };
        let (names, is_exact) = (
            legacy::near(score, member, order),
            keys.is_corrected() || self.has_tree(),
        );
        Ok(merge(
            legacy.named(rows, keys, &names, order, is_exact),
            moved,
            order,
        ))
    }

    /// The rank of a member that exists with this score.
    pub(crate) fn rank(&self, keys: &Keys<'_, '_>, member: &[u8], score: f64) -> Result<u64, EngineError> {
        if let Some(ranks) = self.ranks(keys)? {
            return ranks.before(score, member);
        }
        // Count from both ends, since it is unknown which is nearer.
        let ends = self
            .ordered(keys, Order::Ascending)?
            .zip(self.ordered(keys, Order::Descending)?);
        for (passed, (low, high)) in (0..self.len()).zip(ends) {
            for (found, rank) in [(low?.0, passed), (high?.0, self.len() - 1 - passed)] {
                if found == member {
                    return Ok(rank);
                }
            }
        }
        Err(malformed("order of a sorted set"))
    }

    fn unordered<'k>(&'k self, keys: &'k Keys<'_, '_>) -> Ordered<'k> {
        let scored = |(member, score): (Bytes, Bytes)| Ok((member, score_of(&score)?));
        Box::new(self.members.iter(keys).map(move |found| found.and_then(scored)))
    }

    // ---- the encoding before cluster version 11 ----

    /// Whether the set still has a legacy index.
    pub(crate) fn is_old(&self) -> bool {
        self.legacy.is_some()
    }

    /// Whether any member is in the tree.
    pub(crate) fn has_tree(&self) -> bool {
        self.tree.len() > 0
    }

    /// Does one step of [`Members::convert`].
    pub(crate) fn convert_members(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        self.members.convert(keys)
    }

    /// Moves a bounded number of members into the tree.
    pub(crate) fn convert(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let (Some(rows), Some(legacy)) = (self.members.rows_mut(), &mut self.legacy) else {
            return Ok(());
        };
        let moved = legacy.take_first(rows, keys, CONVERTED_MAX, CONVERTED_BYTES_MAX)?;
        let mut new = Vec::from_iter(moved.iter().map(|(member, score)| key_of(*score, member)));
        // Long members with a common prefix were sorted by their hashes.
        new.sort_unstable();
        self.tree.add_all(rows, keys, &new)?;
        if self.tree.len() == self.len() {
            self.legacy = None;
        } else if moved.is_empty() {
            return Err(malformed("order of a sorted set"));
        }
        Ok(())
    }

    /// Maintains the legacy index after `count` removals: records gaps around the rows in `edges`, and
    /// rebuilds the set if it has too many tombstones.
    fn after_removal(
        &mut self,
        keys: &mut Keys<'_, '_>,
        edges: &[Bytes],
        count: u64,
    ) -> Result<(), EngineError> {
        let (Some(rows), Some(legacy)) = (self.members.rows(), &mut self.legacy) else {
            return Ok(());
        };
        legacy.make_gaps(rows, keys, edges, count)?;
        if keys.creates(EncodingLevel::Indexed)? {
            return Ok(());
        }
        let Some(slot) = self.members.take_rebuild_due() else {
            return Ok(());
        };
        let all = to_copy(self.ordered(keys, Order::Ascending)?, |(member, _)| member.len())?;
        if let Some(all) = all {
            std::mem::take(self).remove(keys, all.iter().map(|(member, _)| member))?;
            *self = Self::of(keys, slot, all)?;
        }
        Ok(())
    }
}

fn rows_of(members: &mut Members) -> Result<&mut Rows, EngineError> {
    members
        .rows_mut()
        .ok_or_else(|| malformed("order of a small sorted set"))
}

/// Sorts members in the order of their rows, in which the engine reads and writes many of them faster.
fn by_position(members: &[Scored]) -> Vec<&Scored> {
    let mut members = Vec::from_iter(members);
    members.sort_by_cached_key(|(member, _)| {
        position_of(member)
            .into_iter()
            .fold(0, |high, byte| high << 8 | u64::from(byte))
    });
    members
}

fn merge<'k>(one: Ordered<'k>, other: Ordered<'k>, order: Order) -> Ordered<'k> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    Box::new(std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(Ok(a)), Some(Ok(b))) if (place_of(a) < place_of(b)) == (order == Order::Ascending) => {
            one.next()
        }
        (Some(Err(_)), _) | (_, None) => one.next(),
        _ => other.next(),
    }))
}
