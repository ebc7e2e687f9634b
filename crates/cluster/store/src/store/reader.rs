//! A read that the store has begun to serve, and the ways by which its answer goes back to its client.
//!
//! `read_queue` keeps a `Reader` for each read that it cannot answer at once, and through it renews the
//! read's deadline, answers it or fails it. The client may be on this *worker* (one of a node's threads), on
//! another worker, or on another node. An *ordering queue* has the requests of one connection that must keep
//! their order; a read that cannot be answered here returns to that queue for a retry.

use quorate_proto::Outcome;
use quorate_raft::Term;
use quorate_storage::{ShardId, StoreId};

use super::read_context::ReadContext;
use super::read_turns::{Owner, Tenant};
use crate::api::{ClientOutcome, Refusal, RequestId};
use crate::model::rsm::CONTROLLER;
use crate::pending::deadline::Deadline;
use crate::pending::waiters::{FollowerRead, PendingRead, ReadGroup, Waiter};
use crate::pending::waiting::{Interruption, Progress, Timeouts, Waiting};
use crate::replica::Replica;
use crate::workers::notes::Note;

/// A read, and the way by which its answer goes back.
pub(super) enum Reader {
    Leader(PendingRead, Leadership),
    Follower {
        read: FollowerRead,
        since_us: u64,
    },
    /// A request that this node answers without a shard, such as the next page of a backup.
    Unrouted {
        sender: Sender,
        since_us: u64,
        deadline: Deadline,
    },
}

/// Who has sent a [`Reader::Unrouted`].
pub(super) enum Sender {
    Client(RequestId),
    Peer(Waiter),
}

/// How a read is known to the worker that has its client.
#[derive(Clone, Copy)]
pub(super) enum Caller {
    /// This worker has the client, and the driver (the server or the simulator) has given the read this id.
    Client(RequestId),
    /// A worker of the named store, which may be this store, has forwarded the read under this id.
    Forward(StoreId, u64),
}

/// The leadership under which a read was confirmed. An election or a split ends it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Leadership {
    shard: ShardId,
    term: Term,
    version: u64,
}

impl Leadership {
    pub(super) fn of(replica: &Replica) -> Self {
        Self {
            shard: replica.descriptor().shard,
            term: replica.raft.term(),
            version: replica.descriptor().epoch.version,
        }
    }
}

impl Reader {
    /// The group within which answers keep their order.
    pub(super) fn group(&self) -> ReadGroup {
        match self {
            Self::Leader(read, _) => read
                .ordering_queue()
                .map_or(ReadGroup::None, ReadGroup::OrderingQueue),
            Self::Follower { read, .. } => ReadGroup::Following(read.worker, read.ordering_queue),
            Self::Unrouted { .. } => ReadGroup::None,
        }
    }

    /// Whether an earlier read of the same group may be of the same connection.
    pub(super) fn is_in_order(&self) -> bool {
        match self {
            Self::Leader(read, _) => read.in_order,
            Self::Follower { .. } => true,
            Self::Unrouted { .. } => false,
        }
    }

    /// Whether later reads of a client may follow this one at a shard's leader.
    pub(super) fn may_be_followed(&self) -> bool {
        matches!(self, Self::Leader(read, Leadership { shard, .. }) if read.client.is_some() && *shard != CONTROLLER)
    }

    pub(super) fn shard(&self) -> Option<ShardId> {
        match self {
            Self::Leader(_, leadership) => Some(leadership.shard),
            Self::Follower { read, .. } => Some(read.shard),
            Self::Unrouted { .. } => None,
        }
    }

    pub(super) fn bytes_max(&self) -> Option<u32> {
        match self {
            Self::Leader(read, _) => read.bytes_max,
            Self::Follower { read, .. } => read.bytes_max,
            Self::Unrouted { .. } => None,
        }
    }

    /// The tenant and client to which fair scheduling (`read_turns`) charges the read; `None` for the store's
    /// own reads.
    pub(super) fn owner(&self, context: &ReadContext<'_>) -> Option<Owner> {
        let client = match self {
            Self::Leader(read, _) => read.client,
            Self::Follower { read, .. } => read.client,
            Self::Unrouted { .. } => None,
        }?;
        let shard = self.shard()?;
        let replica = context.shards.get(shard);
        let tenant = replica.map_or(Tenant::Shard(shard), |replica| Tenant::of(replica.descriptor()));
        Some((tenant, client))
    }

    /// The id under which the client's worker knows the read, if anybody waits for it. `own` is this store.
    pub(super) fn caller(&self, own: StoreId) -> Option<Caller> {
        let waiter = match self {
            Self::Leader(read, _) => &read.waiter,
            Self::Follower { read, .. } => return Some(Caller::Forward(own, read.id)),
            Self::Unrouted { sender, .. } => match sender {
                Sender::Client(id) => return Some(Caller::Client(*id)),
                Sender::Peer(waiter) => waiter,
            },
        };
        match waiter {
            Waiter::Client(ticket) => Some(Caller::Client(ticket.id)),
            Waiter::Session(routed) => Some(Caller::Client(routed.request.id)),
            Waiter::Peer { store, id } => Some(Caller::Forward(*store, *id)),
            Waiter::None | Waiter::BlindWrites(_) => None,
        }
    }

