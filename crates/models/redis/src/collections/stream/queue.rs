//! A queue of rows sorted by id: the pending entries of a group or a consumer, or the entries of a stream that are not packed.
//!
//! A queue eventually removes nearly all its rows, and scanning their tombstones would be slow. So it
//! remembers its first and last row, and a few gaps between rows, such as the gap after an entry that is
//! never acknowledged. Further gaps are in the stream's [index](super::index). Scans skip all of them.

use std::cell::Cell;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs};

use super::Id;
use super::codec::{Decoder, damaged};
use super::gap::{Gap, Mark, around};
use super::table::Table;
use crate::collections::common::flattened;
use crate::keys::{Keys, Sink, Steps};
use crate::txn::Order;

const GAPS_MAX: usize = 4;
/// The size of an encoded gap.
const GAP_BYTES: usize = 48;
/// Reading this many rows costs about as much as a seek.
const NEAR_ROWS: usize = 16;

/// The rows before and after a row.
type Neighbours = (Option<Mark>, Option<Mark>);

/// The header of a queue: what is known about its rows without reading them.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    /// The prefix before the id in the names of its rows.
    prefix: Vec<u8>,
    count: u64,
    /// The total size of the values.
    bytes: u64,
    inserted: u64,
    /// `first` and `last` are meaningless while the queue is empty.
    first: Mark,
    last: Mark,
    /// In ascending order.
    gaps: Vec<Gap>,
}

impl Queue {
    pub(super) fn new(prefix: Vec<u8>) -> Self {
        Self {
            prefix,
            count: 0,
            bytes: 0,
            inserted: 0,
            first: Mark::default(),
            last: Mark::default(),
            gaps: Vec::new(),
        }
    }

    /// Reads what [`Queue::encode`] writes. What follows it in the row must be shorter than a gap.
    pub(super) fn decode(prefix: Vec<u8>, from: &mut Decoder) -> Result<Self, EngineError> {
        let mut queue = Self {
            prefix,
            count: from.number()?,
            bytes: from.number()?,
            inserted: from.number()?,
            first: Mark::decode(from)?,
            last: Mark::decode(from)?,
            gaps: Vec::new(),
        };
        while from.0.len() >= GAP_BYTES {
            queue.gaps.push(Gap::decode(from)?);
        }
        Ok(queue)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.count, self.bytes, self.inserted] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let gaps = self.gaps.iter().flat_map(|gap| [gap.0, gap.1]);
        for mark in [self.first, self.last].into_iter().chain(gaps) {
            mark.encode(out);
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.count
    }

    /// The total size of its values.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives out the next ordinal, for a row that is stored elsewhere.
    pub(super) fn take_ordinal(&mut self) -> u64 {
        self.inserted += 1;
        self.inserted - 1
    }

    pub(crate) fn first(&self) -> Option<Id> {
        (self.count > 0).then_some(self.first.id)
    }

    pub(crate) fn last(&self) -> Option<Id> {
        (self.count > 0).then_some(self.last.id)
    }

