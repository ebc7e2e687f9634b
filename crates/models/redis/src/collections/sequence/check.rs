//! Checks the invariants of a [`Sequence`], for tests and the simulator.
//!
//! A sequence is the B+tree that stores a large list or stream. Each page must match its *summary* (the
//! totals that the link to it states), be within its size limit and be linked only once, and the elements'
//! keys must not descend.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Sequence;
use super::edit::inline_bytes;
use super::editor::{SHARED_BYTES_MAX, page_bytes};
use super::page::{Describe, Level, Link, Page, damaged, name_of};
use crate::layout::malformed;

/// Looks up a row of a collection by its name.
pub(crate) type RowReader<'r> = &'r dyn Fn(&[u8]) -> Option<Bytes>;

struct Check<'r> {
    row: RowReader<'r>,
    describe: Describe,
    used: BTreeSet<u64>,
    last_key: u128,
}

impl Sequence {
    /// Reads all pages. Returns how many have a row, and the last key.
    pub(crate) fn check(&self, row: RowReader<'_>) -> Result<(u64, u128), EngineError> {
        let mut check = Check {
            row,
            describe: self.describe,
            used: BTreeSet::new(),
            last_key: 0,
        };
        for (height, end) in self.inline_pages() {
            check.page(&self.ends[height][end as usize], height, inline_bytes(height))?;
        }
        Ok((check.used.len() as u64, check.last_key))
    }
}

impl Check<'_> {
    fn page(&mut self, page: &Page, height: usize, bytes: usize) -> Result<(), EngineError> {
        let items = page.items(height)?;
        if (Level {
            height,
            describe: self.describe,
        })
        .sum(items.iter().map(|item| &item[..]))?
            != page.summary
        {
            return Err(malformed("page differs from its summary"));
        }
        if items.len() > 1 && page.bytes.len() > bytes + SHARED_BYTES_MAX + items.len() {
            return Err(malformed("page is too large"));
        }
        for item in items {
            if height == 0 {
                let (key, _) = (self.describe)(&item)?;
                if key < std::mem::replace(&mut self.last_key, key) {
                    return Err(malformed("keys are out of order"));
                }
                continue;
            }
            let link = Link::decode(&item)?;
            let row = (self.row)(&name_of(link.number))
                .filter(|_| link.summary.count > 0 && self.used.insert(link.number));
            self.page(
                &link.page_in(row.ok_or_else(damaged)?, height - 1),
                height - 1,
                page_bytes(height - 1),
            )?;
        }
        Ok(())
    }
}