    /// Extends the read's deadline, because what it waits for made progress at `progress_us`.
    pub(super) fn renew(&mut self, context: &mut ReadContext<'_>, progress_us: u64, now_us: u64) {
        let host = &mut *context.host;
        match self {
            Self::Leader(read, leadership) => {
                host.renew(&read.waiter, &mut read.deadline, progress_us, now_us);
                if let Some(replica_index) = context.shards.find(leadership.shard) {
                    context.shards[replica_index].model.read_renewed(read);
                }
            }
            Self::Unrouted {
                sender: Sender::Peer(waiter),
                deadline,
                ..
            } => host.renew(waiter, deadline, progress_us, now_us),
            Self::Unrouted { deadline, .. } => host.renew(&Waiter::None, deadline, progress_us, now_us),
            // The client's worker keeps a deadline too, as for a forwarded request, and must extend it.
            Self::Follower { read, .. } => {
                let store = host.id();
                if read.deadline.renew(progress_us, now_us) {
                    let (id, left_ms) = (read.id, read.deadline.left_ms(now_us));
                    if read.worker == host.worker().number {
                        context.requests.prolong(host, id, now_us, left_ms);
                    } else {
                        host.tell_of_progress(&Waiter::Peer { store, id }, read.deadline, now_us);
                    }
                }
            }
        }
    }

    pub(super) fn has_expired(&self, timeouts: Timeouts) -> bool {
        match self {
            Self::Leader(read, _) => read.has_expired(timeouts),
            Self::Follower { read, since_us } => timeouts.has_expired(*since_us, read.deadline),
            Self::Unrouted {
                since_us, deadline, ..
            } => timeouts.has_expired(*since_us, *deadline),
        }
    }

    /// The index in `Shards` of the replica that has confirmed the read, unless it was deposed or split
    /// since.
    pub(super) fn leader(&self, context: &ReadContext<'_>) -> Option<(usize, &PendingRead)> {
        let Self::Leader(read, leadership) = self else {
            return None;
        };
        let replica_index = context.shards.find(leadership.shard)?;
        (context.shards[replica_index].serves()
            && Leadership::of(&context.shards[replica_index]) == *leadership)
            .then_some((replica_index, read))
    }

    pub(super) fn interrupt(self, context: &mut ReadContext<'_>, cause: Interruption) {
        match self {
            Self::Leader(read, _) => context.host.interrupt(Waiting::Read(read), cause),
            Self::Unrouted {
                sender: Sender::Client(id),
                ..
            } if cause == Interruption::Shutdown => {
                let outcome = ClientOutcome::NotApplied(Refusal::ShuttingDown);
                context.host.out.replies.push((id, outcome));
            }
            reader => reader.answer(context, cause.outcome(Progress::NotProposed)),
        }
    }

    pub(super) fn answer(self, context: &mut ReadContext<'_>, outcome: Outcome) {
        match self {
            Self::Leader(read, leadership) => answer_at_leader(context, leadership.shard, read, outcome),
            Self::Follower { read, .. } => answer_at_follower(context, &read, outcome),
            Self::Unrouted {
                sender: Sender::Peer(waiter),
                ..
            } => context.host.answer(waiter, outcome),
            Self::Unrouted {
                sender: Sender::Client(id),
                ..
            } => {
                let outcome = match outcome {
                    Outcome::Done(answer) => ClientOutcome::Done(answer),
                    Outcome::Delayed(delay) => ClientOutcome::NotApplied(Refusal::Delayed(delay)),
                    _ => ClientOutcome::NotApplied(Refusal::Busy),
                };
                context.host.out.replies.push((id, outcome));
            }
        }
    }
}

#[inline(always)]
pub(super) fn answer_at_leader(
    context: &mut ReadContext<'_>,
    shard: ShardId,
    read: PendingRead,
    outcome: Outcome,
) {
    match (outcome, read.request) {
        // The read goes back to its ordering queue at once, so that the next read of its connection finds it there.
        (
            outcome @ (Outcome::TooLong(_) | Outcome::NotLeader { .. } | Outcome::NeedsCoordinator(_)),
            Some(routed),
        ) => {
            context
                .requests
                .attempt_ended_here(context.host, *routed, outcome);
        }
        // The removal of an expired key may have published an event.
        (outcome @ Outcome::Done(_), _) if read.has_awaited_write => {
            context.answer_after_delivery(shard, read.waiter, outcome, read.deadline);
        }
        // The return of an earlier write may still be among the pending actions, so rule 5 of `ordering_queues` is checked
        // again after those.
        (outcome @ Outcome::Done(_), request) if read.in_order => {
            context.host.answer(read.waiter.retrying(request), outcome)
        }
        (outcome, _) => context.host.answer(read.waiter, outcome),
    }
}

/// Passes the outcome to the worker of the read's client. Without an outcome, that worker asks the leader.
fn answer_at_follower(context: &mut ReadContext<'_>, read: &FollowerRead, outcome: Outcome) {
    let host = &mut *context.host;
    let outcome = Some(outcome).filter(|outcome| !matches!(outcome, Outcome::NotLeader { .. }));
    match outcome {
        Some(Outcome::Done(_)) if read.may_be_stale => host.counters.reads_stale += 1,
        Some(Outcome::Done(_)) => host.counters.reads_by_follower += 1,
        _ => {}
    }
    if read.worker == host.worker().number {
        context.requests.follower_answered(host, read.id, outcome);
    } else {
        host.team
            .tell(read.worker, Note::FollowerAnswer(read.id, outcome));
    }
}
