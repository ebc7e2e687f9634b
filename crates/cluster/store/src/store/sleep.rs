//! Lets idle shards sleep, and wakes them (rules Z; docs/adr/0028).
//!
//! A replica that sleeps gets no ticks. It takes messages and requests as ever, and wakes at the end of a turn that has
//! left it anything to do. To Raft that is a slow clock, so no mistake here can lose a write.
//!
//! ```text
//! leader   -- coalesced heartbeat: asleep at 7@2 -->  follower: has applied 7@2, sleeps
//!          <-- coalesced heartbeat: asleep at 7@2 --
//! sends heartbeats until all have answered so, then sleeps
//! ```

use quorate_proto::{CoalescedHeartbeat, Feature};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use super::Store;
use super::naps::{Heard, Nap};
use crate::error::StoreError;
use crate::replica::Replica;
use crate::shards::awake::WAKES_PER_TICK;
use crate::time::Times;

/// A leader must have had a whole tick since its last entry, to find the work that follows from it.
const REST_TICKS_MIN: u64 = 2;

impl Store {
    /// Decides which replicas get this tick.
    pub(super) fn sleep_tick(&mut self, times: Times, steady_ms: u64) -> Result<(), StoreError> {
        let patience = u64::from(self.host.options.election_ticks).saturating_sub(1);
        self.naps
            .expect_coalesced_heartbeats_since(self.host.ticks().saturating_sub(patience));
        for _ in 0..WAKES_PER_TICK {
            let Some(shard) = self.naps.next_due(steady_ms) else {
                break;
            };
            self.wake(times, shard)?;
        }
        // From the end, because those that fall asleep leave the list.
        for nth in (0..self.shards.awake_places().len()).rev() {
            self.try_to_sleep(times, steady_ms, self.shards.awake_places()[nth])?;
        }
        self.naps.send_coalesced_heartbeats(&mut self.host);
        self.look_after_sleepers();
        Ok(())
    }

    fn allows_sleep(&self) -> bool {
        let host = &self.host;
        host.options.sleep_after_ticks > 0 && !host.is_stopping() && host.peers.agree_on_timing()
    }

    /// Z1: a leader that has rested for long enough makes its offer, and sleeps once all followers do.
    fn try_to_sleep(&mut self, times: Times, steady_ms: u64, at: usize) -> Result<(), StoreError> {
        let may_offer = self.allows_sleep() && self.host.knows(Feature::Sleep);
        let (host, replica) = (&self.host, &mut self.shards[at]);
        let (shard, rested) = (replica.descriptor().shard, replica.count_rest());
        if let Some(nap) = self.naps.get(shard) {
            if rested == 0 || host.ticks() > nap.since_tick + 2 * u64::from(host.options.election_ticks) {
                return self.wake(times, shard);
            }
            if nap.partners.iter().all(|(_, worker)| worker.is_some()) && replica.is_followed_by_all() {
                self.shards.put_to_sleep(at);
            }
        } else if may_offer
            && rested >= host.options.sleep_after_ticks.max(REST_TICKS_MIN)
            && replica.is_followed_by_all()
            && let Some(alarm_ms) = replica.next_work_ms().filter(|work_ms| *work_ms > steady_ms)
        {
            let nap = Nap {
                leads: true,
                since_tick: host.ticks(),
                partners: replica.other_voters().map(|(_, store)| (store, None)).collect(),
                alarm_ms: Some(alarm_ms),
            };
            self.naps.begin(shard, replica.position(), nap);
        }
        Ok(())
    }

    pub(super) fn take_coalesced_heartbeat(
        &mut self,
        times: Times,
        from: StoreId,
        coalesced_heartbeat: &CoalescedHeartbeat,
    ) -> Result<(), StoreError> {
        let now = Heard {
            tick: self.host.ticks(),
            mono_us: times.mono_us,
        };
        if !self.naps.hear(from, coalesced_heartbeat, now) {
            return Ok(());
        }
        let worker = self.host.worker();
        for (&shard, &news) in coalesced_heartbeat
            .news
            .iter()
            .filter(|(shard, _)| worker.has(**shard))
        {
            match news {
                Some(position) if self.join_nap(from, shard, position) => {
                    self.naps.agree(shard, from, coalesced_heartbeat.worker);
                }
                Some(_) => {
                    self.wake(times, shard)?;
                    self.naps.tell_awake(from, shard);
                }
                None => self.wake(times, shard)?,
            }
        }
        Ok(())
    }

