//! The rules for requests that wait at a shard: when they time out, and what they are told if they cannot go on.
//!
//! A request can wait in six components. Each keeps the order that it needs, but none has rules of its own:
//!
//! | component | the request waits for |
//! | --- | --- |
//! | `replica::admission` | its client's turn, and room in the shard's window |
//! | the shard's model | in Redis's: a script, a locked key, or an element to pop; in TiKV's: the timestamp of a one-phase commit |
//! | `quorate_member::Reads` | a quorum to confirm the leader (read index), or an index to be applied |
//! | `store::read_queue` | a job that reads its rows, or an earlier read of its connection |
//! | `store::follower_reads` | the leader's read index |
//! | a coordinator | a cross-shard batch |
//!
//! Each renews its requests' [deadlines](super::deadline) while its work moves. [`Timeouts`] says when a wait is over, and
//! [`Interruption::outcome`] what the request is told. A request that is not
//! in the Raft log times out a little *before* its deadline. The client's node gives up at the deadline, and could then
//! only report an unknown outcome for a write; the early answer tells it that the write was not applied (O3). A write
//! that may be in the log waits until its deadline, and is never reported as not applied (O1).
//!
//! Two kinds of waits have an ordinary end that comes sooner. A blocking command gets Redis's nil when its own timeout
//! passes, and a follower hands its reads to the leader after a few ticks.
//!
//! Codes such as O3 name rules in `docs/internals/rules.md`.

use quorate_proto::{Delay, Outcome, UnknownReason};
use quorate_storage::{ShardId, StoreId};

use super::deadline::Deadline;
use super::waiters::NewWrite;
use super::waiters::{OrderingQueueId, PendingRead, QueuedWrite, Waiter};
use crate::records::descriptor::Descriptor;
use quorate_proto::{Op, SessionWrite};

/// How early a request that is not in the log times out. Timeouts are checked once per tick, so this leaves at least one
/// tick for the answer to reach the client's node.
const MARGIN_TICKS: u64 = 2;

/// How long a read waits for other connections' writes to its keys (R8). It is longer than a commit takes between
/// continents, and short enough that reads go on while writes stall.
pub const OPTIONAL_WAIT_US: u64 = 250_000;

/// How long a write yields to blocked clients (W6). It outlasts the reservation of one client whose node is dead.
const YIELD_US_MAX: u64 = 1_000_000;

/// When a request that yields to blocked clients from `since_us` on stops doing so. It keeps half of its time for itself.
pub fn yields_until_us(since_us: u64, deadline: Deadline) -> u64 {
    since_us + YIELD_US_MAX.min(deadline.at_us().saturating_sub(since_us) / 2)
}

/// A request that waits at a leader. Nothing of it is in the log.
#[derive(Debug)]
pub enum Waiting {
    /// A read.
    Read(PendingRead),
    /// A write.
    Write(QueuedWrite),
}

/// Why a request cannot go on waiting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interruption {
    /// Its time is over. Names the shard whose silence is to blame, if there is one.
    Timeout(Option<ShardId>),
    /// Its time is over, and this has held it up.
    Delayed(Delay),
    /// The replica is not the leader any more. Names the new leader's store, if it is known.
    LostLeadership(Option<StoreId>),
    /// The shard was split. Only blocked clients are interrupted for that, because their turn would never come if their
    /// keys have moved. Other requests keep waiting, and are checked against the shard's range when they run.
    Split,
    /// The node stops without being drained.
    Shutdown,
    /// The leader cannot keep the request at the moment.
    Busy,
}

/// Whether a request can still take effect after it was answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// A read, or a write that is in no log.
    NotProposed,
    /// A write that was appended to a log, so that any leader may still commit it.
    Proposed,
}

/// The clock by which requests time out, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The monotonic clock.
    pub now_us: u64,
    /// When work that runs on another thread last made progress: now, unless the disk or a read from it hangs.
    pub running_us: u64,
    /// The length of a tick.
    pub tick_us: u64,
}

/// Renews the deadline of a request whose wait last made progress at the given time, and tells the request's node.
pub type Renew<'a> = dyn FnMut(&Waiter, &mut Deadline, u64) + 'a;

