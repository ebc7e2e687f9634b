//! The store's periodic work: Raft ticks, timeouts, expiry, log compaction, and the timers of all other
//! components. A tick comes every 50 ms by default, on each *worker*: one of the node's threads, with its own
//! shards. `Store::tick` first visits each replica that is awake, and then the components that span shards.
//! Idle replicas *hibernate*: they get no Raft ticks, and only a few are visited each time.
//!
//! Codes such as A16 name rules in `docs/internals/rules.md`.

use quorate_proto::{Traffic, Unsplittable};

use super::Store;
use super::worker_model::WorkerEvent;
use crate::api::ClientRequest;
use crate::error::StoreError;
use crate::membership::split::campaign_for_child;
use crate::membership::split_checker::split_tick;
use crate::membership::{borders, dedication, leaders, manage};
use crate::repair::rebuild;
use crate::replica::Replica;
use crate::replica::stage::Stage;
use crate::service::ServiceEvent;
use crate::time::Times;

/// Ticks between checks of the size of a shard's log.
const GC_TICKS: u64 = 4;

impl Store {
    /// Called before each tick. If that tick sends a heartbeat to the controller (the shard that manages the
    /// cluster), `measure` is asked for the traffic of the whole node since it was last asked.
    pub fn report_traffic(&mut self, measure: impl FnOnce() -> Traffic) {
        self.control.report_traffic(&self.host, measure);
    }

    pub(super) fn tick(&mut self, times: Times) -> Result<(), StoreError> {
        self.host.process.begin_tick();
        self.host.read_budget.renew();
        let now_ms = self.steady_clock.now_ms(times);
        self.hibernation
            .tick(&mut self.host, &mut self.shards, times, now_ms)?;
        self.visit_hibernating(times);
        // The data models' services may release requests now. They go before the replicas, which must end
        // those requests in this tick if a pause of the process has used up their time.
        self.tell_services(times, ServiceEvent::Tick)?;
        for nth in 0..self.shards.awake_indexes().len() {
            let replica_index = self.shards.awake_indexes()[nth];
            self.tick_core(times, replica_index)?;
            if !self.shards[replica_index].admission.held.is_empty() {
                self.survey_held(times, replica_index);
            }
            if self.shards[replica_index].serves() {
                self.shards[replica_index].give_up_optional_waits(&mut self.host, times);
                self.shards[replica_index].forget_served_queues();
                self.serve_applied(times, replica_index)?;
            }
            let (host, shards) = (&mut self.host, &mut self.shards);
            shards[replica_index].lag_tick(host.options.election_ticks, |store| host.peers.is_up(store));
            shards[replica_index].end_deferral(); // A16
            shards[replica_index].backlog_tick(host);
            shards[replica_index].progress_tick(host, host.timeouts(times));
            shards[replica_index].forget_silent_leader(host);
            shards.outage_tick(host, times, replica_index);
            shards[replica_index].time_out(host, times);
            manage::membership_tick(host, shards, times, replica_index)?;
            split_tick(host, shards, times, replica_index)?;
            dedication::tick(host, shards, times, replica_index)?;
            borders::release_first_border(host, &mut shards[replica_index], times);
            shards.map_tick(host, times, replica_index);
            // Offset by the index, so that work which is due every few ticks is spread over them.
            let turn = host.ticks() + replica_index as u64;
            shards[replica_index].work_in_background(host, times, turn, now_ms)?;
            shards[replica_index].expire_sessions(host, times, now_ms)?;
            if turn.is_multiple_of(GC_TICKS) {
                shards[replica_index].count_idle(host, GC_TICKS);
                self.collect_log(replica_index);
            }
            if self.shards[replica_index].is_merging() {
                self.merge_decisions().merge_tick(times, replica_index)?;
            }
            self.shards[replica_index].mark_dirty(&mut self.host);
        }
        let timeouts = self.host.timeouts(times);
        self.spilled_answers.tick(&mut self.host, timeouts);
        let archived_ms = self.archived_ms();
        self.archived_logs.tick(&mut self.host, archived_ms)?;
        self.merge_decisions().end_replaced();
        self.copies.tick(&mut self.host, &self.shards)?;
        self.assemble(times)?;
        let (mut context, queue, _) = self.read_context();
        queue.tick(&mut context, times)?;
        self.saturation_tick(times.mono_us);
        self.tell_worker_model(times, WorkerEvent::Timeouts)?;
        self.finish_handovers(times)?;

        // Drain the queues first, so that requests that came back at their deadline are ended below.
        self.run_queues(times)?;
        let (host, shards) = (&mut self.host, &mut self.shards);
        host.health_tick();

        self.requests
            .awaited_key_spaces()
            .for_each(|space| self.control.key_spaces.want(space));
        self.control.key_spaces.tick(host, shards);
        shards.follow_outages_elsewhere(host, times, self.requests.awaited_shards(shards));
        self.requests.tick(host, shards, times);
        let asked_again = self.control.client.tick(host, self.requests.own_sessions());
        self.survey.tick(host, shards, times)?;
        if host.worker().is_first() {
            self.services.backup_views.lock().tick(times.mono_us);
        }
        self.control.heartbeat_tick(host, shards, times);
        self.control.record_reports(host, shards, times);
        self.snapshots.tick(host, shards, times)?;
        host.remove_garbage()?;
        host.process.count_stopping();
        leaders::tick(host, shards, times)?;
        let question = if host.worker().is_first() {
            self.store_tick(times)?
        } else {
            self.users.vouch(&mut self.host, times.mono_us);
            None
        };
        for request in asked_again.into_iter().chain(question) {
            self.client(times, request)?;
        }

        self.tell_worker_model(times, WorkerEvent::Tick)?;
        self.host.process.end_tick(times.mono_us);
        self.bound_replay();
        Ok(())
    }

