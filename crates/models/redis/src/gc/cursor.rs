//! Finds the first rows of a range from whose front rows are removed all the time.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair, View};

use crate::layout::{self, unsharded};

/// The most keys that are remembered.
const KNOWN_MAX: usize = 256;
/// The marks that are swept at a time, and how often that doubles while there are more.
const MARKS_SWEPT: usize = 8;
const DOUBLINGS_MAX: u32 = 3;

/// How far a range was read. An engine passes over removed rows until it has merged its tables, so a search that began at the
/// start each time would become slower with each row that is swept. This is a leader's knowledge, not replicated state.
#[derive(Debug, Default)]
pub struct Frontier {
    range: (Vec<u8>, Vec<u8>),
    /// Where the part begins that was not read.
    unread: Vec<u8>,
    /// The keys of all rows before it.
    known: BTreeSet<Bytes>,
    /// Of the number of marks that the next search returns.
    doublings: u32,
}

impl Frontier {
    /// Whether a change puts a row of a kind that is searched this way.
    #[must_use]
    pub fn must_hear_of((key, value): &(Bytes, Option<Bytes>)) -> bool {
        value.is_some()
            && matches!(
                key.first(),
                Some(&(layout::GARBAGE | unsharded::GARBAGE | unsharded::EXPIRY))
            )
    }

    /// Takes note of a batch. It must be told of every row that is put into its range.
    #[inline]
    pub fn note(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        let Some(kind) = self.range.0.first() else { return };
        for (key, value) in changes {
            if key.first() != Some(kind) || key[..] < self.range.0[..] || key[..] >= self.unread[..] {
                continue;
            }
            if value.is_none() {
                self.known.remove(key);
            } else if self.known.insert(key.clone())
                && self.known.len() > KNOWN_MAX
                && let Some(last) = self.known.pop_last()
            {
                self.unread = last.to_vec();
            }
        }
    }

    /// Gives what it knows to a job. Until [`Self::take_back`] it notes the rows that the job's view lacks.
    #[must_use]
    pub fn lend(&mut self) -> Self {
        Self {
            range: self.range.clone(),
            unread: std::mem::replace(&mut self.unread, self.range.1.clone()),
            known: std::mem::take(&mut self.known),
            doublings: self.doublings,
        }
    }

    /// Adds what the job has found out.
    pub fn take_back(&mut self, lent: Self) {
        if self.range == lent.range {
            self.unread = std::mem::take(&mut self.unread).min(lent.unread);
        } else {
            // Nothing was noted for that range.
            self.unread.clone_from(&lent.range.0);
            self.range = lent.range;
            self.known.clear();
        }
        self.doublings = lent.doublings;
        self.known.extend(lent.known);
        self.known.retain(|key| key[..] < self.unread[..]);
        while self.known.len() > KNOWN_MAX
            && let Some(last) = self.known.pop_last()
        {
            self.unread = last.to_vec();
        }
    }

    /// Whether the range that it was last asked for is known to have no rows.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.known.is_empty() && self.unread >= self.range.1
    }

    pub(crate) fn first_known(&self) -> Option<&Bytes> {
        self.known.first()
    }

    /// The first `count` rows of `[start, end)`, whose keys are of one kind. With another range than before it begins anew.
    /// A postponement loses nothing.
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
                // A space that is dropped loses its rows without a batch.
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
        // Copies, because a key that was read may hold a whole block of the engine in memory.
        self.known
            .extend(found.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
        Ok(found)
    }

    /// The first marks of what is gone, as many as are to be swept now.
    pub(crate) fn first_marks(
        &mut self,
        view: &dyn View,
        range: (Vec<u8>, Vec<u8>),
    ) -> Result<Vec<Pair>, EngineError> {
        let count = MARKS_SWEPT << self.doublings;
        let marks = self.first(view, range, count)?;
        self.doublings = if marks.len() == count {
            DOUBLINGS_MAX.min(self.doublings + 1)
        } else {
            0
        };
        Ok(marks)
    }
}
