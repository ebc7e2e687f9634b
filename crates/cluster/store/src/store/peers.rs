//! Handles connections to other nodes and their messages. Each message is routed to the worker that owns its shard, and
//! there to its component. Raft messages are filtered, and update the leader lease, on their way into the core.
//!
//! Codes such as K3 name rules in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, Feature, ForwardBody, Manage, ModelAddressee, Outcome, PeerMessage, RaftEnvelope, Request,
    Unsent, UnsplittableSet, UsersMessage, addressing, continuation,
};
use quorate_raft::{Index, MessageBody};
use quorate_storage::StoreId;

use super::Store;
use super::reader::Sender;
use super::worker_model::WorkerEvent;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Instruction;
use crate::membership::leaders;
use crate::membership::lifecycle::misdirected;
use crate::model::{Outdated, Served};
use crate::options::LeaseTiming;
use crate::pending::deadline::Deadline;
use crate::pending::fair_queue::Client;
use crate::pending::waiters::{ForLeader, Waiter};
use crate::repair::rebuild::{answer_term, term_answer};
use crate::replica::Replica;
use crate::time::Times;
use crate::workers::notes::{Note, Path};

impl Store {
    /// Handles a new connection, and tells the other workers of it.
    pub(super) fn connected(
        &mut self,
        times: Times,
        store: StoreId,
        path: Path,
        version: u16,
        timing: Option<LeaseTiming>,
        holds_upgrades: bool,
    ) -> Result<(), StoreError> {
        self.host.team.tell_all(Note::PeerUp {
            store,
            path,
            version,
            timing,
        });
        self.peer_up(times, store, path, version, timing)?;
        if holds_upgrades {
            self.host.peers.note_upgrade_hold(store);
        }
        Ok(())
    }

    pub(super) fn peer_up(
        &mut self,
        times: Times,
        store: StoreId,
        path: Path,
        version: u16,
        timing: Option<LeaseTiming>,
    ) -> Result<(), StoreError> {
        let has_other_timing = timing.is_some_and(|timing| timing != self.host.options.lease_timing());
        self.host
            .peers
            .up(store, path, version, has_other_timing, times.mono_us);
        if self.host.worker().is_first() || self.host.peers.has_worker_links(store) {
            self.users.ask(&mut self.host, store, times.mono_us);
        }
        // Until it is told, a store of the previous release that has just joined writes the keys of an MSET one by one.
        if self.host.worker().is_first() && !self.host.understands(store, Feature::AlwaysAtomic) {
            self.host.send((store, PeerMessage::Atomic(true)));
        }
        self.control.peer_connected(self.host.ticks());
        self.host.tell_health_to(store);
        self.host.tell_budgets_to(store);
        self.shards.tell_new_peer(&mut self.host, store);
        self.snapshots.resume(&mut self.host, store)?;
        self.tell_worker_model(times, WorkerEvent::PeerUp(store))
    }

    pub(super) fn peer_down(&mut self, times: Times, store: StoreId) -> Result<(), StoreError> {
        self.cancel_reads_of(times, store);
        // Drop the queued messages. On the next connection they could overtake those lost with this one (K3).
        self.host.out.sends.retain(|(to, _)| *to != store);
        self.host.peers.down(store);
        self.users.peer_down(store);
        self.hibernation.peer_down(store);
        self.requests.peer_down(&mut self.host, store);
        self.tell_worker_model(times, WorkerEvent::PeerDown(store))?;
        for replica in self.shards.iter_mut() {
            replica.admission.forget(store);
            let (model, shard) = replica.model_and_state();
            model.forget(shard.descriptor, Outdated::ClientsOf(store));
            if let Some(peer) = replica.descriptor().replica_on(store) {
                replica.raft.report_unreachable(peer);
            }
        }
        Ok(())
    }

    /// Takes a message from a connection, and passes it to the workers that it is for.
    pub(super) fn peer(
        &mut self,
        times: Times,
        from: StoreId,
        message: PeerMessage,
    ) -> Result<(), StoreError> {
        self.host.counters.messages_received += 1;
        if self.users.ignores(from, times.mono_us) && !matches!(message, PeerMessage::Users(_)) {
            if message.model_addressee().is_some() {
                self.tell_worker_model(times, WorkerEvent::Ignored(from, &message))?;
            }
            return Ok(());
        }
        self.route_to_worker(times, from, message, |message| Note::Peer { from, message })
    }

