//! Routes each client request to the leader of its shard, on this store or another, or refuses it.
//!
//! Every forwarded write has an exactly-once session, either the client's or one of this node's (S6). It can therefore
//! be retried until its deadline, whatever happens to an attempt (O2; see `attempts`). Requests of one connection keep
//! their order, whichever route they take (see `ordering_queues`).
//!
//! A request for a shard led by another worker of this store is forwarded too, but needs no session, because messages
//! between workers are never lost.
//!
//! A `Routed` is a request with its state across attempts, and a `Ticket` is the part that is needed to answer it. Its
//! *ordering queue* has the requests of its connection for the same slot. A `ForLeader` is a request that the caller is to
//! hand to a replica of this worker.
//!
//! Codes such as S6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{
    ControlQuery, CoordinatorReason, Epoch, ForwardBody, Query, Response, UnknownReason, addressing,
    properties,
};
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};

use super::follower_choice::{Server, follower_for};
use super::forward_windows::ForwardWindows;
use super::ordering_queues::{Clearance, OrderingQueues, shard_version};
use super::own_sessions::OwnSessions;
use super::prerequisites::Prerequisites;
use super::reply_sources::ReplySources;
use super::{returned, spread};
use crate::api::{ClientOutcome, ClientRequest, Refusal, RequestId, RouteMode, Target};
use crate::host::Host;
use crate::model::Models;
use crate::model::redis::Obstacle;
use crate::pending::deadline::Deadline;
use crate::pending::routed::{AnswerLimit, OrderingQueueKey, Routed, ShardVersion, Ticket};
use crate::pending::waiters::{ForLeader, Waiter};
use crate::records::descriptor::Descriptor;
use crate::shards::Shards;
use crate::shards::router::ShardLocation;
use crate::time::Times;
use crate::workers::division::Worker;

/// If a request asks the controller (the shard that manages the cluster) to merge two shards, the border between them.
#[inline]
pub(super) fn border_of(body: &ForwardBody) -> Option<&Address> {
    match body {
        ForwardBody::Read(Query::Control(ControlQuery::Merge(border))) => Some(border),
        _ => None,
    }
}

impl ForLeader {
    #[inline(always)]
    fn new(replica_index: usize, own: StoreId, in_order: bool, routed: Box<Routed>) -> Self {
        let ticket = routed.ticket();
        let (deadline, client, session) = (routed.deadline, routed.client(own), routed.request.session);
        let body = routed.request.body.clone();
        let bytes_max = routed.room.bytes_max();
        // Whether the request may go on after this attempt has its answer, so that its waiter must keep it.
        let may_go_on = if ticket.write {
            session.is_some() || properties::is_changed_by_leader(&body)
        } else {
            border_of(&body).is_some()
        };
        let (waiter, request) = if may_go_on {
            (Waiter::Session(routed), None)
        } else {
            (Waiter::Client(ticket), Some(routed))
        };
        Self {
            replica_index,
            waiter,
            deadline,
            client,
            in_order,
            body,
            bytes_max,
            session,
            request,
        }
    }
}

/// A request in flight to another store, another worker, or the local follower.
#[derive(Debug)]
pub(super) struct Forward {
    pub(super) to: StoreId,
    pub(super) shard: ShardId,
    pub(super) routed: Box<Routed>,
    /// The tick in which `to` was found to have lost the shard's leadership. The attempt is given up an election timeout
    /// later.
    pub(super) deposed: Option<u64>,
    /// The bytes that it takes of its [window](super::forward_windows) once it is sent.
    pub(super) bytes: usize,
    /// Set while it waits for that window: the epoch by which it was routed, and whether it follows others of its connection.
    pub(super) unsent: Option<(Epoch, bool)>,
}

impl Forward {
    /// Whether it is a write that this attempt or an earlier one may have applied.
    pub(super) fn may_have_run(&self) -> bool {
        self.routed.ticket().write && (self.unsent.is_none() || self.routed.unsure.is_some())
    }
}

