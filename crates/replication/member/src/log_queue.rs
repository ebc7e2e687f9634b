//! Orders log writes so that a large one does not block the others (head-of-line blocking).
//!
//! One very large batch at a time is written in steps. Between two steps the host writes, syncs and reports the batches
//! that came meanwhile, so that one large value does not hold up the commits of all other shards. A batch must wait,
//! however, if an earlier one that still waits has a shard in common with it, because the operations of each shard are
//! written in order.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeSet, VecDeque};

use quorate_raft::{Entry, Payload};
use quorate_storage::ShardId;
use quorate_storage::disk::Disk;
use quorate_storage::log::{LogBatch, LogError, LogOp, RaftLog};

use crate::writes::{LogToken, LogWrite};

/// Batches from this size on are written in steps. Smaller ones take a reasonable disk some 10 ms at most.
const STEPS_BYTES_MIN: u64 = 4 << 20;

/// What a sync of the log makes durable.
#[derive(PartialEq, Eq, Debug)]
pub enum Durable {
    /// Every batch up to this one.
    UpTo(LogToken),
    /// This batch, which has overtaken an older one, and all earlier ones of these shards.
    Ahead(LogToken, Vec<ShardId>),
}

/// Writes batches to a log, and tells what a sync then makes durable. The host syncs.
#[derive(Debug)]
pub struct LogQueue {
    steps_bytes_min: u64,
    /// The batch that is written in steps.
    large: Option<LogWrite>,
    /// Batches that came later and must wait for it.
    waiting: VecDeque<LogWrite>,
    /// The newest batch that came, and the newest one up to which everything was reported.
    newest: LogToken,
    reported: LogToken,
    /// Batches that overtook an older one and are not reported yet, with their shards.
    ahead: Vec<(LogToken, Vec<ShardId>)>,
}

impl Default for LogQueue {
    fn default() -> Self {
        Self::with_steps_from(STEPS_BYTES_MIN)
    }
}

impl LogQueue {
    /// A queue that writes batches of at least `bytes` in steps. The simulator lowers that size.
    #[must_use]
    pub fn with_steps_from(bytes: u64) -> Self {
        Self {
            steps_bytes_min: bytes,
            large: None,
            waiting: VecDeque::new(),
            newest: LogToken(0),
            reported: LogToken(0),
            ahead: Vec::new(),
        }
    }

    /// Whether a large batch is being written, so that [`LogQueue::step`] must be called.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.large.is_some()
    }

    /// Writes a batch, unless it is large or must wait. Returns whether it needs a sync now.
    ///
    /// # Errors
    ///
    /// If the log fails, the node must stop (P2).
    pub fn write<D: Disk>(
        &mut self,
        log: &mut RaftLog<D>,
        (token, batch): LogWrite,
    ) -> Result<bool, LogError> {
        self.newest = self.newest.max(token);
        let is_large = batch_bytes(&batch) >= self.steps_bytes_min;
        if self.large.is_none() {
            if is_large {
                self.large = Some((token, batch));
                return Ok(false);
            }
            log.write(&batch)?;
            return Ok(batch.sync);
        }
        let shards = shards_of(&batch);
        let behind = |(_, other): &LogWrite| !shards.is_disjoint(&shards_of(other));
        let waits = is_large || self.large.iter().chain(&self.waiting).any(behind);
        if waits || !log.write_before(&batch)? {
            self.waiting.push_back((token, batch));
            return Ok(false);
        }
        self.ahead.push((token, shards.into_iter().collect()));
        Ok(batch.sync)
    }

    /// Writes the next step of the large batch. After the last step it writes the batches that waited, and returns true:
    /// then a sync is needed.
    ///
    /// # Errors
    ///
    /// As [`LogQueue::write`].
    pub fn step<D: Disk>(&mut self, log: &mut RaftLog<D>) -> Result<bool, LogError> {
        let Some((_, batch)) = &self.large else {
            return Ok(false);
        };
        if !log.write_in_steps(batch)? {
            return Ok(false);
        }
        self.large = None;
        for write in std::mem::take(&mut self.waiting) {
            self.write(log, write)?;
        }
        Ok(true)
    }

    /// What was written since the last call. It may be reported once the log is synced.
    pub fn take_written(&mut self) -> Vec<Durable> {
        // Batches come in the order of their tokens.
        let left = self.large.iter().chain(&self.waiting);
        let first_left = left.map(|(token, _)| token.0).min();
        let up_to = first_left.map_or(self.newest, |token| LogToken(token - 1));
        let mut written = Vec::new();
        if up_to > self.reported {
            self.reported = up_to;
            written.push(Durable::UpTo(up_to));
        }
        let ahead = self.ahead.drain(..).filter(|(token, _)| *token > up_to);
        written.extend(ahead.map(|(token, shards)| Durable::Ahead(token, shards)));
        written
    }
}

fn shards_of(batch: &LogBatch) -> BTreeSet<ShardId> {
    batch.ops.iter().map(LogOp::shard).collect()
}

/// Bytes that a batch's operations take in the log, approximately.
#[must_use]
pub fn batch_bytes(batch: &LogBatch) -> u64 {
    let entry = |entry: &Entry| match &entry.payload {
        Payload::Normal(data) => 13 + data.len(),
        Payload::ConfChange(change) => 19 + change.changes.len() * 9 + change.context.len(),
    };
    let ops = batch.ops.iter().map(|op| match op {
        LogOp::Append { entries, .. } => 24 + entries.iter().map(entry).sum::<usize>(),
        LogOp::HardState { .. } => 40,
        LogOp::Compact { .. } | LogOp::Reset { .. } => 24,
        LogOp::Tombstone { .. } => 16,
    });
    ops.sum::<usize>() as u64
}
