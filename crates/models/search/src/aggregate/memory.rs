//! Limits the memory and the computation of one search query, however many documents it matches. If several shards
//! send their results to one node, each gets a share of the limit in proportion to its documents.

use std::cell::Cell;

use quorate_storage::claims;

use crate::error::{Refusal, refuse};

/// The most that a query may hold on a node, unless the node's limit for reads is lower.
const BYTES_MAX: usize = 128 << 20;
/// The least share of a shard, if the results of many go to one node.
const SHARE_BYTES_MIN: usize = 2 << 20;
/// The most [work](crate::expression::Work) of the stages after the first. Nothing can interrupt them.
const WORK_MAX: usize = 256 << 20;

pub(crate) struct Memory {
    bytes_max: usize,
    /// What the node has granted so far.
    granted: Cell<u64>,
    work: Cell<usize>,
}

impl Memory {
    pub(crate) fn whole() -> Self {
        Self::share(1, 1)
    }

    /// The allowance of a shard that has `own` of `all` documents.
    pub(crate) fn share(own: u64, all: u64) -> Self {
        let node_max = claims::read_bytes_max().map_or(usize::MAX, |bytes| bytes as usize);
        Self {
            bytes_max: ((BYTES_MAX as f64 * own as f64 / all.max(1) as f64) as usize)
                .clamp(SHARE_BYTES_MIN, BYTES_MAX)
                .min(node_max),
            granted: Cell::new(0),
            work: Cell::new(0),
        }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Fails if `bytes`, the total that the query now holds, exceeds its limit. Otherwise claims that memory from the
    /// node.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes > self.bytes_max {
            refuse!(
                "ERR the result takes more than {} KiB of memory; ask for fewer rows or fields, or read it with a cursor \
                 and without sorting or grouping",
                self.bytes_max >> 10
            );
        }
        if bytes as u64 > self.granted.get() {
            self.granted.set(claims::held(bytes as u64));
        }
        Ok(())
    }

    pub(super) fn spend_work(&self, bytes: usize) -> Result<(), Refusal> {
        self.work.set(self.work.get().saturating_add(bytes));
        if self.work.get() > WORK_MAX {
            refuse!("ERR the steps after the first GROUPBY or SORTBY have too many rows and terms");
        }
        Ok(())
    }
}
