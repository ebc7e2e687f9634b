//! The effects of a turn (one iteration of a simulated process's event loop), and the reasons for which a process
//! stops by itself. A turn only records what it does. The simulator then shows that to its checkers, and carries it
//! out. A *session* is the server's code for one client connection.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_client_core::resp::Reply;
use quorate_proto::{CommandError, Commands, PeerMessage, Published, Run};
use quorate_raft::{Entry, Payload};
use quorate_redis_shard::Notice;
use quorate_resp::ClientSession;
use quorate_storage::disk::is_down;
use quorate_storage::engine::{BatchSeq, EngineError};
use quorate_storage::log::{LogError, LogOp};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, RequestId, StoreError};

use crate::counts::Coverage;
use crate::violation::Violation;

/// A client's connection to a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Connection(pub(super) u32);

impl Connection {
    /// The range of connection numbers. A session puts its number in the upper half of its request ids, and no other
    /// requests have such ids.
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
    /// An injected crash happened inside a disk operation.
    Down,
    /// The log failed (P2).
    Log(String),
    /// The engine failed.
    Engine(String),
    /// The process learned that its store was removed.
    Gone,
    /// The process refused to start, because neither its engine nor its log has a complete list of its replicas (P10).
    ReplicasForgotten,
    /// The process reached an invalid state.
    Broken(String),
    /// Log housekeeping does not terminate.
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
            StoreError::ReplicasForgotten => Stop::ReplicasForgotten,
            other => Stop::Broken(other.to_string()),
        }
    }
}

/// The effects of a turn, in order.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    /// The node's monotonic time.
    pub(crate) mono_us: u64,
    /// Whether the turn included a tick.
    pub(crate) ticked: bool,
    /// Whether a read was served under a lease.
    pub(crate) used_lease: bool,
    /// How many transactions have left a batch because of a conflict.
    pub(crate) batch_conflicts: u64,
    /// The number of follower reads served.
    pub(crate) follower_reads: u64,
    pub(crate) coverage: Coverage,
    pub(crate) sends: Vec<(StoreId, PeerMessage)>,
    /// For each of `sends`, the sending worker. `None` if that worker's connection has closed without it knowing.
    pub(crate) senders: Vec<Option<usize>>,
    /// The outcomes of requests that came without a connection.
    pub(crate) replies: Vec<(RequestId, ClientOutcome)>,
    /// The sessions' replies.
    pub(crate) received: Vec<(Connection, Reply)>,
    /// The output for clients that decode it themselves.
    pub(crate) output: Vec<(Connection, Vec<u8>)>,
    /// The length of the replies in `received`.
    pub(crate) reply_bytes: u64,
    pub(crate) closed: Vec<Connection>,
    /// The commands of the writes that sessions submitted.
    pub(crate) runs: Vec<(Connection, Run)>,
    /// The *gathered pipelines* (several commands in one request) that sessions submitted, with the tags that identify
    /// them in the logs.
    pub(crate) pipelines: Vec<(Connection, Bytes, Run)>,
    /// The peers that connected (`true`) or disconnected (`false`).
    pub(crate) peers: Vec<(StoreId, bool)>,
    /// The rounds (batches) of Lua scripts that were started, as worker and round number.
    pub(crate) rounds: Vec<(usize, u64)>,
    /// The background jobs that were started, as worker and job number.
    pub(crate) jobs: Vec<(usize, u64)>,
    pub(crate) published: Vec<Published>,
    pub(crate) notices: Vec<Notice>,
    /// The subscriber counts that the process was given, for any topic but [`QUIET_CHANNEL`].
    pub(crate) subscribers: Vec<u32>,
    /// The last request to confirm that these subscriptions are in effect.
    pub(crate) confirm: Option<RequestId>,
    /// What peers have reported about their subscribers.
    pub(crate) peers_subscribers: Vec<(StoreId, quorate_proto::PubSubMessage)>,
    /// The operations sent to the log, for the oracles.
    pub(crate) log: Vec<LogOp>,
    /// Entries that were applied.
    pub(crate) applied: Vec<(ShardId, Entry)>,
    /// The workers' requests to make the engine durable.
    pub(crate) make_durable: Vec<(usize, BatchSeq)>,
    /// The workers that need a log sync and had none in progress.
    pub(crate) begin_sync: Vec<usize>,
    /// The time until a descheduled worker with pending work runs again, or until a store's alarm.
    pub(crate) resume_us: Option<u64>,
    /// If the run simulates processor time: the one worker that ran, and the microseconds for which that keeps it
    /// busy.
    pub(crate) busy: Option<(usize, u64)>,
    /// Why the process stopped, if it did.
    pub(crate) stop: Option<Stop>,
}

impl Turn {
    /// How many of the applied entries have several writes.
    pub(super) fn shared_entries(&self) -> u64 {
        let is_shared = |entry: &Entry| matches!(&entry.payload, Payload::Normal(data) if Commands::decode(data).nth(1).is_some());
        self.applied.iter().filter(|(_, entry)| is_shared(entry)).count() as u64
    }
}

/// A channel on which nothing is published. Its subscriber makes a node listen while it wants none of the messages.
pub(crate) const QUIET_CHANNEL: &str = "quiet";
