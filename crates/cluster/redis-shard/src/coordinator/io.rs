//! The inputs and outputs of a coordinator, which runs cross-shard transactions in batches with two-phase commit.
//!
//! The coordinator does no I/O itself. At each step it reads an `Environment`, and fills an `Output` with answers, requests
//! to shards and log entries, which `worker::coordinating` carries out. The `Outbox` also remembers why each request was
//! sent.
//!
//! Codes such as E12 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_common::txn::Budget;
use quorate_model_redis::KeyCounts;
use quorate_proto::{BatchId, Finish, ForwardBody, Op, Outcome};
use quorate_raft::Index;
use quorate_request::Address;
use quorate_storage::ShardId;
use quorate_store::redis_hooks::{Cost, Timeouts, Waiter};
use quorate_store::{ClientRequest, RequestId, Target, Times};

use super::pass::Pass;
use crate::pubsub::PubSub;
use crate::requester::Requester;

/// The timeout of a request that no batch waits for.
pub(super) const BACKGROUND: Timeout = Timeout {
    ms: 1_000,
    is_renewed: false,
};

/// How long a coordinator waits for a shard.
#[derive(Clone, Copy)]
pub(super) struct Timeout {
    pub(super) ms: u32,
    /// Whether the timeout restarts whenever the shard makes progress (O5).
    pub(super) is_renewed: bool,
}

/// What the coordinator needs to know about its store and replica during a step.
pub(crate) struct Environment<'a> {
    /// The coordinator's shard.
    pub(crate) shard: ShardId,
    /// Whether it is the first coordinator, which takes the transactions that have met a conflict.
    pub(crate) is_first: bool,
    pub(crate) times: Times,
    pub(crate) timeouts: Timeouts,
    /// The election timeout.
    pub(crate) election_us: u64,
    /// While the node is short of memory, the most that any batch of this worker has fetched. Otherwise 0.
    pub(crate) largest_batch_bytes: u64,
    pub(crate) cluster_version: u16,
    /// The memory and work that a transaction may use.
    pub(crate) budget: Budget,
    pub(crate) pubsub: &'a PubSub,
    /// Whether the replica has applied its whole log, which ends with an entry of its own, and the pub/sub messages in it
    /// have their *receipts*: acknowledgements from the nodes with subscribers (E12).
    pub(crate) has_applied_all: bool,
    pub(crate) applied: Index,
    /// The last index that the replica has given to an entry.
    pub(crate) log_end: Index,
    /// Whether the messages of all applied entries have their receipts.
    pub(crate) has_receipts: bool,
    /// Whether the replica is transferring its leadership.
    pub(crate) is_handing_over: bool,
    /// The shard of a slot, as far as the store knows.
    pub(crate) shard_of: &'a dyn Fn(u16) -> ShardId,
    /// `None` unless the shard is known to have no leader. Otherwise, whether a request that arrived at the given time
    /// has waited long enough to be refused.
    pub(crate) outage: &'a dyn Fn(ShardId, u64) -> Option<bool>,
    /// When a member of a shard without a leader was last seen to get ready for its election, or 0.
    pub(crate) election_progress_us: &'a dyn Fn(ShardId) -> u64,
}

/// What the store is to do.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) answers: Vec<(Waiter, Outcome)>,
    pub(crate) requests: Vec<ClientRequest>,
    /// Entries to propose in this iteration of the event loop, or never (C7).
    pub(crate) proposals: Vec<(ShardId, Op)>,
    /// Executions of a batch's transactions, to run on a script thread.
    pub(crate) passes: Vec<Pass>,
    /// For the metrics: batches that were committed and aborted, transactions in the committed ones, and transactions that
    /// left a batch for a refused lock.
    pub(crate) committed: u64,
    pub(crate) aborted: u64,
    pub(crate) transactions: u64,
    pub(crate) conflicts: u64,
    pub(crate) key_counts: KeyCounts,
    /// The estimated cost of each committed transaction, and its work in rows.
    pub(crate) costs: Vec<(Cost, u64)>,
}

/// Why a request was sent to a shard, which determines how its response is handled.
pub(super) enum Purpose {
    /// Holds the slots to lock entirely. `None` means the whole shard.
    LockSlots(BatchId, Option<Vec<u16>>),
    /// Prepare or Release.
    Vote(BatchId),
    /// The Finish of a committed batch.
    Commit(BatchId),
    /// A coordinator (the first shard) checks whether an unresponsive shard (the second) is back.
    Probe(ShardId, ShardId),
    /// The response is ignored, as for the renewal of a lock or an abort.
    Notice,
}

impl Purpose {
    pub(super) fn batch(&self) -> Option<BatchId> {
        match self {
            Self::LockSlots(batch, _) | Self::Vote(batch) | Self::Commit(batch) => Some(*batch),
            Self::Probe(..) | Self::Notice => None,
        }
    }

    /// The shard of the coordinator that waits for the response.
    pub(super) fn coordinator(&self) -> Option<ShardId> {
        match self {
            Self::Probe(coordinator, _) => Some(*coordinator),
            _ => self.batch().map(|batch| batch.coordinator),
        }
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) output: Output,
    /// The requests in flight, each with the slot by which it was routed.
    pub(super) asked: BTreeMap<RequestId, (u16, Purpose)>,
    /// How many requests were made. It numbers them.
    sent: u64,
    /// The number of the last batch. It is kept here because a coordinator's state may be reset within a term, and numbers
    /// must not repeat.
    pub(super) batches: u64,
}

impl Outbox {
    pub(super) fn ask(&mut self, slot: u16, body: ForwardBody, timeout: Timeout, purpose: Purpose) {
        self.sent += 1;
        let id = Requester::Coordinator.id(self.sent);
        self.asked.insert(id, (slot, purpose));
        // Each request has its own stream. In a shared ordering queue, a Finish would wait for the LockSlots that it
        // must end.
        let mut request = ClientRequest::own(id, Target::Slot(slot), body, timeout.ms);
        request.limit_ms.take_if(|_| timeout.is_renewed);
        self.output.requests.push(request);
    }

    pub(super) fn commit(&mut self, batch: BatchId, slot: u16) {
        self.finish(batch, slot, Purpose::Commit(batch));
    }

    /// Tells a shard of an abort. The message may be lost: a lock then times out, and a prepared shard asks for the
    /// decision.
    pub(super) fn abort(&mut self, batch: BatchId, slot: u16) {
        self.finish(batch, slot, Purpose::Notice);
    }

    fn finish(&mut self, batch: BatchId, slot: u16, purpose: Purpose) {
        let (at, commits) = (Address::from_slot(slot), matches!(purpose, Purpose::Commit(_)));
        let op = Op::Finish(Box::new(Finish { at, batch, commits }));
        self.ask(slot, ForwardBody::Write(op), BACKGROUND, purpose);
    }
}
