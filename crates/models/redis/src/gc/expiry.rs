//! Active expiry: removes expired keys and hash fields that no command touches (T3). The *expiry index* has an entry
//! (deadline, key) for each key with a deadline. The leader searches it with `due`, and proposes *sweeps*: log entries that
//! list some due index entries. Every replica applies those with `Keys::sweep`.
//!
//! A hash is indexed under the earliest deadline of itself and its fields. If more fields expire than one sweep may remove,
//! the rest are its *backlog*, and it is indexed under `ALWAYS_DUE` until they are gone. The search here is for database 0;
//! `databases` has the one for the others.
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{Answer, Op, Run, RunIn};
use quorate_storage::engine::{EngineError, View};

use super::quota::{SweepQuota, Sweeps};
use crate::collections::FIELDS_SWEPT;
use crate::keys::{Class, Keys};
use crate::layout::{
    ALWAYS_DUE, EXPIRY, HEADER_BYTES, Space, Spaces, expiry_key, expiry_range, is_own, malformed,
    split_expiry_key,
};

/// Keys that one log entry removes (T3).
const KEYS_SWEPT: usize = 256;

/// Entries of the expiry index that are due.
#[derive(Debug, Default)]
pub struct Due {
    /// Deadline and key, earliest first.
    pub entries: Vec<(u64, Bytes)>,
    /// The engine key after which the search should resume; `None` if it reached the end.
    pub more: Option<Bytes>,
}

impl Due {
    /// Whether one of the keys is a hash whose expired fields still have rows to remove (T4).
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.entries
            .first()
            .is_some_and(|(due_ms, _)| *due_ms == ALWAYS_DUE)
    }

    /// Makes the sweep of these index entries expire all hash fields that are due by `until_ms`. A sweep expires fields up
    /// to the latest deadline that it lists, so this lists the last key once more, with `until_ms` as its deadline.
    pub fn reach(&mut self, until_ms: u64) {
        if let Some((_, key)) = self.entries.last() {
            self.entries.push((until_ms, key.clone()));
        }
    }

    /// The log entries that remove these keys, and their fields that are due by `until_ms`.
    #[must_use]
    pub fn sweeps(&self, until_ms: u64, quota: SweepQuota) -> Sweeps {
        // `of_fields` has the sweeps of hashes with a backlog, which are proposed several times.
        let (mut sweeps, mut of_fields) = (Sweeps::default(), Vec::new());
        for entries in self.entries.chunks(KEYS_SWEPT) {
            let mut part = Self {
                entries: entries.to_vec(),
                more: None,
            };
            part.reach(until_ms);
            if part.has_backlog() {
                let due = part.entries.clone();
                of_fields.push(Op::Sweep { due });
            }
            sweeps.ops.push(Op::Sweep { due: part.entries });
        }
        sweeps.is_cut_short = self.more.is_some();
        sweeps.repeat_for_fields(&of_fields, quota);
        sweeps
    }
}

impl Sweeps {
    /// Spends the quota of rows on repetitions of these sweeps, whose hashes have more expired fields than earlier
    /// sweeps could remove (T4).
    pub(crate) fn repeat_for_fields(&mut self, sweeps: &[Op], quota: SweepQuota) {
        self.is_cut_short |= !sweeps.is_empty();
        self.repeat(sweeps, (quota.rows / FIELDS_SWEPT).saturating_sub(sweeps.len()));
    }
}

/// Finds entries of the expiry index with deadlines up to and including `until_ms`, earliest first, for the
/// leader to put into a sweep (T3). Examines at most `limit` entries after the engine key `after`, counting
/// those of other shards in the same space (a shard's row prefix). Entries may be stale, so the sweep checks each key
/// again.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn due<V: View + ?Sized>(
    view: &V,
    spaces: impl Into<Spaces>,
    until_ms: u64,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Due, EngineError> {
    let spaces = spaces.into();
    let (mut start, end_of_index) = expiry_range(spaces.data);
    // A position in another space dates from before a flush.
    if let Some(after) = after.filter(|after| after.starts_with(&start)) {
        // The smallest key after it.
        start = [after, &[0]].concat();
    }
    let end = match until_ms.checked_add(1) {
        // The end is exclusive, so it is the first index entry of the following millisecond.
        Some(behind) => expiry_key(spaces.data, behind, b""),
        None => end_of_index,
    };
    let mut due = Due::default();
    if start >= end {
        return Ok(due);
    }
    let mut last = None;
    for (at, pair) in view.scan(&start, &end).enumerate() {
        if at == limit {
            due.more = last;
            break;
        }
        let (encoded, _) = pair?;
        let (deadline_ms, key) =
            split_expiry_key(&encoded).ok_or_else(|| malformed("expiry key is too short"))?;
        if is_own(&spaces, &key) {
            due.entries.push((deadline_ms, key));
        }
        last = Some(encoded);
    }
    Ok(due)
}

/// The earliest deadline in a space from `from_ms` on, if there is any.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn first_deadline(view: &dyn View, space: Space, from_ms: u64) -> Result<Option<u64>, EngineError> {
    let (start, end) = (expiry_key(space, from_ms, b""), expiry_range(space).1);
    let first = view.scan(&start, &end).next();
    first
        .map(|pair| {
            let (deadline_ms, _) =
                split_expiry_key(&pair?.0).ok_or_else(|| malformed("expiry key is too short"))?;
            Ok(deadline_ms)
        })
        .transpose()
}

