//! [`Keys`], the context in which every command runs: a transaction on the shard's rows, the selected
//! database, and the time.
//!
//! Its methods look keys up, replace and delete them. They take care of lazy expiry, keep the expiry index up
//! to date, and mark the elements of replaced values as garbage. Higher layers add methods for collections
//! and for single operations.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

pub(crate) mod clocks;
pub(crate) mod coordinator;
pub(crate) mod deferred_copies;
mod events;
pub(crate) mod misses;
mod steps;
mod string_edit;
pub(crate) mod strings;

pub(crate) use events::Class;
pub(crate) use misses::absent_if_missed;
pub(crate) use steps::{Sink, Steps};
pub(crate) use string_edit::Edit;

use bytes::Bytes;
use quorate_proto::{Expiry, KeyEvents, Publication};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

use self::clocks::TransactionClock;
use self::deferred_copies::DeferredCopies;
use crate::counts::KeyCounts;
use crate::error::{Failure, Stop};
use crate::layout::{
    Clock, DATABASES, Databases, EncodingLevel, EntryTime, Generations, Head, Kind, Location, ReadTime,
    Space, Stored, generations_of, slot_of, value,
};
use crate::txn::Txn;

/// The time at which a command runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    /// A write, at the time of its log entry. It removes the expired keys that it encounters (T2).
    Entry(EntryTime),
    /// A read, which changes nothing.
    Read(ReadTime),
}

/// Which behavior of a command runs, if it has [several](crate::commands::correct).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Revision {
    First,
    Corrected,
    Redis8,
    Extended,
    LongElements,
    Redis88,
}

/// The keys of a shard, as one log entry or one read sees them.
pub struct Keys<'t, 'v> {
    pub(crate) txn: &'t mut Txn<'v>,
    /// The selected database. `location` is where its keys are stored.
    pub(crate) database: u8,
    pub(crate) location: Location,
    /// At the cross-shard coordinator, this is the time of the shard whose key was accessed last.
    pub(crate) time: Time,
    pub(crate) generations: &'t mut Generations,
    /// Random numbers for commands such as SPOP. They are the same on every replica.
    pub(crate) random: Rng,
    /// The revision in which the current command runs.
    pub(crate) revision: Revision,
    /// The expired keys that the current command has removed, with their databases.
    pub(crate) expired: Vec<(u8, Location, Bytes)>,
    /// Which keyspace notifications are enabled.
    pub key_events: KeyEvents,
    /// The messages and notifications that the commands have published, in order.
    pub publications: Vec<Publication>,
    /// Statistics: hits, misses and expired keys.
    pub counts: KeyCounts,
    /// Whether the current command's lookups count as hits and misses.
    pub(crate) counts_lookups: bool,
    /// Whether a script has called the current command.
    pub(crate) is_in_script: bool,
    /// Whether the rows of all shards are accessible, also of dedicated ones. True only at the cross-shard coordinator.
    pub(crate) spans_shards: bool,
    /// At the coordinator, the time of each shard.
    pub(crate) clock: Option<&'t TransactionClock<'t>>,
    /// At the coordinator, from `Feature::Budgets` on.
    pub(crate) copies: Option<&'t DeferredCopies>,
    /// Chunked strings with this generation or a later one were created by the current log entry or script.
    pub(crate) own_strings_from: u64,
    /// The remaining byte budget of [`Keys::affords_upkeep`].
    pub(crate) upkeep_left: usize,
}

