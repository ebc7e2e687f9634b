//! Resumes waiting requests when a leader becomes known, and fails them when their deadline passes or their shard has
//! had no leader for too long. They wait in ordering queues, one per connection and slot.
//!
//! A *forward* is a request in flight to another store or worker; it is `deposed` once that is known to lead no more. An
//! *outage* is a period in which a shard has no leader. A request's deadline is extended while what it waits for makes
//! progress.

use std::collections::BTreeSet;

use quorate_proto::{COORDINATOR_SLOT, OnDemand, UnknownReason, Unsplittable, addressing};
use quorate_storage::ShardId;

use super::gateway::{Forward, Requests};
use crate::api::{ClientOutcome, Refusal, Target};
use crate::host::Host;
use crate::host::pending_actions::RequestEvent;
use crate::outage::Outage;
use crate::pending::routed::{OrderingQueueKey, Routed};
use crate::shards::Shards;
use crate::shards::router::ShardLocation;
use crate::time::Times;

impl Requests {
    /// Called when a leader of the shard becomes known. Sends the requests that waited for it, and resends reads that
    /// are in flight to the former leader.
    ///
    /// Writes stay with the former leader for a while, because it usually learns and reports their outcome soon.
    /// Otherwise the new leader would have to be asked about each of them (see `ordering_queues`).
    pub(crate) fn leader_became_known(&mut self, host: &mut Host, shards: &Shards, shard: ShardId) {
        let leader = shards.leader_of(shard);
        // A report may name no leader, and a new replica knows none at first. The old one may well lead still, and would then
        // keep an element for a blocked client's first request while the client awaits the second.
        let is_news = leader.is_some() || shards.has_ended(shard);
        for forward in self
            .forwards
            .values_mut()
            .filter(|forward| is_news && forward.shard == shard)
        {
            let source = self.reply_sources.store_for(host, &forward.routed.request.body);
            // A request at another worker thread of this node is always answered.
            forward.deposed = if Some(forward.to) == source.or(leader) || forward.to == host.id() {
                None
            } else {
                forward.deposed.or(Some(host.ticks()))
            };
        }
        self.give_up_forwards(host, UnknownReason::LeaderChanged, |forward| {
            let is_harmless = !forward.routed.ticket().write || forward.unsent.is_some();
            forward.shard == shard && forward.deposed.is_some() && is_harmless
        });
        for queue in self.queues.waiting_keys() {
            let waits = self
                .queues
                .first(queue)
                .is_some_and(|first| shards.shard_of(&first.request) == Some(shard));
            if waits {
                self.queues.release(queue);
            }
        }
    }

    /// The key spaces (of ordered keys, or of a coordinator) for which requests wait, perhaps because they do not exist yet.
    pub(crate) fn awaited_key_spaces(&self) -> impl Iterator<Item = OnDemand> {
        self.queues
            .waiting_keys()
            .into_iter()
            .filter_map(|queue| match queue.target {
                Target::Key { space, .. } => Some(space.into()),
                Target::Slot(COORDINATOR_SLOT) => Some(Unsplittable::Coordinator.into()),
                Target::Slot(_) => {
                    let first = &self.queues.first(queue)?.request;
                    addressing::cross_shard(&first.body).map(|_| Unsplittable::Coordinator.into())
                }
                Target::Slots { .. } | Target::Shard(_) => None,
            })
    }

    /// The shards for which requests wait.
    pub(crate) fn awaited_shards(&self, shards: &Shards) -> Vec<ShardId> {
        let shard_of = |queue| shards.shard_of(&self.queues.first(queue)?.request);
        self.queues
            .waiting_keys()
            .into_iter()
            .filter_map(shard_of)
            .collect()
    }

    /// Why a request was not sent, or a read not answered, in time.
    pub(super) fn timeout_refusal(&self, host: &Host, shards: &Shards, routed: &Routed) -> Refusal {
        match shards.shard_of(&routed.request) {
            None if has_ended(shards, routed) => Refusal::ShardSplit,
            None => Refusal::NoShard,
            Some(shard) if shards.is_in_store(shard) && shards.outage_of(shard).is_none() => Refusal::Behind,
            Some(shard) => shards.why_no_leader(host, shard),
        }
    }