    /// Takes a message about the users. If its sender is then no longer ignored, the model hears of that (E13).
    #[inline(never)]
    fn take_users_message(
        &mut self,
        times: Times,
        from: StoreId,
        message: UsersMessage,
    ) -> Result<(), StoreError> {
        self.update_users(|store| store.users.message(&mut store.host, times.mono_us, from, message))?;
        if !self.users.ignores(from, times.mono_us) {
            self.tell_worker_model(times, WorkerEvent::Trusted(from))?;
        }
        Ok(())
    }

    /// The number of the connection to a peer, if there is one. It is the same at all workers, and is never used again.
    #[must_use]
    pub fn link(&self, store: StoreId) -> Option<u64> {
        self.host.peers.link(store)
    }

    /// Takes a message from the worker link (per-worker connection) of a peer's worker.
    pub(super) fn worker_link(
        &mut self,
        times: Times,
        sender: (StoreId, usize),
        link: u64,
        message: PeerMessage,
    ) -> Result<(), StoreError> {
        let (from, _) = sender;
        self.host.counters.messages_received += 1;
        // A message of an old link could arrive after those of a later connection or process (K3).
        if self.link(from) != Some(link) || !self.users.admits(sender, &message, times.mono_us) {
            return Ok(());
        }
        self.route_to_worker(times, from, message, |message| Note::WorkerLink {
            from,
            link,
            message,
        })
    }

    #[inline]
    pub(super) fn route_to_worker(
        &mut self,
        times: Times,
        from: StoreId,
        message: PeerMessage,
        note: impl Fn(PeerMessage) -> Note,
    ) -> Result<(), StoreError> {
        let host = &mut self.host;
        if host.worker().has_other_workers() {
            let addressee = host.worker().addressee(&message);
            if matches!(
                message.model_addressee(),
                Some(ModelAddressee::Worker(_) | ModelAddressee::Any)
            ) {
                for worker in self.worker_model.workers_for(host, &message, addressee) {
                    host.team.tell(worker.into(), note(message.clone()));
                }
                if addressee.is_some_and(|worker| worker != host.worker().number) {
                    host.counters.messages_handed_on += 1;
                    return Ok(());
                }
                return self.take_message(times, from, message);
            }
            match addressee {
                Some(worker) if worker == host.worker().number => {}
                Some(worker) => {
                    host.counters.messages_handed_on += 1;
                    host.team.tell(worker, note(message));
                    return Ok(());
                }
                None => host.team.tell_all(note(message.clone())),
            }
        }
        self.take_message(times, from, message)
    }

