//! Decides, when an attempt at a client's request has ended, whether to answer the client or to retry (rules O).
//!
//! Reads can always be retried, and so can writes that were certainly not proposed. A write under a session can be
//! retried whatever happened to the attempt, because the shard applies it at most once (O2). But once the outcome of
//! any attempt is unknown, the client must not be told that the write was not applied. `Routed::unsure` remembers that.
//!
//! A `Routed` is the request with its state across attempts. It waits for a retry in its *ordering queue* (`queues`), with
//! the other requests of its connection that must keep their order. Where a write of unknown outcome cannot simply be sent
//! again, it becomes a *question* (`in_question`): the shard says whether it was applied, and if not, guarantees that it
//! never will be.
//!
//! Codes such as O2 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, CoordinatorReason, Outcome, SessionRefusal, UnknownReason, addressing};
use quorate_storage::StoreId;

use super::gateway::{Requests, border_of};
use crate::api::{ClientOutcome, Refusal, Target};
use crate::host::Host;
use crate::host::pending_actions::RequestEvent;
use crate::model::rsm::CONTROLLER;
use crate::pending::routed::{OrderingQueueKey, Routed};
use crate::pending::waiters::Waiter;
use crate::shards::Shards;

impl Requests {
    /// Handles the outcome of a request that a local replica had accepted. Only `Waiter::Session` has kept its request, and
    /// so can be retried from here; `Store::end` retries the others from their log entry. `Waiter::BlindWrites`
    /// stands for several plain SETs that were packed into one operation.
    pub(crate) fn ended(&mut self, host: &mut Host, waiter: Waiter, outcome: Outcome) {
        let own = host.id();
        let (ticket, refusal) = match (waiter, outcome) {
            (Waiter::Session(routed), outcome) => return self.attempt_ended(host, routed, own, outcome),
            (Waiter::BlindWrites(tickets), Outcome::Done(Answer::Ok)) => {
                return tickets
                    .iter()
                    .for_each(|ticket| self.finish(host, ticket, ClientOutcome::Done(Answer::Ok)));
            }
            (Waiter::BlindWrites(tickets), outcome) => {
                return tickets
                    .into_iter()
                    .for_each(|ticket| self.ended(host, Waiter::Client(ticket), outcome.clone()));
            }
            (Waiter::Peer { .. } | Waiter::None, _) => return, // the host has answered
            (Waiter::Client(ticket), Outcome::Done(answer)) => {
                return self.finish(host, &ticket, ClientOutcome::Done(answer));
            }
            (Waiter::Client(ticket), Outcome::Unknown(reason)) => {
                return self.finish(host, &ticket, ClientOutcome::Unknown(reason));
            }
            (Waiter::Client(ticket), refused) => {
                let refusal = match refused {
                    Outcome::Superseded => Refusal::Superseded,
                    Outcome::DiskFull => Refusal::DiskFull,
                    Outcome::NeedsCoordinator(reason) => Refusal::NeedsCoordinator(reason),
                    Outcome::Session(SessionRefusal::FromFuture) => Refusal::SessionFromFuture,
                    Outcome::Session(SessionRefusal::NeverRuns) => Refusal::NeverRuns,
                    Outcome::Session(_) => Refusal::OtherCommand,
                    _ => Refusal::Busy,
                };
                (ticket, refusal)
            }
        };
        self.finish(host, &ticket, ClientOutcome::NotApplied(refusal));
    }

    /// Handles the outcome of an attempt at this store.
    pub(crate) fn attempt_ended_here(&mut self, host: &mut Host, routed: Routed, outcome: Outcome) {
        let own = host.id();
        self.attempt_ended(host, Box::new(routed), own, outcome);
    }

    /// Handles the outcome of an attempt at the store `from`.
    #[inline]
    pub(crate) fn attempt_ended(
        &mut self,
        host: &mut Host,
        routed: Box<Routed>,
        from: StoreId,
        outcome: Outcome,
    ) {
        match outcome {
            Outcome::Done(answer) if routed.in_question.is_none() && !self.is_premature(&routed) => {
                // The controller's answer to a request to merge shards must still be confirmed; see `merge_answers`.
                match border_of(&routed.request.body).cloned() {
                    None => self.conclude(host, &routed, ClientOutcome::Done(answer)),
                    Some(border) => self.merge_answered(host, *routed, border, answer),
                }
            }
            outcome => self.retry_or_conclude(host, *routed, from, outcome),
        }
    }