/// The earliest deadline that these changes give to a key of database 0.
#[must_use]
pub fn earliest_deadline(changes: &[(Bytes, Option<Bytes>)]) -> Option<u64> {
    let entries = changes.iter().filter(|change| needs_sweep(change));
    entries
        .filter_map(|(entry, _)| {
            entry[HEADER_BYTES..]
                .first_chunk()
                .copied()
                .map(u64::from_be_bytes)
        })
        .min()
}

/// Whether a change gives a key of database 0 a deadline.
#[must_use]
pub fn needs_sweep((key, value): &(Bytes, Option<Bytes>)) -> bool {
    value.is_some() && key.first() == Some(&EXPIRY)
}

/// The placeholder deadline in a sweep for a key that a read found expired. It is always in the past, and no
/// key has it.
const FOUND_BY_READ: u64 = 0;

/// A write that removes a key if it has expired by the time the write is applied.
#[must_use]
pub fn removal_of(database: u8, key: Bytes) -> Op {
    if database == 0 {
        return Op::Sweep {
            due: vec![(FOUND_BY_READ, key)],
        };
    }
    // Every write removes the expired keys that it encounters, even a TOUCH.
    let run = Run {
        keys: vec![key.clone()],
        commands: vec![vec![Bytes::from_static(b"touch"), key]],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    Op::RunIn(RunIn { database, run }.into())
}

/// Whether a sweep was made by [`removal_of`], and not by the leader's search.
#[must_use]
pub fn is_removal(sweep: &Op) -> bool {
    matches!(sweep, Op::Sweep { due } if matches!(due[..], [(FOUND_BY_READ, _)]))
}

impl Keys<'_, '_> {
    /// Removes the keys of `due` that have expired, and their entries in the expiry index, which may be stale (T3).
    pub(crate) fn sweep(&mut self, due: &[(u64, Bytes)]) -> Result<Answer, EngineError> {
        let (mut removed, mut expired) = (0, Vec::new());
        // Fields expire only up to the latest listed deadline. The leader chose that by its *steady clock*, which ignores
        // brief forward jumps of the wall clock. The time in this log entry is the wall clock's, and may have jumped.
        let steady_ms = due.iter().map(|(deadline_ms, _)| *deadline_ms).max();
        let until_ms = steady_ms.filter(|ms| *ms != FOUND_BY_READ).unwrap_or(u64::MAX);
        let mut budget = FIELDS_SWEPT;
        for (deadline_ms, key) in due {
            if let Some(ended_ms) = self.sweep_key(*deadline_ms, key, until_ms, &mut budget)? {
                removed += 1;
                if Class::Expired.is_in(self.key_events) {
                    expired.push((ended_ms, self.database, key.clone()));
                }
            }
        }
        self.notify_swept(expired);
        Ok(Answer::Int(removed))
    }

    /// Removes the index entry (`deadline_ms`, `key`), and the key if that has expired. Returns the key's deadline if
    /// it was removed. An entry that is not due yet stays, because without it nothing would remove its key.
    ///
    /// A hash that has not expired loses the fields that are due by `until_ms`. `budget` limits how many of
    /// their rows are removed.
    pub(crate) fn sweep_key(
        &mut self,
        deadline_ms: u64,
        key: &[u8],
        until_ms: u64,
        budget: &mut usize,
    ) -> Result<Option<u64>, EngineError> {
        if deadline_ms > self.now_ms() {
            return Ok(None);
        }
        let (at, entry) = (self.at(key), self.location.expiry_key(deadline_ms, key));
        let found = self.load_even_expired(&at)?;
        let until_ms = until_ms.min(self.now_ms());
        if let Some(hash) = found
            .as_ref()
            .filter(|stored| stored.field_times().is_some() && !stored.is_expired(until_ms))
        {
            // Otherwise the index entry is stale: the hash is now indexed under another time.
            let is_current = hash.due_ms() == Some(deadline_ms);
            if !is_current {
                self.txn.delete(entry);
            }
            // Newly due fields expire even without budget, since hiding them removes no rows. Without such fields there is
            // at most a backlog, which is worked on only through the current index entry, and while budget is left.
            if hash.has_fields_due(until_ms) || is_current && *budget > 0 {
                self.expire_fields(key, hash, until_ms, budget)?;
            }
            return Ok(None);
        }
        self.txn.delete(entry);
        // The key may have been written since, with a later deadline or none. `has_ended` compares its deadline with the
        // clock under which it was set: the wall clock, or for old log entries the shard's time, which never goes back.
        let ended = found.filter(|stored| stored.has_ended(self.read_time()));
        Ok(ended.and_then(|stored| {
            self.counts.expired += 1;
            self.erase(key, at, &stored);
            stored.deadline_ms
        }))
    }

    /// Publishes `expired` for the keys that a sweep has removed, in the order of their deadlines. They need
    /// sorting because a stale index entry can find a key early.
    pub(crate) fn notify_swept(&mut self, mut expired: Vec<(u64, u8, Bytes)>) {
        expired.sort_by_key(|(deadline_ms, ..)| *deadline_ms);
        let selected = self.database;
        for (_, database, key) in expired {
            self.database = database;
            self.notify_expired(&key);
        }
        self.database = selected;
    }
}