    /// Another replica sleeps at this position. Returns whether the one here does too, or has offered that.
    fn join_nap(&mut self, from: StoreId, shard: ShardId, position: (Term, Index)) -> bool {
        let is_level = |replica: &&Replica| replica.position() == position && replica.is_undisturbed();
        let Some(replica) = self.shards.get(shard).filter(is_level) else {
            return false;
        };
        if let Some(nap) = self.naps.get(shard) {
            return nap.leads;
        }
        if replica.leader_store() != Some(from) || !self.allows_sleep() {
            return false;
        }
        let nap = Nap {
            leads: false,
            since_tick: self.host.ticks(),
            partners: vec![(from, None)],
            alarm_ms: None,
        };
        self.naps.begin(shard, position, nap);
        self.shards.put_to_sleep(replica.at());
        true
    }

    /// Ends the turn of a replica that sleeps.
    #[cold]
    pub(super) fn wake_if_disturbed(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        if self.shards[at].is_undisturbed() {
            return Ok(());
        }
        self.wake(times, self.shards[at].descriptor().shard)
    }

    /// Wakes a replica, or withdraws its offer.
    pub(super) fn wake(&mut self, times: Times, shard: ShardId) -> Result<(), StoreError> {
        let (Some(heard), Some(at)) = (self.naps.end(shard), self.shards.find(shard)) else {
            return Ok(());
        };
        let was_asleep = self.shards[at].is_asleep();
        self.shards.wake(at);
        self.host.counters.wakes += u64::from(was_asleep);
        if was_asleep && self.shards[at].has_same_leader() {
            self.catch_up(times, at, heard)?;
        }
        Ok(())
    }

    /// Z2: gives the core the ticks since it last had coalesced heartbeats of its leader, or of a quorum. So it campaigns or steps down
    /// when it would have, had they been heartbeats. At most an election timeout, or followers would campaign all at once.
    fn catch_up(&mut self, times: Times, at: usize, mut heard: Vec<Heard>) -> Result<(), StoreError> {
        heard.sort_unstable_by_key(|heard| heard.tick);
        let Some(heard) = heard.get(heard.len() / 2) else {
            return Ok(());
        };
        let (options, replica) = (&self.host.options, &mut self.shards[at]);
        let mut since_us = heard
            .mono_us
            .max(times.mono_us.saturating_sub(options.election_timeout_us()));
        if !replica.is_leader() {
            // L2: it may have answered a heartbeat after that coalesced heartbeat.
            since_us = since_us.max(replica.lease.heard_at_us().unwrap_or(0));
            replica.lease.hear(replica.raft.term(), 0, since_us);
        }
        // The tick that is under way is still to come.
        let missed = (self.host.ticks() - heard.tick).saturating_sub(1);
        let shard = replica.descriptor().shard;
        for _ in 0..missed.min(times.mono_us.saturating_sub(since_us) / options.tick_us) {
            replica.raft.tick().map_err(StoreError::raft(shard))?;
        }
        replica.mark_dirty(&mut self.host);
        Ok(())
    }

    /// Cuts the logs of a few sleepers, and repeats their reports to the stores that do not hold them.
    fn look_after_sleepers(&mut self) {
        let (ticks, steps) = (self.host.ticks(), self.shards.visit_steps());
        for at in Vec::from_iter(self.shards.visit_hibernating(ticks).map(Replica::at)) {
            self.shards[at].count_idle(&self.host, steps);
            self.collect_log(at);
            self.shards.repeat_report(&mut self.host, at, steps);
        }
    }
}