    #[inline(never)]
    fn retry_or_conclude(&mut self, host: &mut Host, mut routed: Routed, from: StoreId, outcome: Outcome) {
        let is_write = routed.ticket().write;
        let has_session = is_write && routed.request.session.is_some();
        match outcome {
            Outcome::Done(Answer::NeverRuns) if routed.in_question.is_some() => {
                self.release_session(&routed);
                self.queues.never_ran(routed);
            }
            Outcome::Working(_) => unreachable!("it ends no attempt"),
            Outcome::TooLong(bytes) => self.defer(host, routed, bytes),
            Outcome::Done(answer) if self.is_premature(&routed) => {
                self.return_premature(host, routed, answer.bytes() as u32)
            }
            Outcome::Done(answer) => self.conclude(host, &routed, ClientOutcome::Done(answer)),
            // Certainly not proposed, so retry. The retry is immediate if the answer names another leader.
            Outcome::NotLeader { leader } => {
                let hint = leader.filter(|leader| *leader != from && *leader != host.id());
                self.queues.returned(routed, hint);
            }
            Outcome::StaleEpoch { shards, .. } => {
                host.actions.tell_requests(RequestEvent::Moved {
                    queue: routed.ticket().ordering_queue,
                    reported: shards,
                    by: from,
                });
                self.take_back_moved(host, routed);
            }
            Outcome::Busy => self.queues.returned(routed, None),
            Outcome::DiskFull if routed.unsure.is_none() => {
                self.conclude(host, &routed, ClientOutcome::NotApplied(Refusal::DiskFull));
            }
            // The disk is full, but an earlier attempt may have been applied, so ask the shard. If it was not, the next
            // attempt is refused with this reason.
            Outcome::DiskFull => self.queues.query_write_status(routed),
            Outcome::NeedsCoordinator(reason) => self.needs_coordinator(host, routed, reason),
            Outcome::Late { silent } => {
                self.refuse(host, &routed, silent.map_or(Refusal::Behind, Refusal::NoLeader))
            }
            Outcome::Delayed(delay) => self.refuse(host, &routed, Refusal::Delayed(delay)),
            Outcome::Superseded => self.queues.returned(routed, None),
            Outcome::Session(refusal) => self.session_refused(host, routed, refusal),
            Outcome::Unknown(UnknownReason::Forgotten) if routed.may_change_session() => {
                // The shard has dropped the session. There was no other attempt, and this one did not run.
                self.change_session(routed, false);
            }
            Outcome::Unknown(UnknownReason::Forgotten) if is_write => {
                // "Forgotten" says that this attempt did not run. An earlier one may have.
                let reason = routed.unsure.unwrap_or(UnknownReason::Forgotten);
                self.conclude(host, &routed, ClientOutcome::Unknown(reason));
            }
            Outcome::Unknown(reason) if is_write && !has_session => {
                self.conclude(host, &routed, ClientOutcome::Unknown(reason));
            }
            Outcome::Unknown(reason) => {
                if is_write {
                    routed.unsure = Some(reason);
                }
                self.queues.returned(routed, None);
            }
        }
    }

    /// Sends a returned request on to a coordinator, or leaves that to its connection.
    fn needs_coordinator(&mut self, host: &mut Host, mut routed: Routed, reason: CoordinatorReason) {
        if reason == CoordinatorReason::Conflict {
            self.queues.note_conflict(host, routed.ticket().ordering_queue);
        }
        match host.models.redis.route_again(&routed.request, reason) {
            Some(destination) => {
                routed.readdress(host, destination);
                self.queues.wait_again(routed);
            }
            // The connection will send the request under another session, so first make sure that no earlier attempt
            // can still run (Q3).
            None if routed.unsure.is_some() && routed.own_session.is_some() => {
                self.queues.query_write_status(routed)
            }
            None => self.refuse(host, &routed, Refusal::NeedsCoordinator(reason)),
        }
    }

    /// Fails a request whose last attempt was not applied. The outcome is unknown if an earlier attempt may have been.
    pub(super) fn refuse(&mut self, host: &mut Host, routed: &Routed, refusal: Refusal) {
        let outcome = routed
            .unsure
            .map_or(ClientOutcome::NotApplied(refusal), ClientOutcome::Unknown);
        self.conclude(host, routed, outcome);
    }

