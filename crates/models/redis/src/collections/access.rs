//! How commands open a collection by its key, and write it back. A *collection* is a list, set, sorted set,
//! hash or stream. `Keys` is a command's access to its database, within a transaction. A key's *row* in the
//! storage engine holds a `Stored`: its type, its expiry time (*deadline*) and a *payload*. The payload has a
//! small collection whole, or the header of a large one whose elements have rows of their own.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::error::{Failure, Stop};
use crate::keys::{Class, Keys};
use crate::layout::{Clock, Kind, Stored, slot_of};

/// A type of collection.
pub(crate) trait Collection: Default {
    /// The type tag of its keys.
    const KIND: Kind;

    /// Reads what [`Collection::encode`] writes. `slot` is the key's slot.
    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError>;

    /// Appends the payload of its key's value.
    fn encode(&self, out: &mut Vec<u8>);

    /// Whether its key should be deleted. Never true of a stream.
    fn is_empty(&self) -> bool;
}

/// A collection that a command reads and changes. [`Keys::close`] writes it back.
#[derive(Debug)]
pub(crate) struct Opened<T> {
    pub(crate) value: T,
    /// The stored value, if the key existed.
    before: Option<Stored>,
}

impl<T> Opened<T> {
    /// Whether the key existed.
    pub(crate) fn was_there(&self) -> bool {
        self.before.is_some()
    }
}

impl Keys<'_, '_> {
    /// Opens a collection for reading. It is empty if the key does not exist.
    pub(crate) fn read<T: Collection>(&mut self, key: &[u8]) -> Result<T, Stop> {
        self.open(key).map(|opened| opened.value)
    }

    /// Decodes a collection. A small one is a single row, so the read budget is charged by its size.
    pub(crate) fn unpack<T: Collection>(&self, key: &[u8], stored: &Stored) -> Result<T, EngineError> {
        self.txn.charge(stored.payload.len() as u64 / 64)?;
        T::decode(&stored.payload, slot_of(key))
    }

    /// Opens a collection for changing. It is empty if the key does not exist.
    pub(crate) fn open<T: Collection>(&mut self, key: &[u8]) -> Result<Opened<T>, Stop> {
        let before = self.find(key)?;
        let value = match &before {
            None => T::default(),
            Some(stored) if stored.kind == T::KIND => self.unpack(key, stored)?,
            Some(_) => return Err(Failure::WRONG_TYPE.into()),
        };
        Ok(Opened { value, before })
    }

    /// Writes a collection back. Deletes the key if the collection is empty.
    pub(crate) fn close<T: Collection>(&mut self, key: &[u8], opened: Opened<T>) {
        let Opened { value, before } = opened;
        if value.is_empty() {
            // Its rows were removed along with its elements, so no garbage is left.
            if let Some(before) = before {
                self.release(key, &before);
            }
            return;
        }
        if before.is_none() {
            self.notify_new(key);
        }
        self.write_collection(key, &value, before.as_ref());
    }

    /// Writes the key's row for a non-empty collection, keeping its deadline.
    pub(crate) fn write_collection<T: Collection>(&mut self, key: &[u8], value: &T, before: Option<&Stored>) {
        let (deadline_ms, clock) = before.map_or((None, Clock::default()), |before| {
            (before.deadline_ms, before.clock)
        });
        let mut payload = Vec::new();
        value.encode(&mut payload);
        let stored = Stored {
            deadline_ms,
            clock,
            kind: T::KIND,
            is_chunked: false,
            payload: payload.into(),
        };
        // The fields of a hash have deadlines too, so its place in the expiry index may have changed.
        if T::KIND == Kind::Hash {
            self.move_deadline(key, before.and_then(Stored::due_ms), stored.due_ms());
        }
        self.txn.put(self.at(key), stored.encode());
    }

    /// Replaces a key's value by a new collection. An empty collection deletes the key.
    pub(crate) fn put<T: Collection>(&mut self, key: &[u8], value: T) -> Result<(), Stop> {
        self.delete(key)?;
        self.close(key, Opened { value, before: None });
        Ok(())
    }

    /// Like [`Keys::close`], and publishes the command's event, followed by `del` if the collection is empty.
    pub(crate) fn close_with<T: Collection>(
        &mut self,
        key: &[u8],
        opened: Opened<T>,
        class: Class,
        event: &'static str,
    ) {
        let is_empty = opened.value.is_empty();
        self.close(key, opened);
        self.notify(class, event, key);
        if is_empty {
            self.notify(Class::Generic, "del", key);
        }
    }

    /// Replaces a key by the result of a command such as SUNIONSTORE, and publishes the event. An empty
    /// result deletes the key.
    pub(crate) fn store<T: Collection>(
        &mut self,
        key: &[u8],
        value: T,
        class: Class,
        event: &'static str,
    ) -> Result<(), Stop> {
        let was_there = self.delete(key)?;
        if !value.is_empty() {
            self.write_collection(key, &value, None);
        }
        self.notify_stored(key, was_there, (!value.is_empty()).then_some((class, event)));
        Ok(())
    }
}
