//! The Raft "ready" loop, which runs after the input of each event-loop iteration (a "turn"), and again while there is work.
//!
//! For every replica with work it admits waiting writes, proposes the new ones, sends the messages, adds the new entries to one shared log
//! write, and queues the committed entries to be applied. Responses that acknowledge entries or votes are sent only
//! when the driver (the server or the simulator) reports that log write as durable.
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

use quorate_member::{LogToken, LogWrites};
use quorate_proto::{PeerMessage, RaftEnvelope};
use quorate_raft::{Message, MessageBody, Ready, Role};
use quorate_storage::ShardId;

use super::Store;
use super::worker_model::WorkerEvent;
use crate::error::StoreError;
use crate::membership::split_checker::drop_split_plan;
use crate::model::Occasion;
use crate::pending::waiting::{Interruption, Progress};
use crate::service::ServiceEvent;
use crate::time::Times;

impl Store {
    /// Proposes the writes taken so far, and collects the messages and log writes of all replicas that have work. The
    /// driver calls this and then `apply`, and repeats both within a turn while `has_work` holds.
    pub fn advance(&mut self, times: Times) -> Result<(), StoreError> {
        self.dispatch_ready(times)?;
        if self.follower_reads.has_new() {
            for request in self.follower_reads.begin(&mut self.host, &mut self.shards, times) {
                self.client(times, request)?;
            }
        }
        if self.model_services.has_new() {
            self.tell_services(times, ServiceEvent::EndOfTurn)?;
        }
        if self.host.model_status.has_proposals {
            self.tell_worker_model(times, WorkerEvent::Proposing)?;
            self.finish_handovers(times)?;
            self.run_queues(times)?;
        }
        let mut writes = LogWrites::after(self.host.turn.last_token());
        for op in self.host.turn.take_log_ops() {
            match self.shards.find(op.shard()) {
                Some(replica_index) => _ = self.shards[replica_index].raft.store(op, &mut writes),
                None => writes.store(op),
            }
        }
        let turn = self.host.turn.take_list();
        for &replica_index in &turn {
            let shard = self.shards[replica_index].descriptor().shard;
            let may_admit_more = !self.shards[replica_index].admission.is_empty()
                && self.admit_waiting(times, replica_index)?;
            let awaits_log = self.shards[replica_index].pending().may_release
                && self.release_waiting(times, replica_index)?;
            self.shards[replica_index].set_dirty(false);
            if may_admit_more {
                self.shards[replica_index].mark_dirty(&mut self.host);
            }
            self.reset_log(times, replica_index, &mut writes)?;
            self.shards[replica_index].propose_new(&mut self.host, times)?;
            let started = self.shards[replica_index]
                .raft
                .start_round(self.host.turn.rounds());
            started.map_err(StoreError::raft(shard))?;
            while !self.shards[replica_index].is_installing() && self.shards[replica_index].raft.has_ready() {
                // A `Ready` is large, and `map_err` and `?` would each copy it.
                match self.shards[replica_index].raft.ready(&mut self.buffers) {
                    Ok(ready) => self.take_ready(times, replica_index, ready, &mut writes)?,
                    Err(error) => return Err(StoreError::raft(shard)(error)),
                }
            }
            if awaits_log {
                self.report_logged(times, replica_index)?;
            }
            self.schedule_apply(replica_index);
            if self.shards[replica_index].has_writes_behind_disk() {
                self.answer_early(replica_index)?;
            }
            let has_blocked = self.shards[replica_index].pending().has_blocked;
            self.handle_role_change(times, replica_index, has_blocked)?;
            if has_blocked {
                self.shards[replica_index].let_model_work(&mut self.host, times, Occasion::EndOfTurn)?;
            }
            if self.shards[replica_index].is_asleep() && !self.shards[replica_index].is_undisturbed() {
                let shard = self.shards[replica_index].descriptor().shard;
                self.hibernation
                    .wake(&mut self.host, &mut self.shards, times, shard)?;
            }
        }
        self.host.turn.reuse_list(turn);
        self.poll_worker_model(times)?;
        if !writes.is_empty() {
            self.host.give_to_log(writes);
        }
        self.run_queues(times)
    }

    /// Dispatches requests that waited for others to end.
    fn dispatch_ready(&mut self, times: Times) -> Result<(), StoreError> {
        while self.requests.has_ready() {
            for request in self
                .requests
                .dispatch_waiting(&mut self.host, &self.shards, times)
            {
                self.take_as_leader(times, request)?;
            }
            self.run_queues(times)?;
        }
        Ok(())
    }

