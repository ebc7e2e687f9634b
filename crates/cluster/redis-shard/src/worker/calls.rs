//! The calls that the generic store makes on the Redis model once for each worker (a thread of a node, with its shards), as
//! opposed to once for each replica. Most are passed on to pub/sub, the coordinators of cross-shard transactions, or
//! scripts.
//!
//! Codes such as V5 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use quorate_model_search::IndexCache;
use quorate_proto::{ForwardBody, Op, Outcome, PeerMessage, Query, UnknownReason, WatchTable};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{
    Deadline, Held, Interruption, Io, Notifications, Served, ShardModel, ShardState, Waiter, WorkerContext,
    WorkerEvent, WorkerModel, WorkerStart, WorkerStatus,
};
use quorate_store::{ClientOutcome, RequestId, StoreError};

use super::publishing::progress;
use super::scripts;
use super::state::Worker;
use crate::pubsub::PubSub;
use crate::pubsub::receivers;
use crate::pubsub::worker_io::CountChanged;
use crate::reads::listings::Listings;
use crate::reads::long_replies::LongReplies;
use crate::replica::Redis;
use crate::requester::Requester;
use crate::watches::table::bound_watches;

/// Makes the Redis model's state at a worker.
///
/// # Errors
///
/// If its settings cannot be read from the engine.
pub fn start_worker(start: WorkerStart<'_>) -> Result<Box<dyn WorkerModel>, EngineError> {
    // The node's first worker, unless this is it. The others share its caches.
    let first: Option<&Worker> = start.first.and_then(|first| first.downcast_ref());
    Ok(Box::new(Worker {
        pubsub: PubSub::load(start.engine)?,
        has_subscribers: false,
        for_clients: Default::default(),
        coordinators: Default::default(),
        in_doubt: Default::default(),
        code_cache: first.map(|first| first.code_cache.clone()).unwrap_or_default(),
        long_replies: LongReplies::new(
            start.store,
            start.worker,
            start.first_id,
            first.map(|first| &first.long_replies),
        ),
        listings: Listings::new(first.map(|first| &first.listings)),
        index_cache: first.map_or_else(
            || Arc::new(IndexCache::new(start.index_cache_bytes)),
            |first| Arc::clone(&first.index_cache),
        ),
        outbox: Default::default(),
        decided: Vec::new(),
    }))
}

impl WorkerModel for Worker {
    fn on(&mut self, context: &mut WorkerContext<'_>, event: WorkerEvent<'_>) -> Result<(), StoreError> {
        match event {
            WorkerEvent::Input(input) => {
                self.take_input(context, input.get().expect("it is this model's"))?
            }
            WorkerEvent::Note(from, note) => {
                let CountChanged { topic, before, now } = note.get().expect("it is this model's");
                let (pubsub, mut io) = self.pubsub_and(context.io());
                pubsub.count_changed(&mut io, from, topic.clone(), *before, *now);
            }
            WorkerEvent::Message(from, PeerMessage::PubSub(message)) => {
                self.with_pubsub(context, |pubsub, io, here| {
                    pubsub.message(io, here, from, *message)
                })?;
            }
            WorkerEvent::Message(_, PeerMessage::Watches(table)) => take_watches(context, *table)?,
            WorkerEvent::Ignored(from, PeerMessage::PubSub(message)) => self.pubsub.ignore(from, message),
            WorkerEvent::Message(..) | WorkerEvent::Ignored(..) => {}
            // E13: the peer's subscribers begin to count.
            WorkerEvent::Trusted(store) => {
                for ignored in self.pubsub.take_ignored(store) {
                    context.receive(store, PeerMessage::PubSub(Box::new(ignored)));
                }
            }
            WorkerEvent::PeerUp(store) => self.peer_up(context, store),
            WorkerEvent::PeerDown(store) => {
                let (pubsub, mut io) = self.pubsub_and(context.io());
                pubsub.peer_down(&mut io, store);
            }
            WorkerEvent::Leads(shard) => self.leads(context, shard),

            WorkerEvent::Written(changed) => {
                self.send_outbox(context, changed);
                self.decided
                    .drain(..)
                    .for_each(|decide| self.coordinators.decided(&decide));
            }
            WorkerEvent::Logged {
                shard,
                look_ahead,
                is_out_of_space,
            } => {
                scripts::begin_round(context, &self.pubsub, shard, look_ahead, is_out_of_space)?;
            }
            WorkerEvent::Incomplete(shard) => {
                scripts::with_sequencer(context, shard, |sequencer, io, _| {
                    sequencer.queue.count_receivers(io, shard, self.pubsub.audience())
                });
            }
            WorkerEvent::JobEnded => {
                self.with_pubsub(context, |pubsub, io, _| pubsub.listening.job_ended(io))
            }
            WorkerEvent::Coordinate(request) => self.ask_coordinator(context, request),
            WorkerEvent::CoordinatorRole(shard) => {
                _ = self.update_coordinator_role(context.replicas(), shard)
            }
            WorkerEvent::CoordinatorApplied(shard) => self.coordinators.applied(shard),
            WorkerEvent::Answered(id, outcome) => self.answered(context, id, outcome),
            WorkerEvent::Proposing => self.coordinate(context)?,
            WorkerEvent::Poll => self.follow_pubsub(context),
            WorkerEvent::Timeouts => {
                self.tick_coordinators(context);
                self.end_late_withheld_answers(context);
            }
            WorkerEvent::Tick => self.tick(context),
        }
        Ok(())
    }

