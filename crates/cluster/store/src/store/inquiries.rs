//! The questions about prepared batches that are under way. `prepared` asks them.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_proto::BatchId;

use crate::api::RequestId;

/// Their request ids, which are used in turn.
pub(super) const IDS: Range<u64> = u64::MAX - (1 << 31) + (1 << 20)..u64::MAX - (1 << 31) + (2 << 20);

/// One question serves all shards of the worker that have prepared the batch.
#[derive(Default)]
pub(super) struct Inquiries {
    count: u64,
    asked: BTreeMap<RequestId, BatchId>,
}

impl Inquiries {
    /// The id for a question, unless one about this batch is under way.
    pub(super) fn begin(&mut self, batch: BatchId) -> Option<RequestId> {
        if self.asked.values().any(|asked| *asked == batch) {
            return None;
        }
        self.count += 1;
        let id = RequestId(IDS.start + self.count % (IDS.end - IDS.start));
        self.asked.insert(id, batch);
        Some(id)
    }

    pub(super) fn end(&mut self, id: RequestId) -> Option<BatchId> {
        self.asked.remove(&id)
    }
}
