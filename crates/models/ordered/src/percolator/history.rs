//! All rows (key-value pairs of the storage engine) of one transactional key, and the operations that keep them
//! consistent. The parent module describes the protocol, which is Percolator's, and the layout.
//!
//! The *head* row has the key's lock and its newest version. Older versions and long values have rows of their own. An
//! *ending* is a transaction's commit or rollback at this key. A *mark* is a row for an ending that cannot be found
//! from the versions.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::layout::malformed;
use quorate_model_common::{Space, Txn};
use quorate_proto::ordered::{Found, Limit, LockKind, OrderedError};
use quorate_storage::engine::{EngineError, View};

use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::rows::record::{Ending, Head, Lock, Marks, Record, SHORT_VALUE_BYTES_MAX, Value, Version};

/// A key with its decoded head, through which its other rows are reached. Methods that consume `self` write the head
/// back.
///
/// Invariants:
///
/// - A transaction that has ended at a key never locks it again. So a long value has exactly one owner.
/// - A transaction's version is the first one committed at or after its start timestamp, or else the transaction also
///   has a mark. So its outcome is found without scanning versions.
/// - Versions are committed in timestamp order.
/// - A key with any row has a head.
pub(super) struct History<'k> {
    pub(super) space: Space,
    pub(super) key: &'k Bytes,
    pub(super) head: Head,
}

impl<'k> History<'k> {
    pub(super) fn load(view: &dyn View, space: Space, key: &'k Bytes) -> Result<Self, EngineError> {
        let row = view.get(&Family::Head.row(space, key))?;
        let head = row.map(Head::decode).transpose()?.unwrap_or_default();
        Ok(Self { space, key, head })
    }

    pub(super) fn from_head(space: Space, key: &'k Bytes, row: Bytes) -> Result<Self, EngineError> {
        Head::decode(row).map(|head| Self { space, key, head })
    }

    /// Loads each distinct key, in ascending order.
    pub(super) fn load_all(
        view: &dyn View,
        space: Space,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> Outcome<Vec<Self>> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        for key in keys.into_iter().collect::<BTreeSet<_>>() {
            let history = Self::load(view, space, key)?;
            // Count the primary key too: a short key's lock may name a long one.
            bytes += key.len() + history.head.lock.as_ref().map_or(0, |lock| lock.primary.len());
            Limit::BatchBytes.check(bytes)?;
            all.push(history);
        }
        Ok(all)
    }

    pub(super) fn lock_of(&self, start_ts: u64) -> Option<&Lock> {
        self.head.lock.as_ref().filter(|lock| lock.start_ts == start_ts)
    }

    pub(super) fn is_prewritten_by(&self, start_ts: u64) -> bool {
        self.lock_of(start_ts)
            .is_some_and(|lock| lock.kind != LockKind::Pessimistic)
    }

