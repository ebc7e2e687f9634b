//! A cursor with which a shard's leader searches a range of the storage engine for garbage: markers of deleted collections,
//! or entries of an expiry index.
//!
//! Garbage is removed from the front of its range, which leaves tombstones there until the engine compacts
//! its tables. A search that started at the front each time would get slower with every removed row. The
//! cursor remembers how far the range was read, and which rows before that point still exist.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair, View};

use crate::layout::{self, unsharded};

/// How far a range has been read. It exists only in the leader's memory, and is not replicated.
#[derive(Debug, Default)]
pub struct SweepCursor {
    range: (Vec<u8>, Vec<u8>),
    /// The start of the part that has not been read.
    unread: Vec<u8>,
    /// The keys of all rows before `unread`.
    known: BTreeSet<Bytes>,
}

impl SweepCursor {
    /// The most keys that are remembered. If a write inserts more into the range, it is enough to pass the least ones to
    /// `note`, up to one more than this. The extra one overflows `known`, and so marks the rest of the range as unread.
    pub const KNOWN_MAX: usize = 256;

    /// Whether a change inserts a row of a kind that is searched with a cursor, and so must be passed to
    /// [`Self::note`].
    #[must_use]
    pub fn must_hear_of((key, value): &(Bytes, Option<Bytes>)) -> bool {
        value.is_some()
            && matches!(
                key.first(),
                Some(&(layout::GARBAGE | unsharded::GARBAGE | unsharded::EXPIRY))
            )
    }

    /// Updates the cursor for an applied batch. It must see every row that is inserted into its range.
    #[inline]
    pub fn note(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        let Some(&kind) = self.range.0.first() else { return };
        for (key, value) in changes {
            if key.first() != Some(&kind) || key[..] < self.range.0[..] || key[..] >= self.unread[..] {
                continue;
            }
            if value.is_none() {
                self.known.remove(key);
            } else {
                self.known.insert(key.clone());
                self.forget_last();
            }
        }
    }

    /// Keeps `known` within its limit. The forgotten keys count as unread again.
    fn forget_last(&mut self) {
        while self.known.len() > Self::KNOWN_MAX
            && let Some(last) = self.known.pop_last()
        {
            self.unread = last.to_vec();
        }
    }

    /// Hands the cursor's state to a background job. Until [`Self::take_back`], `self` records the rows that
    /// the job's view lacks.
    #[must_use]
    pub fn lend(&mut self) -> Self {
        Self {
            range: self.range.clone(),
            unread: std::mem::replace(&mut self.unread, self.range.1.clone()),
            known: std::mem::take(&mut self.known),
        }
    }

    /// Merges the state that the job returns.
    pub fn take_back(&mut self, lent: Self) {
        if self.range == lent.range {
            self.unread = std::mem::take(&mut self.unread).min(lent.unread);
        } else {
            // The job switched to another range, for which no changes were recorded.
            self.unread.clone_from(&lent.range.0);
            self.range = lent.range;
            self.known.clear();
        }
        self.known.extend(lent.known);
        self.known.retain(|key| key[..] < self.unread[..]);
        self.forget_last();
    }

    /// Whether the range of the last search is known to be empty.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.known.is_empty() && self.unread >= self.range.1
    }

    pub(crate) fn first_known(&self) -> Option<&Bytes> {
        self.known.first()
    }

    /// The first `count` rows of `[start, end)`, all of one kind. A different range than last time resets the
    /// cursor. If the view fails or postpones the read, the cursor stays valid.
    pub(crate) fn first(
        &mut self,
        view: &dyn View,
        range: (Vec<u8>, Vec<u8>),
        count: usize,
    ) -> Result<Vec<Pair>, EngineError> {
        if self.range != range {
            self.known.clear();
            self.unread.clone_from(&range.0);
            self.range = range;
        }
        let (mut found, mut gone) = (Vec::new(), Vec::new());
        for key in &self.known {
            if found.len() == count {
                break;
            }
            match view.get(key)? {
                Some(value) => found.push((key.clone(), value)),
                // Dropping a space (a shard's row prefix) removes its rows without a batch.
                None => gone.push(key.clone()),
            }
        }
        for key in gone {
            self.known.remove(&key);
        }
        if found.len() < count && self.unread < self.range.1 {
            for pair in view.scan(&self.unread, &self.range.1).take(count - found.len()) {
                found.push(pair?);
            }
            self.unread = match found.get(count - 1) {
                Some((last, _)) => [last, &[0][..]].concat(),
                None => self.range.1.clone(),
            };
        }
        // Copied, because a key that was read may pin a whole engine block in memory.
        let first = found.iter().take(Self::KNOWN_MAX + 1);
        self.known
            .extend(first.map(|(key, _)| Bytes::copy_from_slice(key)));
        self.forget_last();
        Ok(found)
    }
}
