//! The keys of a shard, as they are at the time of a command.

use bytes::Bytes;
use quorate_proto::{Expiry, Publication};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

use crate::collections::{Collection, Generations, generations_of};
use crate::commands::{Failure, Stop};
use crate::counts::KeyCounts;
use crate::cross_shard::TransactionClock;
use crate::databases::Databases;
use crate::home::Home;
use crate::key_events::KeyEvents;
use crate::layout::{Space, slot_of};
use crate::strings::Head;
use crate::times::{EntryTime, ReadTime};
use crate::txn::Txn;
use crate::value::{self, Clock, Kind, Stored};

/// The times of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    /// A write: the times of its entry. It removes the expired keys that it meets (T2).
    Entry(EntryTime),
    /// A read, which changes nothing.
    Read(ReadTime),
}

/// The keys of a shard, at the time of one entry or read.
pub struct Keys<'t, 'v> {
    pub(crate) txn: &'t mut Txn<'v>,
    /// The selected database, and where its keys lie.
    pub(crate) database: u8,
    pub(crate) home: Home,
    /// At the coordinator, that of the shard whose key was named last.
    pub(crate) time: Time,
    pub(crate) generations: &'t mut Generations,
    /// Random numbers for commands that need some. They are the same on every replica.
    pub(crate) random: Rng,
    /// Whether the current command runs in its [corrected](crate::commands::correct) form.
    pub(crate) is_corrected: bool,
    /// The expired keys that the current command has removed, with their databases.
    pub(crate) expired: Vec<(u8, Home, Bytes)>,
    /// The events of keys that are to be published.
    pub key_events: KeyEvents,
    /// What the commands have published, in order.
    pub publications: Vec<Publication>,
    /// What the commands have found.
    pub counts: KeyCounts,
    /// Whether the current command's lookups are hits and misses.
    pub(crate) counts_lookups: bool,
    /// Whether the rows of all shards are in view, as at the coordinator.
    pub(crate) spans_shards: bool,
    /// At the coordinator, the times of the shards.
    pub(crate) clock: Option<&'t TransactionClock<'t>>,
    /// Strings under this generation and later ones were made by the current entry or script.
    pub(crate) own_strings_from: u64,
    /// The bytes that are left for [`Keys::affords_upkeep`].
    pub(crate) upkeep_left: usize,
}

/// A collection that a command reads and changes. [`Keys::close`] writes it back.
#[derive(Debug)]
pub(crate) struct Opened<T> {
    pub(crate) value: T,
    /// Of a key that exists.
    before: Option<Stored>,
}

impl<T> Opened<T> {
    /// Whether the key existed.
    pub(crate) fn was_there(&self) -> bool {
        self.before.is_some()
    }
}

impl<'t, 'v> Keys<'t, 'v> {
    /// For a write. `seed` decides what a command picks at random; it must be the same on every replica.
    pub fn for_write(
        txn: &'t mut Txn<'v>,
        space: Space,
        time: impl Into<EntryTime>,
        generations: &'t mut Generations,
        seed: u64,
    ) -> Self {
        Self {
            txn,
            database: 0,
            home: Home::Slots(space),
            time: Time::Entry(time.into()),
            generations,
            random: Rng::new(seed),
            is_corrected: false,
            expired: Vec::new(),
            key_events: KeyEvents::default(),
            publications: Vec::new(),
            counts: KeyCounts::default(),
            counts_lookups: false,
            spans_shards: false,
            clock: None,
            own_strings_from: u64::MAX,
            upkeep_left: usize::MAX,
        }
    }

    /// For a read.
    pub fn for_read(
        txn: &'t mut Txn<'v>,
        space: Space,
        time: ReadTime,
        generations: &'t mut Generations,
        seed: u64,
    ) -> Self {
        Self {
            txn,
            database: 0,
            home: Home::Slots(space),
            time: Time::Read(time),
            generations,
            random: Rng::new(seed),
            is_corrected: false,
            expired: Vec::new(),
            key_events: KeyEvents::default(),
            publications: Vec::new(),
            counts: KeyCounts::default(),
            counts_lookups: false,
            spans_shards: false,
            clock: None,
            own_strings_from: u64::MAX,
            upkeep_left: usize::MAX,
        }
    }

