//! What a turn of a process gives, and why a process ends by itself.

use quorate_client_core::resp::Reply;
use quorate_proto::{CommandError, PeerMessage, Published, Run};
use quorate_raft::Entry;
use quorate_resp::client::ClientSession;
use quorate_storage::disk::is_down;
use quorate_storage::engine::{BatchSeq, EngineError};
use quorate_storage::log::{LogError, LogOp};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, Notice, RequestId, StoreError};

use crate::counts::Coverage;
use crate::violation::Violation;

/// A client's connection to a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Connection(pub(super) u32);

impl Connection {
    /// A session's requests have its number in the upper half of their ids. No other requests have ids in this range.
    const NUMBERS: std::ops::Range<u32> = 1 << 27..1 << 28;

    pub(super) fn nth(count: u32) -> Self {
        Self(Self::NUMBERS.start + count)
    }

    /// The connection whose session has made a request, if one has.
    pub(super) fn of(id: RequestId) -> Option<Self> {
        let number = ClientSession::connection_of(id);
        Self::NUMBERS.contains(&number).then_some(Self(number))
    }
}

/// Why a process ended by itself.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The simulated disk died under it, as planned.
    Down,
    /// The log failed (P2).
    Log(String),
    /// The engine failed.
    Engine(String),
    /// It was told that its store was removed.
    Gone,
    /// It found itself in a state that must not be.
    Broken(String),
    /// Housekeeping of its log does not end.
    Endless(String),
    /// A check inside the process has failed.
    Violation(Violation),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        if is_down(&error.source) {
            Stop::Down
        } else {
            Stop::Log(error.to_string())
        }
    }
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Stop::Engine(error.to_string())
    }
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Engine(error) => error.into(),
            StoreError::NotAdmitted {
                reason: CommandError::StoreRemoved,
                ..
            } => Stop::Gone,
            other => Stop::Broken(other.to_string()),
        }
    }
}

/// What a turn gave, in order.
#[derive(Default)]
pub(crate) struct Turn {
    /// Its monotonic time.
    pub(crate) mono_us: u64,
    /// A tick passed.
    pub(crate) ticked: bool,
    /// It took a read under a lease.
    pub(crate) used_lease: bool,
    /// Reads that it served as a follower.
    pub(crate) follower_reads: u64,
    pub(crate) coverage: Coverage,
    pub(crate) sends: Vec<(StoreId, PeerMessage)>,
    /// For each of those, the worker on whose connection it goes out; `None` if that has ended, and the worker has not heard.
    pub(crate) senders: Vec<Option<usize>>,
    /// The outcomes of requests that came without a connection.
    pub(crate) replies: Vec<(RequestId, ClientOutcome)>,
    /// What its sessions have replied, and the connections that they have closed.
    pub(crate) received: Vec<(Connection, Reply)>,
    pub(crate) closed: Vec<Connection>,
    /// The commands of the writes that its sessions have made.
    pub(crate) runs: Vec<(Connection, Run)>,
    /// Stores whose connection it was told of, and whether that began or ended.
    pub(crate) peers: Vec<(StoreId, bool)>,
    /// The rounds of scripts that it began: the worker, and its number for the round.
    pub(crate) rounds: Vec<(usize, u64)>,
    /// The same for jobs.
    pub(crate) jobs: Vec<(usize, u64)>,
    pub(crate) published: Vec<Published>,
    pub(crate) notices: Vec<Notice>,
    /// The numbers of subscribers that it was told, whatever their topics.
    pub(crate) subscribers: Vec<u32>,
    /// What was given to the log, for the oracles.
    pub(crate) log: Vec<LogOp>,
    /// Entries that were applied.
    pub(crate) applied: Vec<(ShardId, Entry)>,
    /// By worker.
    pub(crate) make_durable: Vec<(usize, BatchSeq)>,
    /// The workers of which a log write waits for a sync, while none was under way.
    pub(crate) begin_sync: Vec<usize>,
    /// A worker with something to do rests for so long.
    pub(crate) rests_us: Option<u64>,
    /// Why the process stopped, if it did.
    pub(crate) stop: Option<Stop>,
}