/// Requests of this node's clients.
pub(crate) struct Requests {
    /// The number of requests that are not answered yet.
    under_way: usize,
    /// The id of the last forward. Each process starts at another number.
    last_forward: u64,
    /// The sequence number of the last request, which defines the order within ordering queues.
    last_order: u64,
    pub(super) forwards: BTreeMap<u64, Forward>,
    pub(super) windows: ForwardWindows,
    /// Large responses that overtook those to earlier reads, by forward id; see `deferring`.
    pub(super) early: BTreeMap<u64, (StoreId, Response)>,
    /// Orders each connection's requests, and holds those that are waiting.
    pub(super) queues: OrderingQueues,
    /// The sessions for forwarded writes whose clients have none.
    pub(super) own: OwnSessions,
    prerequisites: Prerequisites,
    pub(super) reply_sources: ReplySources,
}

impl Requests {
    /// `process` separates the ids of forwards from those of earlier processes, whose answers may still arrive.
    pub(crate) fn new(models: Models, process: u64, seed: u64, store: StoreId, worker: Worker) -> Self {
        Self {
            under_way: 0,
            last_forward: worker.first_forward(spread(process)),
            last_order: 0,
            forwards: BTreeMap::new(),
            windows: ForwardWindows::default(),
            early: BTreeMap::new(),
            queues: OrderingQueues::new(Box::new(move |op| models.question_about(op))),
            own: OwnSessions::new([seed.wrapping_add(worker.number as u64), process, store.0]),
            prerequisites: Prerequisites::default(),
            reply_sources: ReplySources::default(),
        }
    }

    /// Requests that are not answered yet.
    pub(crate) fn under_way(&self) -> usize {
        self.under_way
    }

    /// See [`OrderingQueues::has_writes`].
    pub(crate) fn has_writes(&self) -> bool {
        self.queues.has_writes()
    }

    /// Whether a request that waited may be sent now.
    pub(crate) fn has_ready(&self) -> bool {
        self.queues.has_ready() || self.windows.has_ready()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.queues.free_buffers();
    }

    /// The sessions that this node has opened itself.
    pub(crate) fn own_sessions(&mut self) -> &mut OwnSessions {
        &mut self.own
    }

    /// Accepts a new request. `room` limits the size of a read's answer. Returns the request if a replica of this worker
    /// leads its shard and can take it now.
    pub(crate) fn arrive(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        request: ClientRequest,
        room: AnswerLimit,
    ) -> Option<ForLeader> {
        self.under_way += 1;
        if properties::has_too_long_key(&request.body) {
            self.reply(host, request.id, ClientOutcome::NotApplied(Refusal::KeyTooLong));
            return None;
        }
        // Only requests whose client has a deadline of its own (`limit_ms`) are refused under load. Redis connections slow
        // down by leaving further requests in their sockets, and clients' requests may depend on the store's own.
        if self.under_way > host.options.requests_max && request.limit_ms.is_some() && !request.id.is_own() {
            self.reply(host, request.id, ClientOutcome::NotApplied(Refusal::Busy));
            return None;
        }
        self.last_order += 1;
        // Boxed right away: the leader needs a box, and each move on the way there would copy the struct.
        let mut routed = Box::new(Routed {
            deadline: Deadline::new(times.mono_us, request.timeout_ms, request.limit_ms),
            order: self.last_order,
            unsure: None,
            own_session: None,
            in_question: None,
            needs_coordinator: false,
            shard_version: None,
            room,
            request,
        });
        self.queues.choose_route(host, shards, &mut routed);
        self.queues.choose_dedicated(shards, &routed);
        let place = shards.place_for(&routed.request);
        routed.shard_version = shard_version(host, shards, place, &routed.request);
        let ticket = routed.ticket();
        let to = self.server_for(host, shards, place, &routed);
        match self.queues.arrive(&ticket, to) {
            Clearance::Wait => {
                self.queues.wait(*routed);
                None
            }
            verdict => self.dispatch(host, shards, times, place, to, (routed, verdict)),
        }
    }

    /// Whether an ordering queue has requests in flight or waiting.
    #[inline]
    pub(crate) fn has_ordering_queue(&self, ordering_queue: OrderingQueueKey) -> bool {
        self.queues.has(ordering_queue)
    }