    /// Compacts the logs of a few hibernating replicas, and repeats their reports to the stores that do not hold them.
    fn visit_hibernating(&mut self, times: Times) {
        let (ticks, steps) = (self.host.ticks(), self.shards.visit_steps());
        for replica_index in Vec::from_iter(self.shards.visit_hibernating(ticks).map(Replica::index)) {
            // An archiver's read does not wake the replica, and its round of heartbeats may be lost.
            if !self.shards[replica_index].raft.reads().is_empty() {
                self.shards[replica_index].time_out(&mut self.host, times);
            }
            self.shards[replica_index].count_idle(&self.host, steps);
            self.collect_log(replica_index);
            self.shards.repeat_report(&mut self.host, replica_index, steps);
        }
    }

    /// The periodic work that only the first worker does. Returns a request to read the users, if one is due.
    fn store_tick(&mut self, times: Times) -> Result<Option<ClientRequest>, StoreError> {
        self.control.version_tick(&mut self.host, &self.shards)?;
        if self.awaits_coordinator() {
            self.control.key_spaces.want(Unsplittable::Coordinator.into());
        }
        self.control.copies_tick(&mut self.host, &self.shards)?;
        Ok(self.update_users(|store| {
            store
                .users
                .tick(&mut store.host, times.mono_us, store.control.machine().users())
        })?)
    }

    /// Ticks the Raft core, if the replica takes part in consensus.
    fn tick_core(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        let (host, shards) = (&mut self.host, &mut self.shards);
        if shards[replica_index].is_being_rebuilt() {
            return rebuild::tick(host, shards, replica_index);
        }
        if matches!(
            shards[replica_index].stage(),
            Stage::Creating { .. } | Stage::BecomingOnlyMember
        ) {
            return Ok(());
        }
        campaign_for_child(host, shards, replica_index)?;
        let shard = shards[replica_index].descriptor().shard;
        shards[replica_index]
            .raft
            .tick()
            .map_err(StoreError::raft(shard))?;
        leaders::campaign_early(host, shards, times, replica_index)
    }
}
