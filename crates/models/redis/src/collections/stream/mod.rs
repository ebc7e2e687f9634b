//! Streams. Unlike other collections, a stream exists even without entries.
//!
//! The first byte of a row's name is its kind. A `counted` name is prefixed by its length.
//!
//! ```text
//! 'e' id                                   ->  fields and values
//! 'g' group                                ->  its last delivered id and counters
//! 'k' counted group, consumer              ->  when it was seen, and when it last got an entry
//! 'l' counted group, time, id              ->  (a pending entry, to be found by the time of its delivery)
//! 'm' 'n' 'o'                              ->  what producers have added lately: see `idempotence`
//! 'p' counted group, id                    ->  a delivery that is not acknowledged
//! 'q' counted group, counted consumer, id  ->  (the same, to be found by its consumer)
//! 254 number                               ->  a page of the index
//! ```

mod codec;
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

use self::codec::{Decoder, ENTRY};
use self::gap::Mark;
use self::queue::Queue;
use self::table::Table;
use super::{Collection, Opened};
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{Kind, slot_of};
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
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    table: Table,
    pub(crate) history: History,
    group_count: u64,
    pub(crate) entries: Queue,
    pub(crate) idempotence: Idempotence,
}

impl Default for Stream {
    fn default() -> Self {
        Self {
            table: Table::default(),
            history: History::default(),
            group_count: 0,
            entries: Queue::new(vec![ENTRY]),
            idempotence: Idempotence::default(),
        }
    }
}

impl Collection for Stream {
    const KIND: Kind = Kind::Stream;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (table, head) = Table::decode(payload, slot)?;
        let mut head = Decoder(head);
        Ok(Self {
            table,
            history: History::decode(&mut head)?,
            group_count: head.number()?,
            entries: Queue::decode(vec![ENTRY], &mut head)?,
            idempotence: if head.0.is_empty() {
                Idempotence::default()
            } else {
                Idempotence::decode(&mut head)?
            },
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let mut head = self.history.encode();
        head.extend_from_slice(&self.group_count.to_le_bytes());
        self.entries.encode(&mut head);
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
        self.table.promote_if_large(keys, slot_of(key))
    }

    /// Whether the stream became large under the old encodings, and its index is not complete yet.
    pub(crate) fn is_old(&self) -> bool {
        self.table.is_old()
    }

    /// Does one bounded step of building the index.
    pub(crate) fn convert(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let first = self.entries.name(self.entries.first().unwrap_or(Id::MAX));
        self.table.convert(keys, first.into())
    }

    /// The encoded fields and values of an entry.
    pub(crate) fn entry(&self, keys: &Keys<'_, '_>, id: Id) -> Result<Option<Bytes>, EngineError> {
        self.entries.get(&self.table, keys, id)
    }

    pub(crate) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        ids: RangeInclusive<Id>,
        order: Order,
    ) -> impl Iterator<Item = Result<(Id, Bytes), EngineError>> + 'k {
        self.entries.range(&self.table, keys, ids, order)
    }

    /// The entries from an id on, as [`Stream::deliver_marked`] takes them.
    pub(crate) fn marked_from<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        id: Id,
    ) -> impl Iterator<Item = Result<(Mark, Bytes), EngineError>> + 'k {
        self.entries
            .rows(&self.table, keys, id..=Id::MAX, Order::Ascending)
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
        self.entries.insert(&mut self.table, keys, (id, None), fields)
    }

    /// Removes an entry. Returns whether it was there.
    pub(crate) fn delete(&mut self, keys: &mut Keys<'_, '_>, id: Id) -> Result<bool, EngineError> {
        let was_there = self.entries.remove(&mut self.table, keys, id)?.is_some();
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
