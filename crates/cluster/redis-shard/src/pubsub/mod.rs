//! Cluster-wide publish/subscribe (rules E, docs/adr/0018 and 0030).
//!
//! A subscriber may be connected to any *store* (node), on any of its *workers* (event-loop threads). Each worker has one
//! [`PubSub`]. It knows how many subscribers each store has for each channel or pattern, sends the messages of the shards
//! that the worker leads, and receives those for the worker's own clients. This file has that state, and dispatches
//! its inputs to the files in the table below.
//!
//! PUBLISH and keyspace events go through a shard's Raft log. When the entry is applied, the leader sends its messages
//! (together a `Link`) to the stores that have subscribers for them. Every replica keeps the most recent messages (the
//! `tail`) and resends them if it becomes leader, since it cannot know which ones its predecessor sent. Receivers drop
//! duplicates.
//!
//! A subscriber never silently misses a message. Each message names the shard's previous publishing entry, so a
//! receiver detects a gap, and then disconnects its subscribers. Messages of different shards keep their causal order:
//! a write is not answered until the stores with matching subscribers have acknowledged its messages with a *receipt*.
//! A worker with subscribers also sends *probes* to the other stores. Their answers (*echoes*) show that its subscriptions
//! are known there, and how far each shard has published.
//!
//! A store that sends no receipt in time is *overdue*, and writes stop waiting for it. The leader first publishes that fact
//! through the log, so that the store learns of it whoever leads next. An echo may carry a *lease*: the leader's promise to
//! keep waiting for the prober's receipts for one election timeout. The prober trusts the order of messages only under a lease.
//!
//! The same channel carries the invalidations for client-side caching (CLIENT TRACKING).
//!
//! | file | contents |
//! | --- | --- |
//! | `chain` | collects what applied entries publish |
//! | `listening` | sends and answers the probes that the files below rely on |
//! | `confirmations` | waits until all stores know of a subscription (E4) |
//! | `fan_out`, `directed` | leave out the stores and workers without matching subscribers (E13) |
//! | `ignored` | keeps the counts of subscribers of a store that is not listened to yet (U3) |
//! | `gaps` | detects lost messages (E5) |
//! | `receipts` | withholds answers until subscribers' stores have the messages (E9, E10) |
//! | `inbox` | checks that no message was overtaken by a later one (E11), and finds its patterns (E15) |
//! | `key_feed` | reports changed keys (E6) |
//! | `key_sources` | detects lost reports (E7) |
//! | `sending` | sends to other stores and workers |
//!
//! Codes such as E4 name rules in `docs/internals/rules.md`.

pub(crate) mod audience;
mod chain;
mod confirmations;
mod directed;
mod fan_out;
mod gaps;
mod ignored;
mod inbox;
mod key_feed;
mod key_sources;
mod listening;
pub(crate) mod patterns;
mod receipts;
pub(crate) mod receivers;
mod sending;
pub(crate) mod worker_io;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::{
    EntryMark, Feature, KeyEvents, KeyEventsSetting, PeerMessage, Probe, PubSubMessage, Publication,
    Published, Receipt, ReceiptRequest, ShardProgress, Topic,
};
use quorate_raft::{Index, Term};
use quorate_storage::engine::{EngineError, View};
use quorate_storage::{ShardId, StoreId};
use quorate_store::Times;
use quorate_store::redis_hooks::damaged;

use self::chain::{Link, SenderRole, bytes_of};
use self::directed::{Directions, Receiver};
use self::ignored::IgnoredCounts;
use self::inbox::{REMEMBERED_TIMEOUTS, Sending};
use self::key_feed::all_keys;
use self::listening::Listening;
use self::receipts::Receipts;
use self::sending::{send, send_to_all, tell_workers};
use crate::pubsub::audience::Audience;
use crate::pubsub::worker_io::WorkerIo;

pub(crate) use self::chain::Outbox;
pub(crate) use self::chain::unknown_through;
pub(crate) use self::listening::WorkerState;

/// How many bytes of messages are kept for resending, and for how long. An election takes a second or two.
const TAIL_BYTES_MAX: usize = 4 << 20;
const TAIL_US: u64 = 10_000_000;
const _: () = assert!(8 * directed::UNREPORTED_BYTES_MAX <= TAIL_BYTES_MAX);

