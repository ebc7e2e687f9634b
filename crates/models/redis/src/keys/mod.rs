//! The keys of a shard, as they are at the time of a command.

pub(crate) mod clocks;
pub(crate) mod coordinator;
pub(crate) mod events;
pub(crate) mod misses;
pub(crate) mod string_edit;
pub(crate) mod strings;

use bytes::Bytes;
use quorate_proto::{Expiry, KeyEvents, Publication};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

use self::clocks::TransactionClock;
use crate::counts::KeyCounts;
use crate::error::{Failure, Stop};
use crate::layout::databases::{DATABASES, Databases};
use crate::layout::generations::Generations;
use crate::layout::location::Location;
use crate::layout::string_head::Head;
use crate::layout::times::{Clock, EntryTime, ReadTime};
use crate::layout::value::{self, Kind, Stored, generations_of};
use crate::layout::{Space, slot_of};
use crate::txn::Txn;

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
    pub(crate) location: Location,
    /// At the coordinator, that of the shard whose key was named last.
    pub(crate) time: Time,
    pub(crate) generations: &'t mut Generations,
    /// Random numbers for commands that need some. They are the same on every replica.
    pub(crate) random: Rng,
    /// Whether the current command runs in its [corrected](crate::commands::correct) form.
    pub(crate) is_corrected: bool,
    /// The expired keys that the current command has removed, with their databases.
    pub(crate) expired: Vec<(u8, Location, Bytes)>,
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
            location: Location::Sharded(space),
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
            time: Time::Read(time),
            ..Self::for_write(txn, space, 0, generations, seed)
        }
    }

    /// Goes to a database from 1 on, in the shard that has them. The coordinator can go to any.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn enter(&mut self, database: u8) -> Result<(), EngineError> {
        self.location = match database {
            0 => Location::Sharded(self.sharded_space()?),
            _ => Databases::load(self.txn, self.generations.space())?.location(database),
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
                let Some(bytes) = self.txn.get(&self.location.data_key(key))? else {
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

    /// Removes a key, and leaves the rows of its elements as they are.
    pub(crate) fn release(&mut self, key: &[u8], stored: &Stored) {
        if let Some(deadline_ms) = stored.due_ms() {
            self.txn.delete(self.location.expiry_key(deadline_ms, key));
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

    /// Marks a deleted collection, so that its elements are removed later, a few at a time.
    pub(crate) fn mark_garbage(&mut self, slot: u16, generation: u64) {
        self.txn
            .put(self.location.garbage_key(slot, generation), Bytes::new());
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
                .push((self.database, self.location, Bytes::copy_from_slice(key)));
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
        let selected = (self.database, self.location);
        for (database, location, key) in std::mem::take(&mut self.expired) {
            (self.database, self.location) = (database, location);
            self.load(&key, &self.at(&key))?;
        }
        (self.database, self.location) = selected;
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
        self.discard_elements(key, old);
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

    pub(crate) fn move_deadline(&mut self, key: &[u8], from_ms: Option<u64>, to_ms: Option<u64>) {
        if from_ms == to_ms {
            return;
        }
        if let Some(from) = from_ms {
            self.txn.delete(self.location.expiry_key(from, key));
        }
        if let Some(to) = to_ms {
            self.txn.put(self.location.expiry_key(to, key), Bytes::new());
        }
    }

    /// Removes a value that was read, with its entry in the expiry index.
    pub(crate) fn erase(&mut self, key: &[u8], at: Bytes, old: &Stored) {
        if let Some(deadline) = old.due_ms() {
            self.txn.delete(self.location.expiry_key(deadline, key));
        }
        self.discard_elements(key, Some(old));
        self.txn.delete(at);
    }

    pub(crate) fn discard_elements(&mut self, key: &[u8], old: Option<&Stored>) {
        if let Some(old) = old.filter(|old| old.kind != Kind::String) {
            generations_of(old).for_each(|generation| self.mark_garbage(slot_of(key), generation));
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
        Bytes::from(self.location.data_key(key))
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

    /// Whether new forms may be created. That is replicated state, so it is the same on every replica and in every replay.
    pub(crate) fn has_new_encodings(&mut self) -> Result<bool, EngineError> {
        self.generations.has_new_encodings(self.txn)
    }

    /// Whether so many bytes may be written for work that a later command or a sweep can do as well. They always may, unless
    /// the rows go into the log.
    pub(crate) fn affords_upkeep(&mut self, bytes: usize) -> bool {
        let left = self.upkeep_left.checked_sub(bytes);
        left.inspect(|left| self.upkeep_left = *left).is_some()
    }
}

impl std::fmt::Debug for Keys<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys")
            .field("location", &self.location)
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}

/// Empties all databases but database 0.
pub(crate) fn flush_databases(keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
    let mut databases = Databases::load(keys.txn, keys.generations.space())?;
    for database in 1..DATABASES {
        databases.flush(keys.txn, keys.generations, database)?;
    }
    Ok(())
}