    /// Takes a message that is for this worker.
    pub(super) fn take_message(
        &mut self,
        times: Times,
        from: StoreId,
        message: PeerMessage,
    ) -> Result<(), StoreError> {
        let (host, shards) = (&mut self.host, &mut self.shards);
        match message {
            PeerMessage::Users(message) => return self.take_users_message(times, from, *message),
            PeerMessage::Raft(envelope) => return self.step(times, from, envelope),
            PeerMessage::CoalescedHeartbeat(heartbeat) => {
                let (host, shards) = (&mut self.host, &mut self.shards);
                return self
                    .hibernation
                    .take_heartbeat(host, shards, times, from, &heartbeat);
            }
            PeerMessage::Request(request) => return self.forwarded(times, from, request, None),
            PeerMessage::LimitedRead { bytes_max, request } => {
                return self.forwarded(times, from, request, Some(bytes_max));
            }
            PeerMessage::Response(response) => match response.outcome {
                // J6: the attempt was given up here, for example because the shard has a new leader.
                Outcome::Working(_) if self.requests.forwarded_as(response.id).is_none() => {
                    self.cancel_forwards(times, from, &[response.id])
                }
                Outcome::Working(ms) => self.requests.prolong(host, response.id, times.mono_us, ms),
                _ => self.requests.take_response(host, times, from, response),
            },
            PeerMessage::CancelReads(ids) => self.take_cancellation(times, from, &ids),
            PeerMessage::SnapshotChunk(chunk) => self.snapshots.chunk(host, shards, times, from, chunk)?,
            PeerMessage::SnapshotAck(ack) => self.snapshots.ack(host, shards, times, from, ack)?,
            PeerMessage::SnapshotRequest(request) => self.snapshots.request(host, shards, from, request)?,
            PeerMessage::SnapshotReport(report) => self.snapshots.report(host, shards, from, report)?,
            PeerMessage::TermQuery(query) => {
                let shard = query.shard;
                match answer_term(shards, from, query) {
                    Some(answer) => host.send((from, answer)),
                    None => shards.tell(host, from, shard),
                }
            }
            PeerMessage::TermAnswer(answer) => term_answer(host, shards, from, answer)?,
            PeerMessage::ShardInfo(info) => {
                let shard = info.shard;
                if shards.take_shard_info(host, from, info) {
                    self.requests.leader_became_known(host, shards, shard);
                }
                self.merge_decisions().end_replaced();
            }
            PeerMessage::Merge(message) => {
                self.merge_decisions().take_merge_message(times, from, *message)?
            }

            PeerMessage::CatchingUp(report) => {
                if let Some(replica_index) = shards.find(report.shard) {
                    shards[replica_index].take_report(host, from, report, times.mono_us);
                }
            }
            PeerMessage::ShardQuery { shard } => shards.tell(host, from, shard),
            PeerMessage::StoreHealth(health) => host.health.peer_reported(from, health, host.ticks()),
            PeerMessage::DiskReport(report) => host.disk_reported(from, report),
            PeerMessage::Budgets(budgets) => host.budgets.heard(from, budgets),
            PeerMessage::Heartbeat(beat) => self.control.heartbeat(host, shards, times, from, &beat),
            PeerMessage::HeartbeatAnswer(answer) => {
                self.control.heartbeat_answered(host, shards, times, from, answer);
            }
            PeerMessage::Survivors(survivors) => self.control.take_survivors(shards, times, from, survivors),

            // The driver has the connections, and takes these itself.
            PeerMessage::Clients(_) | PeerMessage::Circuit(_) | PeerMessage::SentinelReport(_) => {}
            PeerMessage::Copies(copies) => self.control.take_copies(host, shards, from, copies)?,
            // A setting of the previous release.
            PeerMessage::Atomic(_) => {}
            PeerMessage::FirstRegion(first) => host.actions.instruct(Instruction::FirstRegion(first)),
            PeerMessage::Recover(recovery) => host
                .actions
                .instruct(Instruction::Recover(recovery, UnsplittableSet::NONE)),
            PeerMessage::RecoverWithout { recovery, dedicated } => {
                host.actions
                    .instruct(Instruction::Recover(recovery, UnsplittableSet(dedicated)));
            }
            of_model => self.tell_worker_model(times, WorkerEvent::Message(from, of_model))?,
        }
        Ok(())
    }

