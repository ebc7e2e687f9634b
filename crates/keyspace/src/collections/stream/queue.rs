//! Rows in the order of ids: the entries of a stream, and those that are pending in a group or with a consumer.
//!
//! An engine passes over removed rows until it has merged its tables, and a queue removes nearly all that it ever had. So it knows
//! its first and its last row, and a few gaps between rows, as behind an entry that nobody acknowledges. Reads leave out the rest.

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair};

use super::Id;
use super::table::Table;
use super::unread::{Unread, damaged};
use crate::keys::Keys;
use crate::txn::Order;

const GAPS_MAX: usize = 4;
/// A narrower gap is cheap to pass over, and must not take the place of a wide one.
const GAP_WIDTH_MIN: u64 = 16;

/// A row's id, and how many rows were inserted before it.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    id: Id,
    ordinal: u64,
}

/// Two rows with none between them.
#[derive(Clone, Copy, Debug)]
struct Gap(Mark, Mark);

impl Gap {
    /// One more than the rows that were removed in it, if they came in the order of their ids. Otherwise it is a guess.
    fn width(self) -> u64 {
        self.0.ordinal.abs_diff(self.1.ordinal)
    }
}

/// What is known of the rows without reading them.
#[derive(Debug)]
pub(crate) struct Queue {
    /// What stands before the id in the names of its rows.
    prefix: Vec<u8>,
    count: u64,
    /// Of the values.
    bytes: u64,
    inserted: u64,
    /// They mean nothing while there are no rows.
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

    /// Reads what [`Queue::encode`] writes, which must be the end of a row.
    pub(super) fn decode(prefix: Vec<u8>, mut from: Unread) -> Result<Self, EngineError> {
        let mark = |from: &mut Unread| -> Result<Mark, EngineError> {
            let (id, ordinal) = (from.id()?, from.number()?);
            Ok(Mark { id, ordinal })
        };
        let mut queue = Self {
            prefix,
            count: from.number()?,
            bytes: from.number()?,
            inserted: from.number()?,
            first: mark(&mut from)?,
            last: mark(&mut from)?,
            gaps: Vec::new(),
        };
        while !from.0.is_empty() {
            queue.gaps.push(Gap(mark(&mut from)?, mark(&mut from)?));
        }
        Ok(queue)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.count, self.bytes, self.inserted] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let gaps = self.gaps.iter().flat_map(|gap| [gap.0, gap.1]);
        for mark in [self.first, self.last].into_iter().chain(gaps) {
            out.extend_from_slice(&mark.id.bytes());
            out.extend_from_slice(&mark.ordinal.to_le_bytes());
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.count
    }

    /// The average length of its values.
    pub(crate) fn bytes_each(&self) -> u64 {
        self.bytes / self.count.max(1)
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

    /// Adds a row under an id that has none.
    pub(super) fn insert(&mut self, table: &mut Table, keys: &mut Keys<'_, '_>, id: Id, value: &[u8]) {
        let ordinal = self.inserted;
        let mark = Mark { id, ordinal };
        table.put(
            keys,
            &self.name(id),
            [&ordinal.to_le_bytes(), value].concat(),
            true,
        );
        if self.count == 0 {
            (self.first, self.last) = (mark, mark);
        } else if id > self.last.id {
            self.remember(Gap(self.last, mark));
            self.last = mark;
        } else if id < self.first.id {
            self.remember(Gap(mark, self.first));
            self.first = mark;
        } else if let Some(at) = self.gaps.iter().position(|gap| gap.0.id < id && id < gap.1.id) {
            let Gap(before, behind) = self.gaps.remove(at);
            self.remember(Gap(before, mark));
            self.remember(Gap(mark, behind));
        }
        self.inserted += 1;
        self.count += 1;
        self.bytes += value.len() as u64;
    }

    /// Gives a row that is there another value.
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
        table.put(keys, &self.name(id), row, false);
        Ok(())
    }

