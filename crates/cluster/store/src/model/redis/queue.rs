//! What a leader holds back while scripts run, or wait for their turn (rules X).
//!
//! A script must see the state behind all entries before its own. So nothing is proposed between the moment at which its
//! view is taken and its entry. A transaction with a watch waits here too, until it can be judged (V2).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use quorate_raft::{Index, Term};

use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::time::Times;

/// A round that the driver runs.
#[derive(Debug)]
pub(crate) struct Running {
    pub(super) number: u64,
    /// The end of the log when its view was taken.
    pub(super) behind: (Term, Index),
    pub(super) began: Times,
    pub(super) is_killed: Arc<AtomicBool>,
    pub(super) writes: Vec<QueuedWrite>,
    /// For each write, the verdicts on its watches with which the round runs it. The write keeps its marks, since it may
    /// have to run again.
    pub(super) verdicts: Vec<Vec<(Bytes, u128)>>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(super) running: Option<Running>,
    /// Those that follow the writes of the round, in order.
    pub(super) writes: VecDeque<QueuedWrite>,
    /// Reads, each with the number of writes that must have left the queue before it. No later write of a read's connection
    /// is under way, so it holds up none.
    pub(super) reads: VecDeque<(u64, PendingRead)>,
    /// How many writes have ever come.
    pub(super) came: u64,
}

impl Queue {
    /// Whether a write must go behind others.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.writes.is_empty() || self.running.is_some()
    }

    /// Whether a read must go behind others, if it must not overtake.
    #[inline]
    pub(crate) fn holds_any(&self) -> bool {
        self.is_busy() || !self.reads.is_empty()
    }

    pub(crate) fn hold_write(&mut self, write: QueuedWrite) {
        self.writes.push_back(write);
        self.came += 1;
    }

    pub(crate) fn hold_read(&mut self, read: PendingRead) {
        self.reads.push_back((self.came, read));
    }

    /// Takes out the next read, if all writes before it have left.
    pub(crate) fn next_read(&mut self) -> Option<PendingRead> {
        let held = self.writes.len() + self.running.as_ref().map_or(0, |round| round.writes.len());
        if self.reads.front()?.0 > self.came - held as u64 {
            return None;
        }
        self.reads.pop_front().map(|(_, read)| read)
    }
}
