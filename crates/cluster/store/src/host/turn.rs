//! The work that is collected during one event-loop iteration (a "turn") and done at its end: replicas to process, and
//! log records to write.
//!
//! Codes such as R1 name rules in `docs/internals/rules.md`.

use quorate_member::{LogToken, Rounds};
use quorate_storage::log::LogOp;

pub(crate) struct Turn {
    rounds: Rounds,
    /// Log operations that go with the next write.
    log_ops: Vec<LogOp>,
    /// The newest write of the log.
    last_token: LogToken,
    /// The indexes of the replicas that have work for the next turn.
    dirty: Vec<usize>,
}

impl Turn {
    pub(super) fn new(process: u64) -> Self {
        Self {
            rounds: Rounds::new(process),
            log_ops: Vec::new(),
            last_token: LogToken(0),
            dirty: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.dirty.is_empty() || !self.log_ops.is_empty()
    }

    pub(super) fn has_log_ops(&self) -> bool {
        !self.log_ops.is_empty()
    }

    /// Numbers the rounds that confirm reads (R1).
    pub(crate) fn rounds(&mut self) -> &mut Rounds {
        &mut self.rounds
    }

    /// Adds records to the next write of the log.
    pub(crate) fn log(&mut self, records: impl IntoIterator<Item = LogOp>) {
        self.log_ops.extend(records);
    }

    #[inline]
    pub(crate) fn take_log_ops(&mut self) -> Vec<LogOp> {
        std::mem::take(&mut self.log_ops)
    }

    pub(crate) fn last_token(&self) -> LogToken {
        self.last_token
    }

    pub(super) fn log_given(&mut self, token: LogToken) {
        self.last_token = token;
    }

    /// Whether the log has got this write, or is about to get one.
    pub(super) fn is_under_way(&self, token: LogToken) -> bool {
        token <= self.last_token || !self.log_ops.is_empty()
    }

    /// Schedules the replica with this index.
    #[inline]
    pub(crate) fn list(&mut self, replica_index: usize) {
        self.dirty.push(replica_index);
    }

    /// Replaces the list, because the replicas' indexes have changed.
    pub(crate) fn list_anew(&mut self, places: impl Iterator<Item = usize>) {
        self.dirty = places.collect();
    }

    #[inline]
    pub(crate) fn take_list(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.dirty)
    }

    /// Takes back a processed list, to reuse its allocation.
    #[inline]
    pub(crate) fn reuse_list(&mut self, mut list: Vec<usize>) {
        if self.dirty.is_empty() {
            list.clear();
            self.dirty = list;
        }
    }
}