    /// The newest version that was committed at or before `ts`.
    pub(super) fn version_at(&self, view: &dyn View, ts: u64) -> Result<Option<Version>, EngineError> {
        match (&self.head.version, self.head.oldest_commit_ts) {
            (Some(newest), _) if newest.commit_ts <= ts => Ok(Some(newest.clone())),
            (_, Some(oldest_ts)) if oldest_ts <= ts => {
                let (start, end) = Family::Version.between(self.space, self.key, ts, oldest_ts);
                let (_, row) = view
                    .scan(&start, &end)
                    .next()
                    .ok_or_else(|| malformed("a version is missing"))??;
                Version::decode(row).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The key's records in `family` with a timestamp of at least `ts`, oldest first.
    pub(super) fn since<'v, T: Record>(
        &self,
        view: &'v dyn View,
        family: Family,
        ts: u64,
    ) -> impl Iterator<Item = Result<T, EngineError>> + use<'v, T> {
        let (start, end) = family.between(self.space, self.key, u64::MAX, ts);
        view.scan_reverse(&start, &end).map(|pair| T::decode(pair?.1))
    }

    /// The outcome of a transaction at this key, if it has committed or rolled back here. Reads at most two rows.
    pub(super) fn ending_of(&self, view: &dyn View, start_ts: u64) -> Result<Option<Ending>, EngineError> {
        if self.head.marks.is_some_and(|marks| start_ts <= marks.newest.ts)
            && let Some(row) = view.get(&Family::Mark.row_at(self.space, self.key, start_ts))?
        {
            return Ending::decode(row).map(Some);
        }
        match (&self.head.version, self.head.oldest_commit_ts) {
            (Some(newest), _) if newest.start_ts == start_ts => Ok(Some(newest.ending())),
            (Some(newest), Some(oldest_ts)) if start_ts < newest.commit_ts => {
                let first = self
                    .since::<Version>(view, Family::Version, start_ts.max(oldest_ts))
                    .next()
                    .transpose()?;
                Ok(first
                    .map(|version| version.ending())
                    .filter(|ending| ending.start_ts == start_ts))
            }
            _ => Ok(None),
        }
    }

    /// Resolves a stored value to what a reader gets, loading a long value from its own row.
    pub(super) fn found(
        &self,
        view: &dyn View,
        start_ts: u64,
        value: Value,
        wanted: Wanted,
    ) -> Result<Found, EngineError> {
        match (value, wanted) {
            (Value::None, _) => Ok(Found::Nothing),
            (_, Wanted::Presence) => Ok(Found::Value(Bytes::new())),
            (Value::Short(value), Wanted::Value) => Ok(Found::Value(value)),
            (Value::Long, Wanted::Value) => {
                let value = view.get(&Family::Value.row_at(self.space, self.key, start_ts))?;
                value
                    .map(Found::Value)
                    .ok_or_else(|| malformed("a long value is missing"))
            }
        }
    }

    /// Checks for write-write conflicts. A transaction may lock the key if it already holds the lock, or if the key is
    /// unlocked and no transaction has ended here at or after `since_ts`.
    pub(super) fn check_lockable(&self, view: &dyn View, start_ts: u64, since_ts: u64) -> Outcome<()> {
        match &self.head.lock {
            Some(lock) if lock.start_ts == start_ts => return Ok(()),
            Some(lock) => return Err(OrderedError::Locked(lock.info(self.key)).into()),
            None => {}
        }
        let endings = [
            self.head.marks.map(|marks| marks.newest),
            self.head.version.as_ref().map(Version::ending),
        ];
        let in_the_way = match endings.into_iter().flatten().max_by_key(|ending| ending.ts) {
            Some(newest) if newest.ts >= since_ts => Some(newest),
            // Also refuse a delayed call whose own transaction has already ended.
            _ => self.ending_of(view, start_ts)?,
        };
        match in_the_way {
            None => Ok(()),
            Some(ending) => Err(OrderedError::Conflict {
                key: self.key.clone(),
                start_ts: ending.start_ts,
                commit_ts: ending.ts,
            }
            .into()),
        }
    }

    pub(super) fn check_absent(&self) -> Outcome<()> {
        if self.head.has_value() {
            return Err(OrderedError::AlreadyExists {
                key: self.key.clone(),
            }
            .into());
        }
        Ok(())
    }

    /// Checks that the key's lock can be committed at `commit_ts`, which must be after both its start and the newest
    /// version, and not below the `min_commit_ts` that readers have pushed it to.
    pub(super) fn check_commit(&self, commit_ts: u64) -> Result<(), OrderedError> {
        let start_ts = self.head.lock.as_ref().map(|lock| lock.start_ts);
        let last_ts = self.head.version.as_ref().map(|version| version.commit_ts);
        if Some(commit_ts) <= start_ts.max(last_ts) {
            return Err(OrderedError::BadTimestamp);
        }
        // Only the primary key decides. Once it is committed, the other keys must follow.
        if let Some(lock) = &self.head.lock
            && lock.primary == self.key
            && commit_ts < lock.options.min_commit_ts
        {
            return Err(OrderedError::CommitTsExpired {
                key: self.key.clone(),
                start_ts: lock.start_ts,
                commit_ts,
                min_commit_ts: lock.options.min_commit_ts,
            });
        }
        super::check_timestamp(commit_ts)
    }

    /// Stores a value for a lock: inline if it is short, and otherwise in its own row.
    pub(super) fn put_value(&self, txn: &mut Txn<'_>, start_ts: u64, value: &Bytes) -> Value {
        if value.len() <= SHORT_VALUE_BYTES_MAX {
            return Value::Short(value.clone());
        }
        txn.put(
            Family::Value.row_at(self.space, self.key, start_ts),
            value.clone(),
        );
        Value::Long
    }

    pub(super) fn remove_value(&self, txn: &mut Txn<'_>, start_ts: u64, value: &Value) {
        if *value == Value::Long {
            txn.delete(Family::Value.row_at(self.space, self.key, start_ts));
        }
    }

    /// Locks the key, in place of any pessimistic lock of the same transaction.
    pub(super) fn lock(mut self, txn: &mut Txn<'_>, mut lock: Lock) {
        match &self.head.lock {
            Some(old) => {
                assert_eq!(
                    (old.start_ts, old.kind),
                    (lock.start_ts, LockKind::Pessimistic),
                    "a lock is replaced"
                );
                // A delayed call must not undo a heartbeat or a later call.
                lock.ttl_ms = lock.ttl_ms.max(old.ttl_ms);
                lock.for_update_ts = lock.for_update_ts.max(old.for_update_ts);
            }
            None => txn.put(Family::Lock.row(self.space, self.key), lock.start_ts.encode()),
        }
        self.head.lock = Some(lock);
        self.save(txn);
    }

    /// Turns the key's lock into a version, or into a mark if the lock does not change the value.
    pub(super) fn commit(mut self, txn: &mut Txn<'_>, commit_ts: u64) {
        assert_eq!(self.check_commit(commit_ts), Ok(()), "a commit at {commit_ts}");
        let Some(lock) = self.take_lock(txn) else {
            unreachable!("only a lock is committed");
        };
        self.record_commit(txn, lock, commit_ts);
    }

    /// Like [`Self::lock`] followed by [`Self::commit`], but the lock is never stored.
    pub(super) fn commit_unlocked(mut self, txn: &mut Txn<'_>, lock: Lock, commit_ts: u64) {
        if let Some(old) = self.take_lock(txn) {
            assert_eq!(
                (old.start_ts, old.kind),
                (lock.start_ts, LockKind::Pessimistic),
                "a lock is passed over"
            );
        }
        self.record_commit(txn, lock, commit_ts);
    }

    fn record_commit(mut self, txn: &mut Txn<'_>, lock: Lock, commit_ts: u64) {
        let start_ts = lock.start_ts;
        // Another transaction may have committed here since this one started, if this one is pessimistic. Then
        // `ending_of` would not find the new version, so a mark is needed too.
        let is_overtaken = self
            .head
            .version
            .as_ref()
            .is_some_and(|last| last.commit_ts >= start_ts);
        if is_overtaken || !lock.changes_value() {
            self.mark(
                txn,
                Ending {
                    start_ts,
                    ts: commit_ts,
                },
            );
        }
        if lock.changes_value() {
            let version = Version {
                start_ts,
                commit_ts,
                value: lock.value,
            };
            if let Some(old) = self.head.version.replace(version) {
                txn.put(
                    Family::Version.row_at(self.space, self.key, old.commit_ts),
                    old.encode(),
                );
                self.head.oldest_commit_ts.get_or_insert(old.commit_ts);
            }
        }
        self.save(txn);
    }

    /// Rolls back a transaction that has not ended here yet. The mark refuses a prewrite that is still in flight.
    pub(super) fn roll_back(mut self, txn: &mut Txn<'_>, start_ts: u64) {
        self.mark(
            txn,
            Ending {
                start_ts,
                ts: start_ts,
            },
        );
        match self.lock_of(start_ts) {
            Some(_) => self.unlock(txn),
            None => self.save(txn),
        }
    }

    /// Removes the key's lock, if any, without leaving a mark.
    pub(super) fn unlock(mut self, txn: &mut Txn<'_>) {
        if let Some(lock) = self.take_lock(txn) {
            self.remove_value(txn, lock.start_ts, &lock.value);
        }
        self.save(txn);
    }

    pub(super) fn save(self, txn: &mut Txn<'_>) {
        assert!(
            self.head.version.is_some() || self.head.oldest_commit_ts.is_none(),
            "old versions outlast the newest"
        );
        let row = (self.head != Head::default()).then(|| self.head.encode().into());
        txn.change(Family::Head.row(self.space, self.key).into(), row);
    }

    fn take_lock(&mut self, txn: &mut Txn<'_>) -> Option<Lock> {
        let lock = self.head.lock.take()?;
        txn.delete(Family::Lock.row(self.space, self.key));
        Some(lock)
    }

    fn mark(&mut self, txn: &mut Txn<'_>, ending: Ending) {
        txn.put(
            Family::Mark.row_at(self.space, self.key, ending.start_ts),
            ending.encode(),
        );
        let marks = self.head.marks.get_or_insert(Marks {
            oldest_start_ts: ending.start_ts,
            newest: ending,
        });
        marks.oldest_start_ts = marks.oldest_start_ts.min(ending.start_ts);
        if ending.ts > marks.newest.ts {
            marks.newest = ending;
        }
    }
}

/// What a reader wants to know.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Value,
    /// Only whether there is a value.
    Presence,
}
