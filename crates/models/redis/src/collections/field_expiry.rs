//! Expiry of hash fields. Fields expire when a write opens their hash, when a read asks for them, or in a
//! *sweep*: a log entry by which the leader removes expired data (rules T). A field is *due* once its expiry
//! time (*deadline*) has passed. Any number can be due at once, so all are hidden immediately but removed a
//! few at a time; those that are left are the hash's *backlog*. A read cannot write, so it ends with
//! `Stop::Expired`, and is repeated after the fields have expired through the log.
//!
//! The rules are listed in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::{Collection as _, Hash, Opened};
use crate::error::{Done, Failure, Stop};
use crate::keys::{Class, Keys, Time};
use crate::layout::{Stored, slot_of};

/// The most expired fields that one sweep removes, over all its hashes.
pub(crate) const FIELDS_SWEPT: usize = 1024;
/// The most expired fields that a command removes on the side. It is small because one event loop iteration
/// may apply thousands of commands.
const FIELDS_IN_PASSING: usize = 16;
/// The most memory for the names in one notification of expired fields. Any number of fields can expire at once.
const NAMED_BYTES_MAX: usize = 1 << 20;

impl Keys<'_, '_> {
    /// Expires the due fields of a hash that a write has found, and returns what is left of the hash.
    #[cold]
    pub(crate) fn load_due_hash(
        &mut self,
        key: &[u8],
        stored: &Stored,
    ) -> Result<Option<Stored>, EngineError> {
        self.expired
            .push((self.database, self.location, Bytes::copy_from_slice(key)));
        let mut budget = FIELDS_IN_PASSING;
        self.expire_fields(key, stored, self.now_ms(), &mut budget)?;
        self.load_even_expired(&self.at(key))
    }

    /// Expires the fields that are due by `until_ms`. Removes the key if no field is left.
    pub(crate) fn expire_fields(
        &mut self,
        key: &[u8],
        stored: &Stored,
        until_ms: u64,
        budget: &mut usize,
    ) -> Result<(), EngineError> {
        self.notify_due_fields(key, stored, until_ms)?;
        if stored.has_no_field_left(until_ms) {
            self.erase(key, self.at(key), stored);
        } else {
            let mut hash = Hash::decode(&stored.payload, slot_of(key))?;
            hash.expire(self, until_ms, budget)?;
            assert!(!hash.is_empty(), "a field outlives {until_ms}");
            self.write_collection(key, &hash, Some(stored));
        }
        Ok(())
    }

    /// Publishes the keyspace notifications for the fields that expire by `until_ms`.
    pub(crate) fn notify_due_fields(
        &mut self,
        key: &[u8],
        stored: &Stored,
        until_ms: u64,
    ) -> Result<(), EngineError> {
        if stored.has_fields_due(until_ms) {
            let mut fields = Vec::new();
            if self.notifies_fields() {
                fields = Hash::decode(&stored.payload, slot_of(key))?.due(self, until_ms, NAMED_BYTES_MAX)?;
            }
            self.notify_fields("hexpired", key, &fields);
        }
        if stored.has_no_field_left(until_ms) {
            self.notify(Class::Generic, "del", key);
        }
        Ok(())
    }

    /// Reads a hash for a command that looks only at `fields`. The read is not stopped because other fields
    /// are due: in a busy hash some always are.
    pub(crate) fn read_fields(&mut self, key: &[u8], fields: &[Bytes]) -> Result<Hash, Stop> {
        let (stop, now_ms) = match (self.read::<Hash>(key), self.time) {
            (Err(stop @ Stop::Expired(_)), Time::Read(time)) => (stop, time.wall_ms),
            (read, _) => return read,
        };
        let Some(stored) = self
            .load_even_expired(&self.at(key))?
            .filter(|stored| !stored.is_expired(now_ms))
        else {
            return Err(stop);
        };
        let hash = Hash::decode(&stored.payload, slot_of(key))?;
        for field in fields {
            if hash
                .deadline_ms(self, field)?
                .is_some_and(|at_ms| at_ms <= now_ms && !hash.hides(at_ms))
            {
                return Err(stop);
            }
        }
        Ok(hash)
    }

    /// Opens a hash whose fields may get the deadline `at_ms`. If the clock has gone back, the backlog of
    /// expired fields could hide them too early, so the backlog is removed first.
    pub(crate) fn open_for_deadline(&mut self, key: &[u8], at_ms: Option<u64>) -> Result<Opened<Hash>, Stop> {
        let at_ms = at_ms.filter(|at_ms| *at_ms > self.now_ms());
        let is_in_the_way = |hash: &Hash| at_ms.is_some_and(|at_ms| hash.hides(at_ms));
        let (mut hash, mut budget) = (self.open::<Hash>(key)?, FIELDS_SWEPT);
        if !is_in_the_way(&hash.value) {
            return Ok(hash);
        }
        hash.value.expire(self, 0, &mut budget)?;
        if is_in_the_way(&hash.value) {
            return Err(Failure::new(
                "ERR the clock has gone back, and fields with later deadlines are still being removed; try again later",
            ).into());
        }
        self.close(key, hash);
        self.open(key)
    }

    /// Writes a hash back, and publishes the command's events, each with the fields that it concerns.
    pub(crate) fn close_hash(
        &mut self,
        key: &[u8],
        mut hash: Opened<Hash>,
        events: &[(&'static str, &[&Bytes])],
    ) -> Done {
        hash.value.settle(self)?;
        let is_empty = hash.value.is_empty();
        if is_empty && !hash.was_there() {
            // The key was created and removed again, which must abort a WATCH.
            self.txn.touch(self.at(key), None);
            self.notify_new(key);
        }
        self.close(key, hash);
        for (event, fields) in events {
            self.notify_fields(event, key, fields.iter().copied());
        }
        if is_empty {
            self.notify(Class::Generic, "del", key);
        }
        Ok(())
    }
}
