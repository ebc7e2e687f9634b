//! When the fields of a hash expire: as a write meets the hash, as a read asks for that, or in a sweep (rules T).

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::{Collection as _, Hash, Opened};
use crate::error::{Done, Failure, Stop};
use crate::keys::events::Class;
use crate::keys::{Keys, Time};
use crate::layout::slot_of;
use crate::layout::value::Stored;

/// Expired fields that one sweep removes, of all its hashes together,
pub(crate) const FIELDS_SWEPT: usize = 1024;
/// and that a command removes in passing. One turn may apply thousands of commands.
const FIELDS_IN_PASSING: usize = 16;

impl Keys<'_, '_> {
    /// What is left of a hash that a write finds with fields due.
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

    /// Lets the fields expire that are due by `until_ms`, and the key with the last of them.
    pub(crate) fn expire_fields(
        &mut self,
        key: &[u8],
        stored: &Stored,
        until_ms: u64,
        budget: &mut usize,
    ) -> Result<(), EngineError> {
        self.notify_fields(key, stored, until_ms);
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

    /// Publishes what becomes of a value's fields by `until_ms`.
    pub(crate) fn notify_fields(&mut self, key: &[u8], stored: &Stored, until_ms: u64) {
        if stored.has_fields_due(until_ms) {
            self.notify(Class::Hash, "hexpired", key);
        }
        if stored.has_no_field_left(until_ms) {
            self.notify(Class::Generic, "del", key);
        }
    }

    /// A hash of which only these fields are looked at. A read does not wait for the log because others are due: in a
    /// busy hash some always are.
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

    /// A hash whose fields may get this deadline. After a clock has gone back, the backlog could hide them before their
    /// time, so it has to go first.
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

    /// Writes a hash back, with the command's events.
    pub(crate) fn close_hash(&mut self, key: &[u8], mut hash: Opened<Hash>, events: &[&'static str]) -> Done {
        hash.value.settle(self)?;
        let is_empty = hash.value.is_empty();
        if is_empty && !hash.was_there() {
            // It has come and gone, which breaks a watch.
            self.txn.touch(self.at(key), None);
            self.notify_new(key);
        }
        self.close(key, hash);
        for event in events {
            self.notify(Class::Hash, event, key);
        }
        if is_empty {
            self.notify(Class::Generic, "del", key);
        }
        Ok(())
    }
}
