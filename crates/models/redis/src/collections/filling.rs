//! Makes a whole collection of [`Members`] at once, in [buckets](super::buckets) where they fit.
//!
//! Commands such as COPY and SUNIONSTORE use this. A member's *position* is its hash, and the positions are
//! divided into ranges of one width. A *bucket* is one row of the storage engine with all members of a range.
//! If they are too few or too large for that, each gets a row of its own.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::buckets::{Buckets, fits, size_of_member};
use super::members::position;
use super::packed::{Member, Packed};
use super::rehash::Rehash;
use super::{Members, Rows, Tree};
use crate::keys::{Keys, Steps};
use crate::layout::EncodingLevel;
use crate::txn::Order;

/// A collection with fewer members than this gets no buckets.
const MEMBERS_MIN: usize = 256;
/// A range with fewer members than this gets no bucket.
const IN_BUCKET_MIN: usize = 4;

/// A new collection that takes its members in the order of their positions.
struct Filling {
    /// These are told of the buckets only in `finish`. That is safe, since no member is added to a range that
    /// has one.
    members: Members,
    slot: u16,
    /// `None` if the members are too long for buckets.
    buckets: Option<Buckets>,
    /// The first position of the current range, its members that are not written yet, and their size.
    start: u64,
    waiting: Vec<Member>,
    size: usize,
    /// Whether the current range has turned out not to fit into a bucket.
    is_unpacked: bool,
}

impl Filling {
    fn new(rows: Rows, buckets: Option<Buckets>) -> Self {
        Self {
            slot: rows.slot(),
            members: Members::in_rows(rows),
            buckets,
            start: 0,
            waiting: Vec::new(),
            size: 0,
            is_unpacked: false,
        }
    }

    fn push(
        &mut self,
        keys: &mut Keys<'_, '_>,
        position: u64,
        (member, value): Member,
    ) -> Result<(), EngineError> {
        let start = self
            .buckets
            .map_or(position, |buckets| buckets.start_of(position));
        if start != self.start {
            self.write(keys)?;
            (self.start, self.size, self.is_unpacked) = (start, 0, false);
        }
        self.size += size_of_member(&member, &value);
        self.is_unpacked |= !fits(self.size, &member, &value);
        self.waiting.push((member, value));
        if self.is_unpacked {
            self.write(keys)
        } else {
            Ok(())
        }
    }

    fn write(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        if let (Some(buckets), Members::Large { rows, count, .. }) = (&mut self.buckets, &mut self.members)
            && !self.is_unpacked
            && self.waiting.len() >= IN_BUCKET_MIN
        {
            let name = buckets.name_of(&Rehash::default(), self.start);
            rows.put(keys, &name, Packed::of(&self.waiting).encoded().clone());
            (*count, buckets.count) = (*count + self.waiting.len() as u64, buckets.count + 1);
            self.waiting.clear();
        }
        (self.waiting.drain(..))
            .try_for_each(|(member, value)| self.members.insert_new(keys, self.slot, &member, value))
    }

    fn finish(mut self, keys: &mut Keys<'_, '_>) -> Result<Members, EngineError> {
        self.write(keys)?;
        if let Members::Large { buckets, .. } = &mut self.members {
            *buckets = self.buckets.unwrap_or_default();
        }
        Ok(self.members)
    }
}

impl Members {
    /// A collection of these members, in any order. Of several that are the same, it has the first. `None`, and nothing is
    /// written, if they are few or long, or if the shard makes no buckets yet.
    pub(crate) fn in_buckets(
        keys: &mut Keys<'_, '_>,
        slot: u16,
        all: impl ExactSizeIterator<Item = Member>,
    ) -> Result<Option<Self>, EngineError> {
        if all.len() < MEMBERS_MIN || !keys.creates(EncodingLevel::Packed)? {
            return Ok(None);
        }
        let mut all = Vec::from_iter(all.map(|member| (position(&member.0), member)));
        all.sort_by(|(one, (name, _)), (other, (other_name, _))| {
            one.cmp(other).then_with(|| name.cmp(other_name))
        });
        all.dedup_by(|(one, (name, _)), (other, (other_name, _))| one == other && name == other_name);
        let buckets = Buckets::for_members(all.len() as u64, all.iter().map(|(_, member)| member));
        if all.len() < MEMBERS_MIN || buckets.is_none() {
            return Ok(None);
        }
        let mut filling = Filling::new(Rows::new(keys, slot)?, buckets);
        (all.into_iter()).try_for_each(|(position, member)| filling.push(keys, position, member))?;
        filling.finish(keys).map(Some)
    }

    /// Like [`Self::in_buckets`], for the members of a set.
    pub(crate) fn set_in_buckets(
        keys: &mut Keys<'_, '_>,
        slot: u16,
        all: &[Bytes],
    ) -> Result<Option<Self>, EngineError> {
        Self::in_buckets(
            keys,
            slot,
            all.iter().map(|member| (member.clone(), Bytes::new())),
        )
    }

    /// A copy in another slot of the same shard, of any size, in buckets where they fit. With `has_tree`, the pages of a sorted
    /// set's tree are copied too, under the same numbers.
    pub(super) fn copy(
        &self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        has_tree: bool,
    ) -> Result<Self, EngineError> {
        let Self::Large { rows: old, count, .. } = self else {
            return Ok(self.clone());
        };
        let (rows, mut filling) = (old.for_copy(keys, slot)?, None);
        keys.in_steps(
            Steps::Copy,
            &mut (),
            |(), keys, sink| {
                for found in self.positions(keys, 0) {
                    let (position, members) = found?;
                    for member in members {
                        let bytes = member.0.len() + member.1.len();
                        if !sink.add(keys, (position, member), bytes)? {
                            return Ok(false);
                        }
                    }
                }
                Ok(true)
            },
            |(), keys, step| {
                let filling = filling.get_or_insert_with(|| {
                    let buckets = Buckets::for_members(*count, step.iter().map(|(_, member)| member));
                    Filling::new(rows.clone(), buckets.filter(|_| *count >= MEMBERS_MIN as u64))
                });
                (step.into_iter()).try_for_each(|(position, member)| filling.push(keys, position, member))
            },
        )?;
        let mut copy = filling.unwrap_or_else(|| Filling::new(rows, None)).finish(keys)?;
        if let Some(rows) = copy.rows_mut().filter(|_| has_tree) {
            let [start, end] = Tree::NAMES;
            keys.in_steps(
                Steps::Copy,
                &mut (),
                |(), keys, sink| {
                    sink.extend(
                        keys,
                        old.range(keys, start, end, Order::Ascending),
                        |(_, page)| page.len(),
                    )
                },
                |(), keys, pages| {
                    pages
                        .into_iter()
                        .for_each(|(name, page)| rows.change_unmetered(keys, &name, Some(page)));
                    Ok(())
                },
            )?;
        }
        Ok(copy)
    }
}
