//! Serves RESP clients: accepts connections, runs their sessions, submits their requests to the store, and delivers the
//! outcomes.

use std::io::Write as _;

use quorate_redis_shard::RedisStore as _;
use quorate_resp::wire::{RespValue, Writer};
use quorate_resp::{ClientContext, ClientSession, NodeCommand, Totals};
use quorate_store::{ClientOutcome, Input, JobKind, ReplicaStatus, RequestId, worker_of};

use super::Reactor;
use super::client_lists::first_client_id;
use super::ports::Accepted;
use super::slice::TimeSlice;
use crate::jobs::Ended;
use crate::mailboxes::Assigned;
use crate::node_command::{self, Question};
use crate::run::RunError;
use crate::users::changes::UNDER_WAY;
use crate::{calls, exposure};

const FULL: &str = "ERR max number of clients reached";
/// How many connections over the limit may stay open until they have read the refusal. Further ones are closed at once.
const REFUSED_MAX: usize = 16;

impl Reactor {
    pub(super) fn accept(&mut self) {
        self.ports.begin_turn();
        while let Some(accepted) = self.ports.accept() {
            self.add_client(accepted);
        }
    }

    /// Gives a new connection to one of the workers.
    fn add_client(&mut self, accepted: Accepted) {
        let number = first_client_id(self.store.id()) + self.ports.next_number();
        let most = self
            .config
            .connections_max
            .min(self.connections.most(REFUSED_MAX));
        let Assigned { worker, has_capacity } = self.workers.assign(self.own_tally(), most as u64);
        if worker == self.worker().number {
            return self.serve(accepted, number, has_capacity);
        }
        self.ask(worker, move |other| {
            other.serve(accepted, number, has_capacity);
            Ok(())
        });
    }

    fn serve(&mut self, accepted: Accepted, number: u64, has_capacity: bool) {
        let (mut socket, client) = (accepted.socket, (number, accepted.address.to_string()));
        let has_capacity = has_capacity || self.connections.evict_unauthenticated(self.poller.registry());
        if has_capacity {
            self.counters.connections_accepted += 1;
        } else {
            self.counters.connections_refused += 1;
            if self.connections.refused() >= REFUSED_MAX {
                // Best effort: if the client has sent something already, closing resets the connection, and the reason
                // may be lost.
                let _ = socket.write(format!("-{FULL}\r\n").as_bytes());
                return;
            }
        }
        let view = self.view.view();
        let (mode, wall_ms) = ((view.mode_default, view.numbering), self.times.wall_ms);
        let origin = exposure::origin_at(accepted.address, self.config.open_clients);
        let registry = self.poller.registry();
        match self.connections.add(socket, registry, client, mode, wall_ms) {
            Ok(at) if has_capacity => self.with_session(at, |session, context| {
                if accepted.is_sentinel {
                    session.serve_as_sentinel();
                }
                session.set_origin(origin);
                session.log_in_by_default(&context.node.access)
            }),
            // Closing now could lose the refusal, so the connection stays open until the client has had time to read
            // it.
            Ok(at) => self.connections.refuse(at, FULL),
            Err(error) => self.ports.note_failure(&error),
        }
        self.view.count_connections(self.tally());
    }

    /// Lets a session parse commands and hands their requests to the store, a few at a time, so that immediate replies
    /// are delivered before further requests are made. A session that is still paused afterwards goes on in the next
    /// event-loop turn.
    pub(super) fn process(&mut self, at: usize) -> Result<(), RunError> {
        let mut slice = TimeSlice::default();
        loop {
            self.with_session(at, |session, context| session.process(context));
            self.submit_requests()?;
            let is_over = match self.connections.get(at).map(|connection| &connection.session) {
                Some(session) if session.has_slice() => slice.is_over_for_encoding(),
                Some(session) if session.paused() => slice.is_over(),
                _ => true,
            };
            if is_over {
                return Ok(());
            }
            self.reply(&mut TimeSlice::default())?;
        }
    }

    /// Runs `work` on the session that made a request. Does nothing if its connection is gone.
    pub(super) fn complete(
        &mut self,
        id: RequestId,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        if let Some(at) = self.connections.place_of(ClientSession::connection_of(id)) {
            self.with_session(at, work);
        }
    }

    pub(super) fn with_session(
        &mut self,
        at: usize,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        let Some(connection) = self.connections.get(at) else {
            return;
        };
        let session = &mut connection.session;
        self.exchange
            .run(session, self.view.view(), &mut self.store, self.times, work);
        self.counters.commands += session.take_commands();
        self.connections.touch(at);
    }

