//! Store heartbeats: sending them to the controller's leader, and answering them on that leader. They are unrelated to
//! Raft's heartbeats.
//!
//! A store sends a heartbeat every [`HEARTBEAT_EVERY_TICKS`], and sooner if a shard changed its leader, was split or
//! has moved. Only one is in flight at a time. Heartbeats are incremental: besides the store's own status, they carry
//! only the shards that changed since the last acknowledgement, plus an occasional refresh of each shard. An idle store
//! therefore sends a few dozen bytes a second, however many shards it leads.
//!
//! The controller's leader keeps these reports only in memory. So when an answer comes from a new leader or term, all
//! shards are reported again.
//!
//! The first worker sends the heartbeats, and the other workers report to it. If one of them stops reporting, the store
//! sends no heartbeat at all, because the controller would conclude from a partial one that replicas are missing
//! (docs/adr/0006). Nor does a store whose disk hangs send any, so that the controller replaces it like a dead one (H4
//! in `docs/internals/rules.md`).

use std::collections::BTreeMap;

use quorate_proto::{
    HEARTBEAT_SHARDS_MAX, Heartbeat, HeartbeatAnswer, ORDERS_MAX, PeerMessage, SURVIVORS_MAX, ShardHeartbeat,
    StoreHeartbeat, StoreUsage, Survivor, Traffic, UnsplittableSet,
};
use quorate_random::mix;
use quorate_storage::StoreId;

use super::sent::SentHeartbeat;
use super::state::Control;
use crate::host::Host;
use crate::host::pending_actions::Instruction;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::databases;
use crate::model::rsm::{CONTROLLER, Leadership};
use crate::repair::recovery::{reports_after_ms, survivors};
use crate::replica::Replica;
use crate::replica::members::members_of;
use crate::shards::Shards;
use crate::time::Times;
use crate::workers::division::FIRST_WORKER;
use crate::workers::notes::{Note, REPORT_TICKS_MAX, Report, ShardNews, ShardSummary};

/// Ticks after which a heartbeat without an answer counts as lost.
const LOST_TICKS: u64 = 2 * HEARTBEAT_EVERY_TICKS;

/// A shard's report, as every release can read it.
pub(crate) fn heartbeat_of(replica: &Replica) -> ShardHeartbeat {
    let descriptor = replica.descriptor();
    ShardHeartbeat {
        shard: descriptor.shard,
        span: descriptor.span.clone(),
        epoch: descriptor.epoch,
        term: replica.raft.term(),
        leader: descriptor.replica,
        members: members_of(replica),
        bytes: replica.size.bytes(),
        load: replica.load.per_second(replica.tenure()),
        usage: None,
    }
}

fn news_of(replica: &Replica) -> ShardNews {
    let report = replica.serves().then(|| {
        let report = ShardHeartbeat {
            usage: Some(replica.usage()),
            ..heartbeat_of(replica)
        };
        (ShardSummary::of(&report), report)
    });
    (replica.descriptor().shard, report)
}

/// The pending reports for replicas that are hibernating or were removed.
fn take_unreported(shards: &mut Shards) -> Vec<ShardNews> {
    let unreported = shards.take_unreported().into_iter();
    unreported
        .map(|shard| shards.get(shard).map_or((shard, None), news_of))
        .collect()
}

impl Control {
    /// Sends a heartbeat if one is due.
    pub(crate) fn heartbeat_tick(&mut self, host: &mut Host, shards: &mut Shards, times: Times) {
        let leader = shards.leader_of(CONTROLLER);
        let (ticks, beats) = (host.ticks(), &mut self.heartbeats);
        let is_lost = |sent: &SentHeartbeat| Some(sent.to) != leader || ticks >= sent.tick + LOST_TICKS;
        beats.under_way.take_if(|sent| is_lost(sent));
        let is_due = ticks.is_multiple_of(HEARTBEAT_EVERY_TICKS);
        if is_due {
            beats.beats += 1;
            let passed_us = HEARTBEAT_EVERY_TICKS * host.options.tick_us;
            for replica in shards.awake_mut().filter(|replica| replica.is_leader()) {
                let seed = mix(mix(host.options.seed, replica.descriptor().shard.0), ticks);
                replica.load.beat(replica.tenure(), passed_us, seed);
            }
        }
        if !host.worker().is_first() {
            if is_due || ticks == 1 || beats.routes_version != host.routes_version() {
                beats.routes_version = host.routes_version();
                let mut news = take_unreported(shards);
                news.extend(shards.awake().map(news_of));
                let report = Report {
                    shards: news,
                    survivors: survivors(host, shards, times),
                    round_trips: host.round_trips.all().collect(),
                };
                host.team.tell(FIRST_WORKER, Note::Report(Box::new(report)));
            }
            return;
        }
        self.led.update(take_unreported(shards));
        if is_due {
            self.send_heartbeat(host, shards, times, true);
        } else if host.is_stopping() && !beats.has_announced_stop && beats.under_way.is_none() {
            // At once, before the controller orders other stores to hand leaderships back to this one.
            beats.has_announced_stop = true;
            self.send_heartbeat(host, shards, times, true);
        } else if beats.routes_version != host.routes_version() || beats.has_report {
            // A shard has another leader, or was split or moved. That is reported at once.
            self.send_heartbeat(host, shards, times, false);
        }
    }

