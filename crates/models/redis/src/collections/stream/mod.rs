//! Streams. Unlike other collections, a stream exists even without entries.
//!
//! The first byte of a row's name is its kind. A `counted` name is prefixed by its length.
//!
//! ```text
//! 0 number                                 ->  a page of packed entries: see `entries`
//! 'e' id                                   ->  the fields and values of an entry that is not packed
//! 'g' group                                ->  its last delivered id and counters
//! 'k' counted group, consumer              ->  when it was seen, and when it last got an entry
//! 'l' counted group, is owned, time, id    ->  (a pending entry, to be found by the time of its delivery)
//! 'm' 'n' 'o'                              ->  what producers have added lately: see `idempotence`
//! 'p' counted group, id                    ->  a delivery that is not acknowledged
//! 'q' counted group, counted consumer, id  ->  (the same, to be found by its consumer)
//! 254 number                               ->  a page of the index
//! ```

mod codec;
mod entries;
mod gap;
mod groups;
mod id;
mod idempotence;
mod idempotence_settings;
mod index;
mod pending;
mod pieces;
mod queue;
mod table;

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use self::codec::{Decoder, entry_name};
use self::entries::Entries;
use self::gap::Mark;
use self::table::Table;
use super::sequence::visit_differences;
use super::{Collection, Opened};
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{EncodingLevel, Kind, slot_of};
use crate::txn::Order;

pub(crate) use codec::NAME_BYTES_MAX;
pub(crate) use groups::{Consumer, Group};
pub(crate) use id::Id;
pub(crate) use idempotence::Message;
pub(crate) use idempotence_settings::Idempotence;
pub(crate) use pending::Delivery;
pub use pieces::Piece;

/// A stream's counters, which also cover entries that are gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// New entries have greater ids.
    pub last_id: Id,
    /// The greatest id that XDEL has removed.
    pub deleted_id: Id,
    /// How many entries were ever added. Clients may set it, so it wraps around.
    pub added: i64,
}

impl History {
    fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        Ok(Self {
            last_id: from.id()?,
            deleted_id: from.id()?,
            added: from.signed()?,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let (last, deleted) = (self.last_id.bytes(), self.deleted_id.bytes());
        [&last[..], &deleted, &self.added.to_le_bytes()].concat()
    }
}

/// A stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    table: Table,
    pub(crate) history: History,
    group_count: u64,
    pub(crate) entries: Entries,
    pub(crate) idempotence: Idempotence,
}

impl Collection for Stream {
    const KIND: Kind = Kind::Stream;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (table, head) = Table::decode(payload, slot)?;
        let mut head = Decoder(head);
        Ok(Self {
            history: History::decode(&mut head)?,
            group_count: head.number()?,
            entries: Entries::decode(&table, &mut head)?,
            idempotence: if head.0.is_empty() {
                Idempotence::default()
            } else {
                Idempotence::decode(&mut head)?
            },
            table,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let mut head = self.history.encode();
        head.extend_from_slice(&self.group_count.to_le_bytes());
        self.entries.encode(&self.table, &mut head);
        if self.idempotence != Idempotence::default() {
            self.idempotence.encode(&mut head);
        }
        self.table.encode(&head, out);
    }

    fn is_empty(&self) -> bool {
        false
    }
}

impl Keys<'_, '_> {
    /// Opens a stream; `None` if the key does not exist.
    pub(crate) fn stream(&mut self, key: &[u8]) -> Result<Option<Opened<Stream>>, Stop> {
        Ok(Some(self.open(key)?).filter(Opened::was_there))
    }

    /// Writes a stream back.
    pub(crate) fn close_stream(&mut self, key: &[u8], mut opened: Opened<Stream>) -> Result<(), EngineError> {
        opened.value.promote_if_large(self, key)?;
        self.close(key, opened);
        Ok(())
    }
}

impl Stream {
    /// Moves the rows out of the key's value if there are too many. Must be called before a stream is stored.
    pub(crate) fn promote_if_large(
        &mut self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
    ) -> Result<(), EngineError> {
        if !self.table.has_outgrown_key() {
            return Ok(());
        }
        if !keys.creates(EncodingLevel::Packed)? {
            return self.table.promote(keys, slot_of(key));
        }
        let entries = self.entries.take_to_pack(&mut self.table, keys)?;
        self.table.promote(keys, slot_of(key))?;
        self.entries.pack(&mut self.table, keys, entries)
    }

    /// How many entries, groups, consumers and pending entries it has, some of them counted more than once.
    pub(crate) fn size(&self) -> u64 {
        let rows = match &self.table {
            Table::Small(rows) => rows.len() as u64,
            Table::Large { count, .. } => *count,
        };
        rows + self.entries.packed_len()
    }

    /// Whether it is large and some of its entries have a row each, as before cluster version 22.
    pub(crate) fn is_unpacked(&self) -> bool {
        self.table.rows().is_some() && !self.entries.are_packed(&self.table)
    }

    /// Whether it is large and packed, and has lost fewer rows than its entries take.
    pub(crate) fn has_few_tombstones(&self) -> bool {
        !self.is_unpacked()
            && (self.table.rows()).is_some_and(|rows| rows.removed() <= self.entries.page_count())
    }