    /// Whether an ordering queue has a write in flight.
    pub(crate) fn has_write_in_flight(&self, ordering_queue: OrderingQueueKey) -> bool {
        self.queues.has_write_in_flight(ordering_queue)
    }

    /// Fast path: registers a write that the caller hands directly to a local leader. Returns `None` if the write would
    /// have to wait.
    #[inline]
    pub(crate) fn write_here(
        &mut self,
        host: &Host,
        id: RequestId,
        (stream, target): (u64, Target),
        shard: &Descriptor,
    ) -> Option<Ticket> {
        let ticket = Ticket {
            id,
            ordering_queue: OrderingQueueKey::of(stream, target),
            slot: OrderingQueueKey::slot_among_all(stream, target),
            order: self.last_order + 1,
            write: true,
            settles: false,
            shows_no_data: false,
            shard_version: Some(ShardVersion::new(shard.shard, shard.epoch.version)),
        };
        if !self
            .queues
            .try_write(&ticket, host.id(), shard.span.database_space())
        {
            return None;
        }
        self.under_way += 1;
        self.last_order = ticket.order;
        Some(ticket)
    }

    /// The only store that can answer a request, if that need not be the leader.
    #[inline]
    fn required_store(&self, host: &Host, body: &ForwardBody) -> Option<StoreId> {
        addressing::named_store(body).or_else(|| self.reply_sources.store_for(host, body))
    }

    /// The store that should get a request: the leader if it is known, and otherwise a store that may know it.
    fn store_to_ask(
        &self,
        host: &Host,
        shards: &Shards,
        place: Option<ShardLocation>,
        ticket: &Ticket,
    ) -> Option<StoreId> {
        match place? {
            ShardLocation::Here(replica_index) => self.place_of_leader(host, shards, replica_index, ticket),
            ShardLocation::Elsewhere(shard) => {
                let is_reachable = |store| store != host.id() && host.peers.is_up(store);
                let hint = self.queues.hint(ticket.ordering_queue);
                match shards.neighbor(shard).map(|neighbor| neighbor.leader) {
                    Some(leader) if leader == Some(host.id()) => leader,
                    Some(leader) => hint.or(leader).filter(|store| is_reachable(*store)),
                    None => hint
                        .filter(|store| is_reachable(*store))
                        .or_else(|| shards.store_for(shard, is_reachable)),
                }
            }
        }
    }

    /// The store that leads the shard of a replica here, if it can take requests now.
    fn place_of_leader(
        &self,
        host: &Host,
        shards: &Shards,
        replica_index: usize,
        ticket: &Ticket,
    ) -> Option<StoreId> {
        let (replica, own) = (&shards[replica_index], host.id());
        if replica.takes_requests() {
            return Some(own);
        }
        let known = if replica.serves() {
            None
        } else {
            replica.leader_for_requests()
        };
        // The store that bounced this queue's requests may know of a newer leader than the local replica does.
        let hint = self.queues.hint(ticket.ordering_queue);
        hint.or(known)
            .filter(|store| *store != own && host.peers.is_up(*store))
    }

    /// Who is to serve a request now. `None` while no store is known that could.
    #[inline(always)]
    fn server_for(
        &self,
        host: &Host,
        shards: &Shards,
        place: Option<ShardLocation>,
        routed: &Routed,
    ) -> Option<Server> {
        if let Some(store) = self.required_store(host, &routed.request.body) {
            return Some(Server::Leader(store));
        }
        let leader = self.store_to_ask(host, shards, place, &routed.ticket());
        follower_for(host, shards, place, leader, &routed.request).or(leader.map(Server::Leader))
    }

