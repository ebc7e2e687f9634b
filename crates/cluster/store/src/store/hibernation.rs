//! Hibernation of idle shards (rules Z; docs/adr/0028).
//!
//! Ticks and Raft heartbeats cost processor time for every shard, even if nobody uses it. So the replicas of an idle shard
//! agree to stop both. Instead each worker sends one [`CoalescedHeartbeat`] to each other store, which stands for all
//! hibernating shards that they share. When these stop coming, or one is lost, the shards that depend on them wake.
//!
//! ```text
//! leader   -- coalesced heartbeat: hibernating at 7@2 -->  follower: has applied 7@2, hibernates
//!          <-- coalesced heartbeat: hibernating at 7@2 --
//! sends Raft heartbeats until all followers have answered so, then hibernates
//! ```
//!
//! A hibernating replica still takes messages and requests, and wakes at the end of the event loop's iteration if they have
//! left it work. To Raft a replica without ticks is one with a slow clock, so no mistake here can lose a write.
//!
//! Codes such as Z2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{CoalescedHeartbeat, PeerMessage};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use crate::error::StoreError;
use crate::host::Host;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::shards::awake::WAKES_PER_TICK;
use crate::time::Times;

/// A leader needs one full tick after its last entry to find the background work that follows from it.
const IDLE_TICKS_MIN: u64 = 2;

/// The hibernating shards of a worker, and the heartbeats and deadlines that keep them so (Z2 to Z4).
///
/// Invariant: a store that was told that a shard hibernates is also told when it wakes, or notices a missing heartbeat (Z3).
#[derive(Default)]
pub(super) struct Hibernation {
    sleepers: BTreeMap<ShardId, Sleeper>,
    outgoing: BTreeMap<StoreId, Outgoing>,
    /// By sending store and worker.
    sources: BTreeMap<(StoreId, u8), Source>,
    /// When leaders must wake for background work, in steady milliseconds.
    alarms: BTreeSet<(u64, ShardId)>,
    /// Shards to wake, with whether they lead here. Followers sort first, since they may have to hold an election.
    due: BTreeSet<(bool, ShardId)>,
}

/// A replica that hibernates, or a leader that has offered its followers to.
struct Sleeper {
    leads: bool,
    since_tick: u64,
    /// The stores of the followers, or the leader's. Once a store has agreed, also the worker that has the shard there.
    partners: Vec<(StoreId, Option<u8>)>,
    alarm_ms: Option<u64>,
}

/// The heartbeats to one store.
#[derive(Default)]
struct Outgoing {
    /// The sequence number of the last heartbeat.
    number: u64,
    /// How many sleepers have this store as a partner.
    sleepers: usize,
    /// Changes for the next heartbeat: where a shard hibernates, or `None` if it has woken.
    news: BTreeMap<ShardId, Option<(Term, Index)>>,
}

/// The heartbeats from one worker of another store.
#[derive(Default)]
struct Source {
    process: u64,
    number: u64,
    heard: Heard,
    /// The shards that wake if these heartbeats fail.
    dependents: BTreeSet<(bool, ShardId)>,
}

/// When a heartbeat arrived. Silence is counted in ticks, so that a pause of this process is not blamed on others.
#[derive(Clone, Copy, Default)]
struct Heard {
    tick: u64,
    mono_us: u64,
}

impl Hibernation {
    /// Wakes the replicas that are due, lets idle ones hibernate, and sends this tick's heartbeats.
    pub(super) fn tick(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        steady_ms: u64,
    ) -> Result<(), StoreError> {
        let timeout_ticks = u64::from(host.options.election_ticks).saturating_sub(1);
        let tick = host.ticks().saturating_sub(timeout_ticks);
        for source in self
            .sources
            .values_mut()
            .filter(|source| source.heard.tick < tick)
        {
            self.due.append(&mut source.dependents);
        }
        for _ in 0..WAKES_PER_TICK {
            let alarm = self.alarms.first().filter(|(alarm_ms, _)| *alarm_ms <= steady_ms);
            let Some(shard) = self.due.first().map(|due| due.1).or(alarm.map(|alarm| alarm.1)) else {
                break;
            };
            self.wake(host, shards, times, shard)?;
        }
        // Backwards, because a replica that hibernates leaves the list.
        for nth in (0..shards.awake_indexes().len()).rev() {
            let at = shards.awake_indexes()[nth];
            self.try_to_hibernate(host, shards, times, steady_ms, at)?;
        }
        self.send_heartbeats(host);
        Ok(())
    }

