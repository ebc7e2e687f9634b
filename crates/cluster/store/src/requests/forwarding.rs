//! Forwards clients' requests to leaders on other nodes, or on other workers (threads) of this one. Each *forward* is kept
//! until it is answered or given up, and its deadline is extended while the leader reports progress. Large writes may
//! first wait for their *window*, which limits the bytes in flight to a shard (`forward_windows`).
//!
//! A shard's *epoch* changes with its members and its range, and a leader returns a request that was routed by an outdated
//! range. `in_order` tells the leader that a request follows others of its connection that are in flight. A write's
//! *reserve* is the end of its timeout, which is kept for a refusal to travel back (O3).
//!
//! Codes such as O3 name rules in `docs/internals/rules.md`.

use quorate_proto::{Epoch, ForwardBody, Outcome, PeerMessage, Request, Response, UnknownReason};
use quorate_storage::StoreId;

use super::follower_choice::Server;
use super::forward_windows::counted_bytes;
use super::gateway::{Forward, Requests};
use crate::api::Refusal;
use crate::host::Host;
use crate::host::pending_actions::RequestEvent;
use crate::pending::routed::Routed;
use crate::shards::Shards;
use crate::shards::router::ShardLocation;
use crate::time::Times;

impl Requests {
    /// Forwards a request to another store, or to another worker of this one.
    pub(super) fn forward(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        (place, to): (ShardLocation, StoreId),
        in_order: bool,
        routed: Box<Routed>,
    ) {
        let Some((shard, epoch)) = shards.epoch_for(place, routed.request.target) else {
            unreachable!("{place:?} was looked up in this turn")
        };
        let ticket = routed.ticket();
        if is_too_late(host, times, &routed) {
            let refusal = if shards.leader_of(shard) == Some(to) {
                Refusal::Behind
            } else {
                self.timeout_refusal(host, shards, &routed)
            };
            self.end_waiting(host, &routed, refusal);
            self.queues.examined(ticket.ordering_queue);
            return;
        }
        self.queues.sent(&ticket, Server::Leader(to));
        let id = self.next_forward(ticket.ordering_queue);
        // Use the epoch that the other worker has. Other stores may have reported a split that it has not applied, and
        // it would keep refusing the newer epoch.
        let neighbor = shards.neighbor(shard).filter(|_| to == host.id());
        let epoch = neighbor.map_or(epoch, |neighbor| neighbor.descriptor.epoch);
        // Workers share their memory, and a read that follows nothing needs no place in its client's order.
        let client = (routed.client(host.id())).filter(|_| to != host.id() && (ticket.write || in_order));
        let bytes_max = host.options.forwarded_bytes_max;
        let bytes = match &routed.request.body {
            ForwardBody::Write(op) if client.is_some() => counted_bytes(op.bytes(), bytes_max),
            _ => 0,
        };
        let mut forward = Forward {
            to,
            shard,
            routed,
            deposed: None,
            bytes,
            unsent: None,
        };
        if client.is_none_or(|client| self.windows.offer((to, shard), client, (id, bytes), bytes_max)) {
            send(host, times, id, &forward, (epoch, in_order));
        } else {
            forward.unsent = Some((epoch, in_order));
        }
        self.forwards.insert(id, forward);
    }

    /// Sends the forwards for which their windows have room again.
    pub(super) fn send_waiting_forwards(&mut self, host: &mut Host, times: Times) {
        let exists = |id| self.forwards.contains_key(&id);
        for id in self.windows.take_ready(host.options.forwarded_bytes_max, exists) {
            let forward = self.forwards.get_mut(&id).expect("it was just found");
            let unsent = forward.unsent.take().expect("a forward is sent once");
            let ticket = forward.routed.ticket();
            let would_overtake = (self.queues.first(ticket.ordering_queue))
                .is_some_and(|first| first.order < ticket.order || first.in_question.is_some());
            (forward.routed.deadline).follow(self.windows.progress_us((forward.to, forward.shard)));
            if would_overtake && !ticket.settles {
                // An earlier request has come back, and the store that returned it may lead again by now.
                let Forward { routed, to, .. } = self.take_forward(id).expect("it was just found");
                self.attempt_ended(host, routed, to, Outcome::Busy);
            } else if !is_too_late(host, times, &forward.routed) {
                send(host, times, id, forward, unsent);
            } else if let Some(Forward { routed, .. }) = self.take_forward(id) {
                self.refuse(host, &routed, Refusal::Behind);
            }
        }
    }

    /// Takes a peer's response to a forward.
    pub(super) fn answered(&mut self, host: &mut Host, times: Times, from: StoreId, response: Response) {
        // The request has already timed out.
        let Some(forward) = self.take_forward(response.id) else {
            return;
        };
        debug_assert_eq!(forward.to, from, "answers come from where the request went");
        if forward.bytes > 0 && matches!(response.outcome, Outcome::Done(_)) {
            let is_awaited = self.windows.note_progress((from, forward.shard), times.mono_us);
            host.counters.prolonged += u64::from(is_awaited);
        }
        self.reply_sources.note(&forward.routed, from, &response.outcome);
        self.attempt_ended(host, forward.routed, from, response.outcome);
    }