    /// See [`Store::report_traffic`](crate::Store::report_traffic).
    pub(crate) fn report_traffic(&mut self, host: &Host, measure: impl FnOnce() -> Traffic) {
        if host.worker().is_first() && (host.ticks() + 1).is_multiple_of(HEARTBEAT_EVERY_TICKS) {
            self.heartbeats.traffic = measure();
        }
    }

    pub(crate) fn take_report(&mut self, host: &Host, worker: usize, mut report: Report) {
        self.led.update(std::mem::take(&mut report.shards));
        self.reports.insert(worker, (host.ticks(), report));
        self.heartbeats.has_report = true;
    }

    fn have_all_reported(&self, host: &Host) -> bool {
        let recent = self
            .reports
            .values()
            .filter(|(tick, _)| host.ticks() <= tick + REPORT_TICKS_MAX);
        recent.count() + 1 == host.worker().count
    }

    /// Sends a heartbeat, unless one is under way, or nothing has changed and none is due.
    fn send_heartbeat(&mut self, host: &mut Host, shards: &Shards, times: Times, is_due: bool) {
        let Some(to) = shards.leader_of(CONTROLLER) else {
            return;
        };
        if self.heartbeats.under_way.is_some() || !self.have_all_reported(host) || host.health.is_hung() {
            return;
        }
        if is_due {
            self.report_survivors(host, shards, times, to);
        }
        self.heartbeats.routes_version = host.routes_version();
        self.heartbeats.has_report = false;
        self.led.update(shards.awake().map(news_of));
        // Changed shards that do not fit go into the next heartbeat. Refreshes that do not fit wait until they are due
        // again.
        let has_more = self.led.changed() > HEARTBEAT_SHARDS_MAX;
        let sent = self.led.to_send(is_due.then_some(self.heartbeats.beats));
        let (summaries, reports): (Vec<_>, Vec<_>) = sent
            .take(HEARTBEAT_SHARDS_MAX)
            .map(|(summary, report)| ((report.shard, summary.clone()), report.clone()))
            .unzip();
        if reports.is_empty() && !is_due {
            return;
        }
        self.heartbeats.seq += 1;
        let seq = self.heartbeats.seq;
        let health = host.health_status();
        let replicas = host.registry().lock().len() as u32;
        let beat = Heartbeat {
            traffic: std::mem::take(&mut self.heartbeats.traffic),
            seq,
            store: StoreHeartbeat {
                store: host.id(),
                incarnation: host.process.identity().incarnation,
                process: host.process.number(),
                replicas,
                leads: self.led.len() as u32,
                available_bytes: health.available_bytes,
                is_full: health.is_full,
                is_slow: health.is_slow,
                tells_after_ms: reports_after_ms(host),
                usage: Some(self.usage(host)),
            },
            shards: reports,
        };
        host.counters.shard_heartbeats_sent += beat.shards.len() as u64;
        self.heartbeats.under_way = Some(SentHeartbeat {
            seq,
            to,
            tick: host.ticks(),
            shards: summaries,
            has_more,
        });
        if to == host.id() {
            self.send_instructions(host, shards, times, to);
            if let Some(answer) = self.answer_heartbeat(host, shards, times, &beat) {
                self.heartbeat_answered(host, shards, times, to, answer);
            }
        } else {
            host.send((to, PeerMessage::Heartbeat(Box::new(beat))));
        }
    }

    /// The store's resources. Of the workers' round trips to a peer, the newest counts.
    fn usage(&self, host: &Host) -> StoreUsage {
        let others = self.reports.values().flat_map(|(_, report)| &report.round_trips);
        let mut trips = Vec::from_iter(host.round_trips.all().chain(others.copied()));
        // A store that leads nothing measures nothing, so its figures would never be corrected.
        trips.retain(|trip| self.led.len() > 0 && host.peers.is_up(trip.to));
        trips.sort_by_key(|trip| trip.measured_us);
        let mut round_trips_us = BTreeMap::new();
        round_trips_us.extend(trips.iter().map(|trip| (trip.to, trip.took_us)));
        StoreUsage {
            capacity_bytes: host.health.capacity_bytes,
            reserved_bytes: (host.options.low_space_bytes).saturating_add(host.engine.needed_bytes()),
            engine_bytes: host.engine.size_bytes(),
            workers: host.worker().count as u32,
            round_trips_us,
        }
    }

