//! The pending entries of a consumer group: those that were delivered and are not acknowledged.
//!
//! They are found by their ids, through their group or their consumer. XREADGROUP's option CLAIM needs them in the
//! order of their last delivery. That index costs every delivery two more writes, so a group gets it when it is first
//! read with that option.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::codec::{BY_TIME, Decoder, NO_NAME, counted, damaged};
use super::gap::Mark;
use super::groups::prefix;
use super::{Consumer, Group, Id, Stream};
use crate::keys::{Keys, Steps};
use crate::layout::EncodingLevel;
use crate::txn::Order;

/// The delivery state of a pending entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The time of the last delivery, since the Unix epoch. Without a consumer, the entry's place among the released
    /// ones, which sorts it before all others.
    pub at_ms: u64,
    /// Deliveries so far.
    pub count: u64,
    /// The name of the consumer that owns the entry; `None` if it was released by XNACK.
    pub consumer: Option<Bytes>,
}

impl Delivery {
    /// The time of the last delivery as Redis has it, which is 0 for a released entry.
    #[must_use]
    pub fn shown_ms(&self) -> u64 {
        if self.consumer.is_some() { self.at_ms } else { 0 }
    }

    /// Saturates, because this leader's clock may be behind the one that timestamped the delivery.
    pub(crate) fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.shown_ms())
    }

    pub(super) fn decode(from: &mut Decoder) -> Result<Self, EngineError> {
        Ok(Self {
            at_ms: from.number()?,
            count: from.number()?,
            consumer: from.optional_name()?,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (at, count) = (self.at_ms.to_le_bytes(), self.count.to_le_bytes());
        let name = self.consumer.as_deref().map_or(NO_NAME.to_vec(), counted);
        [&at[..], &count, &name].concat()
    }

    /// The name of the entry's row in the index by time.
    fn name_by_time(&self, group: &Group, id: Id) -> Vec<u8> {
        let is_owned = [self.consumer.is_some().into()];
        [
            &prefix(BY_TIME, &group.name)[..],
            &is_owned,
            &self.at_ms.to_be_bytes(),
            &id.bytes(),
        ]
        .concat()
    }
}

type Deliveries<'k> = Box<dyn Iterator<Item = Result<(Id, Delivery), EngineError>> + 'k>;

impl Stream {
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

    /// Returns the ids that are not in the group's pending entries list. `ids` must ascend, so that one scan suffices.
    pub(crate) fn not_pending(
        &self,
        keys: &Keys<'_, '_>,
        group: &Group,
        mut ids: &[Id],
    ) -> Result<Vec<Id>, EngineError> {
        let mut found = Vec::new();
        let (Some(first), Some(last)) = (ids.first(), ids.last()) else {
            return Ok(found);
        };
        for row in group
            .pending
            .range(&self.table, keys, *first..=*last, Order::Ascending)
        {
            let (pending, _) = row?;
            while let Some((id, rest)) = ids.split_first().filter(|(id, _)| **id <= pending) {
                found.extend((*id < pending).then_some(id));
                ids = rest;
            }
        }
        found.extend(ids);
        Ok(found)
    }

    /// Makes an entry pending for a consumer, taking it from its previous owner if there is one.
    pub(crate) fn deliver(
        &mut self,
        keys: &mut Keys<'_, '_>,
        (group, consumer): (&mut Group, &mut Consumer),
        id: Id,
        delivery: (u64, u64),
    ) -> Result<(), EngineError> {
        let entry = self.entries.get(&self.table, keys, id)?;
        self.make_pending(
            keys,
            (group, Some(consumer)),
            (id, entry.map(|(mark, _)| mark.ordinal)),
            delivery,
        )
    }

    /// Makes an entry pending without a consumer, at this place among the released ones.
    pub(crate) fn release(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        id: Id,
        (place, count): (u64, u64),
    ) -> Result<(), EngineError> {
        let entry = self.entries.get(&self.table, keys, id)?;
        self.make_pending(
            keys,
            (group, None),
            (id, entry.map(|(mark, _)| mark.ordinal)),
            (place, count),
        )?;
        group.claims.released += 1;
        group.claims.next_place = group.claims.next_place.max(place.saturating_add(1));
        Ok(())
    }

    /// Like [`Self::deliver`], for an entry that was just read.
    pub(crate) fn deliver_marked(
        &mut self,
        keys: &mut Keys<'_, '_>,
        (group, consumer): (&mut Group, &mut Consumer),
        mark: Mark,
        delivery: (u64, u64),
    ) -> Result<(), EngineError> {
        self.make_pending(
            keys,
            (group, Some(consumer)),
            (mark.id, Some(mark.ordinal)),
            delivery,
        )
    }

    fn make_pending(
        &mut self,
        keys: &mut Keys<'_, '_>,
        (group, consumer): (&mut Group, Option<&mut Consumer>),
        (id, ordinal): (Id, Option<u64>),
        (at_ms, count): (u64, u64),
    ) -> Result<(), EngineError> {
        let delivery = Delivery {
            at_ms,
            count,
            consumer: consumer.as_ref().map(|consumer| consumer.name.clone()),
        };
        let row = delivery.encode();
        let place = (
            id,
            if keys.creates(EncodingLevel::Indexed)? {
                ordinal
            } else {
                None
            },
        );
        let before = self.delivery(keys, group, id)?;
        match &before {
            None => group.pending.insert(&mut self.table, keys, place, &row)?,
            Some(before) => {
                group.pending.replace(&mut self.table, keys, id, &row)?;
                self.forget_delivery(keys, group, id, before)?;
            }
        }
        if group.claims.is_indexed {
            self.table
                .put(keys, &delivery.name_by_time(group, id), Bytes::new(), true)?;
        }
        let owner = before.and_then(|before| before.consumer);
        if owner == delivery.consumer {
            return Ok(());
        }
        if let Some(owner) = owner {
            self.take_from(keys, group, &owner, id)?;
        }
        consumer.map_or(Ok(()), |consumer| {
            consumer.pending.insert(&mut self.table, keys, place, b"")
        })
    }

    /// Takes a delivery that is replaced or has ended out of the group's count and index.
    fn forget_delivery(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        id: Id,
        delivery: &Delivery,
    ) -> Result<(), EngineError> {
        group.claims.released -= u64::from(delivery.consumer.is_none());
        if group.claims.is_indexed {
            self.table.delete(keys, &delivery.name_by_time(group, id))?;
        }
        Ok(())
    }

    /// Forgets the delivery whose row was removed from the group's queue, and returns its consumer.
    pub(super) fn end_delivery(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
        id: Id,
        row: Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        let delivery = Delivery::decode(&mut Decoder(row))?;
        self.forget_delivery(keys, group, id, &delivery)?;
        Ok(delivery.consumer)
    }

    /// Gives the group its index by time, unless it has one.
    pub(crate) fn index_by_time(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &mut Group,
    ) -> Result<(), EngineError> {
        if std::mem::replace(&mut group.claims.is_indexed, true) {
            return Ok(());
        }
        let all = self.deliveries(keys, group, None, Id::ZERO..=Id::MAX);
        let names = all.map(|found| found.map(|(id, delivery)| delivery.name_by_time(group, id)));
        let mut names: Vec<_> = names.collect::<Result<_, _>>()?;
        names.sort_unstable();
        names
            .iter()
            .try_for_each(|name| self.table.put(keys, name, Bytes::new(), true))
    }

    pub(super) fn drop_time_index(
        &mut self,
        keys: &mut Keys<'_, '_>,
        group: &Group,
    ) -> Result<(), EngineError> {
        if !group.claims.is_indexed {
            return Ok(());
        }
        let start = prefix(BY_TIME, &group.name);
        let end = [&start[..], &[2]].concat();
        keys.in_steps(
            Steps::Remove,
            &mut self.table,
            |table, keys, sink| sink.extend(keys, table.list(keys, &start, &end), |(name, _)| name.len()),
            |table, keys, rows| rows.iter().try_for_each(|(name, _)| table.delete(keys, name)),
        )
    }

    /// The ids of the pending entries that were released or last delivered by `until_ms`, those that have waited
    /// longest first. The group must be [indexed](Self::index_by_time).
    pub(crate) fn delivered_by<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        group: &Group,
        until_ms: u64,
    ) -> impl Iterator<Item = Result<Id, EngineError>> + use<'k> {
        assert!(group.claims.is_indexed, "{group:?} has no index by time");
        let start = prefix(BY_TIME, &group.name);
        let end = [&start[..], &[1], &until_ms.saturating_add(1).to_be_bytes()].concat();
        self.table.list(keys, &start, &end).map(|row| {
            let id = row?.0.last_chunk().copied().ok_or_else(damaged)?;
            Ok(Id(u128::from_be_bytes(id)))
        })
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
        let Some(owner) = self.end_delivery(keys, group, id, row)? else {
            return Ok(true);
        };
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
            if let Some(owner) = self.end_delivery(keys, group, id, row)? {
                by_owner.entry(owner).or_default().push(id);
            }
        }
        for (owner, ids) in by_owner {
            // The key's value counts row writes, and older releases write the consumer once per id. Replicas
            // must agree.
            if !keys.creates(EncodingLevel::Indexed)? {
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
