//! Probes, by which a worker (a node's thread) finds out whether its pub/sub subscribers have missed messages, or its CLIENT
//! TRACKING clients invalidations (docs/adr/0018).
//!
//! A worker with such clients probes all workers of all stores once per election timeout. The answer, an *echo*,
//! reports how far each replica has applied and published. It travels after the messages and reports sent before it, so
//! it reveals any that were lost. Echoes also confirm subscriptions and carry the leases that `inbox` needs. Without
//! such clients no probes are sent.
//!
//! Codes such as E5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{
    ChangedKeys, Echo, EntryMark, PeerMessage, Probe, PubSubMessage, Publication, Published, ShardProgress,
    SkippedEntries, Topic,
};
use quorate_raft::{Index, Term};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::RequestId;

use super::confirmations::Confirmations;
use super::gaps::Gaps;
use super::inbox::{Inbox, Sending};
use super::key_feed::{KeyFeed, Report, all_keys};
use super::key_sources::{KeySources, Source};
use super::sending::{other_workers, send, tell_worker, tell_workers};
use crate::messages::Notice;
use crate::pubsub::worker_io::WorkerIo;

/// Election timeouts for which a confirmation waits for a store.
const CONFIRM_TIMEOUTS: u64 = 2;
/// Election timeouts without an echo after which a leader counts as silent.
const SILENT_TIMEOUTS: u64 = 4;
/// Election timeouts for which one probe subscribes its store to changed keys.
const FEED_TIMEOUTS: u64 = 10;

/// The state of this worker that publish/subscribe needs from the store.
pub(crate) struct WorkerState<'a> {
    pub(crate) now_us: u64,
    /// The progress of the worker's replicas.
    pub(crate) replicas: &'a dyn Fn() -> Vec<ShardProgress>,
    /// The spans that have Redis's keys.
    pub(crate) spans: &'a dyn Fn() -> Vec<Span>,
    /// Finds the client request that the worker has forwarded under an id.
    pub(crate) forwarded_as: &'a dyn Fn(u64) -> Option<RequestId>,
}

#[derive(Debug, Default)]
pub(crate) struct Listening {
    /// How many topics have subscribers at this worker.
    topics: usize,
    gaps: Gaps,
    inbox: Inbox,
    /// `Some` while clients of this worker track keys.
    sources: Option<KeySources>,
    /// The prefixes of the keys that they track, and the first probe that has asked for all of these.
    prefixes: Vec<Bytes>,
    widened_us: u64,
    feed: KeyFeed,
    confirmations: Confirmations,
    /// The send time of the last probe. `opened_us` is that of the probe for the first subscriber.
    sent_us: u64,
    opened_us: u64,
    /// When the replicas are probed again.
    due_us: u64,
}

/// Why a probe is sent.
#[derive(Clone, Copy)]
enum Occasion {
    Routine,
    FirstSubscriber,
    Confirm(RequestId),
}

/// Sends a message to all other workers of the cluster. Returns their stores, and this one.
fn broadcast(io: &mut impl WorkerIo, message: &PubSubMessage) -> Vec<StoreId> {
    let mut stores = io.peers();
    for store in &stores {
        send(io, *store, message.clone());
    }
    tell_workers(io, message);
    stores.push(io.id());
    stores
}

impl Listening {
    /// Disconnects the subscribers if [`Gaps::advance`] finds a gap (E5).
    pub(super) fn check_gap(
        &mut self,
        io: &mut impl WorkerIo,
        shard: ShardId,
        after: EntryMark,
        through: (Term, Index),
    ) {
        if self.topics > 0 && self.gaps.advance(shard, after, through) {
            self.report_loss(io);
        }
    }

    /// Returns whether entries that a worker has left out count as received (E13). Otherwise they remain a gap.
    ///
    /// A worker reports such entries before each of its echoes. So if it has answered the last confirmed probe, it has left
    /// these out knowing all confirmed subscriptions.
    pub(super) fn take_skipped(&mut self, by: Source, run: SkippedEntries) -> bool {
        let has_known = self.confirmations.answered_us(by) >= self.confirmations.confirmed_us;
        self.topics == 0 || has_known && self.gaps.bridge(run) || self.is_opening()
    }