    /// A leader that has been idle for long enough offers to hibernate, and does so once all followers have (Z1).
    fn try_to_hibernate(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        steady_ms: u64,
        replica_index: usize,
    ) -> Result<(), StoreError> {
        let replica = &mut shards[replica_index];
        let (shard, idle_ticks) = (replica.descriptor().shard, replica.count_undisturbed_tick());
        if let Some(offer) = self.sleepers.get(&shard) {
            if idle_ticks == 0 || host.ticks() > offer.since_tick + 2 * u64::from(host.options.election_ticks)
            {
                return self.wake(host, shards, times, shard);
            }
            if offer.partners.iter().all(|(_, worker)| worker.is_some()) && replica.is_followed_by_all() {
                shards.put_to_sleep(replica_index);
            }
        } else if idle_ticks >= host.options.sleep_after_ticks.max(IDLE_TICKS_MIN)
            && is_allowed(host)
            && replica.is_followed_by_all()
            && let Some(alarm_ms) = replica.next_work_ms().filter(|work_ms| *work_ms > steady_ms)
        {
            let offer = Sleeper {
                leads: true,
                since_tick: host.ticks(),
                partners: replica.other_voters().map(|(_, store)| (store, None)).collect(),
                alarm_ms: Some(alarm_ms),
            };
            self.begin(shard, replica.position(), offer);
        }
        Ok(())
    }

    /// Records a sleeper, and announces it to its partners with the next heartbeat.
    fn begin(&mut self, shard: ShardId, position: (Term, Index), sleeper: Sleeper) {
        for (store, _) in &sleeper.partners {
            let outgoing = self.outgoing.entry(*store).or_default();
            outgoing.sleepers += 1;
            outgoing.news.insert(shard, Some(position));
        }
        self.alarms
            .extend(sleeper.alarm_ms.map(|alarm_ms| (alarm_ms, shard)));
        let before = self.sleepers.insert(shard, sleeper);
        assert!(before.is_none(), "shard {shard} hibernates twice");
    }

    /// Sends changes at once, and otherwise one heartbeat whenever a leader would send Raft's.
    fn send_heartbeats(&mut self, host: &mut Host) {
        let is_due = host.ticks().is_multiple_of(host.options.heartbeat_ticks.into());
        for (store, outgoing) in &mut self.outgoing {
            if !outgoing.news.is_empty() || is_due && outgoing.sleepers > 0 {
                outgoing.number += 1;
                let heartbeat = CoalescedHeartbeat {
                    process: host.process.number(),
                    worker: host.worker().number as u8,
                    number: outgoing.number,
                    news: std::mem::take(&mut outgoing.news),
                };
                host.send((*store, PeerMessage::CoalescedHeartbeat(heartbeat)));
            }
        }
    }

    /// Handles a heartbeat of another store. One that was overtaken by a later one is ignored.
    pub(super) fn take_heartbeat(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        from: StoreId,
        heartbeat: &CoalescedHeartbeat,
    ) -> Result<(), StoreError> {
        let source = self.sources.entry((from, heartbeat.worker)).or_default();
        let is_same_process = source.process == heartbeat.process;
        if is_same_process && heartbeat.number <= source.number {
            return Ok(());
        }
        // A lost heartbeat may have said that any of these shards woke.
        if !is_same_process || heartbeat.number != source.number + 1 {
            self.due.append(&mut source.dependents);
        }
        (source.process, source.number) = (heartbeat.process, heartbeat.number);
        source.heard = Heard {
            tick: host.ticks(),
            mono_us: times.mono_us,
        };
        let worker = host.worker();
        for (&shard, &news) in heartbeat.news.iter().filter(|(shard, _)| worker.has(**shard)) {
            match news {
                Some(position) if self.join(host, shards, from, shard, position) => {
                    self.depend_on(shard, from, heartbeat.worker);
                }
                Some(_) => {
                    self.wake(host, shards, times, shard)?;
                    self.tell_awake(from, shard);
                }
                None => self.wake(host, shards, times, shard)?,
            }
        }
        Ok(())
    }

