//! The entries of a stream.
//!
//! Those of a large stream are packed into a [`Sequence`], with their ids as its keys. In a small stream, and in one from before
//! cluster version 22, each entry is a row of a [`Queue`] instead. An old stream is converted from its oldest entry on. So the
//! entries have a packed part followed by a queue, of which one is usually empty, and this file passes each operation to the
//! right part.
//!
//! ```text
//! packed entry:  milliseconds, number and ordinal as varints, then the fields
//! ```

use std::ops::RangeInclusive;

use bytes::{Buf as _, Bytes};
use quorate_proto::encode_number;
use quorate_storage::engine::EngineError;

use super::Id;
use super::codec::{Decoder, ENTRY, damaged};
use super::gap::Mark;
use super::queue::Queue;
use super::table::Table;
use crate::collections::End;
use crate::collections::common::next_to_convert;
use crate::collections::sequence::{
    Cursor, RowReader, Selection, Sequence, encode_key, take_key, take_number,
};
use crate::keys::Keys;
use crate::txn::Order;

/// The most bytes before the fields of a packed entry.
const MARK_BYTES_MAX: usize = 30;

/// The entries of a stream. Their rows are in its [`Table`], which also says whether they have a packed part.
#[derive(Clone, Debug)]
pub(crate) struct Entries {
    packed: Sequence,
    /// Meaningless while no entry is packed.
    last_packed: Id,
    queue: Queue,
}

fn pack(mark: Mark, fields: &[u8]) -> Bytes {
    let mut entry = Vec::with_capacity(MARK_BYTES_MAX + fields.len());
    encode_key(&mut entry, mark.id.0);
    encode_number(&mut entry, mark.ordinal);
    entry.extend_from_slice(fields);
    entry.into()
}

/// Takes the mark off the front of a packed entry, which leaves its fields.
#[inline]
fn take_mark(entry: &mut &[u8]) -> Result<Mark, EngineError> {
    let (id, ordinal) = (Id(take_key(entry)?), take_number(entry)?);
    Ok(Mark { id, ordinal })
}

pub(super) fn unpack(mut entry: Bytes) -> Result<(Mark, Bytes), EngineError> {
    let fields = &mut &entry[..];
    let (mark, read) = (take_mark(fields)?, entry.len() - fields.len());
    entry.advance(read);
    Ok((mark, entry))
}

fn describe(mut entry: &[u8]) -> Result<(u128, u64), EngineError> {
    Ok((take_mark(&mut entry)?.id.0, entry.len() as u64))
}

impl Default for Entries {
    fn default() -> Self {
        Self {
            packed: Sequence::new(describe),
            last_packed: Id::ZERO,
            queue: Queue::new(vec![ENTRY]),
        }
    }
}

impl Entries {
    /// Reads what [`Entries::encode`] writes.
    pub(super) fn decode(table: &Table, from: &mut Decoder) -> Result<Self, EngineError> {
        let (mut packed, mut last_packed) = (Sequence::new(describe), Id::ZERO);
        if table.packs_entries() {
            (packed, last_packed) = (Sequence::take(&mut from.0, describe)?, from.id()?);
        }
        let queue = Queue::decode(vec![ENTRY], from)?;
        Ok(Self {
            packed,
            last_packed,
            queue,
        })
    }

    pub(super) fn encode(&self, table: &Table, out: &mut Vec<u8>) {
        if table.packs_entries() {
            self.packed.encode(out);
            out.extend_from_slice(&self.last_packed.bytes());
        }
        self.queue.encode(out);
    }

    pub(crate) fn len(&self) -> u64 {
        self.packed.len() + self.queue.len()
    }

    /// How many of them are packed.
    pub(super) fn packed_len(&self) -> u64 {
        self.packed.len()
    }

    /// About how many rows the packed ones take.
    pub(super) fn page_count(&self) -> u64 {
        self.packed.row_count()
    }

    /// The average length of their encoded fields.
    pub(crate) fn bytes_each(&self) -> u64 {
        (self.packed.bytes() + self.queue.bytes()) / self.len().max(1)
    }

    pub(crate) fn first(&self) -> Option<Id> {
        self.packed.first_key().map(Id).or(self.queue.first())
    }

    pub(crate) fn last(&self) -> Option<Id> {
        self.queue
            .last()
            .or((self.packed.len() > 0).then_some(self.last_packed))
    }

    /// See [`check_pages`](crate::check_pages).
    pub(crate) fn check(&self, row: RowReader<'_>) -> Result<u64, EngineError> {
        let (rows, last) = self.packed.check(row)?;
        let is_in_order =
            Id(last) == self.last_packed && self.queue.first().is_none_or(|next| next > Id(last));
        (is_in_order || self.packed.len() == 0)
            .then_some(rows)
            .ok_or_else(damaged)
    }

    /// Whether all entries are packed, and new ones will be.
    pub(super) fn are_packed(&self, table: &Table) -> bool {
        table.packs_entries() && self.queue.len() == 0
    }

    /// Whether an entry with this id could only be among the packed ones.
    fn would_be_packed(&self, id: Id) -> bool {
        self.packed.len() > 0 && id <= self.last_packed
    }