    /// Hands the sessions' requests to the store, and runs their pending actions and node commands, until none are
    /// left.
    pub(super) fn submit_requests(&mut self) -> Result<(), RunError> {
        loop {
            // Subscriptions go first, because a PUBLISH must count those that precede it in its pipeline.
            if self.exchange.has_pending_actions() {
                for action in self.exchange.take_subscriptions() {
                    self.run_pending_action(action)?;
                }
            }
            self.exchange
                .submit(&mut self.store, &mut self.connections, self.times)?;
            if !self.exchange.has_pending_actions() && !self.exchange.has_node_commands() {
                return Ok(());
            }
            for action in self.exchange.take_pending_actions() {
                self.run_pending_action(action)?;
            }
            for command in self.exchange.take_node_commands() {
                self.run_node_command(&command)?;
            }
        }
    }

    /// Drops the deferred reads of closed connections. A read is deferred when its client has no capacity for the
    /// answer yet.
    pub(super) fn keep_deferred(&mut self) {
        let is_wanted = |id| {
            self.connections
                .place_of(ClientSession::connection_of(id))
                .is_some()
        };
        self.store.keep_deferred(self.times, is_wanted);
    }

    /// Ends the long reads of closed connections and of cancelled calls.
    pub(super) fn cancel_reads(&mut self) -> Result<(), RunError> {
        let (now_us, timeout_us) = (
            self.times.mono_us,
            1000 * u64::from(self.config.request_timeout_ms),
        );
        let has_gone = |id| match id >= calls::FIRST_ID {
            true => self.calls.is_cancelled(id),
            false => (self.connections).has_gone(ClientSession::connection_of(id), now_us, timeout_us),
        };
        Ok(self.store.cancel_reads(self.times, has_gone)?)
    }

    fn run_node_command(&mut self, command: &NodeCommand) -> Result<(), RunError> {
        let id = command.id;
        match node_command::parse(command) {
            Ok(Question::Digest(shard)) => {
                self.on_worker(worker_of(shard, self.worker().count), move |worker| {
                    let digest = worker.store.digest_later(shard);
                    let reply = move || digest().map(|found| node_command::digest(shard, found));
                    worker
                        .jobs
                        .begin_own(JobKind::Long, move || Ended::Reply(id, reply()))
                        .map_err(RunError::os("starting a thread for jobs"))
                })
            }
            Ok(Question::Compact) => {
                self.store.engine().compact();
                self.end_pending_action(id, |writer| writer.ok())
            }
            Ok(Question::FinishUpgrade) => self.on_worker(0, move |first| first.finish_upgrade(id)),
            Ok(Question::Status) => self.on_worker(0, move |first| first.gather_status(id, Vec::new())),
            Err(text) => self.end_pending_action(id, |writer| RespValue::Error(text).write(writer)),
        }
    }

    fn finish_upgrade(&mut self, id: RequestId) -> Result<(), RunError> {
        let reply = node_command::finish_upgrade(self.store.version(), self.store.upgrade_obstacles());
        self.store.handle(self.times, Input::FinishUpgrade)?;
        self.end_pending_action(id, move |writer| reply.write(writer))
    }

    /// For QUORATE STATUS: adds this worker's replicas, and passes the list to the next worker. The last one replies.
    fn gather_status(&mut self, id: RequestId, mut replicas: Vec<ReplicaStatus>) -> Result<(), RunError> {
        replicas.extend(self.store.status(self.times));
        let next = self.worker().number + 1;
        if next < self.worker().count {
            return self.on_worker(next, move |next| next.gather_status(id, replicas));
        }
        replicas.sort_by_key(|replica| replica.shard);
        self.end_pending_action(id, move |writer| node_command::status(&replicas).write(writer))
    }

