//! Connects publish/subscribe (`model::redis::pubsub`) to the store. This file gives it the state of the local replicas
//! and requests, releases the answers that waited for messages to be delivered, and proposes its entries.
//!
//! Codes such as E12 name rules in `docs/internals/rules.md`.

use quorate_proto::{EntryMark, Feature, Op, ShardProgress, UnknownReason};
use quorate_request::Span;

use super::Store;
use crate::host::Host;
use crate::model::{PubSub, WorkerState};
use crate::pending::deadline::Deadline;
use crate::pending::waiters::Waiter;
use crate::replica::Replica;
use crate::time::Times;

impl Store {
    pub(super) fn with_pubsub<T>(
        &mut self,
        times: Times,
        work: impl FnOnce(&mut PubSub, &mut Host, &WorkerState<'_>) -> T,
    ) -> T {
        let result = self.lend_pubsub(times, work);
        self.host.has_subscribers = self.services.pubsub.keeps_order(&self.host);
        self.follow_pubsub(times);
        result
    }

    fn lend_pubsub<T>(
        &mut self,
        times: Times,
        work: impl FnOnce(&mut PubSub, &mut Host, &WorkerState<'_>) -> T,
    ) -> T {
        let has_order = self.host.knows(Feature::MessageOrder);
        let here = WorkerState {
            now_us: times.mono_us,
            replicas: &|| {
                self.shards
                    .iter()
                    .filter_map(|replica| progress(replica, has_order))
                    .collect()
            },
            spans: &|| {
                let unsplittables = self.shards.unsplittables().map(|(whole, _)| whole.span());
                unsplittables
                    .filter(|span| span.database().is_some())
                    .chain([Span::ALL_SLOTS])
                    .collect()
            },
            forwarded_as: &|id| self.requests.forwarded_as(id),
        };
        work(&mut self.services.pubsub, &mut self.host, &here)
    }

    /// Ends the requests whose answers are still withheld at their deadline.
    pub(super) fn end_late_withheld_answers(&mut self, times: Times) {
        let has_passed = |shard, waiter: &Waiter, deadline: &mut Deadline| {
            // A store that sends no receipt is given up through the log.
            let progress_us = self.shards.get(shard).map_or(0, Replica::progress_us);
            self.host.renew(waiter, deadline, progress_us, times.mono_us);
            deadline.has_passed(times.mono_us)
        };
        self.services
            .pubsub
            .receipts
            .end_answers(UnknownReason::Timeout, has_passed);
        self.follow_pubsub(times);
    }

    pub(super) fn abandon_withheld_answers(&mut self) {
        let receipts = &mut self.services.pubsub.receipts;
        receipts.end_answers(UnknownReason::ShuttingDown, |_, _, _| true);
        for (waiter, outcome) in receipts.take_answers() {
            self.host.answer(waiter, outcome);
        }
    }

    /// Whether none of the shard's published messages is in flight. A split or merge must wait for that, because the new
    /// shard would know nothing of them (E12).
    pub(super) fn may_split(&self, at: usize) -> bool {
        let (replica, receipts) = (&self.shards[at], &self.services.pubsub.receipts);
        !self.host.has_subscribers
            || replica.applied().index == replica.last_taken()
                && receipts.is_settled(replica.descriptor().shard)
    }

    /// Does the work that publish/subscribe has left for the store.
    #[inline]
    pub(super) fn follow_pubsub(&mut self, times: Times) {
        if self.services.pubsub.has_work() {
            self.work_for_pubsub(times);
        }
    }

    #[inline(never)]
    fn work_for_pubsub(&mut self, times: Times) {
        if self.services.pubsub.listening.wants_probe() {
            self.lend_pubsub(times, |pubsub, host, here| {
                pubsub.listening.probe_replicas(host, here)
            });
        }
        let (host, receipts) = (&mut self.host, &mut self.services.pubsub.receipts);
        for (shard, store) in receipts.take_overdue(times.mono_us, host.options.election_timeout_us()) {
            match self.shards.find(shard).filter(|at| self.shards[*at].serves()) {
                Some(at) => {
                    host.counters.receipts_overdue += 1;
                    self.shards[at].take_own_write(host, times, Op::Overdue(store));
                }
                None => receipts.give_up(shard),
            }
        }
        for (waiter, outcome) in receipts.take_answers() {
            host.answer(waiter, outcome);
        }
        // A batch or a split may have waited.
        for shard in receipts.take_settled() {
            self.coordinator.applied(shard);
            if let Some(at) = self
                .shards
                .find(shard)
                .filter(|at| self.shards[*at].may_release())
            {
                self.shards[at].mark_dirty(host);
            }
        }
    }
}

/// A replica's progress, if its shard can publish. The coordinator's shard publishes only with
/// [`Feature::MessageOrder`].
pub(super) fn progress(replica: &Replica, has_order: bool) -> Option<ShardProgress> {
    let (descriptor, applied) = (replica.descriptor(), replica.applied());
    let leads = replica.is_leader() && applied.term == replica.raft.term();
    let is_coordinator = descriptor.span.is_coordinator();
    let published = if is_coordinator && !has_order {
        EntryMark::default()
    } else {
        replica.model.last_published()
    };
    (is_coordinator || descriptor.span.slot_count() > 0).then(|| ShardProgress {
        shard: descriptor.shard,
        span: descriptor.span.clone(),
        leads,
        merges_into: descriptor.frozen().map_or(0, |frozen| frozen.merge.merged.0),
        term: applied.term,
        applied: applied.index,
        published,
    })
}
