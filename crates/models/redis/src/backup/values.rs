//! Reads single keys and single elements, and says which rows hold them. A *row* is a key-value pair of the storage engine,
//! and a *view* is a snapshot of that. A *following export*, which keeps a Redis up to date with the cluster, uses this to
//! find out what the changed rows of a shard mean, without reading whole collections.
//!
//! No clock is consulted: a key or field is present, with its deadline, until a log entry has expired it.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{Content, Field, ScanPosition};
use quorate_storage::engine::{EngineError, View};

use super::read::{Taken, content_of};
use crate::bloom::{Filter, Header};
use crate::collections::stream::{History, Id, Stream};
use crate::collections::{Collection, Hash, LargeList, List, Members};
use crate::keys::Keys;
use crate::layout::{
    CHUNK_BYTES, Databases, FieldTimes, Generations, Kind, Location, ReadTime, Space, Stored, generations_of,
    malformed, slot_of,
};
use crate::txn::{Order, Txn};

/// Where a shard stores the keys of a database: a prefix of engine keys, which begins with one of the shard's *spaces*. A
/// flush, a swap, a merge or a move changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyPrefix(Location);

/// A key's value in a view. Its methods fail if the engine fails or holds corrupt data.
pub struct KeyValue<'v> {
    /// The view that holds its elements.
    pub view: &'v dyn View,
    /// Where the key is stored.
    pub prefix: KeyPrefix,
    /// The key.
    pub key: Bytes,
    /// The key's own row.
    pub stored: Stored,
}

/// The rows of a large collection, or the chunks of a long string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ElementRows {
    /// The collection's number, which stays the same when its rows are copied to another prefix.
    pub generation: u64,
    /// Their engine keys, each of which is the start of this range followed by the row's name.
    pub range: Range<Vec<u8>>,
}

/// How the members of a set, sorted set or hash are stored, or the deadlines of a hash's fields.
#[derive(Debug)]
pub enum MemberTable {
    /// In the key's own row, each with its value.
    Inline(Vec<(Bytes, Bytes)>),
    /// In rows, which [`MemberTable::members_in`] reads.
    Rows(ElementRows),
}

/// What a stream's own row says about it.
#[derive(Debug)]
pub struct StreamHead {
    /// Its counters.
    pub history: History,
    /// The number of its entries.
    pub length: u64,
    /// The id of its first entry.
    pub first_id: Option<u128>,
}

impl KeyPrefix {
    /// The prefix of database 0 in a shard with this data space.
    #[must_use]
    pub fn sharded(data: Space) -> Self {
        Self(Location::Sharded(data))
    }

    /// The prefix of one of the databases 1 to 15, given the session space of the shard that holds it.
    pub fn unsharded(view: &dyn View, sessions: Space, database: u8) -> Result<Self, EngineError> {
        Ok(Self(
            Databases::load(&Txn::new(view), sessions)?.location(database),
        ))
    }

    /// The engine keys of the keys in these slots. All keys of the databases 1 to 15 count as slot 0.
    #[must_use]
    pub fn rows(self, slots: &Range<u16>) -> Range<Vec<u8>> {
        let (start, end) = self.0.scan_range(
            ScanPosition {
                slot: slots.start,
                hash: 0,
            },
            slots.end,
        );
        start..end
    }

    /// The scan position and the key that one of those rows names. Rows sort as these pairs do.
    pub fn split(self, row: &Bytes) -> Result<(ScanPosition, Bytes), EngineError> {
        self.0
            .split_key(row)
            .ok_or_else(|| malformed("data key is too short"))
    }
}

impl MemberTable {
    /// The members in the row with this name and value. The rows of a sorted set's order have none.
    pub fn members_in(name: &Bytes, value: Bytes) -> Result<Vec<Bytes>, EngineError> {
        Members::in_row(name, value)
    }
}

