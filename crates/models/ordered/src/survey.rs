//! Measures a shard, and finds the key at which to split it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use crate::Shard;
use crate::budget::Budget;
use crate::rows::layout::Family;
use crate::rows::record::{Head, Record};

/// When there are this many runs, adjacent ones are merged pairwise, which bounds the memory.
const RUNS_MAX: usize = 256;
const STEP_BYTES: usize = 4 << 20;

/// An incremental scan of all rows of a shard. The result is an estimate, since writes may happen between steps.
#[derive(Debug, Default)]
pub struct Survey {
    /// The engine key at which the next step begins.
    next: Vec<u8>,
    bytes: u64,
    keys: u64,
    /// A histogram of the data: runs of consecutive rows, each with its first key and total size.
    runs: Vec<(Vec<u8>, u64)>,
    /// The size at which a run ends.
    run_bytes: u64,
}

impl Survey {
    /// Scans up to `rows_max` more rows, and returns whether the scan is complete. The shard must be the same in every
    /// step.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read, or a row is damaged.
    pub fn step(&mut self, view: &dyn View, shard: Shard<'_>, rows_max: usize) -> Result<bool, EngineError> {
        let mut budget = Budget::new(rows_max, STEP_BYTES);
        for family in Family::ALL
            .into_iter()
            .filter(|family| *family != Family::SafePoint)
        {
            let (start, end) = family.range(shard);
            if end <= self.next {
                continue;
            }
            for pair in view.scan(start.as_slice().max(&self.next), &end) {
                let (row, value) = pair?;
                self.count(family, &row, &value)?;
                budget.spend(row.len() + value.len());
                if budget.is_spent() {
                    self.next = [&row[..], &[0]].concat();
                    return Ok(false);
                }
            }
            self.next = end;
        }
        Ok(true)
    }

    fn count(&mut self, family: Family, row: &[u8], value: &Bytes) -> Result<(), EngineError> {
        let bytes = (row.len() + value.len()) as u64;
        self.bytes += bytes;
        self.keys += u64::from(match family {
            Family::RawDefault | Family::RawWrite | Family::RawLock => true,
            Family::Head => Head::decode(value.clone())?.has_value(),
            _ => false,
        });
        match self.runs.last_mut() {
            Some((_, run_bytes)) if *run_bytes < self.run_bytes => *run_bytes += bytes,
            _ => self.runs.push((family.key_of(row)?, bytes)),
        }
        if self.runs.len() == RUNS_MAX {
            let pairs = self.runs.chunks(2);
            self.runs = pairs.map(|two| (two[0].0.clone(), two[0].1 + two[1].1)).collect();
            self.run_bytes = self.bytes / self.runs.len() as u64;
        }
        Ok(())
    }

    /// The size of the rows scanned so far, including locks and old versions.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of keys scanned so far that have a value.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// The split key that comes closest to halving the bytes, leaving at least one key on either side. `None` if nearly
    /// all bytes belong to one key.
    #[must_use]
    pub fn middle(&self) -> Option<Bytes> {
        let mut by_key = BTreeMap::<&[u8], u64>::new();
        for (key, bytes) in &self.runs {
            *by_key.entry(key).or_default() += bytes;
        }
        let mut sum = 0;
        let borders = by_key.into_iter().map(|(key, bytes)| {
            sum += bytes;
            (key, sum - bytes)
        });
        let (key, _) = borders
            .skip(1)
            .min_by_key(|(_, before)| before.abs_diff(self.bytes / 2))?;
        Some(Bytes::copy_from_slice(key))
    }
}
