//! WATCH: optimistic concurrency control, with a table of watched keys in the leader's memory (rules V).
//!
//! WATCH returns a *mark* for each key. The table forgets a key when its row is written, so a mark that is
//! still in the table proves that the key is unchanged. Forgetting too much is always safe: EXEC then aborts
//! with a null reply.
//!
//! The table is not replicated. When the leader proposes an EXEC, it replaces each mark by a *verdict*: the
//! fingerprint (a hash of the value) that the key had, or [`BROKEN`]. Every replica compares the verdict with
//! the key, which also detects that a key has expired.
//!
//! The rules are listed in `docs/internals/rules.md`.

mod lookups;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, IntactWatch, Op, Query, Ran, Reply, Run, Token};
use quorate_storage::engine::EngineError;
use siphasher::sip128::SipHasher13;

use self::lookups::has;
use crate::commands::{self, Internal};
use crate::layout::{self, DATABASES, Databases, HEADER_BYTES, Location, Space, Spaces, unsharded};
use crate::text::integer;
use crate::txn::Txn;
use crate::waits::{Changed, changed};

pub use self::lookups::{Before, Lookups};

/// The verdict on a watch whose key has changed. It equals no mark or fingerprint, so the transaction aborts.
pub const BROKEN: u128 = u128::MAX;

/// An upper bound of the memory that a watched key takes besides its name.
pub const WATCH_BYTES: usize = 256;

/// The memory limit for all tables of one worker.
pub const BYTES_MAX: usize = 32 << 20;

/// The fingerprint of a key that does not exist.
const ABSENT: u128 = 0;

/// The placeholder for a fingerprint that a background job is still reading.
const UNREAD: u128 = BROKEN;

/// The state of a shard from which a WATCH is answered.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Numbers that identify this state among all states of all shards. Marks are derived from them.
    pub state: [u64; 4],
    /// The index of the last entry that is proposed, applied or not.
    pub proposed: u64,
    /// The current time on a monotonic clock.
    pub now_us: u64,
}

/// An effect of a write on watched keys that cannot be seen from the rows of its batch.
#[derive(Clone, Debug)]
pub enum Hidden {
    /// The write empties database 0.
    Flushed,
    /// A bit for each database that the write may swap. Two swaps can cancel out and leave the table's row
    /// unchanged.
    Swapped(u16),
    /// This row was only converted to a new encoding, so the key's content is unchanged.
    Converted(Bytes),
}

impl Hidden {
    /// The hidden effect of a write, if it has one.
    #[must_use]
    pub fn of(op: &Op) -> Option<Self> {
        match op {
            Op::Flush => Some(Self::Flushed),
            Op::RunIn(run_in) => {
                let bit = |word: &Bytes| 1u16.checked_shl(integer::parse(word)?.try_into().ok()?);
                let mut swapped = 0;
                for args in &run_in.run.commands {
                    if let [name, one, other] = &args[..]
                        && name.eq_ignore_ascii_case(b"swapdb")
                    {
                        swapped |= bit(one).unwrap_or(0) ^ bit(other).unwrap_or(0);
                    }
                }
                (swapped != 0).then_some(Self::Swapped(swapped))
            }
            Op::Ran(ran) => Self::of_effects(ran),
            _ => None,
        }
    }

    /// The hidden effect of a conversion that is about to be applied to `txn`. It becomes invalid if another
    /// entry of the batch writes the same row.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn of_conversion(
        txn: &Txn<'_>,
        spaces: Spaces,
        database: u8,
        key: &[u8],
    ) -> Result<Option<Self>, EngineError> {
        let location = match database {
            0 => Location::Sharded(spaces.data),
            _ => Databases::load(txn, spaces.sessions)?.location(database),
        };
        let row = location.data_key(key);
        let is_first = txn.change_of(&row).is_none();
        Ok(is_first.then(|| Self::Converted(row.into())))
    }

    /// The hidden effect of a script or of a cross-shard transaction.
    #[must_use]
    pub fn of_effects(ran: &Ran) -> Option<Self> {
        let has_table = ran.changes.iter().any(|(row, _)| row[..] == [unsharded::TABLE]);
        has_table.then_some(Self::Swapped(u16::MAX))
    }
}