    /// Handles a shard's refusal of a write's session. `FromFuture` says that the session was opened too far ahead of the
    /// shard's clock (S1).
    fn session_refused(&mut self, host: &mut Host, routed: Routed, refusal: SessionRefusal) {
        match (refusal, routed.unsure) {
            (SessionRefusal::FromFuture, _) if routed.may_change_session() => {
                self.change_session(routed, true);
            }
            (SessionRefusal::FromFuture, Some(reason)) => {
                self.conclude(host, &routed, ClientOutcome::Unknown(reason));
            }
            (SessionRefusal::FromFuture, None) => {
                self.conclude(
                    host,
                    &routed,
                    ClientOutcome::NotApplied(Refusal::SessionFromFuture),
                );
            }
            // No earlier attempt has run either.
            (SessionRefusal::NeverRuns, _) => {
                self.conclude(host, &routed, ClientOutcome::NotApplied(Refusal::NeverRuns));
            }
            // The shard has stored another command's answer under this sequence number, so no attempt at this command
            // can have run.
            (_, _) => self.conclude(host, &routed, ClientOutcome::NotApplied(Refusal::OtherCommand)),
        }
    }

    /// Tries a write again under another session.
    fn change_session(&mut self, mut routed: Routed, from_future: bool) {
        if let (Some(shard), Some(session)) = (routed.own_session.take(), routed.request.session.take()) {
            self.own.refused(shard, &session, from_future);
        }
        self.queues.returned(routed, None);
    }

    /// Completes a request that was in flight.
    pub(crate) fn conclude(&mut self, host: &mut Host, routed: &Routed, outcome: ClientOutcome) {
        self.release_session(routed);
        self.finish(host, &routed.ticket(), outcome);
    }

    /// Fails a request that was waiting in its ordering queue.
    pub(crate) fn end_waiting(&mut self, host: &mut Host, routed: &Routed, refusal: Refusal) {
        self.release_session(routed);
        let outcome = match routed.unsure {
            Some(reason) => {
                self.queues.decided(&routed.ticket());
                ClientOutcome::Unknown(reason)
            }
            None => ClientOutcome::NotApplied(refusal),
        };
        self.reply(host, routed.request.id, outcome);
    }

    fn release_session(&mut self, routed: &Routed) {
        if let (Some(_), Some(session)) = (routed.own_session, &routed.request.session) {
            self.own.ended(session);
        }
    }

    /// Takes back a request whose slot has moved to another shard. It waits in its ordering queue until the shard map is
    /// updated, so that no later read is answered meanwhile.
    fn take_back_moved(&mut self, host: &mut Host, routed: Routed) {
        host.counters.rerouted += 1;
        let names_key = addressing::address_of_body(&routed.request.body).is_some();
        if matches!(routed.request.target, Target::Shard(shard) if shard != CONTROLLER) && names_key {
            // The client named the shard, and it no longer has the key.
            let outcome = match routed.unsure {
                Some(reason) => ClientOutcome::Unknown(reason),
                None => ClientOutcome::NotApplied(Refusal::ShardSplit),
            };
            self.conclude(host, &routed, outcome);
            return;
        }
        self.queues.returned(routed, None);
    }

    /// Retries a request that `take_back_moved` has queued at once, if the updated shard map names its leader.
    pub(crate) fn reroute(&mut self, host: &Host, shards: &Shards, queue: OrderingQueueKey) {
        let Some(routed) = self.queues.first(queue) else {
            return;
        };
        let shard = shards.shard_of(&routed.request);
        let leader = shard.and_then(|shard| shards.leader_of(shard));
        // If its database has moved to a shard of its own that is not known here yet, an immediate retry would bounce
        // again.
        let body = &routed.request.body;
        let leader = leader.filter(|_| {
            host.models.redis.database_of(body).is_none() || shards.dedicated_place(body).is_some()
        });
        self.queues.retry_at(queue, leader);
    }

    /// Whether this is a read that must not be answered yet, because an earlier request of its connection is waiting
    /// for a retry.
    pub(crate) fn is_premature(&self, routed: &Routed) -> bool {
        self.queues.is_premature(&routed.ticket())
    }

    /// Queues a request that was not proposed, to be retried at the next tick or leader change.
    pub(crate) fn not_proposed(&mut self, routed: Routed) {
        self.queues.returned(routed, None);
    }
}
