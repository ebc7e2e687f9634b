//! The bookkeeping that paces garbage collection. A shard's leader searches for expired keys and deleted collections, and
//! proposes *sweeps*: log entries that each remove a bounded number of rows (key-value pairs of the storage engine).
//!
//! `FutureGarbage` counts how much work clients' writes may leave for sweeps. From that the leader derives a `SweepQuota`,
//! which limits one search. `Sweeps` is the search's result.

use std::ops::AddAssign;

use bytes::Bytes;
use quorate_proto::Op;

use crate::layout::{self, unsharded};

/// Each this many bytes of a value count as a further row, because a sweep reads the rows that it removes.
const BYTES_PER_ROW: usize = 4 << 10;

/// The work of removing a row with this value, in rows.
pub(crate) fn weight_of(value: &[u8]) -> usize {
    1 + value.len() / BYTES_PER_ROW
}

/// Counts the written rows that only a sweep may ever remove. Strings of database 0 without a deadline have none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FutureGarbage {
    /// Entries of the expiry indexes.
    pub deadlines: usize,
    /// Garbage markers: one for each deleted large collection or flushed database.
    pub marks: usize,
    /// The weight of the elements of large collections, and of the keys of the databases 1 to 15.
    pub rows: usize,
}

impl FutureGarbage {
    /// What these changes write.
    #[must_use]
    pub fn of(changes: &[(Bytes, Option<Bytes>)]) -> Self {
        let mut sum = Self::default();
        for (key, value) in changes {
            match (key.first().copied(), value) {
                (Some(layout::EXPIRY | unsharded::EXPIRY), Some(_)) => sum.deadlines += 1,
                (Some(layout::GARBAGE | unsharded::GARBAGE), Some(_)) => sum.marks += 1,
                (Some(layout::ELEMENT | unsharded::ELEMENT | unsharded::KEY), Some(value)) => {
                    sum.rows += weight_of(value);
                }
                _ => {}
            }
        }
        sum
    }
}

impl AddAssign for FutureGarbage {
    fn add_assign(&mut self, other: Self) {
        self.deadlines += other.deadlines;
        self.marks += other.marks;
        self.rows += other.rows;
    }
}

/// How much garbage a search may plan sweeps for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SweepQuota {
    /// Expired keys; at least 1.
    pub keys: usize,
    /// Garbage markers; at least 1.
    pub marks: usize,
    /// Elements and expired fields. What remains of this after one sweep for each marker goes to repeated sweeps of large
    /// collections.
    pub rows: usize,
    /// How many rows the sweep of one marker is expected to remove.
    pub rows_per_mark: usize,
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct Sweeps {
    /// The log entries to propose, in order.
    pub ops: Vec<Op>,
    /// Whether the search has left garbage for lack of quota.
    pub is_cut_short: bool,
    /// One sweep of each collection that an earlier sweep did not finish. These may not finish it either.
    pub unfinished: Vec<Op>,
}

impl Sweeps {
    /// Adds the result of another search.
    pub fn append(&mut self, mut other: Self) {
        self.ops.append(&mut other.ops);
        self.is_cut_short |= other.is_cut_short;
        self.unfinished.append(&mut other.unfinished);
    }

    /// Repeats these sweeps in turn, `count` times in all. A repeated sweep removes the next rows, or nothing.
    pub(crate) fn repeat(&mut self, sweeps: &[Op], count: usize) {
        self.ops.extend(sweeps.iter().cycle().take(count).cloned());
    }
}