impl KeyValue<'_> {
    /// The size of a long string's chunks. A chunk's name is its number, in big-endian order.
    pub const CHUNK_BYTES: usize = CHUNK_BYTES;

    fn read<T>(&self, read: impl FnOnce(&Keys<'_, '_>) -> T) -> T {
        let (mut txn, mut generations) = (Txn::new(self.view), Generations::default());
        let time = ReadTime {
            shard_ms: 0,
            wall_ms: 0,
        };
        let mut keys = Keys::for_read(&mut txn, Space(0), time, &mut generations, 0);
        keys.location = self.prefix.0;
        read(&keys)
    }

    fn decode<C: Collection>(&self) -> Result<C, EngineError> {
        C::decode(&self.stored.payload, slot_of(&self.key))
    }

    fn rows_under(&self, generation: u64) -> ElementRows {
        let bound = |generation| self.prefix.0.element_key(slot_of(&self.key), generation, &[]);
        ElementRows {
            generation,
            range: bound(generation)..bound(generation + 1),
        }
    }

    /// The whole value in pages of bounded size, each with whether it is the last.
    pub fn pages(&self) -> impl Iterator<Item = Result<(Content, bool), EngineError>> {
        let mut from = Some(None);
        std::iter::from_fn(move || {
            let element = from.take()?;
            let page = self.read(|keys| {
                content_of(
                    keys,
                    &self.key,
                    &self.stored,
                    element.as_ref(),
                    &mut Taken::default(),
                )
            });
            Some(page.map(|page| {
                let (content, next) = page.expect("an empty page admits any element");
                from = next.map(Some);
                (content, from.is_none())
            }))
        })
    }

    /// The rows of its elements; `None` if the key's own row has them.
    #[must_use]
    pub fn rows(&self) -> Option<ElementRows> {
        generations_of(&self.stored)
            .next()
            .map(|generation| self.rows_under(generation))
    }

    /// Whether it is a hash with a field that has a deadline.
    #[must_use]
    pub fn has_field_deadlines(&self) -> bool {
        self.stored.field_times().is_some()
    }

    /// The length of a string.
    #[must_use]
    pub fn string_len(&self) -> usize {
        self.stored.string_len()
    }

    /// A range of a string, cut at its end.
    pub fn substring(&self, range: Range<usize>) -> Result<Bytes, EngineError> {
        self.read(|keys| keys.part(&self.key, &self.stored, range))
    }

    fn large_list(&self) -> Result<LargeList, EngineError> {
        match self.decode()? {
            List::Large(list) => Ok(list),
            List::Small(_) => Err(malformed("list without rows")),
        }
    }

    /// The positions of a large list's elements. Pushes and pops leave those of the other elements as they are.
    pub fn list_positions(&self) -> Result<Range<u64>, EngineError> {
        Ok(self.large_list()?.positions())
    }

    /// Passes `visitor` a large list's elements at these positions.
    pub fn visit_elements<E: From<EngineError>>(
        &self,
        (positions, order): (Range<u64>, Order),
        mut visitor: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let (list, first) = (self.decode::<List>()?, self.list_positions()?.start);
        let indices = positions.start - first..positions.end - first;
        self.read(|keys| {
            list.range(keys, indices, order)
                .try_for_each(|element| visitor(element?))
        })
    }

    /// Passes `visitor` the elements of a large list that differ from those of an older version at the same positions. It
    /// skips the positions at which both versions store one row per element, and returns their range, so that the caller
    /// can compare those rows itself. Such a row's name is its position, in big-endian order.
    pub fn visit_changed_elements<E: From<EngineError>>(
        &self,
        old: &KeyValue<'_>,
        visitor: impl FnMut(u64, Bytes) -> Result<(), E>,
    ) -> Result<Range<u64>, E> {
        let (before, after) = (old.large_list()?, self.large_list()?);
        old.read(|old| self.read(|new| LargeList::visit_changes((&before, old), (&after, new), visitor)))
    }

    /// Passes `visitor` the ids at which the packed entries of a stream differ from those of an older version, with the new fields
    /// if there are any. Leaves out the ids before the first entry. Other entries have [a row each](super::Piece::in_row).
    pub fn visit_changed_entries<E: From<EngineError>>(
        &self,
        old: &KeyValue<'_>,
        mut visitor: impl FnMut(u128, Option<Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        let (before, after) = (old.decode::<Stream>()?, self.decode::<Stream>()?);
        let visitor = |id: Id, fields| visitor(id.0, fields);
        old.read(|old| self.read(|new| Stream::visit_packed_changes((&before, old), (&after, new), visitor)))
    }

    /// The members of a set, sorted set or hash, and those of them that have deadlines.
    pub fn member_tables(&self) -> Result<[MemberTable; 2], EngineError> {
        let payload = &self.stored.payload;
        let table = |part: &[u8]| {
            Ok::<_, EngineError>(
                match Members::decode_front(&payload.slice_ref(part), slot_of(&self.key))?.0 {
                    Members::Small(members) => MemberTable::Inline(members.iter().collect()),
                    Members::Large { rows, .. } => MemberTable::Rows(self.rows_under(rows.generation())),
                },
            )
        };
        Ok(match FieldTimes::split(payload) {
            Some((_, [fields, deadlines])) => [table(fields)?, table(deadlines)?],
            None => [table(payload)?, MemberTable::Inline(Vec::new())],
        })
    }

    /// Looks up a member of a set, sorted set or hash. In a sorted set its value is the score, as a little-endian `f64`.
    pub fn member(&self, name: &Bytes) -> Result<Option<Field>, EngineError> {
        let hash = match self.stored.kind {
            Kind::Hash => self.decode()?,
            _ => Hash::from(Members::decode_front(&self.stored.payload, slot_of(&self.key))?.0),
        };
        self.read(|keys| {
            let deadline_ms = hash.deadline_ms(keys, name)?;
            Ok(hash.get(keys, name)?.map(|value| Field {
                name: name.clone(),
                value,
                deadline_ms,
            }))
        })
    }

    /// The header of a Bloom filter. The name of each of its rows is the offset of the row's bits, in big-endian order.
    pub fn filter_header(&self) -> Result<Header, EngineError> {
        Ok(Filter::decode(&self.key, &self.stored)?.header)
    }

    /// The counters of a stream.
    pub fn stream_head(&self) -> Result<StreamHead, EngineError> {
        let Stream { history, entries, .. } = self.decode()?;
        Ok(StreamHead {
            history,
            length: entries.len(),
            first_id: entries.first().map(|id| id.0),
        })
    }

    /// The encoded fields of a stream's entry.
    pub fn entry(&self, id: u128) -> Result<Option<Bytes>, EngineError> {
        let stream: Stream = self.decode()?;
        self.read(|keys| stream.entry(keys, Id(id)))
    }
}
