//! Checks requests and answers against the [size limits](crate::limits). Replicas check log entries against these
//! numbers, so changing one needs a `Feature`.

use std::fmt;

use bytes::Bytes;

use super::{KeyRange, OnePhase, OrderedError, OrderedRead, OrderedWrite};
use crate::codec::wire;
use crate::limits::{self, DEFAULT};

/// The longest key. A range bound may have one byte more, so that it can be the successor of any key.
pub const KEY_BYTES_MAX: usize = DEFAULT.ordered_key;
/// The longest value.
pub const VALUE_BYTES_MAX: usize = DEFAULT.ordered_value;
/// The most keys, or transactions, that a call may name.
pub const BATCH_KEYS_MAX: usize = 16_384;
/// The most bytes of keys and values in a call. A primary key counts once for each lock that will name it.
pub const BATCH_BYTES_MAX: usize = DEFAULT.ordered_call;
/// The most bytes of keys and values in an answer.
pub const ANSWER_BYTES_MAX: usize = DEFAULT.ordered_answer;

wire! {
    /// What can be too large.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Limit {
        /// [`KEY_BYTES_MAX`].
        Key = 1,
        /// [`VALUE_BYTES_MAX`].
        Value = 2,
        /// [`BATCH_KEYS_MAX`].
        BatchKeys = 3,
        /// [`BATCH_BYTES_MAX`].
        BatchBytes = 4,
        /// [`ANSWER_BYTES_MAX`].
        Answer = 5,
    }
}

impl Limit {
    fn most(self) -> usize {
        let limits = limits::current();
        match self {
            Self::Key => limits.ordered_key,
            Self::Value => limits.ordered_value,
            Self::BatchKeys => BATCH_KEYS_MAX,
            Self::BatchBytes => limits.ordered_call,
            Self::Answer => limits.ordered_answer,
        }
    }

    /// Compares a size with the limit.
    ///
    /// # Errors
    /// It is greater.
    #[inline]
    pub fn check(self, size: usize) -> Result<(), OrderedError> {
        if size > self.most() {
            return Err(OrderedError::TooLarge(self));
        }
        Ok(())
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, unit) = match self {
            Self::Key => ("a key", "bytes"),
            Self::Value => ("a value", "bytes"),
            Self::BatchKeys => ("a call", "keys"),
            Self::BatchBytes => ("a call", "bytes"),
            Self::Answer => ("an answer", "bytes"),
        };
        write!(f, "{what} may have at most {} {unit}", self.most())
    }
}

impl OrderedWrite {
    /// Checks the limits. The shard does so too, but a front end that checks first keeps the request out of the log.
    ///
    /// # Errors
    /// The first limit that it exceeds.
    pub fn check(&self) -> Result<(), OrderedError> {
        check_keys(self.keys(), self.range())?;
        Limit::Key.check(self.primary_bytes())?;
        self.values()
            .try_for_each(|value| Limit::Value.check(value.len()))?;
        if let Self::Resolve { outcomes, .. } = self {
            Limit::BatchKeys.check(outcomes.len())?;
        }
        Limit::BatchBytes.check(self.bytes() + self.primary_bytes() * self.keys().count())
    }

    fn primary_bytes(&self) -> usize {
        match self {
            Self::Prewrite(prewrite) | Self::CommitInOnePhase(OnePhase { prewrite, .. }) => {
                prewrite.primary.len()
            }
            Self::PessimisticLock(lock) => lock.primary.len(),
            _ => 0,
        }
    }
}

impl OrderedRead {
    /// Checks the limits, as the shard does.
    ///
    /// # Errors
    /// The first limit that it exceeds.
    pub fn check(&self) -> Result<(), OrderedError> {
        check_keys(self.keys().iter(), self.range())?;
        if let Self::Get { at, .. } | Self::Scan { at, .. } = self {
            Limit::BatchKeys.check(at.ignored.len() + at.committed.len())?;
        }
        Limit::BatchBytes.check(self.keys().iter().map(Bytes::len).sum())
    }
}

fn check_keys<'a>(
    keys: impl Iterator<Item = &'a Bytes>,
    range: Option<&KeyRange>,
) -> Result<(), OrderedError> {
    for (before, key) in keys.enumerate() {
        Limit::BatchKeys.check(before + 1)?;
        Limit::Key.check(key.len())?;
    }
    let bound = range.map_or(0, |range| range.start.len().max(range.end.len()));
    Limit::Key.check(bound.saturating_sub(1))
}
