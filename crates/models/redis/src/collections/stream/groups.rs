//! Consumer groups, their consumers, and their pending entries lists.
//!
//! A [`Group`] or a [`Consumer`] is a copy of its row, so the caller must save it after a change.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::codec::{CONSUMER, Decoder, GROUP, OWNED, PENDING, counted, damaged};
use super::gap::Mark;
use super::queue::Queue;
use super::{Id, NAME_BYTES_MAX, Stream};
use crate::keys::Keys;
use crate::txn::Order;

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
    is_new: bool,
}

impl Group {
    pub(crate) fn new(name: Bytes, last_id: Id, read: Option<i64>) -> Self {
        Self {
            pending: Queue::new(prefix(PENDING, &name)),
            name,
            last_id,
            read,
            consumer_count: 0,
            is_new: true,
        }
    }

    pub(super) fn decode(name: Bytes, row: Bytes) -> Result<Self, EngineError> {
        let mut row = Decoder(row);
        Ok(Self {
            last_id: row.id()?,
            read: Self::known(row.signed()?),
            consumer_count: row.number()?,
            pending: Queue::decode(prefix(PENDING, &name), row)?,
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

    fn prefix_of(&self, consumer: &[u8]) -> Vec<u8> {
        [prefix(OWNED, &self.name), counted(consumer)].concat()
    }
}

/// A consumer in a group.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) name: Bytes,
    pub(crate) seen_ms: u64,
    pub(crate) pending: Queue,
    pub(crate) is_new: bool,
}

impl Consumer {
    pub(crate) fn new(group: &Group, name: Bytes, seen_ms: u64) -> Self {
        Self {
            pending: Queue::new(group.prefix_of(&name)),
            name,
            seen_ms,
            is_new: true,
        }
    }

    fn decode(group: &Group, name: Bytes, row: Bytes) -> Result<Self, EngineError> {
        let mut row = Decoder(row);
        Ok(Self {
            seen_ms: row.number()?,
            pending: Queue::decode(group.prefix_of(&name), row)?,
            name,
            is_new: false,
        })
    }
}

/// The delivery state of a pending entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The time of the last delivery, since the Unix epoch.
    pub at_ms: u64,
    /// Deliveries so far.
    pub count: u64,
    /// The name of the consumer that owns the entry.
    pub consumer: Bytes,
}

impl Delivery {
    pub(super) fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        Ok(Self {
            at_ms: from.number()?,
            count: from.number()?,
            consumer: from.name()?,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (at, count) = (self.at_ms.to_le_bytes(), self.count.to_le_bytes());
        [&at[..], &count, &counted(&self.consumer)].concat()
    }
}

fn prefix(kind: u8, group: &[u8]) -> Vec<u8> {
    [&[kind], &counted(group)[..]].concat()
}

fn row_of(group: &[u8]) -> Vec<u8> {
    [&[GROUP], group].concat()
}

type Deliveries<'k> = Box<dyn Iterator<Item = Result<(Id, Delivery), EngineError>> + 'k>;

impl Stream {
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
        self.group_count += u64::from(group.is_new);
        self.table.put(keys, &row_of(&group.name), row, group.is_new)
    }

    pub(crate) fn remove_group(&mut self, keys: &mut Keys<'_, '_>, group: Group) -> Result<(), EngineError> {
        let (pending, mut consumers) = (group.pending.ids(&self.table, keys)?, Vec::new());
        for consumer in self.consumers(keys, &group) {
            let consumer = consumer?;
            consumers.push((consumer.pending.ids(&self.table, keys)?, consumer));
        }
        for (ids, consumer) in consumers {
            consumer.pending.discard(&mut self.table, keys, &ids)?;
            self.table.delete(keys, &group.row_of(&consumer.name))?;
        }
        group.pending.discard(&mut self.table, keys, &pending)?;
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
        row.map(|row| Consumer::decode(group, name.clone(), row))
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
            row.and_then(|(name, row)| Consumer::decode(group, name.slice(start.len()..), row))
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
        let ids = consumer.pending.ids(&self.table, keys)?;
        group.pending.remove_all(&mut self.table, keys, &ids)?;
        consumer.pending.discard(&mut self.table, keys, &ids)?;
        self.table.delete(keys, &group.row_of(&consumer.name))?;
        group.consumer_count -= 1;
        Ok(())
    }

    pub(crate) fn delivery(
        &self,
        keys: &Keys<'_, '_>,
        group: &Group,
        id: Id,
    ) -> Result<Option<Delivery>, EngineError> {
        let row = group.pending.get(&self.table, keys, id)?;
        row.map(|row| Delivery::decode(&mut Decoder(row))).transpose()
    }