/// The engine key under which `notify-keyspace-events` is stored.
const ROW: &[u8] = b"k";

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of the whole cluster. Shared with running scripts.
    audience: Arc<Audience>,
    /// The subscribers of disconnected stores, with the time of the first tick after the disconnect. PUBLISH does not
    /// count them, but they may still be listening, so answers wait for them.
    absent: Vec<(Option<u64>, Audience)>,
    setting: KeyEventsSetting,
    /// The messages that local replicas have recently applied, with the time, oldest first.
    tail: VecDeque<(u64, Link)>,
    tail_bytes: usize,
    /// For each shard, the last entry whose messages this worker has received.
    delivered: BTreeMap<ShardId, (Term, Index)>,
    /// For each shard, the last term in which a local replica led it.
    led: BTreeMap<ShardId, Term>,
    directions: Directions,
    ignored: IgnoredCounts,
    pub(crate) listening: Listening,
    pub(crate) receipts: Receipts,
    /// The receipts that this worker owes, oldest first. Each waits until the inbox has matched the entry with this number.
    postponed: VecDeque<(u64, StoreId, Receipt)>,
}

impl PubSub {
    pub(crate) fn load(view: &dyn View) -> Result<Self, EngineError> {
        let mut pubsub = Self::default();
        if let Some(row) = view.get(ROW)? {
            let Some((set_ms, &[low, high])) = row.split_first_chunk() else {
                return Err(damaged("key events"));
            };
            pubsub.setting = KeyEventsSetting {
                set_ms: u64::from_le_bytes(*set_ms),
                flags: u16::from_le_bytes([low, high]),
            };
        }
        Ok(pubsub)
    }

    pub(crate) fn audience(&self) -> &Arc<Audience> {
        &self.audience
    }

    pub(crate) fn key_events(&self) -> KeyEvents {
        KeyEvents(self.setting.flags)
    }

    /// A client of this node sets `notify-keyspace-events`.
    pub(crate) fn set_key_events(
        &mut self,
        io: &mut impl WorkerIo,
        times: Times,
        events: KeyEvents,
    ) -> Result<(), EngineError> {
        let set_ms = times.wall_ms.max(self.setting.set_ms.saturating_add(1));
        let setting = KeyEventsSetting {
            set_ms,
            flags: events.0,
        };
        tell_workers(io, &PubSubMessage::KeyEvents(setting));
        self.adopt(io, setting)
    }

    /// Adopts a setting if it is newer, and gossips it, since its sender may not reach every store.
    fn adopt(&mut self, io: &mut impl WorkerIo, setting: KeyEventsSetting) -> Result<(), EngineError> {
        if setting <= self.setting {
            return Ok(());
        }
        self.setting = setting;
        if !io.is_first() {
            return Ok(());
        }
        let row = [&setting.set_ms.to_le_bytes()[..], &setting.flags.to_le_bytes()].concat();
        io.keep(Bytes::from_static(ROW), row.into())?;
        send_to_all(io, &PubSubMessage::KeyEvents(setting));
        Ok(())
    }

    /// Records that `now` clients of this worker subscribe to a topic.
    pub(crate) fn subscribed(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        topic: Topic,
        now: u32,
    ) {
        let before = self.listening.subscribed(io, &topic, now);
        if io.has_other_workers() {
            io.tell_subscribers(topic.clone(), before, now);
        }
        self.count_changed(io, io.place().0, topic, before, now);
        self.listening.count_topic(io, local, before, now);
    }

    /// Records that a worker of this store has gone from `before` to `now` subscribers of a topic.
    pub(crate) fn count_changed(
        &mut self,
        io: &mut impl WorkerIo,
        worker: u8,
        topic: Topic,
        before: u32,
        now: u32,
    ) {
        self.directions.workers.set(worker, &topic, now);
        let count = self.audience.count(io.id(), &topic) - before + now;
        Arc::make_mut(&mut self.audience).set(io.id(), &topic, count);
        if io.is_first() {
            send_to_all(io, &PubSubMessage::Subscribers { topic, count });
        }
    }