impl Interruption {
    /// The outcome of an interrupted request. The client's node tries it again after `NotLeader` and `Busy`, and after
    /// `Unknown` if it has an exactly-once session. `Late` and `Delayed` are final.
    pub fn outcome(self, progress: Progress) -> Outcome {
        match progress {
            Progress::NotProposed => match self {
                Self::Timeout(silent) => Outcome::Late { silent },
                Self::Delayed(delay) => Outcome::Delayed(delay),
                Self::LostLeadership(leader) => Outcome::NotLeader { leader },
                Self::Shutdown => Outcome::NotLeader { leader: None },
                Self::Split | Self::Busy => Outcome::Busy,
            },
            Progress::Proposed => Outcome::Unknown(match self {
                Self::Timeout(_) | Self::Delayed(_) | Self::Split | Self::Busy => UnknownReason::Timeout,
                Self::LostLeadership(_) => UnknownReason::LeaderChanged,
                Self::Shutdown => UnknownReason::ShuttingDown,
            }),
        }
    }
}

impl Timeouts {
    /// Whether a request that came at `since_us` and is not in the log has timed out. The margin takes at most a quarter
    /// of its time, so that a short timeout still lets it wait.
    pub fn has_expired(self, since_us: u64, deadline: Deadline) -> bool {
        deadline.has_passed(self.now_us + self.margin_us(since_us, deadline))
    }

    /// Whether such a request will time out within another margin.
    pub fn expires_soon(self, since_us: u64, deadline: Deadline) -> bool {
        deadline.has_passed(self.now_us + 2 * self.margin_us(since_us, deadline))
    }

    /// Whether the deadline itself has passed, which is when a proposed write times out.
    pub fn has_passed(self, deadline: Deadline) -> bool {
        deadline.has_passed(self.now_us)
    }

    fn margin_us(self, since_us: u64, deadline: Deadline) -> u64 {
        let time_us = deadline
            .at_us()
            .saturating_sub(since_us)
            .min(deadline.timeout_us());
        (MARGIN_TICKS * self.tick_us).min(time_us / 4)
    }
}

impl Waiting {
    /// The queue in which it keeps its order.
    #[must_use]
    pub fn ordering_queue(&self) -> Option<OrderingQueueId> {
        match self {
            Self::Read(read) => read.ordering_queue(),
            Self::Write(queued) => queued.write.ordering_queue(),
        }
    }

    /// Whether earlier requests of its ordering queue were in flight when it arrived.
    #[must_use]
    pub fn is_in_order(&self) -> bool {
        match self {
            Self::Read(read) => read.in_order,
            Self::Write(queued) => queued.in_order,
        }
    }

    /// Whether its time is over.
    pub fn has_expired(&self, timeouts: Timeouts) -> bool {
        match self {
            Self::Read(read) => read.has_expired(timeouts),
            Self::Write(queued) => queued.has_expired(timeouts),
        }
    }

    /// Who waits for the request, and until when.
    pub fn wait_mut(&mut self) -> (&Waiter, &mut Deadline) {
        match self {
            Self::Read(read) => (&read.waiter, &mut read.deadline),
            Self::Write(queued) => (&queued.write.waiter, &mut queued.write.deadline),
        }
    }

    /// Ends the wait. Returns who is to be told what.
    pub fn interrupt(self, cause: Interruption) -> (Waiter, Outcome) {
        let waiter = match self {
            Self::Read(read) => read.waiter.retrying(read.request),
            Self::Write(queued) => queued.write.waiter.retrying(queued.write.request),
        };
        (waiter, cause.outcome(Progress::NotProposed))
    }
}

impl PendingRead {
    /// Whether its time is over.
    pub fn has_expired(&self, timeouts: Timeouts) -> bool {
        timeouts.has_expired(self.since_us, self.deadline)
    }

    /// Whether the read should be served without the writes that it waits for (R8).
    pub fn has_waited_enough(&self, timeouts: Timeouts) -> bool {
        self.is_wait_optional
            && (timeouts.now_us >= self.since_us + OPTIONAL_WAIT_US
                || timeouts.expires_soon(self.since_us, self.deadline))
    }
}

impl QueuedWrite {
    /// A write that arrives at `shard` now, and follows no earlier request of its connection.
    #[inline]
    pub(crate) fn new(
        shard: &Descriptor,
        op: Op,
        session: Option<SessionWrite>,
        write: NewWrite,
        now_us: u64,
    ) -> Self {
        Self {
            op,
            session,
            write,
            since_us: now_us,
            yields_since_us: None,
            in_order: false,
            version: shard.epoch.version,
            is_incomplete: false,
        }
    }

    /// Whether its time is over.
    pub fn has_expired(&self, timeouts: Timeouts) -> bool {
        timeouts.has_expired(self.since_us, self.write.deadline)
    }
}
