//! Queues of work that one component of the store leaves for another, which it cannot borrow at that moment.
//! `Store::run_queues` drains them before the current call returns.

use std::collections::VecDeque;

use quorate_proto::{
    ControlCommand, FirstRegion, OnDemand, Order, Outcome, Recovery, ShardInfo, UnsplittableSet,
};
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientOutcome, RequestId};
use crate::pending::routed::{OrderingQueueKey, Routed, Ticket};
use crate::pending::waiters::{FollowerRead, Waiter};

#[derive(Default)]
pub(crate) struct PendingActions {
    request_events: VecDeque<RequestEvent>,
    /// Outcomes of the store's own requests to the controller.
    own_replies: Vec<(RequestId, ClientOutcome)>,
    /// Commands to send to the controller.
    controller_commands: Vec<(ControlCommand, Purpose)>,
    instructions: Vec<Instruction>,
    /// Shards that got their state from a split. Snapshots that are being received for them are no longer needed.
    obsolete_snapshots: Vec<ShardId>,
    /// Shards whose replica is to be removed, with the report that says so. Removal happens between turns (event-loop
    /// iteration), because it changes the indexes of other replicas.
    to_remove: Vec<(ShardId, ShardInfo)>,
}

/// An event about a request of this node's clients, for `Requests` to handle.
#[derive(Debug)]
pub(crate) enum RequestEvent {
    /// A replica of this worker is to serve a read, although it may not lead.
    ForFollower(Box<FollowerRead>),
    /// An attempt at the request has ended.
    AttemptEnded(Waiter, Outcome),
    /// What the request waits for has made progress at this time.
    Progressed(Ticket, u64),
    /// The request was not proposed, and can be tried again.
    NotProposed(Box<Routed>),
    /// The slot of a queue's requests belongs to another shard by now. Store `by` has reported these shards.
    Moved {
        queue: OrderingQueueKey,
        reported: Vec<ShardInfo>,
        by: StoreId,
    },
}

/// Why the store has sent a command to the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// The driver (the server or the simulator) asked for it, and gets the answer.
    Driver(RequestId),
    /// The driver changes the users.
    Users(RequestId),
    /// A split of this shard needs ids for the new shard and its replicas.
    Split(ShardId),
    /// So does a merge of this shard with its right neighbor.
    Merge(ShardId),
    /// A key space is wanted here.
    KeySpace(OnDemand),
    /// This store registers.
    Registration,
    /// This store leads the controller, and puts into the log what heartbeats have reported.
    Record,
}

/// An instruction of the controller's leader to this store.
#[derive(Debug)]
pub(crate) enum Instruction {
    Order(Order),
    Recover(Box<Recovery>, UnsplittableSet),
    FirstRegion(Box<FirstRegion>),
}

impl PendingActions {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        let Self {
            request_events,
            own_replies,
            controller_commands,
            instructions,
            obsolete_snapshots,
            to_remove,
        } = self;
        request_events.is_empty()
            && own_replies.is_empty()
            && controller_commands.is_empty()
            && instructions.is_empty()
            && obsolete_snapshots.is_empty()
            && to_remove.is_empty()
    }

    #[inline]
    pub(crate) fn tell_requests(&mut self, event: RequestEvent) {
        self.request_events.push_back(event);
    }

    #[inline]
    pub(crate) fn next_request_event(&mut self) -> Option<RequestEvent> {
        self.request_events.pop_front()
    }

    pub(crate) fn forget_snapshot(&mut self, shard: ShardId) {
        self.obsolete_snapshots.push(shard);
    }

    #[inline]
    pub(crate) fn next_obsolete_snapshot(&mut self) -> Option<ShardId> {
        self.obsolete_snapshots.pop()
    }

    pub(crate) fn own_reply(&mut self, id: RequestId, outcome: ClientOutcome) {
        self.own_replies.push((id, outcome));
    }

    #[inline]
    pub(crate) fn take_own_replies(&mut self) -> Option<Vec<(RequestId, ClientOutcome)>> {
        take_any(&mut self.own_replies)
    }

    pub(crate) fn ask_controller(&mut self, command: ControlCommand, purpose: Purpose) {
        self.controller_commands.push((command, purpose));
    }

    #[inline]
    pub(crate) fn take_controller_commands(&mut self) -> Option<Vec<(ControlCommand, Purpose)>> {
        take_any(&mut self.controller_commands)
    }

    pub(crate) fn instruct(&mut self, instruction: Instruction) {
        self.instructions.push(instruction);
    }

    #[inline]
    pub(crate) fn take_instructions(&mut self) -> Option<Vec<Instruction>> {
        take_any(&mut self.instructions)
    }

    pub(crate) fn remove_replica(&mut self, shard: ShardId, info: ShardInfo) {
        self.to_remove.push((shard, info));
    }

    #[inline]
    pub(crate) fn take_to_remove(&mut self) -> Option<Vec<(ShardId, ShardInfo)>> {
        take_any(&mut self.to_remove)
    }

    pub(super) fn free_buffers(&mut self) {
        self.request_events.shrink_to_fit();
    }
}

#[inline]
fn take_any<T>(queue: &mut Vec<T>) -> Option<Vec<T>> {
    (!queue.is_empty()).then(|| std::mem::take(queue))
}
