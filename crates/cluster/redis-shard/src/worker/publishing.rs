//! Connects publish/subscribe (`pubsub`) to the store. This file gives it the state of the local replicas and requests,
//! releases the answers that waited for messages to be delivered, and proposes its entries.
//!
//! A write is answered only when its shard's earlier messages have *receipts*: acknowledgements from the workers with
//! subscribers (E9). A shard is *settled* when it lacks none. A store that owes one for too long is *overdue*, and the
//! leader proposes an entry that lets the shard go on without it (E10).
//!
//! Codes such as E12 name rules in `docs/internals/rules.md`.

use std::any::Any;

use quorate_proto::{Op, ShardProgress, UnknownReason};
use quorate_raft::Role;
use quorate_request::Span;
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};
use quorate_store::redis_hooks::{ChangedKeys, Deadline, Io, ShardModel, ShardState, Waiter, WorkerContext};

use super::state::Worker;
use crate::coordinator::shard::DecisionLog;
use crate::messages::RedisInput;
use crate::pubsub::worker_io::Wires;
use crate::pubsub::{PubSub, WorkerState};
use crate::replica::Redis;

impl Worker {
    /// The pub/sub state, and its way to send to other stores and to this worker's clients.
    pub(super) fn pubsub_and<'a>(&'a mut self, store: &'a mut dyn Io) -> (&'a mut PubSub, Wires<'a>) {
        let clients = &mut self.for_clients;
        (&mut self.pubsub, Wires { store, clients })
    }

    /// Does something that may change who subscribes, and then the work that follows from it.
    pub(super) fn with_pubsub<T>(
        &mut self,
        context: &mut WorkerContext<'_>,
        work: impl FnOnce(&mut PubSub, &mut Wires<'_>, &WorkerState<'_>) -> T,
    ) -> T {
        let result = self.lend_pubsub(context, work);
        self.has_subscribers = self.pubsub.keeps_order();
        self.follow_pubsub(context);
        result
    }

    /// Calls `work` with the pub/sub state and a view of this worker's replicas.
    fn lend_pubsub<T>(
        &mut self,
        context: &mut WorkerContext<'_>,
        work: impl FnOnce(&mut PubSub, &mut Wires<'_>, &WorkerState<'_>) -> T,
    ) -> T {
        let now_us = context.times.mono_us;
        let (io, replicas) = context.split();
        let here = WorkerState {
            now_us,
            replicas: &|| {
                replicas
                    .all()
                    .filter_map(|(model, shard)| progress(model, &shard))
                    .collect()
            },
            spans: &|| {
                let unsplittables = replicas.unsplittables().map(|whole| whole.span());
                unsplittables
                    .filter(|span| span.database().is_some())
                    .chain([Span::ALL_SLOTS])
                    .collect()
            },
            forwarded_as: &|id| replicas.forwarded_as(id),
        };
        let (pubsub, mut io) = self.pubsub_and(io);
        work(pubsub, &mut io, &here)
    }

    pub(super) fn take_input(
        &mut self,
        context: &mut WorkerContext<'_>,
        input: &RedisInput,
    ) -> Result<(), EngineError> {
        match input.clone() {
            RedisInput::Subscribers { topic, count } => self.with_pubsub(context, |pubsub, io, here| {
                pubsub.subscribed(io, here, topic, count)
            }),
            RedisInput::Tracking(prefixes) => self.with_pubsub(context, |pubsub, io, here| {
                pubsub.listening.track(io, here, prefixes)
            }),
            RedisInput::Confirm(id) => {
                self.with_pubsub(context, |pubsub, io, here| pubsub.listening.confirm(io, here, id))
            }
            RedisInput::KeyEvents(events) => {
                let times = context.times;
                let (pubsub, mut io) = self.pubsub_and(context.io());
                pubsub.set_key_events(&mut io, times, events)?;
            }
        }
        Ok(())
    }

    pub(super) fn peer_up(&mut self, context: &mut WorkerContext<'_>, store: StoreId) {
        let (io, replicas) = context.split();
        let leads = |shard| {
            replicas
                .get(shard)
                .is_some_and(|shard| shard.raft.role() == Role::Leader)
        };
        let (pubsub, mut io) = self.pubsub_and(io);
        pubsub.peer_up(&mut io, store, leads);
        // A restarted peer cannot confirm the delivery of earlier messages. The other stores do so here, before it can
        // lead.
        self.with_pubsub(context, |pubsub, io, here| {
            pubsub.ask_for_receipts(io, here.now_us);
            pubsub.listening.probe_replicas(io, here)
        });
    }

    /// A new leader sends the messages again that its predecessor may not have delivered.
    pub(super) fn leads(&mut self, context: &mut WorkerContext<'_>, shard: ShardId) {
        let now_us = context.times.mono_us;
        if let Some(term) = context.replicas().get(shard).map(|shard| shard.raft.term()) {
            let (pubsub, mut io) = self.pubsub_and(context.io());
            pubsub.elected(&mut io, now_us, shard, term);
        }
    }

    /// Sends the messages and invalidations of applied entries, once their rows are written to the engine.
    pub(super) fn send_outbox(&mut self, context: &mut WorkerContext<'_>, changed: Vec<ChangedKeys<'_>>) {
        let (mut outbox, now_us) = (std::mem::take(&mut self.outbox), context.times.mono_us);
        for ChangedKeys { keys, by } in changed {
            outbox.note_changed(keys, by);
        }
        *context.key_counts += outbox.led_counts;
        let (pubsub, mut io) = self.pubsub_and(context.io());
        if !outbox.published.is_empty() {
            for (link, role) in outbox.published {
                pubsub.applied(&mut io, now_us, link, role);
            }
            pubsub.ask_for_receipts(&mut io, now_us);
        }
        if let Some(report) = outbox.changed {
            pubsub.listening.report(&mut io, &report);
        }
    }

    /// Ends the requests whose answers are still withheld at their deadline.
    pub(super) fn end_late_withheld_answers(&mut self, context: &mut WorkerContext<'_>) {
        let now_us = context.times.mono_us;
        let (io, replicas) = context.split();
        let has_passed = |shard, waiter: &Waiter, deadline: &mut Deadline| {
            // A store that sends no receipt is given up through the log.
            let progress_us = replicas.get(shard).map_or(0, |shard| shard.progress_us);
            io.renew(waiter, deadline, progress_us, now_us);
            deadline.has_passed(now_us)
        };
        self.pubsub
            .receipts
            .end_answers(UnknownReason::Timeout, has_passed);
        self.follow_pubsub(context);
    }

    /// Does the work that publish/subscribe has left for the store.
    pub(super) fn follow_pubsub(&mut self, context: &mut WorkerContext<'_>) {
        if !self.pubsub.has_work() {
            return;
        }
        if self.pubsub.listening.wants_probe() {
            self.lend_pubsub(context, |pubsub, io, here| {
                pubsub.listening.probe_replicas(io, here)
            });
        }
        let now_us = context.times.mono_us;
        let (pubsub, mut io) = self.pubsub_and(context.io());
        pubsub.give_postponed_receipts(&mut io, now_us);
        for shard in self.pubsub.receipts.take_progressed() {
            context.note_progress(shard);
        }
        let (receipts, timeout_us) = (
            &mut self.pubsub.receipts,
            context.io().options().election_timeout_us(),
        );
        for (shard, store) in receipts.take_overdue(context.times.mono_us, timeout_us) {
            if context.replicas().get(shard).is_some_and(|shard| shard.serves()) {
                context.io().counters().receipts_overdue += 1;
                context.propose(shard, Op::Overdue(store));
            } else {
                receipts.give_up(shard);
            }
        }
        for (waiter, outcome) in receipts.take_answers() {
            context.io().answer(waiter, outcome);
        }
        // A batch or a split may have waited.
        for shard in receipts.take_settled() {
            self.coordinators.applied(shard);
            context.resume(shard);
        }
    }
}

/// A replica's progress, if its shard can publish.
pub(super) fn progress(model: &dyn ShardModel, shard: &ShardState<'_>) -> Option<ShardProgress> {
    let (descriptor, applied) = (shard.descriptor, shard.applied);
    let published = match (model as &dyn Any).downcast_ref::<DecisionLog>() {
        Some(log) => log.last_published,
        None => {
            Redis::of(model)
                .filter(|_| descriptor.span.slot_count() > 0)?
                .last_published
        }
    };
    Some(ShardProgress {
        shard: descriptor.shard,
        span: descriptor.span.clone(),
        leads: shard.raft.role() == Role::Leader && applied.term == shard.raft.term(),
        merges_into: descriptor.frozen().map_or(0, |frozen| frozen.merge.merged.0),
        term: applied.term,
        applied: applied.index,
        published,
    })
}