impl<'t, 'v> Keys<'t, 'v> {
    /// Creates the context for a write. `seed` drives the random choices of commands, and must be the same on
    /// every replica.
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
            revision: Revision::First,
            expired: Vec::new(),
            key_events: KeyEvents::default(),
            publications: Vec::new(),
            counts: KeyCounts::default(),
            counts_lookups: false,
            is_in_script: false,
            spans_shards: false,
            clock: None,
            copies: None,
            own_strings_from: u64::MAX,
            upkeep_left: usize::MAX,
        }
    }

    /// Creates the context for a read.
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

    /// Selects a database. A shard can select only one of the databases 1 to 15 that it holds; the
    /// coordinator can select any.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn enter(&mut self, database: u8) -> Result<(), EngineError> {
        self.location = match database {
            0 => Location::Sharded(self.sharded_space()?),
            _ => self.table_of(database)?.location(database),
        };
        self.database = database;
        Ok(())
    }

    /// Loads the table of the databases 1 to 15.
    pub(crate) fn databases(&self) -> Result<Databases, EngineError> {
        Databases::load(self.txn, self.generations.space())
    }

    /// Loads the table that says where a database is stored. At the coordinator, that of a dedicated shard may be meant.
    pub(crate) fn table_of(&self, database: u8) -> Result<Databases, EngineError> {
        match self.spans_shards {
            true => Databases::of_home(self.txn, self.generations.space(), database),
            false => self.databases(),
        }
    }

    /// Empties one of the databases 1 to 15. If it is the selected one, it must be entered again.
    pub(crate) fn flush_database(&mut self, database: u8) -> Result<(), EngineError> {
        self.table_of(database)?
            .flush(self.txn, self.generations, database)
    }

    /// Whether the current command runs in a later revision than its first.
    pub(crate) fn is_corrected(&self) -> bool {
        self.revision >= Revision::Corrected
    }

    /// Whether the current command follows Redis 8 where that differs from Redis 7.0.
    pub(crate) fn follows_redis_8(&self) -> bool {
        self.revision >= Revision::Redis8
    }

    /// Whether the current command takes Valkey's options, or for RESTORE the values of modules.
    pub(crate) fn is_extended(&self) -> bool {
        self.revision >= Revision::Extended
    }

    /// Whether the current command gives the results of Redis 8.8 where its earlier revisions do not.
    pub(crate) fn follows_redis_8_8(&self) -> bool {
        self.revision >= Revision::Redis88
    }

    // ---- any key ----

    /// The value of a key, if it exists. A write removes an expired key, so that a key once reported as gone
    /// never comes back (T2). A read cannot do that, and fails with [`Stop::Expired`]. The same applies to
    /// the fields of a hash.
    pub(crate) fn find(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        let found = self.find_uncounted(key)?;
        if self.counts_lookups {
            self.counts.look_up(found.is_some());
        }
        Ok(found)
    }

    /// Like [`Self::find`], but counts no hit or miss. For a command that will look the key up again.
    #[inline]
    pub(crate) fn find_uncounted(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        match self.time {
            Time::Entry(_) => Ok(self.load(key, &self.at(key))?),
            Time::Read(time) => {
                let Some(bytes) = self.txn.get(&self.location.data_key(key))? else {
                    return Ok(None);
                };
                let stored = Stored::decode(&bytes)?;
                // The shard's time never goes back, so a key that has expired by it stays expired even if its
                // row is not removed.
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

    /// A hash of a key's value and deadline, for WATCH; 0 if the key does not exist.
    pub(crate) fn fingerprint(&mut self, key: &[u8]) -> Result<u128, Stop> {
        let start = self.txn.mark();
        let found = self.find(key)?;
        self.txn.release_reads(start);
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

    /// Removes a key but not its elements, which are gone already or now belong to another key.
    pub(crate) fn release(&mut self, key: &[u8], stored: &Stored) {
        if let Some(deadline_ms) = stored.due_ms() {
            self.txn.delete(self.location.expiry_key(deadline_ms, key));
        }
        self.txn.delete(self.at(key));
    }

    // ---- strings ----

    /// Looks up a string. Fails with WRONGTYPE if the key holds something else.
    pub(crate) fn string(&mut self, key: &[u8]) -> Result<Option<Stored>, Stop> {
        self.find_of_kind(key, Kind::String)
    }

    /// Looks up a value of this type. Fails with WRONGTYPE if the key holds something else.
    #[inline]
    pub(crate) fn find_of_kind(&mut self, key: &[u8], kind: Kind) -> Result<Option<Stored>, Stop> {
        match self.find(key)? {
            Some(stored) if stored.kind != kind => Err(Failure::WRONG_TYPE.into()),
            found => Ok(found),
        }
    }

    /// Marks a generation as garbage, so that later sweeps remove its rows.
    pub(crate) fn mark_garbage(&mut self, slot: u16, generation: u64) {
        self.txn
            .put(self.location.garbage_key(slot, generation), Bytes::new());
    }

    // ---- helpers for writes ----

    /// The value, if the key exists at the log entry's time. `at` is its engine key. An expired key is
    /// removed, together with its entry in the expiry index.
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

    /// Repeats the removal of expired keys after a command was rolled back. The command's error may have
    /// revealed that a key is gone, so the key must not come back (T2).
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

    /// Replaces the value `old`, discards its elements, and updates the expiry index. `encoded` must contain
    /// `deadline_ms`.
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

    /// Like [`Self::replace`], but keeps the elements or chunks of the old value.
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

    /// Creates a key, or changes the payload of the value `old` and keeps its deadline and its elements.
    pub(crate) fn write_payload(&mut self, key: &[u8], kind: Kind, payload: Vec<u8>, old: Option<&Stored>) {
        let stored = Stored {
            deadline_ms: old.and_then(|old| old.deadline_ms),
            clock: old.map_or(Clock::default(), |old| old.clock),
            kind,
            is_chunked: false,
            payload: payload.into(),
        };
        self.rewrite(key, self.at(key), old, stored.deadline_ms, stored.encode());
    }

    /// Sets or clears the deadline of a value that was read.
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

    /// Removes a value that was read, with its elements and its entry in the expiry index.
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

    /// Encodes a string value. The deadline goes by this log entry's clock.
    pub(crate) fn encode(&self, deadline_ms: Option<u64>, payload: &[u8]) -> Vec<u8> {
        value::encode(self.clock(), deadline_ms, payload)
    }

    pub(crate) fn encode_header(&self, deadline_ms: Option<u64>, payload_bytes: usize) -> Vec<u8> {
        value::encode_header(self.clock(), deadline_ms, payload_bytes)
    }

    pub(crate) fn at(&self, key: &[u8]) -> Bytes {
        Bytes::from(self.location.data_key(key))
    }

    /// The absolute deadline; `None` if it has passed. A deadline before 1970 always has.
    pub(crate) fn future_ms(&self, expiry: Expiry) -> Option<u64> {
        let now_ms = self.now_ms();
        let at_ms = expiry.absolute_ms(now_ms);
        u64::try_from(at_ms).ok().filter(|deadline| *deadline > now_ms)
    }

    /// The time from which relative deadlines count.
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

    /// Whether the shard creates the encodings of this level. This is replicated state, so it is the same on every replica
    /// and in every replay.
    pub(crate) fn creates(&mut self, level: EncodingLevel) -> Result<bool, EngineError> {
        Ok(self.encoding_level()? >= level)
    }

    pub(crate) fn encoding_level(&mut self) -> Result<EncodingLevel, EngineError> {
        Ok(self.generations.stage(self.txn)?.level)
    }

    /// Whether `bytes` may be written for maintenance that a later command or a sweep could do as well, such
    /// as rehashing. If so, charges them. There is a limit only where the changed rows go into the log, as
    /// for scripts.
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