    /// The pending entries of a group, or of one of its consumers, in ascending order.
    pub(crate) fn deliveries<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        group: &'k Group,
        consumer: Option<&'k Consumer>,
        ids: RangeInclusive<Id>,
    ) -> Deliveries<'k> {
        let queue = consumer.map_or(&group.pending, |consumer| &consumer.pending);
        let rows = queue.range(&self.table, keys, ids, Order::Ascending);
        Box::new(rows.map(move |row| {
            let (id, row) = row?;
            let delivery = match consumer {
                Some(_) => self.delivery(keys, group, id)?.ok_or_else(damaged)?,
                None => Delivery::decode(&mut Decoder(row))?,
            };
            Ok((id, delivery))
        }))
    }

    /// Makes an entry pending for a consumer, taking it from its previous owner if there is one.
    pub(crate) fn deliver(
        &mut self,
        keys: &mut Keys<'_, '_>,
        to: (&mut Group, &mut Consumer),
        id: Id,
        delivery: (u64, u64),
    ) -> Result<(), EngineError> {
        let entry = self.entries.row(&self.table, keys, id)?;
        self.make_pending(keys, to, (id, entry.map(|(mark, _)| mark.ordinal)), delivery)
    }

    /// Like [`Self::deliver`], for an entry that was just read.
    pub(crate) fn deliver_marked(
        &mut self,
        keys: &mut Keys<'_, '_>,
        to: (&mut Group, &mut Consumer),
        mark: Mark,
        delivery: (u64, u64),
    ) -> Result<(), EngineError> {
        self.make_pending(keys, to, (mark.id, Some(mark.ordinal)), delivery)
    }

    fn make_pending(
        &mut self,
        keys: &mut Keys<'_, '_>,
        (group, consumer): (&mut Group, &mut Consumer),
        (id, ordinal): (Id, Option<u64>),
        (at_ms, count): (u64, u64),
    ) -> Result<(), EngineError> {
        let delivery = Delivery {
            at_ms,
            count,
            consumer: consumer.name.clone(),
        };
        let row = delivery.encode();
        let place = (id, if keys.has_new_encodings()? { ordinal } else { None });
        match self.delivery(keys, group, id)? {
            None => group.pending.insert(&mut self.table, keys, place, &row)?,
            Some(before) => {
                group.pending.replace(&mut self.table, keys, id, &row)?;
                if before.consumer == consumer.name {
                    return Ok(());
                }
                self.take_from(keys, group, &before.consumer, id)?;
            }
        }
        consumer.pending.insert(&mut self.table, keys, place, b"")
    }

    /// Acknowledges an entry, and returns whether it was pending. `held` is a consumer that the caller has
    /// loaded and will save.
    pub(crate) fn acknowledge(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        held: Option<&mut Consumer>,
        id: Id,
    ) -> Result<bool, EngineError> {
        let Some(row) = group.pending.remove(&mut self.table, keys, id)? else {
            return Ok(false);
        };
        let owner = Delivery::decode(&mut Decoder(row))?.consumer;
        match held.filter(|held| held.name == owner) {
            Some(held) => drop(held.pending.remove(&mut self.table, keys, id)?),
            None => self.take_from(keys, group, &owner, id)?,
        }
        Ok(true)
    }

    /// Acknowledges the entries with these ascending ids, and returns how many were pending.
    pub(crate) fn acknowledge_all(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        ids: &[Id],
    ) -> Result<u64, EngineError> {
        let ended = group.pending.remove_all(&mut self.table, keys, ids)?;
        let (count, mut by_owner) = (ended.len() as u64, BTreeMap::<Bytes, Vec<Id>>::new());
        for (id, row) in ended {
            by_owner
                .entry(Delivery::decode(&mut Decoder(row))?.consumer)
                .or_default()
                .push(id);
        }
        for (owner, ids) in by_owner {
            // The key's value counts row writes, and older releases write the consumer once per id. Replicas
            // must agree.
            if !keys.has_new_encodings()? {
                ids.iter()
                    .try_for_each(|id| self.take_from(keys, group, &owner, *id))?;
                continue;
            }
            let mut owner = self.consumer(keys, group, &owner)?.ok_or_else(damaged)?;
            owner.pending.remove_all(&mut self.table, keys, &ids)?;
            self.save_consumer(keys, group, owner)?;
        }
        Ok(count)
    }

    fn take_from(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        owner: &Bytes,
        id: Id,
    ) -> Result<(), EngineError> {
        let mut owner = self.consumer(keys, group, owner)?.ok_or_else(damaged)?;
        owner.pending.remove(&mut self.table, keys, id)?;
        self.save_consumer(keys, group, owner)
    }
}