    /// Gives a forwarded request the time that its leader has given it, and the reserve that this node keeps beyond that.
    pub(crate) fn prolong(&mut self, host: &mut Host, id: u64, now_us: u64, left_ms: u32) {
        if let Some(Forward { routed, .. }) = self.forwards.get(&id) {
            let left_us = 1000 * u64::from(left_ms) + routed.reserve_us(host.options.election_timeout_us());
            // A store that is still sending the answer has forgotten the timeout.
            let until_us = now_us + left_us.min(routed.deadline.timeout_us());
            self.extend(host, id, until_us, now_us);
        }
    }

    /// Notes that a forwarded request has made progress just now.
    pub(crate) fn forward_progressed(&mut self, host: &mut Host, id: u64, now_us: u64) {
        if let Some(Forward { routed, .. }) = self.forwards.get(&id) {
            self.extend(host, id, now_us + routed.deadline.timeout_us(), now_us);
        }
    }

    fn extend(&mut self, host: &mut Host, id: u64, until_us: u64, now_us: u64) {
        if let Some(forward) = self.forwards.get_mut(&id)
            && forward.routed.deadline.extend_to(until_us)
        {
            let progress_us = forward.routed.deadline.since_us().min(now_us);
            host.counters.prolonged += 1;
            (host.actions).tell_requests(RequestEvent::Progressed(forward.routed.ticket(), progress_us));
            if forward.bytes > 0 {
                self.windows
                    .note_progress((forward.to, forward.shard), progress_us);
            }
        }
    }

    /// Ends the attempts at a store whose connection broke.
    pub(crate) fn peer_down(&mut self, host: &mut Host, store: StoreId) {
        self.give_up_forwards(host, UnknownReason::ConnectionLost, |forward| forward.to == store);
    }

    /// Ends attempts without an answer. A write that was sent may have been proposed.
    pub(super) fn give_up_forwards(
        &mut self,
        host: &mut Host,
        reason: UnknownReason,
        which: impl Fn(&Forward) -> bool,
    ) {
        for forward in self.take_forwards(which) {
            let outcome = forward.unsent.map_or(Outcome::Unknown(reason), |_| Outcome::Busy);
            self.attempt_ended(host, forward.routed, forward.to, outcome);
        }
    }

    pub(super) fn take_forward(&mut self, id: u64) -> Option<Forward> {
        let mut forward = self.forwards.remove(&id)?;
        let route = (forward.to, forward.shard);
        if forward.unsent.is_some() {
            forward.routed.deadline.follow(self.windows.progress_us(route));
        } else if forward.bytes > 0 {
            self.windows.ended(route, forward.bytes);
        }
        Some(forward)
    }

    pub(super) fn take_forwards(&mut self, which: impl Fn(&Forward) -> bool) -> Vec<Forward> {
        let chosen = self.forwards.iter().filter(|(_, forward)| which(forward));
        let ids = Vec::from_iter(chosen.map(|(id, _)| *id));
        ids.into_iter().filter_map(|id| self.take_forward(id)).collect()
    }
}

/// O3: a write that is in flight at its deadline has an unknown outcome. Close to the deadline, it is better to fail at once,
/// while the write is known not to be applied.
fn is_too_late(host: &Host, times: Times, routed: &Routed) -> bool {
    let reserve_us = routed.reserve_us(host.options.election_timeout_us());
    reserve_us > 0 && routed.deadline.has_passed(times.mono_us + reserve_us)
}

#[inline]
fn send(host: &mut Host, times: Times, id: u64, forward: &Forward, (epoch, in_order): (Epoch, bool)) {
    let (to, routed) = (forward.to, &forward.routed);
    let is_here = to == host.id();
    // If the leader proposes the write and then times out, the reserve leaves time to ask for the outcome.
    let reserve_us = if is_here {
        0
    } else {
        routed.reserve_us(host.options.election_timeout_us())
    };
    host.counters.forwards += u64::from(!is_here);
    let request = Request {
        id,
        shard: forward.shard,
        epoch,
        timeout_ms: routed.deadline.left_ms(times.mono_us + reserve_us),
        in_order,
        session: routed.request.session,
        sender: Some(routed.deadline.sender(routed.request.client_number(), reserve_us)),
        body: routed.request.body.clone(),
    };
    let message = match routed.room.bytes_max() {
        Some(bytes_max) => PeerMessage::LimitedRead { bytes_max, request },
        None => PeerMessage::Request(request),
    };
    host.pass(to, message);
}