    /// Carries out one `Ready` of a replica's Raft core: sends its messages, adds its entries to `writes` or installs its
    /// snapshot, and queues its committed entries to be applied.
    fn take_ready(
        &mut self,
        times: Times,
        replica_index: usize,
        mut ready: Ready,
        writes: &mut LogWrites,
    ) -> Result<(), StoreError> {
        for message in ready.send_now.drain(..) {
            self.send_raft(times, replica_index, message)?;
        }
        self.buffers.reuse_messages(ready.send_now);
        // The index of a confirmed read may be applied already, and then no later entry would trigger the answer.
        self.serve_applied(times, replica_index)?;
        if let Some(work) = ready.append {
            if work.snapshot.is_some() {
                let (host, shards) = (&mut self.host, &mut self.shards);
                let rows = self.snapshots.install(host, shards, replica_index, work)?;
                self.control.load(&rows, shards[replica_index].descriptor())?;
            } else {
                let answers = self.shards[replica_index].append(&mut self.host, work, writes)?;
                self.send_responses(times, replica_index, answers)?;
            }
        }
        if let Some(work) = ready.apply
            && !work.entries.is_empty()
        {
            self.shards[replica_index].add_committed(work.entries);
        }
        Ok(())
    }

    /// Adds the log reset of an installed snapshot to the turn's log write, once the snapshot is durable in the engine
    /// (P5).
    fn reset_log(
        &mut self,
        times: Times,
        replica_index: usize,
        writes: &mut LogWrites,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let Some(work) = replica.take_installed() else {
            return Ok(());
        };
        replica.durability.set_durable(replica.applied().index);
        self.host.counters.snapshots_installed += 1;
        let answers = replica.append(&mut self.host, work, writes)?;
        self.send_responses(times, replica_index, answers)
    }

    /// Sends responses that promise that something is durable, now that it is.
    fn send_responses(
        &mut self,
        times: Times,
        replica_index: usize,
        answers: Option<Vec<Message>>,
    ) -> Result<(), StoreError> {
        let Some(mut messages) = answers else {
            return Ok(());
        };
        for message in messages.drain(..) {
            self.send_raft(times, replica_index, message)?;
        }
        self.buffers.reuse_messages(messages);
        self.shards[replica_index].mark_dirty(&mut self.host);
        Ok(())
    }

    /// Takes the driver's report that all log writes up to `token` are durable. Sends the Raft responses that waited for
    /// them, and continues the multi-step changes on disk that did (see `host::durability`).
    pub(super) fn log_written(&mut self, times: Times, token: LogToken) -> Result<(), StoreError> {
        self.host.health.syncs.written(token);
        for nth in 0..self.shards.awake_indexes().len() {
            let replica_index = self.shards.awake_indexes()[nth];
            if self.shards[replica_index].raft.awaits_log() {
                self.log_written_of(times, replica_index, token)?;
            }
        }
        if self.host.durability.awaits_log() {
            for (shard, next) in self.host.durability.log_reached(token, None) {
                self.take_step(times, shard, next)?;
            }
        }
        Ok(())
    }

    /// Tells how long a sync of this worker's log took (H2). Of those between two ticks, the longest is enough.
    pub fn log_synced(&mut self, took_us: u64) {
        self.host.health.syncs.synced(took_us);
    }