    /// Answers requests that have reached their deadline or waited too long for a leader, and tries the others again.
    pub(crate) fn tick(&mut self, host: &mut Host, shards: &Shards, times: Times) {
        self.end_late_forwards(host, shards, times);
        self.reply_sources.forget_expired(times.mono_us);
        for queue in self.queues.waiting_keys() {
            self.queues.date_success(queue, times.mono_us);
            let outage = self.outage_of_queue(host, shards, times, queue);
            let progress_us = match self
                .queues
                .first(queue)
                .and_then(|first| shards.place_for(&first.request))
            {
                Some(ShardLocation::Here(replica_index)) => shards[replica_index].resumption_progress_us(),
                _ => outage.map_or(0, |outage| outage.progress_us()),
            };
            if self.queues.note_progress(queue, progress_us)
                && let Some(first) = self.queues.first(queue)
            {
                host.counters.prolonged += 1;
                // A coordinator passes it on to its clients.
                (host.actions).tell_requests(RequestEvent::Progressed(first.ticket(), progress_us));
            }
            self.queues.follow_progress(queue);
            let is_late = |routed: &Routed| {
                routed.deadline.has_passed(times.mono_us)
                    || host.is_stopping() && routed.request.id.is_own()
                    || has_ended(shards, routed)
                    || self.has_waited_too_long(host, times, outage, routed)
            };
            let late: BTreeSet<u64> = self
                .queues
                .waiting(queue)
                .filter(|routed| is_late(routed))
                .map(|routed| routed.order)
                .collect();
            if late.is_empty() {
                continue;
            }
            for routed in self.queues.extract(queue, |routed| late.contains(&routed.order)) {
                let refusal = self.timeout_refusal(host, shards, &routed);
                self.end_waiting(host, &routed, refusal);
            }
        }
        for queue in self.queues.waiting_keys() {
            self.queues.release(queue);
        }
    }

    fn end_late_forwards(&mut self, host: &mut Host, shards: &Shards, times: Times) {
        let before = host
            .ticks()
            .saturating_sub(u64::from(host.options.election_ticks));
        self.give_up_forwards(host, UnknownReason::LeaderChanged, |forward| {
            forward.deposed.is_some_and(|since| since <= before)
        });
        for forward in self
            .forwards
            .values_mut()
            .filter(|forward| forward.unsent.is_some())
        {
            let progress_us = self.windows.progress_us((forward.to, forward.shard));
            if forward.routed.deadline.follow(progress_us) {
                self.queues
                    .note_progress(forward.routed.ticket().ordering_queue, progress_us);
            }
        }
        let late = |forward: &&Forward| {
            forward.routed.deadline.has_passed(times.mono_us)
                || self.has_waited_too_long(host, times, shards.outage_of(forward.shard), &forward.routed)
        };
        let forwards = self.forwards.iter();
        let late: Vec<u64> = forwards
            .filter(|(_, forward)| late(forward))
            .map(|(id, _)| *id)
            .collect();
        for id in late {
            let Some(forward) = self.take_forward(id) else {
                continue;
            };
            let outcome = if !forward.may_have_run() {
                ClientOutcome::NotApplied(self.timeout_refusal(host, shards, &forward.routed))
            } else if forward.routed.deadline.has_passed(times.mono_us) {
                ClientOutcome::Unknown(UnknownReason::Timeout)
            } else {
                ClientOutcome::Unknown(UnknownReason::NoLeader)
            };
            self.conclude(host, &forward.routed, outcome);
        }
    }

    /// Whether a request has waited long enough for a leader. The store's own requests go on waiting, and the part
    /// of a long reply needs no leader.
    fn has_waited_too_long(
        &self,
        host: &Host,
        times: Times,
        outage: Option<Outage>,
        routed: &Routed,
    ) -> bool {
        !routed.request.id.is_own()
            && self.reply_sources.store_for(host, &routed.request.body).is_none()
            && outage.is_some_and(|outage| {
                outage.ends_wait_of(routed.deadline.since_us(), &host.options, times.mono_us)
            })
    }

    /// The outage that an ordering queue is waiting on, if any. For a shard without a local replica, an idle queue
    /// implies one: at the last tick, a member either could not name a leader or was unreachable.
    fn outage_of_queue(
        &self,
        host: &Host,
        shards: &Shards,
        times: Times,
        queue: OrderingQueueKey,
    ) -> Option<Outage> {
        match shards.place_for(&self.queues.first(queue)?.request)? {
            ShardLocation::Here(replica_index) => shards[replica_index].outage(),
            ShardLocation::Elsewhere(shard) if shards.is_in_store(shard) => shards.outage_of(shard),
            ShardLocation::Elsewhere(shard) => self.queues.is_idle(queue).then(|| {
                let has_majority = shards
                    .reach_elsewhere(host, shard)
                    .is_some_and(|(reachable, of)| 2 * reachable > of);
                let unknown_start = || Outage::elsewhere(has_majority, &host.options, times.mono_us);
                shards.outage_elsewhere(shard).unwrap_or_else(unknown_start)
            }),
        }
    }
}

/// Whether a request names a shard that a merge has ended.
fn has_ended(shards: &Shards, routed: &Routed) -> bool {
    matches!(routed.request.target, Target::Shard(shard) if shards.has_ended(shard))
}