    /// Goes to a database from 1 on, in the shard that has them. The coordinator can go to any.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn enter(&mut self, database: u8) -> Result<(), EngineError> {
        self.home = match database {
            0 => Home::Slots(self.spread_space()?),
            _ => Databases::load(self.txn, self.generations.space())?.home(database),
        };
        self.database = database;
        Ok(())
    }

    /// Where the databases from 1 on lie.
    pub(crate) fn databases(&self) -> Result<Databases, EngineError> {
        Databases::load(self.txn, self.generations.space())
    }

    // ---- any key ----

    /// The value of a key, if it exists. A write removes an expired key, so that a key that was reported as gone never
    /// comes back (T2). A read stops at one. The same holds for a hash's fields.
    pub(crate) fn find(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        let found = self.find_uncounted(key)?;
        if self.counts_lookups {
            self.counts.look_up(found.is_some());
        }
        Ok(found)
    }

    /// The same for a command that looks the key up again.
    #[inline]
    pub(crate) fn find_uncounted(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        match self.time {
            Time::Entry(_) => Ok(self.load(key, &self.at(key))?),
            Time::Read(time) => {
                let Some(bytes) = self.txn.get(&self.home.data_key(key))? else {
                    return Ok(None);
                };
                let stored = Stored::decode(&bytes)?;
                // The shard's time never goes back, so a key that has expired by it can never return, even if it is not
                // removed.
                if stored.clock == Clock::Shard && stored.is_expired(time.shard_ms) {
                    return Ok(None);
                }
                if stored.is_expired(time.wall_ms) || stored.has_fields_due(time.wall_ms) {
                    return Err(Stop::Expired(Bytes::copy_from_slice(key)));
                }
                Ok(Some(stored))
            }
        }
    }

    /// A hash of a key's value and deadline; 0 if the key does not exist.
    pub(crate) fn fingerprint(&mut self, key: &[u8]) -> Result<u128, Stop> {
        let found = self.find(key)?;
        Ok(found.map_or(0, |stored| SipHasher13::new().hash(&stored.encode()).into()))
    }

    /// Removes a key. Returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let at = self.at(key);
        let Some(stored) = self.load(key, &at)? else {
            return Ok(false);
        };
        self.erase(key, at, &stored);
        Ok(true)
    }

    /// Replaces a key's value by that of another key, with its deadline.
    pub(crate) fn put_stored(&mut self, key: &[u8], stored: &Stored) -> Result<(), Stop> {
        let at = self.at(key);
        if let Some(old) = self.load(key, &at)? {
            self.erase(key, at.clone(), &old);
        }
        if let Some(deadline_ms) = stored.due_ms() {
            self.txn.put(self.home.expiry_key(deadline_ms, key), Bytes::new());
        }
        let encoded = self.adopt(key, stored)?;
        self.txn.put(at, encoded);
        // For Redis such a key is new even if it replaces one.
        self.notify_new(key);
        Ok(())
    }

    /// Renames a key, and replaces the key that has the new name. The elements of a large collection stay where they
    /// are, unless that is under another slot.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8], stored: &Stored) -> Result<(), Stop> {
        if self.spans_shards && matches!(self.home, Home::Slots(_)) && slot_of(from) != slot_of(to) {
            let copy = self.copy_elements((self.home, from), to, stored)?;
            self.erase(from, self.at(from), stored);
            return self.put_stored(to, &copy);
        }
        self.release(from, stored);
        self.put_stored(to, stored)
    }

    /// Removes a key, and leaves the rows of its elements as they are.
    pub(crate) fn release(&mut self, key: &[u8], stored: &Stored) {
        if let Some(deadline_ms) = stored.due_ms() {
            self.txn.delete(self.home.expiry_key(deadline_ms, key));
        }
        self.txn.delete(self.at(key));
    }

    // ---- strings ----

    /// A string; an error if the key holds something else.
    pub(crate) fn string(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        match self.find(key)? {
            Some(stored) if stored.kind != Kind::String => Err(Failure::WRONG_TYPE.into()),
            found => Ok(found),
        }
    }

    // ---- collections ----

    /// A collection to look at; empty if there is no such key.
    pub(crate) fn read<T: Collection>(&mut self, key: &[u8]) -> Result<T, Stop> {
        self.open(key).map(|opened| opened.value)
    }

    /// Decodes a collection. A small one is a single row, so its elements are charged by their bytes.
    pub(crate) fn unpack<T: Collection>(&self, key: &[u8], stored: &Stored) -> Result<T, EngineError> {
        self.txn.charge(stored.payload.len() as u64 / 64)?;
        T::decode(&stored.payload, slot_of(key))
    }

    /// A collection to change; empty if there is no such key.
    pub(crate) fn open<T: Collection>(&mut self, key: &[u8]) -> Result<Opened<T>, Stop> {
        let before = self.find(key)?;
        let value = match &before {
            None => T::default(),
            Some(stored) if stored.kind == T::KIND => self.unpack(key, stored)?,
            Some(_) => return Err(Failure::WRONG_TYPE.into()),
        };
        Ok(Opened { value, before })
    }

    /// Writes a collection back. An empty one has no key.
    pub(crate) fn close<T: Collection>(&mut self, key: &[u8], opened: Opened<T>) {
        let Opened { value, before } = opened;
        if value.is_empty() {
            // Its rows went with its elements, so there is nothing to bury.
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

    /// Writes the value of a collection that is not empty. It keeps the deadline that it had.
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
        if T::KIND == Kind::Hash {
            self.move_deadline(key, before.and_then(Stored::due_ms), stored.due_ms());
        }
        self.txn.put(self.at(key), stored.encode());
    }

    /// Puts a new collection in place of what the key holds. An empty one removes the key.
    pub(crate) fn put<T: Collection>(&mut self, key: &[u8], value: T) -> Result<(), Stop> {
        self.delete(key)?;
        self.close(key, Opened { value, before: None });
        Ok(())
    }

    /// Marks a deleted collection, so that its elements are removed later, a few at a time.
    pub(crate) fn bury(&mut self, slot: u16, generation: u64) {
        self.txn.put(self.home.buried_key(slot, generation), Bytes::new());
    }

    // ---- what writes share ----

    /// The value, if the key exists at the entry's time. Removes it if it has expired, so that the write cannot leave a
    /// stale entry in the expiry index either.
    pub(crate) fn load(&mut self, key: &[u8], at: &Bytes) -> Result<Option<Stored>, EngineError> {
        self.use_clock_of(key);
        let Some(stored) = self.load_even_expired(at)? else {
            return Ok(None);
        };
        if stored.has_ended(self.read_time()) {
            self.erase(key, at.clone(), &stored);
            self.expired
                .push((self.database, self.home, Bytes::copy_from_slice(key)));
            self.counts.expired += 1;
            self.notify_expired(key);
            return Ok(None);
        }
        if stored.has_fields_due(self.now_ms()) {
            return self.load_due_hash(key, &stored);
        }
        Ok(Some(stored))
    }

    /// After a command was rolled back: its error may have told that a key is gone, so the key must not return (T2).
    pub(crate) fn remove_expired_again(&mut self) -> Result<(), EngineError> {
        let selected = (self.database, self.home);
        for (database, home, key) in std::mem::take(&mut self.expired) {
            (self.database, self.home) = (database, home);
            self.load(&key, &self.at(&key))?;
        }
        (self.database, self.home) = selected;
        Ok(())
    }

    pub(crate) fn load_even_expired(&self, at: &[u8]) -> Result<Option<Stored>, EngineError> {
        self.txn.get(at)?.map(|bytes| Stored::decode(&bytes)).transpose()
    }

    /// Replaces a value that was read, keeping the expiry index exact. `encoded` holds `deadline_ms`.
    pub(crate) fn replace(
        &mut self,
        key: &[u8],
        at: Bytes,
        old: Option<&Stored>,
        deadline_ms: Option<u64>,
        encoded: Vec<u8>,
    ) {
        self.bury_elements(key, old);
        self.rewrite(key, at, old, deadline_ms, encoded.into());
    }

    /// The same, but leaves the rows of the old value as they are.
    #[inline]
    pub(crate) fn rewrite(
        &mut self,
        key: &[u8],
        at: Bytes,
        old: Option<&Stored>,
        deadline_ms: Option<u64>,
        encoded: Bytes,
    ) {
        self.move_deadline(key, old.and_then(Stored::due_ms), deadline_ms);
        self.txn.put(at, encoded);
        if old.is_none() {
            self.notify_new(key);
        }
    }

    /// Gives a value that was read another deadline.
    pub(crate) fn put_deadline(&mut self, key: &[u8], at: Bytes, stored: &Stored, deadline_ms: Option<u64>) {
        let before_ms = stored.due_ms();
        let stored = Stored {
            deadline_ms,
            clock: self.clock(),
            ..stored.clone()
        };
        self.move_deadline(key, before_ms, stored.due_ms());
        self.txn.put(at, stored.encode());
    }

    fn move_deadline(&mut self, key: &[u8], from_ms: Option<u64>, to_ms: Option<u64>) {
        if from_ms == to_ms {
            return;
        }
        if let Some(from) = from_ms {
            self.txn.delete(self.home.expiry_key(from, key));
        }
        if let Some(to) = to_ms {
            self.txn.put(self.home.expiry_key(to, key), Bytes::new());
        }
    }

    /// Removes a value that was read, with its entry in the expiry index.
    pub(crate) fn erase(&mut self, key: &[u8], at: Bytes, old: &Stored) {
        if let Some(deadline) = old.due_ms() {
            self.txn.delete(self.home.expiry_key(deadline, key));
        }
        self.bury_elements(key, Some(old));
        self.txn.delete(at);
    }

    pub(crate) fn bury_elements(&mut self, key: &[u8], old: Option<&Stored>) {
        if let Some(old) = old.filter(|old| old.kind != Kind::String) {
            generations_of(old).for_each(|generation| self.bury(slot_of(key), generation));
        } else if let Some(head) = old.and_then(Head::of) {
            self.drop_chunks(slot_of(key), &head);
        }
    }

    /// A string ready for the engine, with its deadline by this entry's clock.
    pub(crate) fn encode(&self, deadline_ms: Option<u64>, payload: &[u8]) -> Vec<u8> {
        value::encode(self.clock(), deadline_ms, payload)
    }

    pub(crate) fn encode_header(&self, deadline_ms: Option<u64>, payload_bytes: usize) -> Vec<u8> {
        value::encode_header(self.clock(), deadline_ms, payload_bytes)
    }

    pub(crate) fn at(&self, key: &[u8]) -> Bytes {
        Bytes::from(self.home.data_key(key))
    }

    /// The deadline as it is stored; `None` if it has passed, which a deadline before 1970 always has.
    pub(crate) fn future_ms(&self, expiry: Expiry) -> Option<u64> {
        let now_ms = self.now_ms();
        let at_ms = expiry.absolute_ms(now_ms);
        u64::try_from(at_ms).ok().filter(|deadline| *deadline > now_ms)
    }

    /// The time from which new deadlines count.
    pub(crate) fn now_ms(&self) -> u64 {
        match self.time {
            Time::Entry(time) => time.now_ms(),
            Time::Read(time) => time.wall_ms,
        }
    }

    /// The times that decide whether a key has expired.
    pub(crate) fn read_time(&self) -> ReadTime {
        match self.time {
            Time::Entry(time) => time.read(),
            Time::Read(time) => time,
        }
    }

    pub(crate) fn clock(&self) -> Clock {
        match self.time {
            Time::Entry(time) => time.clock(),
            Time::Read(_) => Clock::Wall,
        }
    }
}

impl std::fmt::Debug for Keys<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys")
            .field("home", &self.home)
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}