    /// Whether the first subscription is still unconfirmed. Until then no subscriber is owed a message.
    fn is_opening(&self) -> bool {
        self.confirmations.is_open(self.opened_us)
    }

    fn report_loss(&mut self, io: &mut impl WorkerIo) {
        if !self.is_opening() {
            self.inbox.close(io);
        }
    }

    pub(super) fn has_subscribers(&self) -> bool {
        self.inbox.has_subscribers()
    }

    /// The number of the last entry whose patterns are still being matched, if there is any.
    pub(super) fn last_unmatched(&self) -> Option<u64> {
        let last = self.inbox.unmatched.back().copied();
        last.filter(|_| !self.inbox.awaits_proof())
    }

    /// Whether the entries up to this number are matched, or wait for something else than that.
    #[inline]
    pub(super) fn has_matched(&self, number: u64) -> bool {
        self.inbox.unmatched.front().is_none_or(|first| number < *first) || self.inbox.awaits_proof()
    }

    pub(crate) fn job_ended(&mut self, io: &mut impl WorkerIo) {
        self.inbox.deliver_held(io);
    }

    /// Takes an entry that this worker has not had yet.
    pub(super) fn take_entry(
        &mut self,
        io: &mut impl WorkerIo,
        now_us: u64,
        published: Published,
        sending: Sending,
    ) {
        if let [Publication::Overdue(store)] = published.publications[..] {
            if store == io.id() {
                self.inbox.overdue(io, published.shard);
            }
            return;
        }
        self.take_reads(io, &published.publications);
        let times = (now_us, self.confirmations.confirmed_us);
        self.inbox.take(io, times, published, sending);
    }

    pub(super) fn peer_down(&mut self, io: &mut impl WorkerIo, store: StoreId) {
        self.check_sources(io, |sources| sources.peer_down(store));
        self.inbox.peer_down(store);
        self.confirmations.peer_down(store);
        self.answer_confirmed(io);
    }

    /// Invalidates all tracked keys if `has_missed` finds that a change may have gone unreported (E7).
    fn check_sources(&mut self, io: &mut impl WorkerIo, has_missed: impl FnOnce(&mut KeySources) -> bool) {
        if self.sources.as_mut().is_some_and(has_missed) {
            io.notify(Notice::AllChanged);
        }
    }

    fn answer_confirmed(&mut self, io: &mut impl WorkerIo) {
        while let Some(id) = self.confirmations.next_confirmed() {
            io.confirm(id);
        }
    }

    fn take_report(
        &mut self,
        io: &mut impl WorkerIo,
        source: Source,
        number: u64,
        notices: impl FnOnce() -> Option<Vec<Notice>>,
    ) {
        let Some(sources) = &mut self.sources else { return };
        let has_missed = sources.reported(source, number);
        match notices().filter(|_| !has_missed) {
            Some(notices) => notices.into_iter().for_each(|notice| io.notify(notice)),
            None => io.notify(Notice::AllChanged),
        }
    }
}

/// Sending probes and handling echoes.
impl Listening {
    /// Records that `now` clients of this worker subscribe to a topic. Returns the previous count.
    pub(super) fn subscribed(&mut self, io: &mut impl WorkerIo, topic: &Topic, now: u32) -> u32 {
        self.inbox.subscribed(io, topic, now, self.sent_us)
    }

    /// Whether messages need a lease before the next routine probe.
    #[inline]
    pub(crate) fn wants_probe(&self) -> bool {
        self.inbox.wants_probe
    }

    /// Updates the number of subscribed topics, and starts gap detection at the first one.
    pub(super) fn count_topic(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        before: u32,
        now: u32,
    ) {
        let is_first = self.topics == 0 && now > 0;
        self.topics = self.topics + usize::from(now > 0) - usize::from(before > 0);
        if is_first {
            self.gaps = Gaps::default();
            self.probe(io, local, Occasion::FirstSubscriber);
        }
    }

