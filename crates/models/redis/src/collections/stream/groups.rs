//! Consumer groups and their consumers.
//!
//! A [`Group`] or a [`Consumer`] is a copy of its row, so the caller must save it after a change.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::codec::{CONSUMER, Decoder, GROUP, OWNED, PENDING, counted};
use super::queue::Queue;
use super::{History, Id, NAME_BYTES_MAX, Stream};
use crate::keys::{Keys, Steps};

/// A consumer group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: Bytes,
    /// The id of the last entry delivered to the group.
    pub(crate) last_id: Id,
    /// How many entries were added up to that id, if it is known.
    pub(crate) read: Option<i64>,
    pub(crate) consumer_count: u64,
    pub(crate) pending: Queue,
    pub(crate) claims: Claims,
    is_new: bool,
}

/// What XNACK and the option CLAIM need of a group. It is stored only once they have changed it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Claims {
    /// How many pending entries have no consumer.
    pub(crate) released: u64,
    /// The place of the next entry that is released, in the order of those.
    pub(crate) next_place: u64,
    /// Whether the pending entries are also listed by the time of their delivery.
    pub(super) is_indexed: bool,
}

impl Group {
    pub(crate) fn new(name: Bytes, last_id: Id, read: Option<i64>) -> Self {
        Self {
            pending: Queue::new(prefix(PENDING, &name)),
            name,
            last_id,
            read,
            consumer_count: 0,
            claims: Claims::default(),
            is_new: true,
        }
    }

    pub(super) fn decode(name: Bytes, row: Bytes) -> Result<Self, EngineError> {
        let mut row = Decoder(row);
        Ok(Self {
            last_id: row.id()?,
            read: Self::known(row.signed()?),
            consumer_count: row.number()?,
            pending: Queue::decode(prefix(PENDING, &name), &mut row)?,
            claims: if row.0.is_empty() {
                Claims::default()
            } else {
                Claims {
                    released: row.number()?,
                    next_place: row.number()?,
                    is_indexed: row.number()? != 0,
                }
            },
            name,
            is_new: false,
        })
    }

    /// Decodes Redis's `entries-read`, where -1 means unknown.
    pub(crate) fn known(read: i64) -> Option<i64> {
        (read != -1).then_some(read)
    }

    fn row_of(&self, consumer: &[u8]) -> Vec<u8> {
        [&prefix(CONSUMER, &self.name), consumer].concat()
    }
}

/// A consumer in a group.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) name: Bytes,
    /// When it last asked for entries.
    pub(crate) seen_ms: u64,
    /// When an entry last became pending for it. Revisions before Redis 8 keep this equal to `seen_ms`.
    pub(crate) active_ms: Option<u64>,
    pub(crate) pending: Queue,
    pub(crate) is_new: bool,
}

impl Consumer {
    pub(crate) fn new(group: &Group, name: Bytes, seen_ms: u64, active_ms: Option<u64>) -> Self {
        Self {
            pending: Queue::new(owned_prefix(&group.name, &name)),
            name,
            seen_ms,
            active_ms,
            is_new: true,
        }
    }

    pub(super) fn decode(group: &[u8], name: Bytes, row: Bytes) -> Result<Self, EngineError> {
        let mut row = Decoder(row);
        let seen_ms = row.number()?;
        Ok(Self {
            seen_ms,
            pending: Queue::decode(owned_prefix(group, &name), &mut row)?,
            active_ms: if row.0.is_empty() {
                Some(seen_ms)
            } else {
                Self::active(row.number()?)
            },
            name,
            is_new: false,
        })
    }

    /// Decodes Redis's `active-time`, where -1 means never.
    pub(crate) fn active(at_ms: u64) -> Option<u64> {
        (at_ms != u64::MAX).then_some(at_ms)
    }

    /// Records that the consumer has asked for entries, and whether any became pending for it.
    pub(crate) fn note_request(&mut self, keys: &Keys<'_, '_>, has_got_any: bool) {
        self.seen_ms = keys.now_ms();
        if has_got_any || !keys.follows_redis_8() {
            self.active_ms = Some(self.seen_ms);
        }
    }
}

pub(super) fn prefix(kind: u8, group: &[u8]) -> Vec<u8> {
    [&[kind], &counted(group)[..]].concat()
}

fn owned_prefix(group: &[u8], consumer: &[u8]) -> Vec<u8> {
    [prefix(OWNED, group), counted(consumer)].concat()
}

fn row_of(group: &[u8]) -> Vec<u8> {
    [&[GROUP], group].concat()
}

impl Stream {
    /// How many entries a group has yet to read, if that is known without counting, by the rules of Redis 8.
    pub(crate) fn lag_of(&self, group: &Group) -> Option<i64> {
        let History {
            deleted_id, added, ..
        } = self.history;
        let Some(first) = self.entries.first().filter(|_| added != 0) else {
            return Some(0);
        };
        if group.last_id < first && deleted_id < first {
            return Some(self.entries.len().cast_signed());
        }
        let read = group
            .read
            .filter(|_| deleted_id == Id::ZERO || deleted_id < group.last_id);
        Some(added.wrapping_sub(read.or_else(|| self.added_through(group.last_id))?))
    }