    /// The memory of this worker's model and Raft logs, beyond what those retain for followers that lag.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        let bytes: u64 = self
            .shards
            .awake()
            .map(|replica| replica.raft.log().bytes())
            .sum();
        bytes.saturating_sub(self.host.options.log_retention_store_bytes) + self.worker_model.memory_bytes()
    }

    /// Tells whether the node has used up its memory. While it has, each replica takes new entries only once it has applied those
    /// that it has (A15).
    pub fn set_short_of_memory(&mut self, is_short: bool) {
        self.host.is_short_of_memory = is_short;
    }

    /// Tells whether a job waits for its turn at the node's memory, which it may do while some is left (A15).
    pub fn set_jobs_await_memory(&mut self, do_wait: bool) {
        self.host.do_jobs_await_memory = do_wait;
    }

    /// The log batch `token` went ahead of an older, larger one and is durable. For `shards`, all batches up to it are.
    /// [`Input::LogWritten`](crate::Input::LogWritten) follows when that is true for all shards.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn log_overtaken(&mut self, token: LogToken, shards: &[ShardId]) -> Result<(), StoreError> {
        self.host.health.syncs.overtaken(token);
        let times = Times::default();
        for shard in shards {
            if let Some(replica_index) = self.shards.find(*shard) {
                self.log_written_of(times, replica_index, token)?;
            }
            for (shard, next) in self.host.durability.log_reached(token, Some(*shard)) {
                self.take_step(times, shard, next)?;
            }
        }
        Ok(())
    }

    fn log_written_of(
        &mut self,
        times: Times,
        replica_index: usize,
        token: LogToken,
    ) -> Result<(), StoreError> {
        let shard = self.shards[replica_index].descriptor().shard;
        while let answers @ Some(_) = self.shards[replica_index]
            .raft
            .written(token)
            .map_err(StoreError::raft(shard))?
        {
            self.send_responses(times, replica_index, answers)?;
        }
        Ok(())
    }

    fn send_raft(&mut self, times: Times, replica_index: usize, message: Message) -> Result<(), StoreError> {
        if matches!(message.body, MessageBody::TimeoutNow) {
            let shard = self.shards[replica_index].descriptor().shard;
            self.handovers.begin(&self.host, times.mono_us, shard, message);
            return self.finish_handovers(times);
        }
        self.send_raft_now(times, replica_index, message)
    }

    /// Sends the `TimeoutNow` messages that need wait no longer.
    #[inline]
    pub(super) fn finish_handovers(&mut self, times: Times) -> Result<(), StoreError> {
        if !self.handovers.is_empty() {
            for (replica_index, message) in self.handovers.take_due(
                &mut self.host,
                &mut self.shards,
                &*self.worker_model,
                times.mono_us,
            ) {
                self.send_raft_now(times, replica_index, message)?;
            }
        }
        Ok(())
    }

    #[inline]
    fn send_raft_now(
        &mut self,
        times: Times,
        replica_index: usize,
        message: Message,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let Some(to) = replica.address_of(message.to) else {
            return Ok(()); // this replica does not know yet where the member is; the core repeats what is lost
        };
        let sent_at_us = match &message.body {
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } => times.mono_us,
            MessageBody::AppendResponse { .. } | MessageBody::HeartbeatResponse { .. } => {
                replica.lease.echo(message.term)
            }
            MessageBody::TimeoutNow => {
                replica.lease.switch_off(message.term); // L3
                self.worker_model
                    .resigns(&mut self.host, replica.model_and_state());
                0
            }
            MessageBody::Snapshot(_) => {
                let (peer, term) = (message.to, message.term);
                let (host, shards) = (&mut self.host, &mut self.shards);
                return self.snapshots.send(host, shards, replica_index, peer, to, term);
            }
            _ => 0,
        };
        let envelope = RaftEnvelope {
            shard: self.shards[replica_index].descriptor().shard,
            sent_at_us,
            message,
        };
        self.host.send((to, PeerMessage::Raft(envelope)));
        Ok(())
    }

    /// Handles a change of a replica's leader or role.
    fn handle_role_change(
        &mut self,
        times: Times,
        replica_index: usize,
        has_blocked: bool,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let (leader, role) = (replica.raft.leader(), replica.raft.role());
        let seen = replica.end_turn();
        // The replica may have led for only a part of the turn, and taken reads then.
        let was_leader = seen.1 == Role::Leader || !replica.raft.reads().is_empty() || has_blocked;
        if (leader, role) == seen && (role == Role::Leader || !was_leader) {
            return Ok(());
        }
        let is_elected = role == Role::Leader && seen.1 != Role::Leader;
        self.host.routes_changed();
        let shard = self.shards[replica_index].descriptor().shard;
        if self.shards[replica_index].descriptor().span.is_coordinator() {
            self.tell_worker_model(times, WorkerEvent::CoordinatorRole(shard))?;
        }
        if is_elected {
            self.shards.tell_non_members(&mut self.host, replica_index);
            self.tell_worker_model(times, WorkerEvent::Leads(shard))?;
        }
        if was_leader && role != Role::Leader {
            let cause = self.shards[replica_index].not_leader();
            self.interrupt_replica(replica_index, cause);
        }
        if leader.is_some() {
            self.requests
                .leader_became_known(&mut self.host, &self.shards, shard);
        }
        Ok(())
    }

    /// Ends the waits of a replica's requests that are not in the log. Proposed writes stay: their entries may still be
    /// applied, and then they are answered (O1).
    pub(super) fn interrupt_replica(&mut self, replica_index: usize, cause: Interruption) {
        self.shards[replica_index].interrupt(&mut self.host, cause);
        let outcome = cause.outcome(Progress::NotProposed);
        drop_split_plan(&mut self.host, &mut self.shards, replica_index, outcome);
    }
}