    /// Takes a request that a peer has forwarded.
    fn forwarded(
        &mut self,
        times: Times,
        from: StoreId,
        request: Request,
        bytes_max: Option<u32>,
    ) -> Result<(), StoreError> {
        let waiter = Waiter::Peer {
            store: from,
            id: request.id,
        };
        let mut deadline = Deadline::of_forwarded(times.mono_us, request.timeout_ms, request.sender);
        let would_overtake = self.returned.would_overtake(from, &request);
        if let Some(answer) = self.archived_logs.read(&self.host, &self.shards, &request.body) {
            self.host.answer(waiter, Outcome::Done(answer));
            return Ok(());
        }
        if continuation::snapshot_of(&request.body).is_some()
            && let Some(served) = self.serve_here(times, &request.body).or_else(|| {
                continuation::needs_its_snapshot(&request.body).then(|| Served::answer(Answer::Nil))
            })
        {
            self.serve_unrouted(times, Sender::Peer(waiter), deadline, served);
            return Ok(());
        }
        let Some(replica_index) = self.shards.find(request.shard) else {
            let leader = self.shards.leader_of(request.shard);
            self.return_request(waiter, Outcome::NotLeader { leader });
            if from != self.host.id() && self.shards.has_ended(request.shard) {
                self.shards.tell(&mut self.host, from, request.shard);
            }
            return Ok(());
        };
        if matches!(request.body, ForwardBody::Manage(Manage::Transfer { to }) if to == self.host.id()) {
            leaders::note_chosen(&mut self.shards[replica_index]);
        }
        let replica = &self.shards[replica_index];
        if request.epoch.version != replica.descriptor().epoch.version && replica.is_initialized() {
            let outcome = self
                .shards
                .stale_epoch(replica_index, addressing::address_of_body(&request.body));
            self.return_request(waiter, outcome);
            return Ok(());
        }
        let cannot_lead = !replica.takes_requests();
        if cannot_lead && addressing::named_store(&request.body).is_none() {
            let leader = replica.leader_for_requests().filter(|_| !replica.is_leader());
            // O5: the sender waits for this shard to take requests again, and learns only here that this gets on.
            (self.host).renew(
                &waiter,
                &mut deadline,
                replica.resumption_progress_us(),
                times.mono_us,
            );
            self.return_request(waiter, Outcome::NotLeader { leader });
            return Ok(());
        }
        if would_overtake {
            self.host.answer(waiter, Outcome::Busy);
            return Ok(());
        }
        // A store's own request has no client.
        let client =
            (request.sender.and_then(|sender| sender.client)).map(|number| Client { store: from, number });
        let request = ForLeader {
            replica_index,
            waiter,
            deadline,
            client,
            in_order: request.in_order,
            body: request.body,
            bytes_max,
            session: request.session,
            request: None,
        };
        self.take_as_leader(times, request)
    }

    /// Tells the store that one of its messages has not left this node yet, and that its link is moving. The driver calls
    /// it for each such message before a tick. To the requests that wait for the message, that is progress (O5).
    pub fn still_sending(&mut self, times: Times, to: StoreId, unsent: Unsent) {
        let worker = self.host.worker();
        let owner = match unsent {
            Unsent::Request(id) => worker.of_forward(id),
            Unsent::Response(_) => worker.number,
            Unsent::Append(shard) => worker.of(shard),
        };
        match unsent {
            // K5: the first worker sends some messages for the others.
            _ if owner != worker.number => self.host.team.tell(owner, Note::StillSending(to, unsent)),
            Unsent::Request(id) => self
                .requests
                .forward_progressed(&mut self.host, id, times.mono_us),
            Unsent::Response(id) => {
                // The request's timeout is no longer known here. Its node cuts this time down to it.
                let deadline = Deadline::NEVER;
                (self.host).tell_of_progress(&Waiter::Peer { store: to, id }, deadline, times.mono_us);
            }
            Unsent::Append(shard) => {
                if let Some(replica_index) = self.shards.find(shard) {
                    self.shards[replica_index].note_progress(times.mono_us);
                }
            }
        }
    }