    pub(crate) fn group_count(&self) -> u64 {
        self.group_count
    }

    pub(crate) fn group(&self, keys: &Keys<'_, '_>, name: &Bytes) -> Result<Option<Group>, EngineError> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        let row = self.table.get(keys, &row_of(name))?;
        row.map(|row| Group::decode(name.clone(), row)).transpose()
    }

    /// All groups, sorted by name.
    pub(crate) fn groups<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
    ) -> impl Iterator<Item = Result<Group, EngineError>> + 'k {
        let rows = self.table.list(keys, &[GROUP], &[GROUP + 1]);
        let rows = rows.take(self.group_count as usize);
        rows.map(|row| row.and_then(|(name, row)| Group::decode(name.slice(1..), row)))
    }

    pub(crate) fn save_group(&mut self, keys: &mut Keys<'_, '_>, group: Group) -> Result<(), EngineError> {
        let mut row = group.last_id.bytes().to_vec();
        row.extend_from_slice(&group.read.unwrap_or(-1).to_le_bytes());
        row.extend_from_slice(&group.consumer_count.to_le_bytes());
        group.pending.encode(&mut row);
        if group.claims != Claims::default() {
            let Claims {
                released,
                next_place,
                is_indexed,
            } = group.claims;
            row.extend_from_slice(
                [released, next_place, is_indexed.into()]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
        }
        self.group_count += u64::from(group.is_new);
        self.table.put(keys, &row_of(&group.name), row, group.is_new)
    }

    pub(crate) fn remove_group(&mut self, keys: &mut Keys<'_, '_>, group: Group) -> Result<(), EngineError> {
        let mut is_indexed = true;
        keys.in_steps(
            Steps::Remove,
            self,
            |stream, keys, sink| sink.extend(keys, stream.consumers(keys, &group), |_| size_of::<Consumer>()),
            |stream, keys, consumers| {
                if std::mem::take(&mut is_indexed) {
                    stream.drop_time_index(keys, &group)?;
                }
                consumers.into_iter().try_for_each(|consumer| {
                    consumer.pending.discard(&mut stream.table, keys)?;
                    stream.table.delete(keys, &group.row_of(&consumer.name))
                })
            },
        )?;
        if is_indexed {
            self.drop_time_index(keys, &group)?;
        }
        group.pending.discard(&mut self.table, keys)?;
        self.table.delete(keys, &row_of(&group.name))?;
        self.group_count -= 1;
        Ok(())
    }

    pub(crate) fn consumer(
        &self,
        keys: &Keys<'_, '_>,
        group: &Group,
        name: &Bytes,
    ) -> Result<Option<Consumer>, EngineError> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        let row = self.table.get(keys, &group.row_of(name))?;
        row.map(|row| Consumer::decode(&group.name, name.clone(), row))
            .transpose()
    }

    /// The consumers of a group, sorted by name.
    pub(crate) fn consumers<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        group: &'k Group,
    ) -> impl Iterator<Item = Result<Consumer, EngineError>> + 'k {
        let (start, end) = (group.row_of(b""), group.row_of(&[255; NAME_BYTES_MAX + 1]));
        let rows = self.table.list(keys, &start, &end);
        let rows = rows.take(group.consumer_count as usize);
        rows.map(move |row| {
            row.and_then(|(name, row)| Consumer::decode(&group.name, name.slice(start.len()..), row))
        })
    }

    pub(crate) fn save_consumer(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        consumer: Consumer,
    ) -> Result<(), EngineError> {
        let mut row = consumer.seen_ms.to_le_bytes().to_vec();
        consumer.pending.encode(&mut row);
        if consumer.active_ms != Some(consumer.seen_ms) {
            row.extend_from_slice(&consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        group.consumer_count += u64::from(consumer.is_new);
        self.table
            .put(keys, &group.row_of(&consumer.name), row, consumer.is_new)
    }

    /// Removes a consumer, and drops its pending entries from the group.
    pub(crate) fn remove_consumer(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        consumer: Consumer,
    ) -> Result<(), EngineError> {
        keys.in_steps(
            Steps::RemoveFromTree,
            self,
            |stream, keys, sink| consumer.pending.scan_ids(&stream.table, keys, sink),
            |stream, keys, ids| {
                let removed = group.pending.remove_all(&mut stream.table, keys, &ids)?;
                (removed.into_iter())
                    .try_for_each(|(id, row)| stream.end_delivery(keys, group, id, row).map(drop))
            },
        )?;
        consumer.pending.discard(&mut self.table, keys)?;
        self.table.delete(keys, &group.row_of(&consumer.name))?;
        group.consumer_count -= 1;
        Ok(())
    }
}