    pub(crate) fn message(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        from: StoreId,
        message: PubSubMessage,
    ) -> Result<(), EngineError> {
        let (now_us, timeout_us) = (local.now_us, io.election_timeout_us());
        match message {
            PubSubMessage::Subscribers { topic, count } => {
                Arc::make_mut(&mut self.audience).set(from, &topic, count)
            }
            PubSubMessage::KeyEvents(setting) => self.adopt(io, setting)?,
            PubSubMessage::Ordered {
                after,
                published,
                sent_in: term,
                is_awaited,
            } => {
                self.take_link(io, now_us, after, published, Sending { term, is_awaited });
            }
            PubSubMessage::ReceiptRequest(request) => self.answer_request(io, now_us, from, &request),
            PubSubMessage::ReceiptPostponed(receipt) => {
                self.receipts.postponed(from, &receipt, now_us, timeout_us)
            }
            PubSubMessage::Receipt(receipt) => self.receipts.received(from, &receipt, now_us, timeout_us),
            PubSubMessage::SubscribersListed => _ = self.directions.listed.insert(from),
            PubSubMessage::Skipped { worker, entries } => {
                for run in entries {
                    if self.listening.take_skipped((from, worker), run) {
                        let last = self.delivered.entry(run.shard).or_default();
                        *last = run.through.max(*last);
                    }
                }
            }
            PubSubMessage::Probe(probe) => self.take_probe(io, local, from, probe, all_keys()),
            PubSubMessage::ProbeWithPrefixes { probe, prefixes } => {
                self.take_probe(io, local, from, probe, prefixes)
            }
            PubSubMessage::Echo(echo) => self.listening.take_echo(io, from, &echo, false),
            PubSubMessage::EchoWithLease(echo) => self.listening.take_echo(io, from, &echo, true),
            PubSubMessage::Handover(progress) => self.listening.take_progress(io, &progress),
            PubSubMessage::Changed {
                worker,
                number,
                entries,
            } => self
                .listening
                .take_changed(io, local, (from, worker), number, entries),
        }
        Ok(())
    }

    /// Notes a message of a store that is ignored, because it lacks the cluster's ACL users (U3).
    pub(crate) fn ignore(&mut self, from: StoreId, message: &PubSubMessage) {
        self.ignored.keep(&self.audience, from, message);
    }

    /// The ignored messages of a store that must take effect before any later one (E13).
    pub(crate) fn take_ignored(&mut self, store: StoreId) -> Vec<PubSubMessage> {
        self.ignored.take(store)
    }

    fn take_probe(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        from: StoreId,
        probe: Probe,
        prefixes: Vec<Bytes>,
    ) {
        // E13: so the asker knows which entries were left out before its subscriptions were known here.
        let asker = if from == io.id() {
            Receiver::Worker(probe.worker)
        } else {
            Receiver::Store(from)
        };
        self.directions.report_to(io, asker);
        let grants_lease = self
            .receipts
            .grants_lease(from, local.now_us, io.election_timeout_us());
        self.listening
            .take_probe(io, local, from, (probe, prefixes), grants_lease);
    }

    /// Sends a newly connected store what it may have missed. `leads` says whether this store leads a shard.
    pub(crate) fn peer_up(
        &mut self,
        io: &mut impl WorkerIo,
        store: StoreId,
        leads: impl Fn(ShardId) -> bool,
    ) {
        self.receipts.peer_up(store);
        self.directions.forget(store);
        if io.is_first() {
            for (topic, count) in self.audience.of(io.id()) {
                send(io, store, PubSubMessage::Subscribers { topic, count });
            }
            if self.setting != KeyEventsSetting::default() {
                send(io, store, PubSubMessage::KeyEvents(self.setting));
            }
        }
        for link in self.late(leads) {
            link.send(io, store);
        }
    }

    pub(crate) fn peer_down(&mut self, io: &mut impl WorkerIo, store: StoreId) {
        self.listening.peer_down(io, store);
        self.directions.forget(store);
        self.ignored.take(store);
        self.postponed.retain(|(_, to, _)| *to != store);
        let mut absent = Audience::default();
        for (topic, count) in self.audience.of(store) {
            Arc::make_mut(&mut self.audience).set(store, &topic, 0);
            absent.set(store, &topic, count);
        }
        if !absent.is_empty() {
            self.absent.push((None, absent));
            self.receipts.subscriber_down(store);
        }
    }

    /// Announces a leader's progress before it transfers leadership.
    pub(crate) fn hand_over(&mut self, io: &mut impl WorkerIo, progress: ShardProgress) {
        if !self.audience.is_empty() {
            self.directions.report_to_all(io);
            self.listening.announce(io, progress);
        }
    }