    /// Sends a request whose turn has come to `to`. Returns it instead if a replica of this worker is to take it.
    #[inline(always)]
    fn dispatch(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        place: Option<ShardLocation>,
        to: Option<Server>,
        (mut routed, verdict): (Box<Routed>, Clearance),
    ) -> Option<ForLeader> {
        let ticket = routed.ticket();
        // A later request has taken effect, so this write must not run any more. If an earlier attempt may have, ask the
        // shard.
        if verdict == Clearance::Overtaken && routed.settle(&self.queues.question_about) {
            self.queues.wait(*routed);
            return None;
        }
        let (Some(to), Some(place), Clearance::Go { in_order }) = (to, place, verdict) else {
            self.end_waiting(host, &routed, Refusal::Overtaken);
            self.queues.examined(ticket.ordering_queue);
            return None;
        };
        if let Some(refusal) = shards.refusal_of_range(routed.request.target) {
            self.end_waiting(host, &routed, refusal);
            self.queues.examined(ticket.ordering_queue);
            return None;
        }
        if shards.has_dedicated_shards()
            && shards.dedicated_place(&routed.request.body).is_some()
            && let Some(obstacle) = host.models.redis.obstacle(&routed.request.body)
        {
            return self.hold_back(host, shards, times, *routed, obstacle);
        }
        let Server::Leader(to) = to else {
            self.send_to_follower(host, shards, (place, to), *routed);
            return None;
        };
        if to == host.id() {
            // If the log entry has only the request's effects, the request cannot be retried from it. With a
            // session, the original request is kept.
            if host.models.needs_session(&routed.request.body) {
                self.give_session(host, shards, times, place, &mut routed);
            }
            if let ShardLocation::Here(replica_index) = place {
                self.queues.sent(&ticket, Server::Leader(to));
                return Some(ForLeader::new(replica_index, to, in_order, routed));
            }
        } else if routed.request.mode == RouteMode::Redirect
            && shards.dedicated_place(&routed.request.body).is_none()
        {
            let outcome = match routed.unsure {
                Some(reason) => ClientOutcome::Unknown(reason),
                None => ClientOutcome::Redirect { leader: to },
            };
            self.reply(host, ticket.id, outcome);
            self.queues.examined(ticket.ordering_queue);
            return None;
        } else {
            self.give_session(host, shards, times, place, &mut routed);
        }
        self.forward(host, shards, times, (place, to), in_order, routed);
        None
    }

    /// I7: keeps back a request for a database that has just moved from the shard of slot 0 to one of its own. The new
    /// shard lacks what the old one stores for all databases, such as the code of scripts. So that is fetched first, or the
    /// request goes to the coordinator. Returns the fetching read if a replica of this worker is to take it.
    #[cold]
    fn hold_back(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        mut routed: Routed,
        obstacle: Obstacle,
    ) -> Option<ForLeader> {
        let queue = routed.ticket().ordering_queue;
        if let Obstacle::Lacks(read, prerequisite) = obstacle {
            self.queues.await_prerequisite(routed);
            let read = self
                .prerequisites
                .begin((read, prerequisite), queue, self.last_order);
            return self.arrive(host, shards, times, read, AnswerLimit::Any);
        }
        if let Some(destination) = host
            .models
            .redis
            .route_again(&routed.request, CoordinatorReason::StoredCode)
        {
            routed.readdress(host, destination);
            self.queues.wait(routed);
            self.queues.release(queue);
        } else if routed.settle(&self.queues.question_about) {
            // An earlier attempt may have run before the key space moved.
            self.queues.wait(routed);
        } else {
            self.end_waiting(host, &routed, Refusal::ShardSplit);
            self.queues.examined(queue);
        }
        None
    }

    /// Takes the outcome of a read that [`Self::hold_back`] has made.
    pub(crate) fn prerequisite_fetched(&mut self, shards: &Shards, id: RequestId, outcome: &ClientOutcome) {
        self.prerequisites.ended(&mut self.queues, shards, id, outcome);
    }

    /// Allocates the id of a forwarded request.
    pub(super) fn next_forward(&mut self, queue: OrderingQueueKey) -> u64 {
        self.last_forward = returned::next_id(self.last_forward, queue);
        self.last_forward
    }