    /// Does one bounded step of converting an [unpacked](Self::is_unpacked) stream.
    pub(crate) fn pack_next(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let entries = self.entries.take_to_pack(&mut self.table, keys)?;
        self.entries.pack(&mut self.table, keys, entries)
    }

    /// Compares the packed entries of two versions of a stream, from the new version's first id on. Passes `visitor` each id that
    /// differs, with its new fields if it has any.
    pub(crate) fn visit_packed_changes<E: From<EngineError>>(
        (old, old_keys): (&Self, &Keys<'_, '_>),
        (new, new_keys): (&Self, &Keys<'_, '_>),
        mut visitor: impl FnMut(Id, Option<Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        let first = new.entries.first().unwrap_or(Id::MAX);
        match (
            old.entries.packed_from(&old.table, old_keys, first),
            new.entries.packed_from(&new.table, new_keys, first),
        ) {
            (Some(old), Some(new)) => visit_differences((old, 0), (new, 0), |id, entry| {
                visitor(
                    Id(id),
                    entry.map(entries::unpack).transpose()?.map(|(_, fields)| fields),
                )
            }),
            _ => Ok(()),
        }
    }

    /// Whether the stream became large under the old encodings, and its index is not complete yet.
    pub(crate) fn is_old(&self) -> bool {
        self.table.is_old()
    }

    /// Does one bounded step of building the index.
    pub(crate) fn convert(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let first = entry_name(self.entries.first().unwrap_or(Id::MAX));
        self.table.convert(keys, first.into())
    }

    /// The encoded fields and values of an entry.
    pub(crate) fn entry(&self, keys: &Keys<'_, '_>, id: Id) -> Result<Option<Bytes>, EngineError> {
        Ok(self.entries.get(&self.table, keys, id)?.map(|(_, fields)| fields))
    }

    pub(crate) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> impl Iterator<Item = Result<(Id, Bytes), EngineError>> + 'k {
        let entries = self.entries.range(&self.table, keys, ids, order);
        entries.map(|entry| entry.map(|(mark, fields)| (mark.id, fields)))
    }

    /// How many entries have an id less than this one, but at most `limit`.
    pub(crate) fn count_before(&self, keys: &Keys<'_, '_>, id: Id, limit: u64) -> Result<u64, EngineError> {
        self.entries.count_before(&self.table, keys, id, limit)
    }

    /// The entries from an id on, as [`Stream::deliver_marked`] takes them.
    pub(crate) fn marked_from<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        id: Id,
    ) -> impl Iterator<Item = Result<(Mark, Bytes), EngineError>> + 'k {
        self.entries
            .range(&self.table, keys, id..=Id::MAX, Order::Ascending)
    }

    /// Adds an entry whose id is greater than the last one.
    pub(crate) fn append(
        &mut self,
        keys: &mut Keys<'_, '_>,
        id: Id,
        fields: &[u8],
    ) -> Result<(), EngineError> {
        self.history.last_id = id;
        self.history.added = self.history.added.wrapping_add(1);
        self.entries.append(&mut self.table, keys, id, fields)
    }

    /// Removes an entry. Returns whether it was there.
    pub(crate) fn delete(&mut self, keys: &mut Keys<'_, '_>, id: Id) -> Result<bool, EngineError> {
        let was_there = self.entries.remove(&mut self.table, keys, id)?;
        if was_there {
            self.history.deleted_id = self.history.deleted_id.max(id);
        }
        Ok(was_there)
    }

    /// Removes the `count` oldest entries.
    pub(crate) fn trim(&mut self, keys: &mut Keys<'_, '_>, count: u64) -> Result<(), EngineError> {
        self.entries.remove_first(&mut self.table, keys, count)
    }

    /// Whether an entry from this id on may have been deleted from among the others.
    pub(crate) fn has_holes_from(&self, id: Id) -> bool {
        let first = self.entries.first();
        first.is_some_and(|first| first.max(id) <= self.history.deleted_id)
    }

    /// Whether all entries that were added after this id are certainly still there.
    pub(crate) fn is_whole_after(&self, id: Id) -> bool {
        let History {
            deleted_id, added, ..
        } = self.history;
        added == self.entries.len().cast_signed()
            || deleted_id <= id && self.entries.first().is_some_and(|first| first <= id)
    }

    /// Whether a group that has read up to this id can count on by one for each entry, by the rule of Redis 8.
    pub(crate) fn is_unbroken_from(&self, id: Id) -> bool {
        let deleted_id = self.history.deleted_id;
        (deleted_id == Id::ZERO || deleted_id < id) && self.entries.first() <= Some(id)
    }

    /// How many entries were added up to this id, if that is known without counting.
    pub(crate) fn added_through(&self, id: Id) -> Option<i64> {
        let History { last_id, added, .. } = self.history;
        if added == 0 || id == last_id {
            return Some(added);
        }
        let Some(first) = self.entries.first() else {
            return (id < last_id).then_some(added);
        };
        let gone = added.wrapping_sub_unsigned(self.entries.len());
        (id <= first && !self.has_holes_from(Id::ZERO)).then(|| gone.wrapping_add((id == first).into()))
    }
}