    /// Returns the value, if there was such a row.
    pub(super) fn remove(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some((_, value)) = self.row(table, keys, id)? else {
            return Ok(None);
        };
        let neighbour = |ids: Option<RangeInclusive<Id>>, order| {
            let row = ids.and_then(|ids| self.rows(table, keys, ids, order).next());
            row.transpose().map(|row| row.map(|(mark, _)| mark))
        };
        let before = neighbour(id.previous().map(|to| Id::ZERO..=to), Order::Descending)?;
        let behind = neighbour(id.next().map(|from| from..=Id::MAX), Order::Ascending)?;
        self.gaps.retain(|gap| gap.0.id != id && gap.1.id != id);
        match (before, behind) {
            (Some(before), Some(behind)) => self.remember(Gap(before, behind)),
            (Some(before), None) => self.last = before,
            (None, Some(behind)) => self.first = behind,
            (None, None) => {}
        }
        self.forget(table, keys, id, value.len());
        Ok(Some(value))
    }

    /// Removes so many rows from the beginning.
    pub(super) fn remove_first(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        count: u64,
    ) -> Result<(), EngineError> {
        let (mut removed, mut first) = (Vec::new(), self.first);
        for row in self.rows(table, keys, Id::ZERO..=Id::MAX, Order::Ascending) {
            let (mark, value) = row?;
            first = mark;
            if removed.len() as u64 == count {
                break;
            }
            removed.push((mark.id, value.len()));
        }
        for (id, bytes) in removed {
            self.forget(table, keys, id, bytes);
        }
        self.first = first;
        self.gaps.retain(|gap| gap.0.id >= first.id);
        Ok(())
    }

    fn forget(&mut self, table: &mut Table, keys: &mut Keys<'_, '_>, id: Id, bytes: usize) {
        table.delete(keys, &self.name(id));
        self.count -= 1;
        self.bytes -= bytes as u64;
    }

    /// The newest gap stays even if it is the narrowest: it is the one that grows.
    fn remember(&mut self, gap: Gap) {
        if gap.width() < GAP_WIDTH_MIN {
            return;
        }
        if self.gaps.len() >= GAPS_MAX
            && let Some(narrowest) = (0..self.gaps.len()).min_by_key(|at| self.gaps[*at].width())
        {
            self.gaps.remove(narrowest);
        }
        let at = self.gaps.partition_point(|known| known.0.id < gap.0.id);
        self.gaps.insert(at, gap);
    }

    fn row(&self, table: &Table, keys: &Keys<'_, '_>, id: Id) -> Result<Option<(Mark, Bytes)>, EngineError> {
        if self.count == 0 || id < self.first.id || id > self.last.id {
            return Ok(None);
        }
        let row = table.get(keys, &self.name(id))?;
        row.map(|row| marked(id, row)).transpose()
    }

    fn rows<'k>(
        &'k self,
        table: &'k Table,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> impl Iterator<Item = Result<(Mark, Bytes), EngineError>> + 'k {
        let starts = self
            .first()
            .into_iter()
            .chain(self.gaps.iter().map(|gap| gap.1.id));
        let ends = self.gaps.iter().map(|gap| gap.0.id).chain(self.last());
        let mut parts: Vec<(Id, Id)> = starts
            .zip(ends)
            .map(|(start, end)| (start.max(*ids.start()), end.min(*ids.end())))
            .filter(|(start, end)| start <= end)
            .collect();
        if order == Order::Descending {
            parts.reverse();
        }
        let rows = parts.into_iter().flat_map(move |(start, end)| {
            let behind = [&self.name(end)[..], &[0]].concat();
            table.range(keys, &self.name(start), &behind, order)
        });
        rows.map(|row| {
            let (name, row): Pair = row?;
            marked(Unread(name.slice(self.prefix.len()..)).id()?, row)
        })
    }

    fn name(&self, id: Id) -> Vec<u8> {
        [&self.prefix[..], &id.bytes()].concat()
    }
}

fn marked(id: Id, row: Bytes) -> Result<(Mark, Bytes), EngineError> {
    let mut row = Unread(row);
    let ordinal = row.number()?;
    Ok((Mark { id, ordinal }, row.0))
}
