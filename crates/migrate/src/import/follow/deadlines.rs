//! During `import --follow`, keeps the cluster from expiring a key while the source Redis's command that renews it may still
//! be on its way. A *deadline* is an expiry time. The true ones are restored at the *cutover*, which ends the import.
//!
//! A near deadline is *withheld*: it is written [`SHIFT_MS`] later. Unlike a deadline that is stored elsewhere, it then
//! follows its key through RENAME, KEEPTTL and all other commands. Deadlines beyond a horizon are written as they are,
//! so that the cutover need not touch them, and are withheld when the horizon reaches them. Those of hash fields are
//! always withheld, because Redis replicates comparisons with them (`HPEXPIREAT … GT`).
//!
//! An index in each database says where to look. It may list keys that no longer have a deadline.
//!
//! | member | score | meaning |
//! | --- | --- | --- |
//! | `k` and a key | 0 | The key's deadline is withheld. |
//! | `k` and a key | a time | The key does not expire before that time. |
//! | `f` and a key | 0 | The hash has fields with withheld deadlines. |
//! | `s` and a key | -1 | The key is a [suspect](super::suspects), whatever its deadline. |

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::halt::Halt;

/// About 1,115 years, which is half of the range of a field's deadline.
const SHIFT_MS: i64 = 1 << 45;
/// The withheld deadlines of keys: the years 3084 to 3224.
const WITHHELD_MS: Range<i64> = SHIFT_MS..SHIFT_MS + (1 << 42);
const HOUR_MS: i64 = 3_600_000;

pub(super) const KEY_TAG: u8 = b'k';
pub(super) const FIELDS_TAG: u8 = b'f';
pub(super) const SUSPECT_TAG: u8 = b's';
pub(super) const SUSPECT_SCORE: i64 = -1;

/// The source's deadline for a key that has `at_ms` in a cluster that follows it.
pub(crate) fn true_deadline(at_ms: i64) -> i64 {
    if WITHHELD_MS.contains(&at_ms) {
        at_ms - SHIFT_MS
    } else {
        at_ms
    }
}

/// Like [`true_deadline`], for a field of a hash.
pub(crate) fn true_field_deadline(at_ms: i64) -> i64 {
    if at_ms >= SHIFT_MS {
        at_ms - SHIFT_MS
    } else {
        at_ms
    }
}

pub(super) fn member(tag: u8, key: &[u8]) -> Bytes {
    [&[tag], key].concat().into()
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Deadlines {
    /// Deadlines up to this time are withheld when they are written. It decreases only right after a review,
    /// because a key whose score lies beyond it must not have a withheld deadline.
    pub(super) horizon_ms: i64,
    /// No key in the cluster expires before this time. `None` if all deadlines are withheld.
    pub(super) earliest_ms: Option<i64>,
    /// Whether any field has had a deadline.
    has_fields: bool,
}

impl Deadlines {
    /// Records a key's new deadline, and returns the one to write.
    pub(super) fn of_key(
        &mut self,
        batch: &mut Batch,
        database: u64,
        key: &[u8],
        at_ms: i64,
    ) -> Result<i64, Halt> {
        if WITHHELD_MS.contains(&at_ms) {
            return Err(reserved(key, at_ms));
        }
        if at_ms <= self.horizon_ms {
            batch.set_score(database, member(KEY_TAG, key), Some(0));
            return Ok(at_ms.max(1) + SHIFT_MS);
        }
        // A score is a float, which would round a larger number.
        self.expires_from(batch, database, key, self.score(at_ms.min(SHIFT_MS)));
        Ok(at_ms)
    }

    /// The score for a deadline beyond the horizon. A distant one gets a time in the hour before its own, and its exact
    /// score when the horizon reaches that time.
    ///
    /// With exact scores, each key of a batch would rewrite another leaf of the index. This way the keys of one hour are
    /// appended to each other, and later come due no faster than they were written.
    fn score(&self, at_ms: i64) -> i64 {
        if at_ms - self.horizon_ms > 2 * HOUR_MS {
            (at_ms / HOUR_MS - 1) * HOUR_MS + self.horizon_ms % HOUR_MS
        } else {
            at_ms
        }
    }

    /// Records a new deadline of a field of this hash, and returns the one to write.
    pub(super) fn of_field(
        &mut self,
        batch: &mut Batch,
        database: u64,
        key: &[u8],
        at_ms: i64,
    ) -> Result<i64, Halt> {
        if at_ms >= SHIFT_MS {
            return Err(reserved(key, at_ms));
        }
        self.has_fields = true;
        batch.set_score(database, member(FIELDS_TAG, key), Some(0));
        Ok(at_ms.max(1) + SHIFT_MS)
    }

    /// Records that a key has taken over another's deadlines, which are not known. Its score is within the horizon, so
    /// both the next review and the cutover look at it.
    pub(super) fn inherited(&mut self, batch: &mut Batch, database: u64, key: &[u8]) {
        let from_ms = self.horizon_ms.min(self.earliest_ms.unwrap_or(i64::MAX));
        self.expires_from(batch, database, key, from_ms);
        if self.has_fields {
            batch.set_score(database, member(FIELDS_TAG, key), Some(0));
        }
    }

    pub(super) fn removed(&self, batch: &mut Batch, database: u64, key: &[u8]) {
        batch.set_score(database, member(KEY_TAG, key), None);
        if self.has_fields {
            batch.set_score(database, member(FIELDS_TAG, key), None);
        }
    }

    pub(super) fn may_expire_by(&self, at_ms: i64) -> bool {
        self.earliest_ms.is_some_and(|earliest_ms| earliest_ms <= at_ms)
    }

    pub(super) fn lower_earliest(&mut self, at_ms: i64) {
        self.earliest_ms = Some(at_ms.min(self.earliest_ms.unwrap_or(at_ms)));
    }

    fn expires_from(&mut self, batch: &mut Batch, database: u64, key: &[u8], at_ms: i64) {
        batch.set_score(database, member(KEY_TAG, key), Some(at_ms));
        self.lower_earliest(at_ms);
    }
}

fn reserved(key: &[u8], at_ms: i64) -> Halt {
    Halt::Diverged(format!(
        "key \"{:.200}\" or one of its fields expires at {at_ms}, in the year 3084 or later, which a follower cannot tell \
         from a withheld deadline; give it an earlier deadline, or none",
        key.escape_ascii().to_string()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_score_lies_between_horizon_and_deadline_and_is_exact_at_the_second_time() {
        let score = |horizon_ms, at_ms| {
            Deadlines {
                horizon_ms,
                ..Deadlines::default()
            }
            .score(at_ms)
        };
        for horizon_ms in [0, 1, HOUR_MS - 1].map(|ms| 500_000 * HOUR_MS + ms) {
            for at_ms in (1..30 * HOUR_MS).step_by(59_999).map(|ms| horizon_ms + ms) {
                let first = score(horizon_ms, at_ms);
                assert!(horizon_ms < first && first <= at_ms, "{first} for {at_ms}");
                assert_eq!(score(first, at_ms), at_ms);
            }
        }
        assert_eq!(score(0, 9 * HOUR_MS + 1), score(0, 10 * HOUR_MS - 1));
    }
}