    /// Handles the answer to a heartbeat. The answer to one that counts as lost is ignored.
    pub(crate) fn heartbeat_answered(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        from: StoreId,
        answer: HeartbeatAnswer,
    ) {
        let is_it = |sent: &mut SentHeartbeat| (sent.seq, sent.to) == (answer.seq, from);
        if answer.process != host.process.number() {
            return;
        }
        let Some(sent) = self.heartbeats.under_way.take_if(is_it) else {
            return;
        };
        let mut has_more = sent.has_more;
        if self.heartbeats.acknowledged_by != Some((from, answer.term)) {
            has_more |= self.heartbeats.acknowledged_by.is_some();
            self.heartbeats.acknowledged_by = Some((from, answer.term));
            self.led.report_all_again();
        }
        self.led.acknowledge(&sent.shards);
        let orders = answer.orders.into_iter().take(ORDERS_MAX);
        orders.for_each(|order| host.actions.instruct(Instruction::Order(order)));
        if has_more {
            self.send_heartbeat(host, shards, times, false);
        }
    }

    /// Takes another store's heartbeat. Only the controller's leader answers.
    pub(crate) fn heartbeat(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        from: StoreId,
        beat: &Heartbeat,
    ) {
        if beat.store.store != from {
            return;
        }
        if let Some(answer) = self.answer_heartbeat(host, shards, times, beat) {
            host.send((from, PeerMessage::HeartbeatAnswer(answer)));
            self.tell_copies(host, from);
            self.send_instructions(host, shards, times, from);
        }
    }

    fn answer_heartbeat(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
        beat: &Heartbeat,
    ) -> Option<HeartbeatAnswer> {
        let leadership = leadership(shards, times)?;
        let refused = self.machine.take_heartbeat(leadership, beat)?;
        host.counters.shard_heartbeats_refused += refused;
        let orders = self.orders_for(host, leadership, beat.store.store);
        Some(HeartbeatAnswer {
            process: beat.store.process,
            seq: beat.seq,
            term: leadership.term,
            orders,
        })
    }

    /// Reports this store's replicas that have no leader to the controller's leader.
    fn report_survivors(&mut self, host: &mut Host, shards: &Shards, times: Times, to: StoreId) {
        let mut all = survivors(host, shards, times);
        all.extend(
            self.reports
                .values()
                .flat_map(|(_, report)| report.survivors.clone()),
        );
        for some in all.chunks(SURVIVORS_MAX) {
            if to == host.id() {
                self.take_survivors(shards, times, to, some.to_vec());
            } else {
                host.send((to, PeerMessage::Survivors(some.to_vec())));
            }
        }
    }

    /// Handles a store's report of its leaderless replicas, if this store leads the controller.
    pub(crate) fn take_survivors(
        &mut self,
        shards: &Shards,
        times: Times,
        from: StoreId,
        survivors: Vec<Survivor>,
    ) {
        if let Some(leadership) = leadership(shards, times) {
            self.machine.take_survivors(leadership, from, survivors);
        }
    }

    /// After a store's heartbeat, sends it the pending instructions from the controller's log: new key spaces to
    /// create, and recoveries to carry out.
    fn send_instructions(&mut self, host: &mut Host, shards: &Shards, times: Times, store: StoreId) {
        let Some(leadership) = leadership(shards, times) else {
            return;
        };
        for first in self.machine.first_regions(leadership, store) {
            if store == host.id() {
                host.actions.instruct(Instruction::FirstRegion(Box::new(first)));
            } else {
                host.send((store, PeerMessage::FirstRegion(Box::new(first))));
            }
        }
        for recovery in self.machine.recoveries(leadership, store) {
            let dedicated = databases::taken_from(&recovery.span, self.machine.own_shards(leadership));
            let recovery = Box::new(recovery);
            if store == host.id() {
                host.actions.instruct(Instruction::Recover(recovery, dedicated));
            } else if dedicated != UnsplittableSet::NONE {
                let dedicated = dedicated.0;
                host.send((store, PeerMessage::RecoverWithout { recovery, dedicated }));
            } else {
                host.send((store, PeerMessage::Recover(recovery)));
            }
        }
    }
}

/// The current term, if this store leads the controller.
pub(crate) fn leadership(shards: &Shards, times: Times) -> Option<Leadership> {
    let replica = shards.get(CONTROLLER).filter(|replica| replica.serves())?;
    Some(Leadership {
        term: replica.raft.term(),
        now_us: times.mono_us,
    })
}
