//! What the sleep of each replica depends on: the coalesced heartbeats of other stores' workers, and a deadline (Z2 to Z4).

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{CoalescedHeartbeat, PeerMessage};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use crate::host::Host;

/// Invariant: a partner that was told of a nap is told of its end, or finds that a coalesced heartbeat is missing (Z3).
#[derive(Default)]
pub(super) struct Naps {
    naps: BTreeMap<ShardId, Nap>,
    outgoing: BTreeMap<StoreId, Outgoing>,
    /// By store and worker.
    sources: BTreeMap<(StoreId, u8), Source>,
    /// By steady time.
    alarms: BTreeSet<(u64, ShardId)>,
    /// Those that are to wake, and whether they lead. Followers come first, since they may have to elect.
    due: BTreeSet<(bool, ShardId)>,
}

/// A replica sleeps, or leads and has offered its followers to.
pub(super) struct Nap {
    pub(super) leads: bool,
    pub(super) since_tick: u64,
    /// The stores of its followers, or that of its leader. Once one has agreed, with the worker that has the shard.
    pub(super) partners: Vec<(StoreId, Option<u8>)>,
    pub(super) alarm_ms: Option<u64>,
}

/// The coalesced heartbeats to a store.
#[derive(Default)]
struct Outgoing {
    number: u64,
    /// In how many naps it is a partner.
    naps: usize,
    news: BTreeMap<ShardId, Option<(Term, Index)>>,
}

/// The coalesced heartbeats of a worker of another store.
#[derive(Default)]
struct Source {
    process: u64,
    number: u64,
    heard: Heard,
    dependents: BTreeSet<(bool, ShardId)>,
}

/// When a coalesced heartbeat came. Silence is counted in ticks, so a pause of this process is not taken for one of others.
#[derive(Clone, Copy, Default)]
pub(super) struct Heard {
    pub(super) tick: u64,
    pub(super) mono_us: u64,
}

impl Naps {
    pub(super) fn get(&self, shard: ShardId) -> Option<&Nap> {
        self.naps.get(&shard)
    }

    pub(super) fn begin(&mut self, shard: ShardId, position: (Term, Index), nap: Nap) {
        for (store, _) in &nap.partners {
            let outgoing = self.outgoing.entry(*store).or_default();
            outgoing.naps += 1;
            outgoing.news.insert(shard, Some(position));
        }
        self.alarms.extend(nap.alarm_ms.map(|alarm_ms| (alarm_ms, shard)));
        let before = self.naps.insert(shard, nap);
        assert!(before.is_none(), "shard {shard} falls asleep twice");
    }

    /// A partner's replica sleeps too. From now on the nap depends on the coalesced heartbeats of its worker.
    pub(super) fn agree(&mut self, shard: ShardId, store: StoreId, worker: u8) {
        if let Some(nap) = self.naps.get_mut(&shard)
            && let Some(partner) = nap.partners.iter_mut().find(|partner| **partner == (store, None))
        {
            partner.1 = Some(worker);
            let source = self.sources.entry((store, worker)).or_default();
            source.dependents.insert((nap.leads, shard));
        }
    }

    /// Returns when the partners were last heard.
    pub(super) fn end(&mut self, shard: ShardId) -> Option<Vec<Heard>> {
        let nap = self.naps.remove(&shard)?;
        self.due.remove(&(nap.leads, shard));
        if let Some(alarm_ms) = nap.alarm_ms {
            self.alarms.remove(&(alarm_ms, shard));
        }
        let mut heard = Vec::new();
        for (store, worker) in nap.partners {
            self.outgoing.entry(store).or_default().naps -= 1;
            self.tell_awake(store, shard);
            if let Some(source) = worker.and_then(|worker| self.sources.get_mut(&(store, worker))) {
                source.dependents.remove(&(nap.leads, shard));
                heard.push(source.heard);
            }
        }
        Some(heard)
    }

    pub(super) fn tell_awake(&mut self, store: StoreId, shard: ShardId) {
        self.outgoing.entry(store).or_default().news.insert(shard, None);
    }

    /// Returns false if a later coalesced heartbeat has come before this one.
    pub(super) fn hear(
        &mut self,
        from: StoreId,
        coalesced_heartbeat: &CoalescedHeartbeat,
        now: Heard,
    ) -> bool {
        let source = self
            .sources
            .entry((from, coalesced_heartbeat.worker))
            .or_default();
        let is_same_process = source.process == coalesced_heartbeat.process;
        if is_same_process && coalesced_heartbeat.number <= source.number {
            return false;
        }
        if !is_same_process || coalesced_heartbeat.number != source.number + 1 {
            self.due.append(&mut source.dependents);
        }
        (source.process, source.number, source.heard) =
            (coalesced_heartbeat.process, coalesced_heartbeat.number, now);
        true
    }

    pub(super) fn peer_down(&mut self, store: StoreId) {
        for (_, source) in self.sources.range_mut((store, 0)..=(store, u8::MAX)) {
            self.due.append(&mut source.dependents);
        }
    }

    /// Gives up on the workers that have sent no coalesced heartbeat from this tick on.
    pub(super) fn expect_coalesced_heartbeats_since(&mut self, tick: u64) {
        for source in self
            .sources
            .values_mut()
            .filter(|source| source.heard.tick < tick)
        {
            self.due.append(&mut source.dependents);
        }
    }

    /// A shard whose nap is to end now.
    pub(super) fn next_due(&self, steady_ms: u64) -> Option<ShardId> {
        let rung = self.alarms.first().filter(|(alarm_ms, _)| *alarm_ms <= steady_ms);
        self.due.first().map(|due| due.1).or(rung.map(|rung| rung.1))
    }

    /// Sends the coalesced heartbeats of this tick: news at once, and otherwise as often as leaders send heartbeats.
    pub(super) fn send_coalesced_heartbeats(&mut self, host: &mut Host) {
        let is_due = host.ticks().is_multiple_of(host.options.heartbeat_ticks.into());
        for (store, outgoing) in &mut self.outgoing {
            if !outgoing.news.is_empty() || is_due && outgoing.naps > 0 {
                outgoing.number += 1;
                let coalesced_heartbeat = CoalescedHeartbeat {
                    process: host.process.number(),
                    worker: host.worker().number as u8,
                    number: outgoing.number,
                    news: std::mem::take(&mut outgoing.news),
                };
                host.send((*store, PeerMessage::CoalescedHeartbeat(coalesced_heartbeat)));
            }
        }
    }
}
