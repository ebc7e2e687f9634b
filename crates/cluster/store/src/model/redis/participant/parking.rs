//! The requests that wait for the slots of a batch, in the order in which they came.

use quorate_proto::{Op, Query};

use crate::model::verdicts::Returned;
use crate::pending::waiters::{PendingRead, QueuedWrite, Waiter};

/// Once so much is parked at a shard, further requests go back to their nodes.
const BYTES_MAX: usize = 128 << 20;
/// What a request counts besides the data that it writes.
const REQUEST_BYTES: usize = 1 << 10;

#[derive(Debug)]
pub(super) enum Parked {
    Write(QueuedWrite),
    Read(PendingRead),
}

impl Parked {
    pub(super) fn is_hold(&self) -> bool {
        matches!(
            self,
            Self::Read(PendingRead {
                query: Query::LockSlots(_),
                ..
            })
        )
    }

    /// Whether it is background work, which the leader will find again.
    pub(super) fn is_sweep(&self) -> bool {
        matches!(
            self,
            Self::Write(QueuedWrite {
                op: Op::Sweep { .. } | Op::SweepElements { .. } | Op::Convert { .. },
                ..
            })
        )
    }

    pub(super) fn deadline_us(&self) -> u64 {
        match self {
            Self::Write(queued) => queued.write.deadline_us,
            Self::Read(read) => read.deadline_us,
        }
    }

    /// For a request that cannot stay, although this replica leads.
    pub(super) fn turn_away(self) -> Returned {
        match self {
            Self::Write(queued) if !matches!(queued.write.waiter, Waiter::None) => {
                Returned::Unparked(queued.write)
            }
            request => request.send_back(),
        }
    }

    pub(super) fn send_back(self) -> Returned {
        match self {
            Self::Write(queued) => Returned::Write(queued.write),
            Self::Read(read) => Returned::Read(read),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Write(queued) => REQUEST_BYTES + queued.op.bytes(),
            Self::Read(_) => REQUEST_BYTES,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Parking {
    requests: Vec<Parked>,
    bytes: usize,
}

impl Parking {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns the request if there is no room.
    pub(super) fn park(&mut self, request: Parked) -> Option<Returned> {
        if self.bytes >= BYTES_MAX {
            return Some(request.turn_away());
        }
        self.bytes += request.bytes();
        self.requests.push(request);
        None
    }

    /// Takes out some of them, in order.
    pub(super) fn take(&mut self, which: impl Fn(&Parked) -> bool) -> Vec<Parked> {
        let taken: Vec<_> = self.requests.extract_if(.., |request| which(request)).collect();
        self.bytes -= taken.iter().map(Parked::bytes).sum::<usize>();
        taken
    }

    pub(super) fn take_all(&mut self) -> Vec<Parked> {
        std::mem::take(self).requests
    }
}
