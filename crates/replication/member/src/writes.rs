//! Group commit: collects the log writes of one event-loop iteration (a "turn"). All members of a host share one write
//! and one sync; large appends get separate writes.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_raft::{HardState, Index, ReplicaId, Term};
use quorate_storage::ShardId;
use quorate_storage::log::{LogBatch, LogOp};

/// The number of a log write, counted from 1 in each process. Numbers may be skipped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogToken(pub u64);

/// A log write with its number.
pub type LogWrite = (LogToken, LogBatch);

/// The log writes of one turn.
///
/// Members share one write, and so one sync. A member with a large append gets a separate write, and so does all that
/// it stores until that one is durable. The log may write the others' first, as long as each member's writes keep their
/// order.
#[derive(Debug)]
pub struct LogWrites {
    token: LogToken,
    shared: LogBatch,
    /// The separate writes. The one at position `i` has the token `token + 1 + i`.
    separate: Vec<(ShardId, LogBatch)>,
}

impl LogWrites {
    /// Starts the writes that follow `last`.
    #[must_use]
    pub fn after(last: LogToken) -> Self {
        Self {
            token: LogToken(last.0 + 1),
            shared: LogBatch::default(),
            separate: Vec::new(),
        }
    }

    /// The token of the shared write.
    #[must_use]
    pub fn token(&self) -> LogToken {
        self.token
    }

    /// Adds an operation to the shared write. For one about a member, use [`crate::Member::store`].
    pub fn store(&mut self, op: LogOp) {
        self.shared.ops.push(op);
        self.shared.sync = true;
    }

    /// Whether nothing was added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shared.ops.is_empty() && self.separate.is_empty()
    }

    /// The shared write and the separate ones, without empty ones. They must be written in this order, except that a
    /// write may overtake others that have no shard in common with it.
    #[must_use]
    pub fn finish(self) -> (Option<LogWrite>, Vec<LogWrite>) {
        let is_used = |(_, batch): &LogWrite| !batch.ops.is_empty();
        let separate = self.separate.into_iter().map(|(_, batch)| batch);
        let tokens = (self.token.0 + 1..).map(LogToken);
        (
            Some((self.token, self.shared)).filter(is_used),
            tokens.zip(separate).filter(is_used).collect(),
        )
    }

    pub(crate) fn shared(&mut self) -> (LogToken, &mut LogBatch) {
        (self.token, &mut self.shared)
    }

    /// The separate write of one member.
    pub(crate) fn separate(&mut self, shard: ShardId) -> (LogToken, &mut LogBatch) {
        let known = self.separate.iter().position(|(of, _)| *of == shard);
        let at = known.unwrap_or_else(|| {
            self.separate.push((shard, LogBatch::default()));
            self.separate.len() - 1
        });
        (LogToken(self.token.0 + 1 + at as u64), &mut self.separate[at].1)
    }
}

/// The first records in the log of a member that begins after a position: a new member (P4), one whose snapshot was
/// only half installed (P5), or one whose log was damaged (P3).
#[must_use]
pub fn first_records(
    shard: ShardId,
    replica: ReplicaId,
    (index, term): (Index, Term),
    state: HardState,
) -> [LogOp; 2] {
    let state = LogOp::HardState {
        shard,
        replica,
        state,
    };
    [LogOp::Reset { shard, index, term }, state]
}
