//! Which [`Lock`] of a cross-shard transaction protects which rows, and which locks conflict. The shards and the coordinators,
//! which run such transactions in *batches*, must agree on both (C1).
//!
//! | rows | lock |
//! | --- | --- |
//! | a key of database 0, and its entries in the expiry index | the key |
//! | the elements of a large value | none of their own: they are reached only through their key |
//! | a value with a new generation (the number in the keys of its rows) | the slot |
//! | a list or count of keys, and the catalog of search indexes | the shard |
//! | the databases 1 to 15 | the slot under which they are stored |
//!
//! A shard allocates generations when it applies a log entry, and a coordinator does so when it runs a batch. Both count
//! up from the shard's last one, so they may pick the same number, and only the slot in a row's key tells their rows
//! apart. So while a batch has a new generation in a slot, nobody else may write there (C18).
//!
//! Codes such as C1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Lock, RowRange, Run, ScanPosition, Session, WatchedKey, Work};

use super::matching::real_name;
use super::participant::{slot_of_row, slots_of_range};
use crate::commands;
use crate::layout::{
    CATALOG, DATA, DATABASES_SLOT, DEADLINE_BYTES, ELEMENT, EXPIRY, GARBAGE, WHOLE_BYTES_MAX, scan_position,
    slot_of, split_position,
};

/// Locks that somebody has or wants.
#[derive(Clone, Debug, Default)]
pub struct LockSet(BTreeSet<Lock>);

impl LockSet {
    /// Whether it has no lock.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its locks, in order.
    pub fn iter(&self) -> impl Iterator<Item = Lock> {
        self.0.iter().copied()
    }

    /// Whether it has exactly this lock.
    #[must_use]
    pub fn contains(&self, lock: Lock) -> bool {
        self.0.contains(&lock)
    }

    /// Whether it has this lock, or one that contains it.
    #[must_use]
    pub fn covers(&self, lock: Lock) -> bool {
        self.contains(Lock::Shard)
            || self.contains(lock)
            || matches!(lock, Lock::Key { slot, .. } if self.contains(Lock::Slot(slot)))
    }

    /// Whether it has a lock that nobody else may have together with this one.
    #[must_use]
    pub fn conflicts_with(&self, lock: Lock) -> bool {
        match lock {
            _ if self.is_empty() => false,
            Lock::Shard => true,
            Lock::Slot(slot) => {
                let [first, last] = [0, u32::MAX].map(|hash| Lock::Key { slot, hash });
                self.covers(lock) || self.0.range(first..=last).next().is_some()
            }
            Lock::Key { .. } | Lock::Session(_) => self.covers(lock),
        }
    }

    /// The slots in which it has a lock, with repetitions. [`Lock::Shard`] adds none.
    pub fn slots(&self) -> impl Iterator<Item = u16> {
        self.iter().filter_map(|lock| match lock {
            Lock::Slot(slot) | Lock::Key { slot, .. } => Some(slot),
            Lock::Shard | Lock::Session(_) => None,
        })
    }
}

impl Extend<Lock> for LockSet {
    fn extend<I: IntoIterator<Item = Lock>>(&mut self, locks: I) {
        self.0.extend(locks);
    }
}

impl FromIterator<Lock> for LockSet {
    fn from_iter<I: IntoIterator<Item = Lock>>(locks: I) -> Self {
        Self(locks.into_iter().collect())
    }
}

/// The lock of a key of database 0.
#[must_use]
pub fn of_key(key: &[u8]) -> Lock {
    at(scan_position(key))
}

fn at(ScanPosition { slot, hash }: ScanPosition) -> Lock {
    Lock::Key { slot, hash }
}

