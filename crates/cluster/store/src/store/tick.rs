//! The store's periodic work: Raft ticks, timeouts, expiry, log compaction, and the timers of all other components.

use quorate_proto::{Feature, Traffic, Unsplittable};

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
    /// Called before each tick. If that tick sends a heartbeat, `measure` is asked for the traffic of the whole node since
    /// it was last asked.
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
        // Before the replicas, which must end these requests in this tick if a pause has used up their time.
        self.tell_services(times, ServiceEvent::Tick)?;
        for nth in 0..self.shards.awake_indexes().len() {
            let at = self.shards.awake_indexes()[nth];
            self.tick_core(times, at)?;
            if !self.shards[at].admission.held.is_empty() {
                self.survey_held(times, at);
            }
            if self.shards[at].serves() {
                self.shards[at].give_up_optional_waits(&mut self.host, times);
                self.serve_applied(times, at)?;
            }
            let (host, shards) = (&mut self.host, &mut self.shards);
            shards[at].lag_tick(host.options.election_ticks, |store| host.peers.is_up(store));
            shards[at].backlog_tick(host);
            shards[at].progress_tick(host, host.timeouts(times));
            shards[at].forget_silent_leader(host);
            shards.outage_tick(host, times, at);
            shards[at].time_out(host, times);
            manage::membership_tick(host, shards, times, at)?;
            split_tick(host, shards, times, at)?;
            dedication::tick(host, shards, times, at)?;
            borders::release_first_border(host, &mut shards[at], times);
            shards.map_tick(host, times, at);
            let turn = host.ticks() + at as u64;
            shards[at].work_in_background(host, times, turn, now_ms)?;
            shards[at].expire_sessions(host, times, now_ms)?;
            if turn.is_multiple_of(GC_TICKS) {
                shards[at].count_idle(host, GC_TICKS);
                self.collect_log(at);
            }
            if self.shards[at].is_merging() {
                self.merge_tick(times, at)?;
            }
            self.shards[at].mark_dirty(&mut self.host);
        }
        self.archived_logs_tick()?;
        self.end_replaced();
        self.copies.tick(&mut self.host, &self.shards)?;
        self.assemble(times)?;
        let (mut context, queue, _) = self.read_context();
        queue.tick(&mut context, times)?;
        self.saturation_tick(times.mono_us);
        self.tick_leaders(times, now_ms)?;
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
        for at in Vec::from_iter(self.shards.visit_hibernating(ticks).map(Replica::at)) {
            // An archiver's read does not wake the replica, and its round of heartbeats may be lost.
            if !self.shards[at].raft.reads().is_empty() {
                self.shards[at].time_out(&mut self.host, times);
            }
            self.shards[at].count_idle(&self.host, steps);
            self.collect_log(at);
            self.shards.repeat_report(&mut self.host, at, steps);
        }
    }

    /// The periodic work that only the first worker does. Returns a request to read the users, if one is due.
    fn store_tick(&mut self, times: Times) -> Result<Option<ClientRequest>, StoreError> {
        self.control.version_tick(&mut self.host, &self.shards)?;
        if self.awaits_coordinator() && self.host.knows(Feature::TrafficReports) {
            self.control.key_spaces.want(Unsplittable::Coordinator.into());
        }
        self.control.copies_tick(&mut self.host, &self.shards)?;
        self.control.atomic_tick(&mut self.host, &self.shards)?;
        Ok(self.update_users(|store| {
            store
                .users
                .tick(&mut store.host, times.mono_us, store.control.machine().users())
        })?)
    }

    /// Ticks the core, if the replica takes part.
    fn tick_core(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        let (host, shards) = (&mut self.host, &mut self.shards);
        if shards[at].is_being_rebuilt() {
            return rebuild::tick(host, shards, at);
        }
        if matches!(
            shards[at].stage(),
            Stage::Creating { .. } | Stage::BecomingOnlyMember
        ) {
            return Ok(());
        }
        campaign_for_child(host, shards, at)?;
        let shard = shards[at].descriptor().shard;
        shards[at].raft.tick().map_err(StoreError::raft(shard))?;
        leaders::campaign_early(host, shards, times, at)
    }
}