#[derive(Debug)]
struct Watch {
    database: u8,
    mark: u128,
    fingerprint: u128,
    /// No proposed entry after this index can write the key.
    in_doubt_until: u64,
    /// Whether a conversion has changed the fingerprint.
    is_converted: bool,
    asked_us: u64,
}

/// The watched keys of a shard. All clients that watch a key between two of its changes share one mark.
#[derive(Debug, Default)]
pub struct Watches {
    /// By name, with one watch for each database.
    keys: BTreeMap<Bytes, Vec<Watch>>,
    bytes: usize,
    /// The index of the last proposed entry that can write keys which it does not name.
    all_in_doubt_until: u64,
    /// A bit for each database that the batch which is being applied may have swapped.
    swapped: u16,
    /// The state before that batch, from [`Lookups::run`].
    before: Option<Box<Before>>,
    /// Whether a key of the databases 1 to 15 was watched since the table was last empty.
    has_databases: bool,
    /// The rows that the batch has only converted to a new encoding.
    converted: Vec<Bytes>,
}

impl Watches {
    /// Whether no key is watched. An empty table need not be told of writes.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The table's memory use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Starts watching the keys of a read that [`asked`] accepts. Returns the read's answer, with marks in
    /// place of fingerprints.
    pub fn watch(&mut self, (database, run): (u8, &Run), answer: &Answer, origin: Origin) -> Answer {
        let keys = run.commands.iter().filter_map(|args| args.get(1));
        Answer::Reply(Reply::of(|reply| {
            for (key, fingerprint) in keys.zip(numbers(answer)) {
                reply.bulk(&self.mark(database, key, fingerprint, origin).to_le_bytes());
            }
        }))
    }

    /// Starts watching keys whose fingerprints are not read yet. Returns the marks to pass to
    /// [`Self::complete`].
    pub fn begin(&mut self, (database, run): (u8, &Run), origin: Origin) -> Vec<u128> {
        let keys = run.commands.iter().filter_map(|args| args.get(1));
        keys.map(|key| self.mark(database, key, UNREAD, origin)).collect()
    }

    /// Records the fingerprints that the keys had at [`Self::begin`]. Returns the answer with the marks in
    /// their place.
    pub fn complete(&mut self, (database, run): (u8, &Run), answer: &Answer, marks: &[u128]) -> Answer {
        let keys = run.commands.iter().filter_map(|args| args.get(1));
        Answer::Reply(Reply::of(|reply| {
            for ((key, fingerprint), mark) in keys.zip(numbers(answer)).zip(marks) {
                // A conversion since then has left a newer fingerprint.
                let is_news = |watch: &Watch| !watch.is_converted || fingerprint == ABSENT;
                if self.find(database, key, *mark).is_some_and(is_news) {
                    self.learn(database, key, fingerprint);
                }
                reply.bulk(&mark.to_le_bytes());
            }
        }))
    }

    /// Records the fingerprint of a key that has not been written since it was read.
    fn learn(&mut self, database: u8, key: &[u8], fingerprint: u128) {
        let mut watches = self.keys.get_mut(key).into_iter().flatten();
        match watches.find(|watch| watch.database == database && watch.fingerprint != fingerprint) {
            Some(watch) if watch.fingerprint == UNREAD => watch.fingerprint = fingerprint,
            // A deadline that goes by the shard's time can end a key without a write.
            Some(_) => self.forget(key, |watch| watch.database == database),
            None => {}
        }
    }

    fn mark(&mut self, database: u8, key: &[u8], fingerprint: u128, origin: Origin) -> u128 {
        if fingerprint != UNREAD {
            self.learn(database, key, fingerprint);
        }
        self.has_databases = database > 0 || self.needs_lookups();
        // A slice would keep the whole request in memory.
        let watches = self.keys.entry(Bytes::copy_from_slice(key)).or_default();
        if let Some(watch) = watches.iter_mut().find(|watch| watch.database == database) {
            watch.asked_us = origin.now_us;
            return watch.mark;
        }
        let state = origin.state.map(u64::to_le_bytes);
        let mark = SipHasher13::new().hash(state.as_flattened()).into();
        watches.reserve_exact(1);
        watches.push(Watch {
            database,
            mark,
            fingerprint,
            // V2: the entries in flight were not checked for writes to this key.
            in_doubt_until: origin.proposed,
            is_converted: false,
            asked_us: origin.now_us,
        });
        self.bytes += WATCH_BYTES + key.len();
        mark
    }