    pub(super) fn get(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<Bytes>, EngineError> {
        Ok(self.row(table, keys, id)?.map(|(_, value)| value))
    }

    pub(super) fn range<'k>(
        &'k self,
        table: &'k Table,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> impl Iterator<Item = Result<(Id, Bytes), EngineError>> + 'k {
        let rows = self.rows(table, keys, ids, order);
        rows.map(|row| row.map(|(mark, value)| (mark.id, value)))
    }

    /// Adds a row with a new id. If no ordinal is given, it gets this queue's next one.
    pub(super) fn insert(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        (id, ordinal): (Id, Option<u64>),
        value: &[u8],
    ) -> Result<(), EngineError> {
        let ordinal = ordinal.unwrap_or(self.inserted);
        let mark = Mark { id, ordinal };
        table.put(
            keys,
            &self.name(id),
            [&ordinal.to_le_bytes(), value].concat(),
            true,
        )?;
        if self.count == 0 {
            (self.first, self.last) = (mark, mark);
        } else if id > self.last.id {
            self.remember(table, keys, Gap(self.last, mark))?;
            self.last = mark;
        } else if id < self.first.id {
            self.remember(table, keys, Gap(mark, self.first))?;
            self.first = mark;
        } else if let Some(gap) = self.gap_around(table, keys, id)? {
            self.forget_gap(table, keys, gap)?;
            self.remember(table, keys, Gap(gap.0, mark))?;
            self.remember(table, keys, Gap(mark, gap.1))?;
        }
        self.inserted += 1;
        self.count += 1;
        self.bytes += value.len() as u64;
        Ok(())
    }

    /// Replaces the value of an existing row.
    pub(super) fn replace(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
        value: &[u8],
    ) -> Result<(), EngineError> {
        let (mark, old) = self.row(table, keys, id)?.ok_or_else(damaged)?;
        self.bytes = self.bytes + value.len() as u64 - old.len() as u64;
        let row = [&mark.ordinal.to_le_bytes(), value].concat();
        table.put(keys, &self.name(id), row, false)
    }

    /// Removes a row. Returns its value if it existed.
    pub(super) fn remove(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some((mark, value)) = self.row(table, keys, id)? else {
            return Ok(None);
        };
        let before = self.neighbour(table, keys, id, Order::Descending)?;
        let after = self.neighbour(table, keys, id, Order::Ascending)?;
        self.unlink(table, keys, (mark, value.len()), (before, after))?;
        Ok(Some(value))
    }

    /// Removes the rows with these ascending ids, reading nearby ones in one scan. Returns the rows that
    /// existed.
    pub(super) fn remove_all(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        ids: &[Id],
    ) -> Result<Vec<(Id, Bytes)>, EngineError> {
        let (mut found, mut ids) = (Vec::new(), ids.iter().copied().peekable());
        while let Some(start) = ids.peek().copied() {
            let mut before = self.neighbour(table, keys, start, Order::Descending)?;
            let mut rows = self.rows(table, keys, start..=Id::MAX, Order::Ascending);
            let (mut next, mut passed) = (rows.next().transpose()?, 0);
            while let Some(id) = ids.peek().copied().filter(|_| passed < NEAR_ROWS) {
                let Some((mark, value)) = next.take_if(|(mark, _)| mark.id <= id) else {
                    ids.next();
                    continue;
                };
                next = rows.next().transpose()?;
                if mark.id == id {
                    found.push((mark, value, (before, next.as_ref().map(|(after, _)| *after))));
                    passed = 0;
                } else {
                    (before, passed) = (Some(mark), passed + 1);
                }
            }
        }
        let remove = |(mark, value, neighbours): (Mark, Bytes, Neighbours)| {
            self.unlink(table, keys, (mark, value.len()), neighbours)?;
            Ok((mark.id, value))
        };
        found.into_iter().map(remove).collect()
    }

    /// Removes the first `count` rows.
    pub(super) fn remove_first(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        count: u64,
    ) -> Result<(), EngineError> {
        let (before, first) = (self.clone(), Cell::new(self.first));
        let scan = |table: &Table, keys: &Keys<'_, '_>, sink: &mut Sink<'_, _>| {
            for (passed, row) in (0..).zip(before.rows(table, keys, Id::ZERO..=Id::MAX, Order::Ascending)) {
                let (mark, value) = row?;
                first.set(mark);
                if passed == count || !sink.add(keys, (mark.id, value.len()), 0)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        keys.in_steps(Steps::Remove, table, scan, |table, keys, removed| {
            (removed.into_iter()).try_for_each(|(id, bytes)| self.forget(table, keys, id, bytes))
        })?;
        let first = first.get();
        self.first = first;
        self.forget_gaps_before(table, keys, first.id)
    }

    /// Finds the ids of all rows.
    pub(super) fn scan_ids(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        sink: &mut Sink<'_, Id>,
    ) -> Result<bool, EngineError> {
        let rows = self.rows(table, keys, Id::ZERO..=Id::MAX, Order::Ascending);
        sink.extend(keys, rows.map(|row| row.map(|(mark, _)| mark.id)), |_| 0)
    }

    /// Removes all rows.
    pub(super) fn discard(self, table: &mut Table, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        // The scan needs the gaps, so they go with the first step.
        let mut with_gaps = Some(self.clone());
        let mut forget_gaps = |table: &mut Table, keys: &mut Keys<'_, '_>| {
            (with_gaps.take()).map_or(Ok(()), |mut queue| queue.forget_gaps_before(table, keys, Id::MAX))
        };
        keys.in_steps(
            Steps::Remove,
            table,
            |table, keys, sink| self.scan_ids(table, keys, sink),
            |table, keys, ids| {
                forget_gaps(table, keys)?;
                ids.iter().try_for_each(|id| table.delete(keys, &self.name(*id)))
            },
        )?;
        forget_gaps(table, keys)
    }

    fn forget_gaps_before(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
    ) -> Result<(), EngineError> {
        self.gaps.retain(|gap| gap.0.id >= id);
        table.change_index(keys, |index, rows, keys| {
            let start = index.gaps.rank(rows, keys, &self.prefix)?;
            let end = index.gaps.rank(rows, keys, &after(&self.prefix, id))?;
            index.gaps.remove_range(rows, keys, start..end)
        })
    }

    /// Removes a row whose value has `bytes` bytes, and merges the gaps on both sides.
    fn unlink(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        (mark, bytes): (Mark, usize),
        (before, after): Neighbours,
    ) -> Result<(), EngineError> {
        let sides = [
            before.map(|before| Gap(before, mark)),
            after.map(|after| Gap(mark, after)),
        ];
        for gap in sides.into_iter().flatten().filter(|gap| gap.is_wide()) {
            self.forget_gap(table, keys, gap)?;
        }
        match (before, after) {
            (Some(before), Some(after)) => self.remember(table, keys, Gap(before, after))?,
            (Some(before), None) => self.last = before,
            (None, Some(after)) => self.first = after,
            (None, None) => {}
        }
        self.forget(table, keys, mark.id, bytes)
    }

    fn forget(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
        bytes: usize,
    ) -> Result<(), EngineError> {
        self.count -= 1;
        self.bytes -= bytes as u64;
        table.delete(keys, &self.name(id))
    }

    /// Records a gap, and moves the narrowest other one to the index if there are too many. The new gap stays
    /// here because it is the one that grows.
    fn remember(&mut self, table: &mut Table, keys: &mut Keys<'_, '_>, gap: Gap) -> Result<(), EngineError> {
        if !gap.is_wide() {
            return Ok(());
        }
        if self.gaps.len() >= GAPS_MAX
            && let Some(narrowest) = (0..self.gaps.len()).min_by_key(|at| self.gaps[*at].width())
        {
            let other = self.gaps.remove(narrowest);
            table.change_index(keys, |index, rows, keys| {
                index
                    .gaps
                    .insert(rows, keys, &self.name(other.1.id), &other.bytes())
            })?;
        }
        let at = self.gaps.partition_point(|known| known.0.id < gap.0.id);
        self.gaps.insert(at, gap);
        Ok(())
    }

    /// After a conversion a gap may be both here and in the index.
    fn forget_gap(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        gap: Gap,
    ) -> Result<(), EngineError> {
        self.gaps.retain(|known| known.1.id != gap.1.id);
        table.change_index(keys, |index, rows, keys| {
            index.gaps.remove(rows, keys, &self.name(gap.1.id))
        })
    }

    fn gap_around(&self, table: &Table, keys: &Keys<'_, '_>, id: Id) -> Result<Option<Gap>, EngineError> {
        if let Some(gap) = self.gaps.iter().find(|gap| gap.contains(id)) {
            return Ok(Some(*gap));
        }
        let next = table.gaps(keys, &self.prefix, (id, id), Order::Ascending).next();
        Ok(next.transpose()?.filter(|gap| gap.contains(id)))
    }

    /// The nearest row after `id` in the given order.
    fn neighbour(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
        order: Order,
    ) -> Result<Option<Mark>, EngineError> {
        let ids = match order {
            Order::Ascending => id.next().map(|from| from..=Id::MAX),
            Order::Descending => id.previous().map(|to| Id::ZERO..=to),
        };
        let row = ids.and_then(|ids| self.rows(table, keys, ids, order).next());
        Ok(row.transpose()?.map(|(mark, _)| mark))
    }

    pub(super) fn row(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<(Mark, Bytes)>, EngineError> {
        if self.count == 0 || id < self.first.id || id > self.last.id {
            return Ok(None);
        }
        let name = self.name(id);
        table
            .get(keys, &name)?
            .map(|row| Mark::of_row(&name, row))
            .transpose()
    }

    pub(super) fn rows<'k>(
        &'k self,
        table: &'k Table,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> impl Iterator<Item = Result<(Mark, Bytes), EngineError>> + 'k {
        let pairs = self.pairs(table, keys, ids, order);
        pairs.map(|pair| pair.and_then(|(name, row)| Mark::of_row(&name, row)))
    }

    /// The queue's raw rows, starting at `name`, which may be the name of any row of the stream.
    pub(super) fn pairs_from<'k>(&self, table: &'k Table, keys: &'k Keys<'_, '_>, name: &[u8]) -> Pairs<'k> {
        match first_id_from(&self.prefix, name) {
            Some(start) => self.pairs(table, keys, start..=Id::MAX, Order::Ascending),
            None => Box::new(std::iter::empty()),
        }
    }

    fn pairs<'k>(
        &self,
        table: &'k Table,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> Pairs<'k> {
        let ids = (self.first.id.max(*ids.start()), self.last.id.min(*ids.end()));
        if self.count == 0 || ids.0 > ids.1 {
            return Box::new(std::iter::empty());
        }
        let (prefix, mut own) = (self.prefix.clone(), self.gaps.clone());
        if order == Order::Descending {
            own.reverse();
        }
        let parts = around(ids, table.gaps(keys, &prefix, ids, order), order).flat_map(move |part| {
            flattened(part.map(|part| around(part, own.clone().into_iter().map(Ok), order)))
        });
        let read = move |(start, end): (Id, Id)| {
            table.range(
                keys,
                &[&prefix[..], &start.bytes()].concat(),
                &after(&prefix, end),
                order,
            )
        };
        Box::new(parts.flat_map(move |part| flattened(part.map(&read))))
    }

    pub(super) fn name(&self, id: Id) -> Vec<u8> {
        [&self.prefix[..], &id.bytes()].concat()
    }
}

/// The least id whose row in the queue with this prefix is not before the row `name`.
pub(super) fn first_id_from(prefix: &[u8], name: &[u8]) -> Option<Id> {
    match name.strip_prefix(prefix) {
        Some(id) => Some(Id(id.first_chunk().copied().map_or(0, u128::from_be_bytes))),
        None => (name < prefix).then_some(Id::ZERO),
    }
}

/// The smallest name after the row with this id.
fn after(prefix: &[u8], id: Id) -> Vec<u8> {
    [prefix, &id.bytes(), &[0]].concat()
}
