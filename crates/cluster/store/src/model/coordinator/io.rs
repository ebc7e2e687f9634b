//! What the coordinator knows of its store, and what it wants the store to do.

use std::collections::BTreeMap;

use quorate_model_redis::KeyCounts;
use quorate_proto::{BatchId, Finish, ForwardBody, Op, Outcome};
use quorate_request::Address;
use quorate_storage::ShardId;

use super::pass::Pass;
use crate::api::{ClientRequest, ReadFrom, RequestId, Requester, RouteMode, Target};
use crate::model::redis::pubsub::PubSub;
use crate::pending::waiters::Waiter;
use crate::pending::waiting::Timeouts;
use crate::time::Times;

/// The time for a request that no batch waits for.
pub(super) const BACKGROUND_MS: u32 = 1_000;

/// The store of the replica that leads.
pub(crate) struct Surroundings<'a> {
    pub(crate) times: Times,
    pub(crate) timeouts: Timeouts,
    pub(crate) election_us: u64,
    pub(crate) cluster_version: u16,
    pub(crate) pubsub: &'a PubSub,
    /// Whether the replica has applied its whole log, which ends with an entry of its own, and the messages in it have their
    /// receipts (E12).
    pub(crate) has_applied_all: bool,
    pub(crate) is_handing_over: bool,
    /// The shard of a slot, as far as the store knows.
    pub(crate) shard_of: &'a dyn Fn(u16) -> ShardId,
    /// For a shard that is known to have no leader: whether a request that came at this time has waited long enough.
    pub(crate) outage: &'a dyn Fn(ShardId, u64) -> Option<bool>,
}

/// What the store is to do.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) answers: Vec<(Waiter, Outcome)>,
    pub(crate) requests: Vec<ClientRequest>,
    /// To be proposed in this turn, or never (C7).
    pub(crate) proposals: Vec<Op>,
    pub(crate) passes: Vec<Pass>,
    pub(crate) committed: u64,
    pub(crate) aborted: u64,
    pub(crate) transactions: u64,
    pub(crate) key_counts: KeyCounts,
}

/// Why a shard was asked.
pub(super) enum Purpose {
    /// With the slots, unless it is for all.
    LockSlots(BatchId, Option<Vec<u16>>),
    /// Prepare or Release.
    Vote(BatchId),
    Commit(BatchId),
    /// To find out whether a silent shard is back.
    Probe(ShardId),
    /// The answer does not matter.
    Notice,
}

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) output: Output,
    /// The requests under way, each with the slot that it was routed by.
    pub(super) asked: BTreeMap<RequestId, (u16, Purpose)>,
    sent: u64,
}

impl Outbox {
    pub(super) fn ask(&mut self, slot: u16, body: ForwardBody, timeout_ms: u32, purpose: Purpose) {
        self.sent += 1;
        let id = Requester::Coordinator.id(self.sent);
        self.asked.insert(id, (slot, purpose));
        self.output.requests.push(ClientRequest {
            id,
            // In one ordering queue a Finish would wait for the LockSlots that it is to end.
            stream: id.0,
            target: Target::Slot(slot),
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms,
        });
    }

    pub(super) fn commit(&mut self, batch: BatchId, slot: u16) {
        self.finish(batch, slot, Purpose::Commit(batch));
    }

    /// If this is lost, a hold times out, and a prepared shard asks.
    pub(super) fn abort(&mut self, batch: BatchId, slot: u16) {
        self.finish(batch, slot, Purpose::Notice);
    }

    fn finish(&mut self, batch: BatchId, slot: u16, purpose: Purpose) {
        let (at, commits) = (Address::from_slot(slot), matches!(purpose, Purpose::Commit(_)));
        let op = Op::Finish(Box::new(Finish { at, batch, commits }));
        self.ask(slot, ForwardBody::Write(op), BACKGROUND_MS, purpose);
    }
}