    /// Sets the prefixes of the keys that the clients of this worker track.
    pub(crate) fn track(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>, prefixes: Vec<Bytes>) {
        let is_covered = |new: &Bytes| self.prefixes.iter().any(|old| new.starts_with(old));
        let (is_on, is_wider) = (!prefixes.is_empty(), !prefixes.iter().all(is_covered));
        self.prefixes = prefixes;
        if is_on != self.sources.is_some() {
            self.sources = is_on.then(KeySources::default);
            self.probe_replicas(io, local);
        } else if is_wider {
            self.probe_replicas(io, local);
            self.widened_us = self.sent_us;
        }
    }

    /// Sends a probe, and answers the request `id` once all workers have echoed it (E4).
    pub(crate) fn confirm(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>, id: RequestId) {
        self.probe(io, local, Occasion::Confirm(id));
    }

    /// Asks how far the replicas have come, if any client here needs to know.
    pub(crate) fn probe_replicas(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>) {
        self.inbox.wants_probe = false;
        if self.topics > 0 || self.sources.is_some() {
            self.probe(io, local, Occasion::Routine);
        }
    }

    pub(super) fn tick(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>) {
        let timeout_us = io.election_timeout_us();
        let ago_us = |timeouts: u64| local.now_us.saturating_sub(timeouts * timeout_us);
        if local.now_us >= self.due_us {
            self.due_us = local.now_us + timeout_us;
            self.probe_replicas(io, local);
            let since_us = ago_us(SILENT_TIMEOUTS);
            self.check_sources(io, |sources| sources.is_silent_since(since_us, &(local.spans)()));
        }
        self.inbox.tick(io, local.now_us);
        self.feed.forget_before(ago_us(FEED_TIMEOUTS));
        self.confirmations.give_up_before(ago_us(CONFIRM_TIMEOUTS));
        self.answer_confirmed(io);
    }

    fn probe(&mut self, io: &mut impl WorkerIo, local: &WorkerState<'_>, occasion: Occasion) {
        let sent_us = local.now_us.max(self.sent_us + 1);
        self.sent_us = sent_us;
        let probe = Probe {
            worker: io.place().0,
            sent_us,
            wants_shards: !matches!(occasion, Occasion::Confirm(_)),
            wants_keys: self.sources.is_some(),
        };
        let prefixes = self.prefixes.clone();
        let is_narrow = probe.wants_keys && !prefixes.contains(&Bytes::new());
        let (message, prefixes) = if is_narrow {
            let message = PubSubMessage::ProbeWithPrefixes {
                probe,
                prefixes: prefixes.clone(),
            };
            (message, prefixes)
        } else {
            (PubSubMessage::Probe(probe), all_keys())
        };
        let stores = broadcast(io, &message);
        match occasion {
            Occasion::Routine => {}
            Occasion::FirstSubscriber => {
                self.opened_us = sent_us;
                self.confirmations.begin(sent_us, stores, None);
            }
            Occasion::Confirm(id) => self.confirmations.begin(sent_us, stores, Some(id)),
        }
        let own = io.id();
        let echo = self.echo(io, local, own, (probe, prefixes));
        // The entries of this worker's own leaders arrive before their writes are answered, whatever else happens.
        self.take_echo(io, own, &echo, true);
    }

    pub(super) fn take_echo(
        &mut self,
        io: &mut impl WorkerIo,
        from: StoreId,
        echo: &Echo,
        grants_lease: bool,
    ) {
        for progress in &echo.shards {
            self.take_progress(io, progress);
        }
        self.inbox.echoed(io, from, echo, grants_lease);
        // E7: a confirmation has not waited for this worker, whose reports may have lacked keys with new prefixes.
        let answered_us = self.confirmations.answered_us((from, echo.worker));
        let was_narrow = answered_us < self.widened_us.min(self.confirmations.confirmed_us);
        self.check_sources(io, |sources| {
            sources.echoed(from, echo) || was_narrow && sources.has_leader_on(from)
        });
        self.confirmations.answered(from, echo);
        self.answer_confirmed(io);
    }