/// The lock of a row, given by its engine key without the shard's prefix; `None` if it has no lock of its own.
#[must_use]
pub fn of_row(row: &[u8]) -> Option<Lock> {
    match row.split_first()? {
        (&ELEMENT | &GARBAGE, _) => None,
        (&CATALOG, _) => Some(Lock::Shard),
        (&EXPIRY, body) => body.get(DEADLINE_BYTES..).map(of_key),
        (&DATA, body) => split_position(body).map(|(position, _)| at(position)),
        _ => slot_of_row(row).map(Lock::Slot),
    }
}

/// Like [`of_row`], for all rows that a range has or could get.
#[must_use]
pub fn of_range(range: &RowRange) -> Option<Lock> {
    let (slots, start) = (slots_of_range(range)?, real_name(&range.start));
    if slots.len() > 1 {
        Some(Lock::Shard)
    } else if start[0] == DATA && range.end.strip_suffix(&[0]) != Some(start) {
        Some(Lock::Slot(slots.start))
    } else {
        of_row(start)
    }
}

/// The lock under which a watch is validated.
#[must_use]
pub fn of_watch(watched: &WatchedKey) -> Lock {
    match watched.database {
        0 => of_key(&watched.key),
        _ => Lock::Slot(DATABASES_SLOT),
    }
}

/// The lock under which the answer to a session's write is looked up and recorded (C10). The keys of one write share it.
#[must_use]
pub fn of_session(session: &Session) -> Lock {
    // The low half of a session's id is random.
    Lock::Session((session.client as u64).wrapping_add(session.seq))
}

/// Whether commands without a script may use keys that they do not declare, as the patterns of SORT do.
#[must_use]
pub fn may_use_undeclared_keys(run: &Run) -> bool {
    let mut specs = run
        .commands
        .iter()
        .filter_map(|args| commands::find(args.first()?));
    specs.any(|spec| spec.reach.is_some())
}

/// The slots in which a transaction will probably store a long string, which takes a generation. Locking them from the
/// start saves a round trip and a pass.
pub(super) fn slots_of_long_strings(work: &Work) -> Vec<u16> {
    let is_long = |value: &Bytes| value.len() > WHOLE_BYTES_MAX;
    match work {
        Work::Each(pairs) => {
            let long = pairs
                .iter()
                .filter(|(_, value)| value.as_ref().is_some_and(is_long));
            long.map(|(key, _)| slot_of(key)).collect()
        }
        Work::Run { database: 0, run, .. } if run.commands.iter().flatten().any(is_long) => {
            run.keys.iter().map(|key| slot_of(key)).collect()
        }
        Work::Run { .. } | Work::Settle { .. } | Work::Moment { .. } => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cross_shard::Need;
    use crate::layout::{FETCHED, data_key, expiry_key, without_space};

    #[test]
    fn a_lock_conflicts_with_those_that_it_contains_and_with_no_others() {
        let (key, neighbor, other_slot) = (of_key(b"a"), of_key(b"{a}b"), of_key(b"b"));
        let (slot, session) = (Lock::Slot(slot_of(b"a")), Lock::Session(1));
        let all = [Lock::Shard, slot, key, neighbor, other_slot, session];
        let contains = |outer: Lock, inner: Lock| {
            outer == inner || outer == Lock::Shard || outer == slot && [key, neighbor].contains(&inner)
        };
        for (held, wanted) in all.into_iter().flat_map(|held| all.map(|wanted| (held, wanted))) {
            let set = LockSet::from_iter([held]);
            assert_eq!(set.covers(wanted), contains(held, wanted), "{held:?}, {wanted:?}");
            let conflict = contains(held, wanted) || contains(wanted, held);
            assert_eq!(set.conflicts_with(wanted), conflict, "{held:?}, {wanted:?}");
        }
    }

    #[test]
    fn all_rows_of_a_key_have_its_lock() {
        let row = without_space(&data_key(FETCHED, b"a"));
        let expiry = without_space(&expiry_key(FETCHED, 7, b"a"));
        for need in [Need::Row(row.clone()), Need::outline(row), Need::Row(expiry)] {
            assert_eq!(need.lock(), Some(of_key(b"a")), "{need:?}");
        }
    }
}