    /// Gives a write a session before it is forwarded, so that it can be retried safely (S6).
    fn give_session(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        place: ShardLocation,
        routed: &mut Routed,
    ) {
        if !matches!(&routed.request.body, ForwardBody::Write(op) if !properties::is_step_of_batch(op)) {
            return;
        }
        let home =
            addressing::slot_of_answer(&routed.request.body).and_then(|slot| shards.place_of_slot(slot));
        let (shard, shard_ms) = match home.unwrap_or(place) {
            ShardLocation::Here(replica_index) => {
                let replica = &shards[replica_index];
                (replica.descriptor().shard, replica.session_ms())
            }
            ShardLocation::Elsewhere(shard) => {
                let told = shards.reported(shard);
                (shard, told.map_or(0, |info| info.session_ms))
            }
        };
        match &mut routed.request.session {
            None => {
                let reopen_ms = host.options.session_ttl_ms / 4;
                let session = self.own.assign(shard, times.wall_ms, shard_ms, reopen_ms);
                routed.request.session = Some(session);
                routed.own_session = Some(shard);
            }
            Some(session) if routed.own_session.is_some() => {
                session.lowest = self.own.lowest(session);
            }
            Some(_) => {}
        }
    }

    /// Sends the waiting requests of the ordering queues that are ready. Returns those for replicas here, in order.
    pub(crate) fn dispatch_waiting(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
    ) -> Vec<ForLeader> {
        let mut here = Vec::new();
        self.send_waiting_forwards(host, times);
        while self.queues.has_ready() {
            for ordering_queue in self.queues.take_ready() {
                self.queues.date_success(ordering_queue, times.mono_us);
                loop {
                    self.queues.choose_route_of_first(host, shards, ordering_queue);
                    self.queues.choose_dedicated_of_first(shards, ordering_queue);
                    let Some(first) = self.queues.first(ordering_queue) else {
                        break;
                    };
                    let place = shards.place_for(&first.request);
                    let to = self.server_for(host, shards, place, first);
                    let version = shard_version(host, shards, place, &first.request);
                    self.queues.route_first_by(ordering_queue, version);
                    let Some((routed, verdict)) = self.queues.take_first(ordering_queue, to) else {
                        break;
                    };
                    here.extend(self.dispatch(host, shards, times, place, to, (Box::new(routed), verdict)));
                }
                self.queues.examined(ordering_queue);
            }
        }
        here
    }

    /// Completes a request that a leader had accepted.
    #[inline]
    pub(crate) fn finish(&mut self, host: &mut Host, ticket: &Ticket, outcome: ClientOutcome) {
        let effect = matches!(outcome, ClientOutcome::Done(_) | ClientOutcome::Unknown(_));
        if matches!(outcome, ClientOutcome::Done(_)) {
            self.queues.note_success(ticket);
        }
        self.queues.ended(ticket, effect);
        self.reply(host, ticket.id, outcome);
    }

    /// Reports the outcome of a request.
    pub(super) fn reply(&mut self, host: &mut Host, id: RequestId, outcome: ClientOutcome) {
        self.under_way = self.under_way.saturating_sub(1);
        host.reply(id, outcome);
    }

    /// Notes that what a request waits for at a leader has made progress, which the requests behind it share.
    pub(crate) fn progressed(&mut self, ticket: &Ticket, at_us: u64) {
        self.queues.note_progress(ticket.ordering_queue, at_us);
    }

    /// The client request behind a forward id, while it is unanswered.
    pub(crate) fn forwarded_as(&self, id: u64) -> Option<RequestId> {
        self.forwards.get(&id).map(|forward| forward.routed.ticket().id)
    }

    /// The reads that are in flight to a store, each with that store, its forward id and its client's request.
    pub(crate) fn forwarded_reads(&self) -> impl Iterator<Item = (StoreId, u64, RequestId)> {
        let reads = (self.forwards.iter()).filter(|(_, forward)| !forward.routed.ticket().write);
        reads.map(|(id, forward)| (forward.to, *id, forward.routed.request.id))
    }

    /// Fails all requests, because the node is stopping before it has drained.
    pub(crate) fn abandon(&mut self, host: &mut Host) {
        for ordering_queue in self.queues.waiting_keys() {
            for routed in self.queues.extract(ordering_queue, |_| true) {
                self.end_waiting(host, &routed, Refusal::ShuttingDown);
            }
        }
        for forward in self.take_forwards(|_| true) {
            let outcome = if forward.may_have_run() {
                ClientOutcome::Unknown(UnknownReason::ShuttingDown)
            } else {
                ClientOutcome::NotApplied(Refusal::ShuttingDown)
            };
            self.conclude(host, &forward.routed, outcome);
        }
    }
}