    fn select<'k, 't, 'v>(
        &self,
        table: &Table,
        keys: &'k Keys<'t, 'v>,
        ids: &RangeInclusive<Id>,
        order: Order,
    ) -> Option<Cursor<'k, 't, 'v>> {
        let selection = Selection::Keys(ids.start().0..=ids.end().0);
        let rows = table.rows().filter(|_| self.would_be_packed(*ids.start()))?;
        Some(self.packed.select(rows, keys, selection, order))
    }

    /// The index and the bytes of a packed entry.
    fn find_packed(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<(u64, Bytes)>, EngineError> {
        table
            .rows()
            .map_or(Ok(None), |rows| self.packed.find(rows, keys, id.0))
    }

    /// An entry's mark and its encoded fields.
    pub(super) fn get(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
    ) -> Result<Option<(Mark, Bytes)>, EngineError> {
        match self.would_be_packed(id) {
            true => self
                .find_packed(table, keys, id)?
                .map(|(_, entry)| unpack(entry))
                .transpose(),
            false => self.queue.row(table, keys, id),
        }
    }

    pub(super) fn range<'k>(
        &'k self,
        table: &'k Table,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Result<(Mark, Bytes), EngineError>> + 'k> {
        let Some(packed) = self.select(table, keys, &ids, order) else {
            return Box::new(self.queue.rows(table, keys, ids, order));
        };
        let packed = packed.elements().map(|found| unpack(found?.1));
        match order {
            _ if self.queue.len() == 0 => Box::new(packed),
            Order::Ascending => Box::new(packed.chain(self.queue.rows(table, keys, ids, order))),
            Order::Descending => Box::new(self.queue.rows(table, keys, ids, order).chain(packed)),
        }
    }

    /// How many entries have an id less than this one, but at most `limit`.
    pub(super) fn count_before(
        &self,
        table: &Table,
        keys: &Keys<'_, '_>,
        id: Id,
        limit: u64,
    ) -> Result<u64, EngineError> {
        if let Some(rows) = table.rows().filter(|_| self.would_be_packed(id)) {
            return Ok(self.packed.rank(rows, keys, id.0)?.min(limit));
        }
        let (packed, older) = (
            self.packed.len().min(limit),
            Id::ZERO..=id.previous().unwrap_or(Id::ZERO),
        );
        let older = self.queue.rows(table, keys, older, Order::Ascending);
        (older.take((limit - packed) as usize)).try_fold(packed, |count, entry| entry.map(|_| count + 1))
    }

    /// Adds an entry whose id is greater than all others.
    pub(super) fn append(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
        fields: &[u8],
    ) -> Result<(), EngineError> {
        if !self.are_packed(table) {
            return self.queue.insert(table, keys, (id, None), fields);
        }
        let ordinal = self.queue.take_ordinal();
        self.last_packed = id;
        self.packed.push(
            table.rows_mut()?,
            keys,
            End::Right,
            [pack(Mark { id, ordinal }, fields)],
        )
    }

    /// Removes an entry. Returns whether it was there.
    pub(super) fn remove(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        id: Id,
    ) -> Result<bool, EngineError> {
        if !self.would_be_packed(id) {
            return Ok(self.queue.remove(table, keys, id)?.is_some());
        }
        let start = keys.txn.mark();
        let Some((index, _)) = self.find_packed(table, keys, id)? else {
            return Ok(false);
        };
        self.packed
            .remove(table.rows_mut()?, keys, std::slice::from_ref(&(index..index + 1)))?;
        if id == self.last_packed
            && let Some(cursor) = self.select(table, keys, &(Id::ZERO..=id), Order::Descending)
            && let Some(last) = cursor.elements().next()
        {
            self.last_packed = unpack(last?.1)?.0.id;
        }
        keys.txn.waive(start);
        Ok(true)
    }

    /// Removes the `count` oldest entries.
    pub(super) fn remove_first(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        count: u64,
    ) -> Result<(), EngineError> {
        let packed = 0..count.min(self.packed.len());
        if !packed.is_empty() {
            self.packed
                .remove(table.rows_mut()?, keys, std::slice::from_ref(&packed))?;
        }
        match count - packed.end {
            0 => Ok(()),
            rest => self.queue.remove_first(table, keys, rest),
        }
    }

    /// Takes the first entries out of the queue: all if the table is small, and otherwise one step of a conversion.
    pub(super) fn take_to_pack(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
    ) -> Result<Vec<(Mark, Bytes)>, EngineError> {
        let entries = self.queue.rows(table, keys, Id::ZERO..=Id::MAX, Order::Ascending);
        let taken = match table.rows() {
            None => entries.collect::<Result<_, _>>()?,
            Some(_) => next_to_convert(entries, |(_, fields)| fields.len())?,
        };
        self.queue.remove_first(table, keys, taken.len() as u64)?;
        Ok(taken)
    }

    /// Packs what [`Self::take_to_pack`] has returned. The table must be large by now.
    pub(super) fn pack(
        &mut self,
        table: &mut Table,
        keys: &mut Keys<'_, '_>,
        taken: Vec<(Mark, Bytes)>,
    ) -> Result<(), EngineError> {
        table.begin_packing();
        self.last_packed = taken.last().map_or(self.last_packed, |(mark, _)| mark.id);
        let entries = taken.into_iter().map(|(mark, fields)| pack(mark, &fields));
        self.packed.push(table.rows_mut()?, keys, End::Right, entries)
    }

    /// A cursor over the packed entries from an id on. `None` for a small stream.
    pub(super) fn packed_from<'k, 't, 'v>(
        &self,
        table: &Table,
        keys: &'k Keys<'t, 'v>,
        first: Id,
    ) -> Option<Cursor<'k, 't, 'v>> {
        Some(self.packed.select(
            table.rows()?,
            keys,
            Selection::Keys(first.0..=u128::MAX),
            Order::Ascending,
        ))
    }
}