    fn status(&self) -> WorkerStatus {
        let pubsub = &self.pubsub;
        let is_delivering = !pubsub.receipts.is_idle();
        WorkerStatus {
            notifications: Notifications {
                key_events: pubsub.key_events(),
                tracks_keys: pubsub.listening.are_keys_wanted(),
            },
            awaits_deliveries: self.has_subscribers,
            is_delivering,
            withholds_answers: is_delivering && pubsub.receipts.withholds_answers(),
            needs_poll: pubsub.has_work(),
            has_proposals: self.coordinators.is_due(),
            alarm_us: self.coordinators.alarm_us(),
        }
    }

    fn alarm(&mut self) {
        self.coordinators.alarm();
    }

    fn progressed(&mut self, id: RequestId, at_us: u64) {
        if Requester::of(id) == Requester::Coordinator {
            self.coordinators.progressed(id, at_us);
        }
    }

    fn resigns(&mut self, io: &mut dyn Io, (model, shard): (&mut dyn ShardModel, ShardState<'_>)) {
        if let Some(progress) = progress(model, &shard) {
            let (pubsub, mut io) = self.pubsub_and(io);
            pubsub.hand_over(&mut io, progress);
        }
    }

    // PUBLISH answers with the number of clients that receive its message.
    fn complete(&self, io: &mut dyn Io, op: &mut Op) -> bool {
        let audience = self.pubsub.audience();
        receivers::complete(op, |channel, is_sharded| {
            audience.try_receivers(io, channel, is_sharded)
        })
    }

    fn continue_read(&self, body: &ForwardBody, now_us: u64) -> Option<Served> {
        match body {
            ForwardBody::Read(Query::Rest(rest)) => self.long_replies.go_on(*rest, now_us),
            ForwardBody::Read(Query::Listing { number, page }) => {
                self.listings.further_page(*number, page, now_us)
            }
            _ => None,
        }
    }

    fn withhold(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: Outcome,
        deadline: Deadline,
    ) -> Option<(Waiter, Outcome)> {
        self.pubsub.receipts.withhold(shard, waiter, outcome, deadline)
    }

    fn has_delivered(&self, shard: ShardId) -> bool {
        self.pubsub.receipts.is_settled(shard)
    }

    fn owes_answers(&self, shard: ShardId) -> bool {
        self.coordinators.is_deciding(shard)
    }

    fn memory_bytes(&self) -> u64 {
        self.coordinators.fetched_bytes().sum()
    }

    fn add_held(&self, shard: ShardId, held: &mut Held) {
        self.coordinators.add_held(shard, held);
    }

    fn workers_for(&mut self, io: &mut dyn Io, message: &PeerMessage, addressee: Option<usize>) -> Vec<u8> {
        let (pubsub, mut io) = self.pubsub_and(io);
        match message {
            PeerMessage::PubSub(message) => pubsub.workers_for(&mut io, message, addressee),
            _ => Vec::new(),
        }
    }

    fn shut_down(&mut self, io: &mut dyn Io) {
        self.coordinators.interrupt(Interruption::Shutdown);
        self.answer_transactions(io);
        let receipts = &mut self.pubsub.receipts;
        receipts.end_answers(UnknownReason::ShuttingDown, |_, _, _| true);
        for (waiter, outcome) in receipts.take_answers() {
            io.answer(waiter, outcome);
        }
    }
}

impl Worker {
    fn answered(&mut self, context: &mut WorkerContext<'_>, id: RequestId, outcome: &ClientOutcome) {
        match Requester::of(id) {
            Requester::Coordinator => self.coordinators.answered(context.times, id, outcome),
            Requester::InDoubt => self.in_doubt.answered(context, id, outcome),
            Requester::CodeCache => self.code_cache.renewed(id, outcome),
        }
    }

    /// Drops what has been kept for too long, and makes the requests that are due.
    fn tick(&mut self, context: &mut WorkerContext<'_>) {
        let (now_us, ticks) = (context.times.mono_us, context.io().ticks());
        let models = context.awake_models();
        let mut sequencers = Vec::from_iter(
            models.filter_map(|(model, shard)| Some((&mut Redis::of_mut(model)?.sequencer, shard))),
        );
        bound_watches(&mut sequencers, ticks, now_us);
        self.listings.tick(now_us);
        self.pubsub.trim(now_us);
        let (io, replicas) = context.split();
        let (is_first, mut requests) = (io.place().0 == 0, Vec::new());
        if is_first {
            self.long_replies.tick(now_us);
        }
        if !io.is_stopping() {
            if is_first {
                let drift_max = io.options().leases.then_some(io.options().clock_drift_max);
                requests = self.code_cache.tick(drift_max, now_us);
            }
            requests.extend(self.in_doubt.tick(replicas));
        }
        requests.into_iter().for_each(|request| context.ask(request));
        self.with_pubsub(context, |pubsub, io, here| pubsub.tick(io, here));
    }
}

/// V5: takes the watches of a leader whose keys this store is about to lead.
fn take_watches(context: &mut WorkerContext<'_>, table: WatchTable) -> Result<(), StoreError> {
    // The replica must stop at the table's entry, and not apply it together with those of its own term (ADR 2).
    if context.report_committed(table.shard, table.index, table.term)? {
        let now_us = context.times.mono_us;
        context.with_model(table.shard, |model, _, shard, _| {
            Redis::of_mut(model).map(|keys| {
                keys.sequencer
                    .inherit_watches(shard, (table.index, table.watches), now_us)
            })
        });
    }
    Ok(())
}
