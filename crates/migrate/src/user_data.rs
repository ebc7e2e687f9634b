//! Separates the users' data from what the tools keep among it, for restores and exports.
//!
//! A backup holds the keys as they are stored. That includes the key in which an `export --follow` into this cluster
//! records its position, and collections that were being built under temporary names. During an `import --follow` (a
//! *following import*) it also includes that import's position, and *withheld* deadlines: expiry times that are shifted far
//! into the future until the import ends. None of that means anything in another place.

use quorate_proto::{Content, Field, Record};

use crate::bookkeeping::is_of_export;
use crate::import::follow::{CHECKPOINT, PREFIX, true_deadline, true_field_deadline};
use crate::plan::UNFINISHED;

/// Turns stored keys into what their users have written.
#[derive(Clone, Copy, Debug)]
pub struct UserData {
    /// Whether the keys are those of a cluster with an unfinished following import. Only then can a distant deadline be
    /// told from a withheld one.
    pub is_of_import: bool,
}

impl UserData {
    /// Whether a backup with this record was taken during a following import.
    #[must_use]
    pub fn shows_import(record: &Record) -> bool {
        record.database == 0 && record.key == CHECKPOINT
    }

    /// Whether a record is a following import's own, or has a deadline in the years to which that shifts deadlines.
    #[must_use]
    pub fn hints_at_import(record: &Record) -> bool {
        let is_withheld = |deadline_ms: Option<u64>| {
            deadline_ms.is_some_and(|at_ms| true_deadline(at_ms as i64) != at_ms as i64)
        };
        record.key.starts_with(PREFIX.as_bytes())
            || is_withheld(record.deadline_ms)
            || matches!(&record.content, Content::TimedHash(fields) if fields.iter().any(|field| is_withheld(field.deadline_ms)))
    }

    /// Drops the tools' own keys, and gives the others their true deadlines. Returns whether that may have changed anything.
    pub fn extract(self, records: &mut Vec<Record>) -> bool {
        let count = records.len();
        records.retain(|record| !self.is_own(&record.key));
        if self.is_of_import {
            for record in records.iter_mut() {
                record.deadline_ms = record.deadline_ms.map(|at_ms| true_deadline(at_ms as i64) as u64);
                if let Content::TimedHash(fields) = &mut record.content {
                    release(fields);
                }
            }
        }
        self.is_of_import || records.len() < count
    }

    fn is_own(self, key: &[u8]) -> bool {
        is_of_export(key)
            || key.starts_with(UNFINISHED.as_bytes())
            || self.is_of_import && key.starts_with(PREFIX.as_bytes())
    }
}

fn release(fields: &mut [Field]) {
    for at_ms in fields.iter_mut().filter_map(|field| field.deadline_ms.as_mut()) {
        *at_ms = true_field_deadline(*at_ms as i64) as u64;
    }
}