    /// For INFO: adds this worker's totals, and passes them to the next worker. The last one sends them to the session.
    pub(super) fn gather_totals(&mut self, id: RequestId, before: &Totals) -> Result<(), RunError> {
        let (tally, keys) = (self.own_tally(), self.store.key_counts());
        let mut totals = before.plus(&Totals {
            total_connections_received: tally.accepted,
            total_commands_processed: tally.commands,
            total_net_input_bytes: tally.bytes_in,
            total_net_output_bytes: tally.bytes_out,
            rejected_connections: tally.refused,
            expired_keys: keys.expired,
            keyspace_hits: keys.hits,
            keyspace_misses: keys.misses,
            commands_across_shards: self.store.counters().commands_across_shards,
            held_slots: self.store.held_slots().into(),
            ..Totals::default()
        });
        let next = self.worker().number + 1;
        if next < self.worker().count {
            return self.on_worker(next, move |next| next.gather_totals(id, &totals));
        }
        totals.total_error_replies = quorate_resp::error_replies();
        self.on_worker(self.worker_of(id), move |worker| {
            worker.complete(id, |session, context| {
                session.complete_totals(id, totals, context)
            });
            Ok(())
        })
    }

    /// Records the latency of the commands that have been answered, with `now_us` as their end.
    #[inline]
    pub(super) fn end_answered(&mut self, now_us: u64) {
        if self.exchange.has_answered() {
            self.exchange.end_answered(
                now_us,
                self.times.wall_ms,
                &self.view.view().diagnosis,
                &self.connections,
            );
        }
    }

    /// Completes a session's pending action with a reply, on whichever worker owns the session.
    pub(super) fn end_pending_action(
        &mut self,
        id: RequestId,
        write: impl FnOnce(&mut Writer<'_>) + Send + 'static,
    ) -> Result<(), RunError> {
        self.on_worker(self.worker_of(id), move |worker| {
            worker.complete(id, |session, context| {
                session.complete_pending_action(id, write);
                session.process(context);
            });
            Ok(())
        })
    }

    /// The worker whose client has made a request.
    pub(super) fn worker_of(&self, id: RequestId) -> usize {
        self.connections.worker_of(ClientSession::connection_of(id))
    }

    /// Delivers the store's replies to the sessions, until the time slice is used up.
    #[inline]
    pub(super) fn reply(&mut self, slice: &mut TimeSlice) -> Result<(), RunError> {
        if self.has_replies() {
            self.bring_replies(slice)
        } else {
            Ok(())
        }
    }

    fn has_replies(&mut self) -> bool {
        !self.store.effects().replies.is_empty() || !self.store.effects().deferred.is_empty()
    }

    #[inline(never)]
    fn bring_replies(&mut self, slice: &mut TimeSlice) -> Result<(), RunError> {
        while self.has_replies() {
            // Deferrals go first, because the replies may already include the answers to these reads.
            if !self.store.effects().deferred.is_empty() {
                for read in std::mem::take(&mut self.store.effects().deferred) {
                    if read.id >= calls::FIRST_ID {
                        self.calls.too_long(read.id);
                    } else {
                        self.complete(read.id, |session, _| session.defer(read));
                    }
                }
            }
            if slice.is_over() {
                self.exchange.postpone_replies(self.store.effects());
                break;
            }
            // The sessions continue with further commands, which need current permissions.
            self.follow_users()?;
            // Messages go first: a client that publishes to itself may unsubscribe as soon as it has the reply.
            self.deliver()?;
            let mut replies = self.exchange.take_replies(self.store.effects());
            for (id, outcome) in replies.drain(..) {
                if id >= calls::FIRST_ID {
                    self.complete_sessionless(id, outcome)?;
                    continue;
                }
                self.count_outcome(&outcome);
                self.complete(id, |session, context| session.complete(id, outcome, context));
            }
            self.exchange.give_back_replies(replies);
            // The replies may have let sessions go on, which then make new requests.
            self.submit_requests()?;
        }
        Ok(())
    }

    /// Handles the outcome of a typed call, or of a change of the users.
    #[cold]
    fn complete_sessionless(&mut self, id: RequestId, outcome: ClientOutcome) -> Result<(), RunError> {
        if id == UNDER_WAY {
            self.users.change_ended(&outcome, self.times.mono_us);
            return self.run_changes();
        }
        // An outcome that no call awaits belongs to a read that was too long. Its caller retries, so it is no failure.
        if self.calls.awaits(id) {
            self.count_outcome(&outcome);
            self.calls.complete(id, outcome);
        }
        Ok(())
    }

    #[inline]
    fn count_outcome(&mut self, outcome: &ClientOutcome) {
        match outcome {
            ClientOutcome::NotApplied(_) => self.counters.outcomes_not_applied += 1,
            ClientOutcome::Unknown(_) => self.counters.outcomes_unknown += 1,
            ClientOutcome::Done(_) | ClientOutcome::Redirect { .. } => {}
        }
    }
}
