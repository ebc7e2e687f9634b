//! When a replica's log last made progress, and whether a leader must wait for its followers (O5, A9).
//!
//! Requests that wait for the log do not time out while it moves. Usually that shows in applied entries. But one large
//! entry can spend a long time in each of its stages: on a link, in a log write, in a job, or behind a congested engine.
//! So work in those stages counts too. The leader cannot see its followers' stages, and they report them.
//!
//! Without a leader, requests wait for an election. That can be delayed in the same way: a vote is logged behind other shards'
//! entries, and the child of a split votes only after a flush. A member that waits for either reports to all others.
//!
//! The same reports let the majority set the pace. Raft commits an entry once it is stored, so followers that apply more
//! slowly than their leader would fall behind without bound, and a new leader would have to catch up before it serves.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_proto::{CatchingUp, PeerMessage};
use quorate_raft::ReplicaId;
use quorate_storage::StoreId;

use super::Replica;
use super::log_progress::LogProgress;
use super::stage::Stage;
use crate::host::Host;
use crate::pending::waiting::Timeouts;

/// A majority may be this many election timeouts behind its leader in applying entries.
const LAG_TIMEOUTS: usize = 2;

/// A follower that has made no progress for this many election timeouts stops reporting, and so holds up nobody.
const STALLED_TIMEOUTS: u64 = 4;

/// A follower whose last report is older than this many ticks has caught up.
const REPORT_TICKS: u64 = 3;

impl Replica {
    /// When the log last made progress.
    pub(crate) fn progress_us(&self) -> u64 {
        self.progress.at_us
    }

    /// When a member last got on with the writes that precede its vote.
    pub(crate) fn election_progress_us(&self) -> u64 {
        self.progress.election_us
    }

    /// When a shard that takes no requests last got closer to taking them. A leader that hands over waits for its log.
    pub(crate) fn resumption_progress_us(&self) -> u64 {
        match self.outage() {
            Some(outage) => outage.progress_us(),
            None if self.raft.transferring_to().is_some() => self.progress.at_us,
            None => 0,
        }
    }

    #[inline]
    pub(crate) fn note_progress(&mut self, at_us: u64) {
        self.progress.at_us = self.progress.at_us.max(at_us);
    }

    /// Called when entries have been applied.
    #[inline]
    pub(crate) fn note_applied(&mut self, now_us: u64) {
        self.note_progress(now_us);
        self.window
            .applied((self.applied.term, self.applied.index), now_us);
    }

    /// Whether the replica waits for a log that is slow only because it has much to write.
    fn awaits_busy_log(&self, host: &Host) -> bool {
        self.raft.awaits_log() && host.health.syncs.is_busy()
    }

    pub(crate) fn progress_tick(&mut self, host: &mut Host, timeouts: Timeouts) {
        // Later writes of a leader keep its disk busy even if the first is stuck at the followers.
        let own = self.raft.progress(self.descriptor.replica);
        let is_storing =
            self.awaits_busy_log(host) && own.is_none_or(|own| own.matched <= self.raft.commit());
        let awaits_flush = !self.backlog.is_empty() && host.health.is_flushing && host.awaits_flush();
        if is_storing || awaits_flush || self.backlog.has_long_job(host.may_jobs_await_memory()) {
            self.note_progress(timeouts.running_us);
        }
        let is_behind = self.applied.index < std::mem::replace(&mut self.progress.commit, self.raft.commit());
        if self.is_leader() {
            self.follow_majority(host);
        } else {
            self.progress.behind.clear();
            self.pace(host);
            let idle_us = timeouts.now_us.saturating_sub(self.progress.at_us);
            let is_stalled = idle_us >= STALLED_TIMEOUTS * host.options.election_timeout_us();
            let is_being_created = matches!(self.stage(), Stage::Creating { .. }) && host.health.is_flushing;
            match self.leader_store() {
                Some(leader) if (is_behind || is_storing) && !is_stalled => {
                    self.report(host, leader, idle_us)
                }
                None if is_storing || is_being_created => {
                    self.progress.election_us = timeouts.now_us;
                    (self.other_voters()).for_each(|(_, store)| self.report(host, store, 0));
                }
                _ => {}
            }
        }
    }

    fn report(&self, host: &mut Host, to: StoreId, idle_us: u64) {
        if host.is_reachable(to) {
            let report = CatchingUp {
                shard: self.descriptor.shard,
                applied: self.applied.index,
                idle_ms: (idle_us / 1000) as u32,
            };
            host.send((to, PeerMessage::CatchingUp(report)));
        }
    }

    /// Takes another member's report.
    pub(crate) fn take_report(&mut self, host: &mut Host, from: StoreId, report: CatchingUp, now_us: u64) {
        let Some(follower) = self.descriptor.replica_on(from) else {
            return;
        };
        let progress_us = now_us.saturating_sub(1000 * u64::from(report.idle_ms));
        if !self.is_leader() {
            self.progress.election_us = self.progress.election_us.max(progress_us);
            return;
        }
        self.note_progress(progress_us);
        let behind = &mut self.progress.behind;
        behind.retain(|(other, ..)| *other != follower);
        behind.push((follower, report.applied, host.ticks()));
        self.pace(host);
        self.mark_dirty(host);
    }

    fn follow_majority(&mut self, host: &Host) {
        let progress = &mut self.progress;
        (progress.behind).retain(|(.., tick)| host.ticks() <= tick + REPORT_TICKS);
        if !progress.behind.is_empty() && !progress.is_ahead {
            if progress.recent.len() == lag_ticks(host) {
                progress.recent.pop_front();
            }
            progress.recent.push_back(self.applied.index);
        }
        self.pace(host);
        if self.has_writes() {
            let is_voter = |to| self.other_voters().any(|(_, store)| store == to);
            let trips = host.round_trips.all().filter(|trip| is_voter(trip.to));
            let mut trips_us = Vec::from_iter(trips.map(|trip| trip.took_us));
            trips_us.sort_unstable();
            let to_majority_us = trips_us.get(trips_us.len().saturating_sub(1) / 2);
            self.window.set_round_trip(to_majority_us.copied().unwrap_or(0));
        }
    }

    /// A9: decides whether every majority that can be reached has a member that lags too far.
    fn pace(&mut self, host: &Host) {
        if self.progress.behind.is_empty() {
            self.progress.recent.clear();
        }
        let keeps_up = |id| {
            (self.descriptor.store_of(id)).is_some_and(|store| host.is_reachable(store))
                && !self.lags(host, id)
        };
        self.progress.is_ahead =
            self.progress.recent.len() == lag_ticks(host) && !self.raft.is_quorum(&keeps_up);
    }

    /// Whether a follower has yet to apply what this leader had applied [`LAG_TIMEOUTS`] ago.
    pub(crate) fn lags(&self, host: &Host, follower: ReplicaId) -> bool {
        let LogProgress { behind, recent, .. } = &self.progress;
        let required = recent.front().filter(|_| recent.len() == lag_ticks(host));
        (behind.iter()).any(|(other, applied, _)| *other == follower && Some(applied) < required)
    }
}

fn lag_ticks(host: &Host) -> usize {
    LAG_TIMEOUTS * host.options.election_ticks as usize
}
