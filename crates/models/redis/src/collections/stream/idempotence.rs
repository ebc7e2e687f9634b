//! What producers have lately added to a stream, so that XADD with IDMP can recognize a message that is sent again.
//!
//! A stream remembers a limited number of messages of each producer, each for a limited time after the time in its
//! entry's id. Producers and messages are known by 128-bit hashes of their names. Each message has three rows:
//!
//! ```text
//! 'n' producer message      ->  id       to recognize it
//! 'm' producer id message   ->  (empty)  to count the producer's messages, and find its oldest
//! 'o' id producer message   ->  (empty)  to find those that have expired
//! ```
//!
//! An expired message is ignored at once. Its rows are removed by later messages, a few at a time.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

use super::codec::{BY_AGE, BY_MESSAGE, BY_PRODUCER, Decoder, damaged};
use super::{Id, Stream};
use crate::keys::Keys;

/// Must never change: row names depend on it.
const HASH_KEY: [u8; 16] = *b"quorate/producer";
/// How many expired messages a new one removes. More than one, so that they do not accumulate.
const REMOVED_IN_PASSING: usize = 4;

/// The identity of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    producer: u128,
    name: u128,
}

fn hash(bytes: &[u8]) -> u128 {
    SipHasher13::new_with_key(&HASH_KEY).hash(bytes).into()
}

fn row(kind: u8, numbers: &[u128]) -> Vec<u8> {
    let bytes = numbers.iter().flat_map(|number| number.to_be_bytes());
    std::iter::once(kind).chain(bytes).collect()
}

impl Message {
    /// The message that a producer has given this name.
    pub(crate) fn named(producer: &[u8], name: &[u8]) -> Self {
        Self {
            producer: hash(producer),
            name: hash(name),
        }
    }

    /// The message that has these fields and values, in any order.
    pub(crate) fn of_content(producer: &[u8], pairs: &[[Bytes; 2]]) -> Self {
        let of_pair = |[field, value]: &[Bytes; 2]| {
            hash([hash(field), hash(value)].map(u128::to_le_bytes).as_flattened())
        };
        Self {
            producer: hash(producer),
            name: pairs.iter().map(of_pair).fold(0, u128::wrapping_add),
        }
    }

    /// The name of its row in the order of age.
    pub(super) fn by_age(self, id: Id) -> Vec<u8> {
        row(BY_AGE, &[id.0, self.producer, self.name])
    }

    /// Reads what follows the kind in [`Self::by_age`].
    pub(super) fn decode(from: &mut Decoder) -> Result<(Id, Self), EngineError> {
        let (id, producer, name) = (from.id()?, from.id()?.0, from.id()?.0);
        Ok((id, Self { producer, name }))
    }

    fn by_producer(self, id: Id) -> Vec<u8> {
        row(BY_PRODUCER, &[self.producer, id.0, self.name])
    }

    fn by_name(self) -> Vec<u8> {
        row(BY_MESSAGE, &[self.producer, self.name])
    }
}

/// The range of a producer's rows.
fn rows_of(producer: u128) -> (Vec<u8>, Vec<u8>) {
    let start = row(BY_PRODUCER, &[producer]);
    let end = [&start[..], &[255; 33]].concat();
    (start, end)
}

impl Stream {
    /// The id of the entry that a message has become, if the stream still remembers it.
    pub(crate) fn id_of(&self, keys: &Keys<'_, '_>, message: Message) -> Result<Option<Id>, EngineError> {
        let first_live = self.idempotence.first_live(keys.now_ms());
        Ok(self.stored_id_of(keys, message)?.filter(|id| *id >= first_live))
    }

    fn stored_id_of(&self, keys: &Keys<'_, '_>, message: Message) -> Result<Option<Id>, EngineError> {
        let found = self.table.get(keys, &message.by_name())?;
        found.map(|id| Decoder(id).id()).transpose()
    }

    /// Removes the rows of a few expired messages.
    pub(crate) fn forget_expired(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let first_live = self.idempotence.first_live(keys.now_ms());
        for (id, expired) in self.messages_before(keys, first_live, REMOVED_IN_PASSING)? {
            self.forget(keys, expired, id)?;
        }
        Ok(())
    }

    /// Remembers a message, and forgets its producer's oldest one if there are too many.
    pub(crate) fn remember(
        &mut self,
        keys: &mut Keys<'_, '_>,
        message: Message,
        id: Id,
    ) -> Result<(), EngineError> {
        if let Some(earlier) = self.stored_id_of(keys, message)? {
            self.forget(keys, message, earlier)?;
        }
        self.table
            .put(keys, &message.by_name(), id.bytes().to_vec(), true)?;
        self.table
            .put(keys, &message.by_producer(id), Bytes::new(), true)?;
        self.table.put(keys, &message.by_age(id), Bytes::new(), true)?;
        let (start, end) = rows_of(message.producer);
        let count = self.table.count(keys, &start, &end)?;
        self.idempotence.producers += u64::from(count == 1);
        if count > self.idempotence.messages_max.into() {
            let (oldest, _) = self.table.list(keys, &start, &end).next().ok_or_else(damaged)??;
            let mut rest = Decoder(oldest.slice(start.len()..));
            let (id, name) = (rest.id()?, rest.id()?.0);
            self.forget(keys, Message { name, ..message }, id)?;
        }
        Ok(())
    }

    /// Forgets all messages.
    pub(crate) fn forget_messages(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let rows = self.table.list(keys, &[BY_AGE], &[BY_AGE + 1]);
        for (id, message) in decode_all(rows)? {
            self.forget(keys, message, id)?;
        }
        Ok(())
    }

    /// How many producers and messages are remembered, without those that have expired.
    pub(crate) fn remembered(&self, keys: &Keys<'_, '_>) -> Result<(u64, u64), EngineError> {
        let mut producers = self.idempotence.producers;
        if producers == 0 {
            return Ok((0, 0));
        }
        let first_live = self.idempotence.first_live(keys.now_ms());
        let messages = self
            .table
            .count(keys, &row(BY_AGE, &[first_live.0]), &[BY_AGE + 1])?;
        if messages == 0 {
            return Ok((0, 0));
        }
        let mut expired = BTreeMap::<u128, u64>::new();
        for (_, message) in self.messages_before(keys, first_live, usize::MAX)? {
            *expired.entry(message.producer).or_default() += 1;
        }
        for (producer, count) in expired {
            let (start, end) = rows_of(producer);
            producers -= u64::from(self.table.count(keys, &start, &end)? == count);
        }
        Ok((producers, messages))
    }

    /// Up to `count` of the oldest messages whose ids are less than `end`.
    fn messages_before(
        &self,
        keys: &Keys<'_, '_>,
        end: Id,
        count: usize,
    ) -> Result<Vec<(Id, Message)>, EngineError> {
        decode_all(
            self.table
                .list(keys, &[BY_AGE], &row(BY_AGE, &[end.0]))
                .take(count),
        )
    }

    fn forget(&mut self, keys: &mut Keys<'_, '_>, message: Message, id: Id) -> Result<(), EngineError> {
        for name in [message.by_name(), message.by_producer(id), message.by_age(id)] {
            self.table.delete(keys, &name)?;
        }
        let (start, end) = rows_of(message.producer);
        self.idempotence.producers -= u64::from(self.table.count(keys, &start, &end)? == 0);
        Ok(())
    }
}

fn decode_all(
    rows: impl Iterator<Item = Result<(Bytes, Bytes), EngineError>>,
) -> Result<Vec<(Id, Message)>, EngineError> {
    rows.map(|row| Message::decode(&mut Decoder(row?.0.slice(1..))))
        .collect()
}