    /// The replica on store `from` hibernates at `position`. Returns whether the local one does too, or has offered to.
    fn join(
        &mut self,
        host: &Host,
        shards: &mut Shards,
        from: StoreId,
        shard: ShardId,
        position: (Term, Index),
    ) -> bool {
        let is_level = |replica: &&Replica| replica.position() == position && replica.is_undisturbed();
        let Some(replica) = shards.get(shard).filter(is_level) else {
            return false;
        };
        if let Some(sleeper) = self.sleepers.get(&shard) {
            return sleeper.leads;
        }
        if replica.leader_store() != Some(from) || !is_allowed(host) {
            return false;
        }
        let follower = Sleeper {
            leads: false,
            since_tick: host.ticks(),
            partners: vec![(from, None)],
            alarm_ms: None,
        };
        self.begin(shard, position, follower);
        shards.put_to_sleep(replica.index());
        true
    }

    /// Records that a partner has agreed. From now on the shard wakes if that worker's heartbeats fail.
    fn depend_on(&mut self, shard: ShardId, store: StoreId, worker: u8) {
        if let Some(sleeper) = self.sleepers.get_mut(&shard)
            && let Some(partner) = sleeper
                .partners
                .iter_mut()
                .find(|partner| **partner == (store, None))
        {
            partner.1 = Some(worker);
            let source = self.sources.entry((store, worker)).or_default();
            source.dependents.insert((sleeper.leads, shard));
        }
    }

    /// The connection to `store` broke, so the shards that depend on it wake at the next tick.
    pub(super) fn peer_down(&mut self, store: StoreId) {
        for (_, source) in self.sources.range_mut((store, 0)..=(store, u8::MAX)) {
            self.due.append(&mut source.dependents);
        }
    }

    /// Wakes a replica, or withdraws its offer to hibernate.
    pub(super) fn wake(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let (Some(heard), Some(replica_index)) = (self.end(shard), shards.find(shard)) else {
            return Ok(());
        };
        let was_asleep = shards[replica_index].is_asleep();
        shards.wake(replica_index);
        host.counters.wakes += u64::from(was_asleep);
        if was_asleep && shards[replica_index].has_same_leader() {
            replay_ticks(host, &mut shards[replica_index], times, heard)?;
        }
        Ok(())
    }

    /// Forgets a sleeper and tells its partners. Returns when each of them was last heard.
    fn end(&mut self, shard: ShardId) -> Option<Vec<Heard>> {
        let sleeper = self.sleepers.remove(&shard)?;
        self.due.remove(&(sleeper.leads, shard));
        if let Some(alarm_ms) = sleeper.alarm_ms {
            self.alarms.remove(&(alarm_ms, shard));
        }
        let mut heard = Vec::new();
        for (store, worker) in sleeper.partners {
            self.outgoing.entry(store).or_default().sleepers -= 1;
            self.tell_awake(store, shard);
            if let Some(source) = worker.and_then(|worker| self.sources.get_mut(&(store, worker))) {
                source.dependents.remove(&(sleeper.leads, shard));
                heard.push(source.heard);
            }
        }
        Some(heard)
    }

    fn tell_awake(&mut self, store: StoreId, shard: ShardId) {
        self.outgoing.entry(store).or_default().news.insert(shard, None);
    }
}

fn is_allowed(host: &Host) -> bool {
    host.options.sleep_after_ticks > 0 && !host.is_stopping() && host.peers.agree_on_timing()
}

/// Gives a woken replica's Raft core the ticks since it last heard from its leader, or from a quorum. So it campaigns or steps
/// down when it would have without hibernation (Z2). The limit of one election timeout keeps followers from campaigning all at once.
fn replay_ticks(
    host: &mut Host,
    replica: &mut Replica,
    times: Times,
    mut heard: Vec<Heard>,
) -> Result<(), StoreError> {
    heard.sort_unstable_by_key(|heard| heard.tick);
    let Some(heard) = heard.get(heard.len() / 2) else {
        return Ok(());
    };
    let mut since_us = heard
        .mono_us
        .max(times.mono_us.saturating_sub(host.options.election_timeout_us()));
    if !replica.is_leader() {
        // The follower may have answered a later Raft heartbeat, which extended the leader's lease (L2).
        since_us = since_us.max(replica.lease.heard_at_us().unwrap_or(0));
        replica.lease.hear(replica.raft.term(), 0, since_us);
    }
    // The replica will still get the current tick.
    let missed = (host.ticks() - heard.tick).saturating_sub(1);
    let shard = replica.descriptor().shard;
    for _ in 0..missed.min(times.mono_us.saturating_sub(since_us) / host.options.tick_us) {
        replica.raft.tick().map_err(StoreError::raft(shard))?;
    }
    replica.mark_dirty(host);
    Ok(())
}