    fn find(&self, database: u8, key: &[u8], mark: u128) -> Option<&Watch> {
        let mut watches = self.keys.get(key)?.iter();
        watches.find(|watch| watch.database == database && watch.mark == mark)
    }

    /// The log index that must be applied before the watches of a write can be checked.
    #[must_use]
    pub fn in_doubt_until(&self, op: &Op) -> u64 {
        let Some((database, run)) = op.commands() else {
            return 0;
        };
        let until = run.watched.iter().try_fold(0, |until: u64, (key, mark)| {
            let watch = self.find(database, key, *mark)?;
            Some(until.max(watch.in_doubt_until).max(self.all_in_doubt_until))
        });
        // A broken watch stays broken, so there is nothing to wait for.
        until.unwrap_or(0)
    }

    /// Replaces each mark in a write by its verdict.
    pub fn judge(&self, op: &mut Op) {
        let database = op.commands().map_or(0, |(database, _)| database);
        for (key, number) in op.watched_mut() {
            *number = self.verdict(database, key, *number);
        }
    }

    /// The verdict that replaces a mark in a log entry.
    #[must_use]
    pub fn verdict(&self, database: u8, key: &[u8], mark: u128) -> u128 {
        self.find(database, key, mark)
            .map_or(BROKEN, |watch| watch.fingerprint)
    }

    /// Records that a write was proposed at this index. Sweeps can be ignored: the fingerprint shows that a
    /// key has expired.
    pub fn proposed(&mut self, op: &Op, index: u64) {
        match (op, op.commands()) {
            (_, Some((_, run))) if run.watched.iter().any(|(_, verdict)| *verdict == BROKEN) => {}
            (_, Some((_, run))) => {
                for (name, args) in run.commands.iter().filter_map(|args| args.split_first()) {
                    match commands::find(name).filter(|spec| spec.writes) {
                        // The command writes whole databases.
                        Some(spec) if spec.keys.is_empty() && spec.has_flag("write") => {
                            self.all_in_doubt_until = index
                        }
                        // Whatever a command's syntax is, the keys that it writes are among its arguments.
                        Some(_) => args.iter().for_each(|word| self.doubt(word, index)),
                        None => {}
                    }
                }
            }
            (Op::Ran(ran), _) => {
                for (kind, body) in ran.changes.iter().filter_map(|(row, _)| row.split_first()) {
                    match changed(&[&[*kind; HEADER_BYTES], body].concat().into()) {
                        Some(Changed::Key(key)) => self.doubt(&key, index),
                        Some(Changed::Database) => self.all_in_doubt_until = index,
                        None => {}
                    }
                }
            }
            (Op::Flush | Op::FlushDatabases | Op::Load { .. } | Op::Finish(_), _) => {
                self.all_in_doubt_until = index
            }
            _ => op.keys().for_each(|key| self.doubt(key, index)),
        }
    }

    /// Records that a write of this key was proposed at this index.
    pub fn doubt(&mut self, key: &[u8], index: u64) {
        for watch in self.keys.get_mut(key).into_iter().flatten() {
            watch.in_doubt_until = index;
        }
    }

    /// Handles a write of a key's row. `converted` is the new value if only the encoding has changed.
    /// `is_its` selects the watch of the row's database.
    fn written(&mut self, key: &[u8], converted: Option<&Bytes>, is_its: impl Fn(&Watch) -> bool) {
        let Some(value) = converted else {
            return self.forget(key, is_its);
        };
        let watches = self.keys.get_mut(key).into_iter().flatten();
        // An expired key is converted too, but stays absent.
        for watch in watches.filter(|watch| is_its(watch) && watch.fingerprint != ABSENT) {
            watch.fingerprint = SipHasher13::new().hash(value).into();
            watch.is_converted = true;
        }
    }

    /// The watches whose keys are unchanged in the applied state, for another table to [adopt](Self::adopt).
    pub fn intact(&self) -> impl Iterator<Item = IntactWatch> {
        self.keys.iter().flat_map(|(key, watches)| {
            let read = watches.iter().filter(|watch| watch.fingerprint != UNREAD);
            read.map(|watch| IntactWatch {
                database: watch.database,
                key: key.clone(),
                mark: watch.mark,
                fingerprint: watch.fingerprint,
            })
        })
    }