    /// Steps a message into the core of the replica that it is for.
    fn step(&mut self, times: Times, from: StoreId, envelope: RaftEnvelope) -> Result<(), StoreError> {
        let Some(replica_index) = self.shards.find(envelope.shard) else {
            return self
                .unknown_shards
                .message(&mut self.host, &mut self.shards, from, &envelope);
        };
        if envelope.message.to != self.shards[replica_index].descriptor().replica {
            misdirected(&mut self.host, &self.shards, from, replica_index, &envelope);
            return Ok(());
        }
        if matches!(
            envelope.message.body,
            MessageBody::Vote { .. } | MessageBody::PreVote { .. }
        ) {
            // The answer depends on how long the leader has been silent.
            self.hibernation
                .wake(&mut self.host, &mut self.shards, times, envelope.shard)?;
        }
        let replica = &mut self.shards[replica_index];
        let message = envelope.message;
        if replica.descriptor().membership.has_removed(message.from) {
            // M4: tells the sender that it was removed.
            self.shards.tell(&mut self.host, from, envelope.shard);
            return Ok(());
        }
        // A sender that this replica does not know as a member may still be one: configurations take effect when they are
        // applied. But a message is refused if its sender is known to be on another store.
        let is_elsewhere = replica
            .address_of(message.from)
            .is_some_and(|store| store != from);
        if is_elsewhere {
            return Ok(());
        }
        // A quarantined replica needs this too: the sender may be the only present member that it can ask.
        if replica.descriptor().store_of(message.from).is_none() {
            replica.note_addresses([(message.from, from)]);
        }
        let (sender, term) = (message.from, message.term);
        let is_from_leader = matches!(
            message.body,
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. }
        );
        if !replica.takes_part() {
            if is_from_leader && replica.overhear(from, term, self.host.ticks()) {
                self.host.routes_changed();
                self.requests
                    .leader_became_known(&mut self.host, &self.shards, envelope.shard);
            }
            return Ok(());
        }
        if is_ignored(&self.host, times, replica, &message.body) {
            return Ok(());
        }
        let is_response = matches!(
            message.body,
            MessageBody::AppendResponse { .. } | MessageBody::HeartbeatResponse { .. }
        );
        if matches!(message.body, MessageBody::HeartbeatResponse { .. })
            && (replica.is_leader() && replica.raft.term() == term)
            && envelope.sent_at_us > 0
        {
            (self.host.round_trips).echoed(from, envelope.sent_at_us, times.mono_us);
        }
        replica.note_index(newest_index(&message.body));
        replica.note_leaders_commit(term, &message.body);
        let shard = replica.descriptor().shard;
        let has_entries = matches!(&message.body, MessageBody::Append { entries, .. } if !entries.is_empty());
        replica.raft.step(message).map_err(StoreError::raft(shard))?;
        if !has_entries {
            replica.end_deferral(); // A16
        }
        if is_from_leader && replica.raft.term() == term && replica.raft.leader() == Some(sender) {
            replica.lease.hear(term, envelope.sent_at_us, times.mono_us);
        }
        // A follower with other timing settings may vote before the lease ends (L5).
        let renews_lease = is_response && self.host.peers.agree_on_timing();
        if renews_lease && replica.raft.term() == term && replica.is_leader() && !replica.is_asleep() {
            let (raft, own) = (&replica.raft, replica.descriptor().replica);
            replica
                .lease
                .echoed(term, sender, own, envelope.sent_at_us, |acked| {
                    raft.is_quorum(acked)
                });
        }
        replica.mark_dirty(&mut self.host);
        Ok(())
    }
}

/// Whether a replica ignores a message.
fn is_ignored(host: &Host, times: Times, replica: &Replica, body: &MessageBody) -> bool {
    match body {
        // A5: the log would grow without bound. Heartbeats go on, and the leader sends these again.
        MessageBody::Append { .. } => {
            replica.backlog.is_full() || host.is_short_of_memory && replica.backlog.has_due()
        }
        // P3: the candidate may lack what this replica has lost.
        MessageBody::Vote { .. } | MessageBody::PreVote { .. } | MessageBody::TimeoutNow
            if replica.is_being_rebuilt() =>
        {
            true
        }
        // Refuse to vote while the current leader's lease may hold (L2).
        MessageBody::Vote { transfer: false, .. } | MessageBody::PreVote { transfer: false, .. } => {
            host.options.leases
                && replica.lease.refuses_votes(
                    host.process.alone_since_us(),
                    host.options.election_timeout_us(),
                    times.mono_us,
                )
        }
        MessageBody::TimeoutNow => !leaders::accepts_leadership(host, replica),
        // Snapshots come in chunks. The message alone carries no data.
        MessageBody::Snapshot(_) => true,
        _ => false,
    }
}

/// The newest log position that a leader's message names.
fn newest_index(body: &MessageBody) -> Option<Index> {
    match body {
        MessageBody::Append {
            prev_index,
            entries,
            commit,
            ..
        } => Some((*commit).max(Index(prev_index.0 + entries.len() as u64))),
        MessageBody::Heartbeat { commit, .. } => Some(*commit),
        _ => None,
    }
}
