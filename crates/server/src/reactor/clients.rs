//! The part of a worker's event loop (the reactor) that looks after Redis clients.
//!
//! It accepts connections and assigns them to workers, cancels the reads of clients that have gone, and answers the
//! commands about the node itself (`QUORATE STATUS`, the totals of `INFO`), which collect figures from every worker.
//! It also delivers the outcomes that belong to no Redis connection: those of HTTP and gRPC calls, and of ACL changes.

use std::io::Write as _;

use quorate_redis_shard::RedisStore as _;
use quorate_resp::wire::{RespValue, Writer};
use quorate_resp::{ClientSession, NodeCommand, Totals};
use quorate_store::{ClientOutcome, Input, JobKind, ReplicaStatus, RequestId, worker_of};
use quorate_worker::Driver as _;

use super::Reactor;
use super::client_lists::first_client_id;
use super::ports::Accepted;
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

    pub(super) fn run_node_command(&mut self, command: &NodeCommand) -> Result<(), RunError> {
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

    /// Handles the outcome of a typed call, or of a change of the users.
    #[cold]
    pub(super) fn complete_sessionless(
        &mut self,
        id: RequestId,
        outcome: ClientOutcome,
    ) -> Result<(), RunError> {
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
    pub(super) fn count_outcome(&mut self, outcome: &ClientOutcome) {
        match outcome {
            ClientOutcome::NotApplied(_) => self.counters.outcomes_not_applied += 1,
            ClientOutcome::Unknown(_) => self.counters.outcomes_unknown += 1,
            ClientOutcome::Done(_) | ClientOutcome::Redirect { .. } => {}
        }
    }
}