    /// Replaces the table by watches that are intact in the applied state. Later entries may have been proposed that this
    /// table has not heard of, so all are in doubt until [`Self::doubt_all`] says where they end.
    pub fn adopt(&mut self, intact: Vec<IntactWatch>, now_us: u64) {
        *self = Self::default();
        for known in intact {
            self.has_databases |= known.database > 0;
            self.bytes += WATCH_BYTES + known.key.len();
            let watches = self.keys.entry(Bytes::copy_from_slice(&known.key)).or_default();
            watches.reserve_exact(1);
            watches.push(Watch {
                database: known.database,
                mark: known.mark,
                fingerprint: known.fingerprint,
                in_doubt_until: 0,
                is_converted: false,
                asked_us: now_us,
            });
        }
        self.doubt_all(u64::MAX);
    }

    /// Records that the entries up to this index may write any key.
    pub fn doubt_all(&mut self, index: u64) {
        self.all_in_doubt_until = index;
    }

    /// The names of the watched keys.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.keys.keys()
    }

    /// Records the hidden effect of an applied write. Call this before [`Watches::applied`] for its batch.
    pub fn note_hidden(&mut self, hidden: Hidden) {
        match hidden {
            Hidden::Flushed => self.forget_all(|_, watch| watch.database == 0 && watch.fingerprint != ABSENT),
            Hidden::Swapped(databases) => self.swapped |= databases,
            Hidden::Converted(row) => self.converted.push(row),
        }
    }

    /// Forgets the keys that a batch changes. `space` is the shard's session space (the row prefix that a flush keeps).
    ///
    /// # Errors
    ///
    /// The batch has a malformed table of databases.
    pub fn applied(&mut self, space: Space, changes: &[(Bytes, Option<Bytes>)]) -> Result<(), EngineError> {
        let converted_rows = std::mem::take(&mut self.converted);
        let (before, swapped) = (self.before.take(), std::mem::take(&mut self.swapped));
        let replaced = match &before {
            Some(before) => self.replace_databases(before, swapped, space, changes)?,
            None => 0,
        };
        for (row, value) in changes {
            let converted = value.as_ref().filter(|_| converted_rows.contains(row));
            match changed(row) {
                Some(Changed::Key(key)) if row[0] == layout::DATA => {
                    self.written(&key, converted, |watch| watch.database == 0);
                }
                Some(Changed::Key(key)) if self.keys.contains_key(&key) => {
                    let Some(Before { databases, .. }) = before.as_deref() else {
                        continue;
                    };
                    // For a flushed or swapped database, it is unknown which generation it had when the row
                    // was written.
                    let has_row = |database| {
                        has(replaced, database) || databases.location(database).data_key(&key) == *row
                    };
                    self.written(&key, converted, |watch| {
                        watch.database > 0 && has_row(watch.database)
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Forgets the keys that flushes and swaps remove or bring in. Returns a bit for each affected database.
    fn replace_databases(
        &mut self,
        before: &Before,
        swapped: u16,
        space: Space,
        changes: &[(Bytes, Option<Bytes>)],
    ) -> Result<u16, EngineError> {
        // The batch may have the tables of other shards, too.
        let is_table =
            |row: &Bytes| row.first() == Some(&unsharded::TABLE) && *row == unsharded::table_key(space);
        let Some((_, table)) = changes.iter().rfind(|(row, _)| is_table(row)) else {
            return Ok(0);
        };
        let (old, new) = (&before.databases, Databases::of_row(table.clone(), space)?);
        let replaced = (1..DATABASES)
            .filter(|database| has(swapped, *database) || old.location(*database) != new.location(*database))
            .fold(0, |bits, database| bits | 1 << database);
        let may_come = |key: &[u8]| swapped != 0 && !before.absent.contains(key);
        self.forget_all(|key, watch| {
            has(replaced, watch.database) && (watch.fingerprint != ABSENT || may_come(key))
        });
        Ok(replaced)
    }

    /// The time of the least recently renewed watch.
    #[must_use]
    pub fn oldest_us(&self) -> Option<u64> {
        self.keys.values().flatten().map(|watch| watch.asked_us).min()
    }

    /// Forgets the keys that no WATCH has named after this time.
    pub fn forget_through(&mut self, through_us: u64) {
        self.forget_all(|_, watch| watch.asked_us <= through_us);
    }

    fn forget(&mut self, key: &[u8], goes: impl Fn(&Watch) -> bool) {
        if let Some(watches) = self.keys.get_mut(key) {
            self.bytes -= remove(key, watches, goes);
            if watches.is_empty() {
                self.keys.remove(key);
            }
        }
    }

    fn forget_all(&mut self, goes: impl Fn(&[u8], &Watch) -> bool) {
        self.keys.retain(|key, watches| {
            self.bytes -= remove(key, watches, |watch| goes(key, watch));
            !watches.is_empty()
        });
        if self.keys.is_empty() {
            // `applied` is not called on an empty table, so it would not clear this.
            self.converted.clear();
        }
        assert_eq!(
            self.keys.is_empty(),
            self.bytes == 0,
            "each watch is counted once"
        );
    }

    /// Whether each batch needs [`Watches::lookups`].
    #[must_use]
    #[inline]
    pub fn needs_lookups(&self) -> bool {
        self.has_databases && !self.is_empty()
    }

    /// The lookups for a batch that may swap these databases. `space` is the shard's session space.
    #[must_use]
    pub fn lookups(&self, space: Space, swapped: u16) -> Lookups {
        let may_come = |watch: &Watch| watch.database > 0 && matches!(watch.fingerprint, ABSENT | UNREAD);
        let mut keys = Vec::new();
        if swapped != 0 {
            let wanted = self
                .keys
                .iter()
                .filter(|(_, watches)| watches.iter().any(may_come));
            keys.extend(wanted.map(|(key, _)| key.clone()));
        }
        Lookups { space, swapped, keys }
    }

    /// Records the result of the lookups. Call this before [`Watches::applied`] for the batch.
    pub fn note_before(&mut self, before: Box<Before>) {
        self.before = Some(before);
    }
}

/// Returns the bytes that are freed.
fn remove(key: &[u8], watches: &mut Vec<Watch>, goes: impl Fn(&Watch) -> bool) -> usize {
    let removed = watches.extract_if(.., |watch| goes(watch)).count();
    watches.shrink_to_fit();
    removed * (WATCH_BYTES + key.len())
}

/// The database and the commands of a read, if the read is a WATCH.
#[must_use]
#[inline]
pub fn asked(query: &Query) -> Option<(u8, &Run)> {
    let (database, run) = match query {
        Query::Run(run) => (0, run),
        Query::RunIn(run_in) => (run_in.database, &run_in.run),
        _ => return None,
    };
    (Internal::of(run.commands.first()?)? == Internal::Fingerprint).then_some((database, run))
}

/// The mark or fingerprint of each key in the answer to a WATCH.
#[must_use]
pub fn numbers(answer: &Answer) -> Vec<u128> {
    let Answer::Reply(reply) = answer else {
        return Vec::new();
    };
    let number = |token| match token {
        Token::Bulk(number) => number[..].try_into().ok().map(u128::from_le_bytes),
        _ => None,
    };
    reply.tokens().filter_map(number).collect()
}

/// Whether the changes in `txn` may break one of the watches of `op`.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn may_break(txn: &Txn<'_>, spaces: Spaces, op: &Op) -> Result<bool, EngineError> {
    op.commands().map_or(Ok(false), |(database, run)| {
        let table = || Databases::load(txn, spaces.sessions);
        are_written(txn, spaces, (database, table), &run.watched)
    })
}

/// Whether `txn` may have written one of these watched keys of a database. `table` loads the table that has it.
pub(crate) fn are_written(
    txn: &Txn<'_>,
    spaces: Spaces,
    (database, table): (u8, impl FnOnce() -> Result<Databases, EngineError>),
    watched: &[(Bytes, u128)],
) -> Result<bool, EngineError> {
    let location = match database {
        _ if watched.is_empty() => return Ok(false),
        0 => Location::Sharded(spaces.data),
        _ if txn.change_of(&unsharded::table_key(spaces.sessions)).is_some() => return Ok(true),
        _ => table()?.location(database),
    };
    let is_written = |(key, _): &(Bytes, u128)| txn.change_of(&location.data_key(key)).is_some();
    Ok(watched.iter().any(is_written))
}