    /// Resends a shard's recent messages when a local replica becomes its leader (E2). Only the first call in a term
    /// has an effect.
    pub(crate) fn elected(&mut self, io: &mut impl WorkerIo, now_us: u64, shard: ShardId, term: Term) {
        if self.led.insert(shard, term) == Some(term) {
            return;
        }
        let mut tail = std::mem::take(&mut self.tail);
        for (_, link) in tail.iter_mut().filter(|(_, link)| link.published.shard == shard) {
            (link.sent_in, link.published.is_late) = (term, true);
            self.spread(io, now_us, link, SenderRole::Leader);
        }
        self.tail = tail;
        self.ask_for_receipts(io, now_us);
    }

    /// Handles an applied entry that publishes: sends its messages if this replica must, and keeps them for resending.
    pub(crate) fn applied(&mut self, io: &mut impl WorkerIo, now_us: u64, mut link: Link, role: SenderRole) {
        if role == SenderRole::Leader || role == SenderRole::FormerLeader && self.keeps_order() {
            self.spread(io, now_us, &mut link, role);
        }
        // This leader's own entry about an overdue store is committed, so answers need no longer wait for that store (E10).
        if let [Publication::Overdue(store)] = link.published.publications[..]
            && role == SenderRole::Leader
            && link.published.term == link.sent_in
        {
            self.receipts.logged(link.published.shard, link.sent_in, store);
        }
        self.tail_bytes += bytes_of(&link);
        self.directions.count(io, bytes_of(&link));
        self.tail.push_back((now_us, link));
        self.trim(now_us);
    }

    pub(crate) fn trim(&mut self, now_us: u64) {
        while let Some((at_us, oldest)) = self.tail.front()
            && (self.tail_bytes > TAIL_BYTES_MAX || at_us + TAIL_US < now_us)
        {
            self.tail_bytes -= bytes_of(oldest);
            self.tail.pop_front();
        }
    }

    /// The recent messages of the chosen shards, marked as resent.
    fn late(&self, is_wanted: impl Fn(ShardId) -> bool) -> Vec<Link> {
        let kept = self
            .tail
            .iter()
            .filter(|(_, link)| is_wanted(link.published.shard));
        kept.map(|(_, link)| {
            let mut link = link.clone();
            link.published.is_late = true;
            // E11: a store may have restarted since it gave its receipt. The write is answered, so others can have overtaken it.
            let (shard, entry) = (link.published.shard, (link.published.term, link.published.index));
            (link.awaited).retain(|store| self.receipts.awaits(shard, entry, *store));
            link
        })
        .collect()
    }

    fn spread(&mut self, io: &mut impl WorkerIo, now_us: u64, link: &mut Link, role: SenderRole) {
        link.awaited.clear();
        let stores = self.subscriber_stores(io, &link.published.publications);
        if self.keeps_order() {
            let published = &link.published;
            link.awaited
                .extend(stores.iter().filter(|store| !self.receipts.is_overdue(**store)));
            let led = (role == SenderRole::Leader).then_some(link.sent_in);
            self.receipts.sent(
                published.shard,
                (published.term, published.index),
                led,
                stores.clone(),
            );
        }
        self.send_to_stores(io, link, &stores);
        if io.has_other_workers() {
            let message = link.clone().message_for(io.id());
            self.share(io, &message);
        }
        // This worker gets the messages before any answer is sent, even if the rest of its store is overdue.
        let sending = Sending {
            term: link.sent_in,
            is_awaited: true,
        };
        self.take_link(io, now_us, link.after, link.published.clone(), sending);
    }

    fn take_link(
        &mut self,
        io: &mut impl WorkerIo,
        now_us: u64,
        after: EntryMark,
        published: Published,
        sending: Sending,
    ) {
        self.listening
            .check_gap(io, published.shard, after, (published.term, published.index));
        // A shard's messages are passed on in log order, without duplicates (E3).
        let last = self.delivered.entry(published.shard).or_default();
        if *last < (published.term, published.index) {
            *last = (published.term, published.index);
            self.listening.take_entry(io, now_us, published, sending);
        }
    }
}

fn is_for_this_worker(io: &impl WorkerIo, to: StoreId, receipt: &Receipt) -> bool {
    to == io.id() && receipt.asker == receipt.worker
}

/// Receipts (E9).
impl PubSub {
    /// Whether answers wait for receipts. Without subscribers they do not.
    pub(crate) fn keeps_order(&self) -> bool {
        !(self.audience.is_empty() && self.absent.is_empty())
    }