    pub(super) fn take_progress(&mut self, io: &mut impl WorkerIo, replica: &ShardProgress) {
        let through = (replica.term, replica.applied);
        // Before the first confirmation a follower's progress is accepted too, in case its shard has no leader.
        if replica.leads || self.is_opening() {
            self.check_gap(io, replica.shard, replica.published, through);
            if replica.merges_into != 0 && self.topics > 0 {
                self.gaps.freeze(replica.shard, ShardId(replica.merges_into));
            }
        } else {
            self.gaps.skip(replica.shard, replica.published, through);
        }
    }

    /// Tells the driver (the server or the simulator) which keys an entry's scripts have read, for tracking (E8). The
    /// scripts of several clients may share an entry.
    fn take_reads(&self, io: &mut impl WorkerIo, publications: &[Publication]) {
        if self.sources.is_none() {
            return;
        }
        let mut reads = BTreeMap::<u64, Vec<Bytes>>::new();
        for publication in publications {
            if let Publication::Read { client, key } = publication {
                reads.entry(*client).or_default().push(key.clone());
            }
        }
        for (client, keys) in reads {
            io.notify(Notice::KeysRead { client, keys });
        }
    }

    pub(super) fn take_changed(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        source: Source,
        number: u64,
        entries: Option<Vec<ChangedKeys>>,
    ) {
        let notice = |entry: ChangedKeys| Notice::KeysChanged {
            keys: entry.keys,
            by: entry.forward.and_then(local.forwarded_as),
        };
        let notices = || Some(entries?.into_iter().map(notice).collect());
        self.take_report(io, source, number, notices);
    }
}

/// Answering probes and reporting changes.
impl Listening {
    pub(super) fn take_probe(
        &mut self,
        io: &mut impl WorkerIo,
        local: &WorkerState<'_>,
        from: StoreId,
        probe: (Probe, Vec<Bytes>),
        grants_lease: bool,
    ) {
        let echo = self.echo(io, local, from, probe);
        let echo = if grants_lease {
            PubSubMessage::EchoWithLease(echo)
        } else {
            PubSubMessage::Echo(echo)
        };
        io.send(from, PeerMessage::PubSub(Box::new(echo)));
    }

    fn echo(
        &mut self,
        io: &impl WorkerIo,
        local: &WorkerState<'_>,
        to: StoreId,
        (probe, prefixes): (Probe, Vec<Bytes>),
    ) -> Echo {
        let feed = &mut self.feed;
        if probe.wants_keys {
            feed.asked((to, probe.worker), local.now_us, prefixes);
        }
        let (worker, workers) = io.place();
        let shards = if probe.wants_shards {
            (local.replicas)()
        } else {
            Vec::new()
        };
        Echo {
            probe,
            worker,
            workers,
            reported: feed.last_number(to),
            shards,
        }
    }

    /// Broadcasts a leader's progress before a transfer. Its successor may have installed a snapshot since the last
    /// probe, and then cannot tell whether the entries in it published anything.
    pub(super) fn announce(&mut self, io: &mut impl WorkerIo, progress: ShardProgress) {
        self.take_progress(io, &progress);
        broadcast(io, &PubSubMessage::Handover(progress));
    }

    /// Whether leaders are to note the keys that they change.
    #[inline]
    pub(crate) fn are_keys_wanted(&self) -> bool {
        self.feed.is_wanted()
    }

    /// Whether a worker has recently asked for changed keys.
    pub(super) fn is_tracking(&self, worker: Source) -> bool {
        self.feed.has_asked(worker)
    }

    /// Reports changed keys, after their rows are written and before any of the writes is answered (E6).
    pub(crate) fn report(&mut self, io: &mut impl WorkerIo, report: &Report) {
        if report.is_empty() {
            return;
        }
        let worker = io.place().0;
        for (store, number, entries) in self.feed.parts_of(report) {
            let message = PubSubMessage::Changed {
                worker,
                number,
                entries,
            };
            if store == io.id() {
                for other in other_workers(io).filter(|other| self.is_tracking((store, *other))) {
                    tell_worker(io, other, message.clone());
                }
                self.take_report(io, (store, worker), number, || report.notices());
            } else {
                send(io, store, message);
            }
        }
    }
}