    /// Whether the store must probe, propose or answer for publish/subscribe.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.receipts.has_output() || self.listening.wants_probe() || self.owes_receipt()
    }

    #[inline]
    fn owes_receipt(&self) -> bool {
        (self.postponed.front()).is_some_and(|(number, ..)| self.listening.has_matched(*number))
    }

    /// The stores that may have subscribers for one of these publications.
    fn subscriber_stores(&self, io: &mut impl WorkerIo, publications: &[Publication]) -> BTreeSet<StoreId> {
        let mut found = BTreeSet::new();
        let absent = self.absent.iter().map(|(_, audience)| audience);
        for audience in absent.chain([&*self.audience]) {
            audience.add_places(io.searcher(), publications, &mut found);
        }
        found
    }

    /// Sends the receipt requests that are due. Each travels after the messages that it asks about.
    pub(crate) fn ask_for_receipts(&mut self, io: &mut impl WorkerIo, now_us: u64) {
        for (store, request) in self.receipts.take_requests(io.place().0, now_us) {
            if store != io.id() {
                send(io, store, PubSubMessage::ReceiptRequest(request));
                continue;
            }
            self.answer_request(io, now_us, store, &request);
            self.share(io, &PubSubMessage::ReceiptRequest(request));
        }
    }

    /// Gives a receipt. While patterns are being matched it is postponed, so that writers cannot outpace that work (E15).
    fn answer_request(
        &mut self,
        io: &mut impl WorkerIo,
        now_us: u64,
        from: StoreId,
        request: &ReceiptRequest,
    ) {
        let Some(receipt) = self.receipt_for(io, request) else {
            return;
        };
        let can_wait = || from == io.id() || io.peer_knows(from, Feature::PostponedReceipts);
        let Some(number) = self.listening.last_unmatched().filter(|_| can_wait()) else {
            return self.give_receipt(io, now_us, from, receipt);
        };
        // The asker repeats its request at each tick, and a receipt covers the earlier requests.
        (self.postponed).retain(|(at, to, old)| (*at, *to, old.asker) != (number, from, receipt.asker));
        self.postponed.push_back((number, from, receipt));
        if is_for_this_worker(io, from, &receipt) {
            self.receipts
                .postponed(from, &receipt, now_us, io.election_timeout_us());
        } else {
            io.send(
                from,
                PeerMessage::PubSub(Box::new(PubSubMessage::ReceiptPostponed(receipt))),
            );
        }
    }

    /// Gives the postponed receipts whose entries are matched by now.
    pub(crate) fn give_postponed_receipts(&mut self, io: &mut impl WorkerIo, now_us: u64) {
        while self.owes_receipt()
            && let Some((_, to, receipt)) = self.postponed.pop_front()
        {
            self.give_receipt(io, now_us, to, receipt);
        }
    }

    fn give_receipt(&mut self, io: &mut impl WorkerIo, now_us: u64, to: StoreId, receipt: Receipt) {
        if is_for_this_worker(io, to, &receipt) {
            self.receipts
                .received(to, &receipt, now_us, io.election_timeout_us());
        } else {
            io.send(to, PeerMessage::PubSub(Box::new(PubSubMessage::Receipt(receipt))));
        }
    }

    /// The receipt for a request. `None` if this worker has subscribers and lacks one of the entries, which could still
    /// arrive after a newer message.
    fn receipt_for(&self, io: &impl WorkerIo, request: &ReceiptRequest) -> Option<Receipt> {
        let has = |(shard, entry): &(ShardId, (Term, Index))| self.delivered.get(shard) >= Some(entry);
        let (worker, workers) = io.place();
        (!self.listening.has_subscribers() || request.entries.iter().all(has)).then_some(Receipt {
            asker: request.worker,
            sent_us: request.sent_us,
            worker,
            workers,
        })
    }

    pub(crate) fn tick(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>) {
        let (now_us, timeout_us) = (local.now_us, io.election_timeout_us());
        self.listening.tick(io, local);
        self.directions.tick(io);
        // A disconnected store assumes that its subscribers stay known here for `REMEMBERED_TIMEOUTS`. They are kept
        // twice as long, to be safe.
        let kept_us = 2 * REMEMBERED_TIMEOUTS * timeout_us;
        self.absent
            .retain_mut(|(since_us, _)| *since_us.get_or_insert(now_us) + kept_us > now_us);
        let is_connected = |store| store == io.id() || io.is_connected(store);
        self.receipts.tick(now_us, timeout_us, is_connected);
        self.ask_for_receipts(io, now_us);
    }
}
