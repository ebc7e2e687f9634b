//! Keeps pub/sub messages of different shards in causal order, at the worker (a node's thread) that has the subscribers
//! (E11). If a client publishes A, gets the reply, and then publishes B, subscribers must see A first. The sending side is
//! in `receipts`.
//!
//! A worker delivers messages in arrival order. That is correct for every message that arrives before its write is
//! answered, and leaders normally wait for that. But a leader stops waiting for a store that is too slow, and a later
//! message of another shard may then overtake. So each message needs one of these proofs, or the subscribers are
//! disconnected:
//!
//! 1. No message of another shard has arrived since the earliest time at which this one can have been published.
//! 2. Such messages arrived during a *lease*: a period in which this shard's leader guarantees to keep waiting for this
//!    store.
//! 3. The leader grants a lease afterwards, without having logged first that this store is overdue. Until then the
//!    message is held back, along with all later ones.
//!
//! A message is also held back, with all later ones, if matching it against the subscribed patterns would take the event
//! loop too long. Background jobs then do that (E15). Its order must be checked on arrival, so the check assumes that it has
//! subscribers.
//!
//! Codes such as E11 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_proto::{Echo, Publication, Published, Topic, TopicKind};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};
use quorate_store::redis_hooks::Wake;

use super::key_sources::Source;
use crate::messages::{Delivery, Matches, Notice};
use crate::pubsub::audience::{Audience, each_channel};
use crate::pubsub::patterns::Matcher;
use crate::pubsub::worker_io::WorkerIo;

/// The limits on holding messages back: the time in election timeouts, and the bytes that may accumulate.
const HELD_TIMEOUTS: u64 = 4;
const HELD_BYTES_MAX: usize = 32 << 20;
/// The matcher gets no further entry once it has this many channels.
const MATCHED_CHANNELS: usize = 1024;
/// Election timeouts for which a deposed leader may go on answering probes as the leader.
const DEPOSED_TIMEOUTS: u64 = 4;
/// Election timeouts after a lease for which its leader certainly remembers the subscribers here.
pub(super) const REMEMBERED_TIMEOUTS: u64 = 20;

/// What the sender of an entry says about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sending {
    /// The sender's term. If the entry's is lower, an earlier leader may have answered the write.
    pub(super) term: Term,
    /// Whether the sender waits for this store's receipt.
    pub(super) is_awaited: bool,
}

#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The subscribers among this worker's clients.
    own: Audience,
    since: BTreeMap<Topic, Since>,
    /// The highest `probed_us` among them so far.
    newest_us: u64,
    /// How many entries have arrived. Each has that count as its number.
    arrived: u64,
    leaders: BTreeMap<ShardId, Leader>,
    /// The last two shards whose messages had subscribers here, each with its latest arrival time. The newer one is
    /// first.
    arrivals: [Option<(ShardId, u64)>; 2],
    /// The entries that are held back, in arrival order. The first one lacks its proof or its matches.
    held: VecDeque<Held>,
    held_bytes: usize,
    /// The numbers of those that lack their matches, in order.
    pub(super) unmatched: VecDeque<u64>,
    /// Has the channels of the first few of these.
    matcher: Matcher,
    /// Whether the leaders are to be probed now, and when that was last wanted.
    pub(super) wants_probe: bool,
    probed_us: u64,
}

/// When a topic got its first subscriber.
#[derive(Clone, Copy, Debug)]
struct Since {
    /// The last probe that was sent before.
    probed_us: u64,
    /// The number of the last entry that had arrived.
    number: u64,
}

/// What a shard's leader has reported in its answers to probes.
#[derive(Debug, Default)]
struct Leader {
    /// The leader's last applied entry. Later entries were published after the probe of `asked_us` was sent.
    through: (Term, Index),
    asked_us: u64,
    lease: Option<Lease>,
    /// The last term for which an immediate probe was requested.
    probed_in: Term,
}

#[derive(Debug)]
struct Lease {
    term: Term,
    /// The send time of the probe whose answer granted the lease.
    asked_us: u64,
    /// The worker that granted the lease. `None` once the connection has ended.
    source: Option<Source>,
    /// The last probe of any kind that the granting worker has answered. It knows all topics subscribed to before then.
    told_us: u64,
}

#[derive(Debug)]
struct Held {
    delivery: Delivery,
    has_subscribers: bool,
    doubt: Option<Doubt>,
    unmatched: Option<Unmatched>,
}

/// What is kept for an entry until it is known who subscribes to it.
#[derive(Clone, Copy, Debug)]
struct Unmatched {
    number: u64,
    /// Set if the entry may have been overtaken: the last probe that had confirmed subscriptions at its arrival.
    overtaken: Option<u64>,
}

/// The lease that a held entry waits for.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    term: Term,
    /// The last arrival from another shard, which the lease must cover.
    rival_us: u64,
    arrived_us: u64,
}

enum MessageOrder {
    InOrder,
    InDoubt(Doubt),
    MayBeOvertaken,
}

impl Lease {
    /// Whether the lease is valid at `at_us`. The leader counts a whole election timeout from a later moment; the
    /// remaining quarter is a margin for clock drift.
    fn covers(&self, term: Term, at_us: u64, timeout_us: u64) -> bool {
        self.term == term && at_us < self.asked_us + timeout_us / 4 * 3
    }
}

fn bytes_of(delivery: &Delivery) -> usize {
    let of_match = |(channel, patterns): (&Bytes, &Vec<Bytes>)| channel.len() + size_of_val(&patterns[..]);
    size_of::<Held>()
        + bytes_of_all(&delivery.published.publications)
        + delivery.matches.iter().map(of_match).sum::<usize>()
}

fn bytes_of_all(publications: &[Publication]) -> usize {
    publications.iter().map(Publication::bytes).sum()
}

/// Visits the channels of a publication that patterns apply to.
fn each_plain_channel(publication: &Publication, mut visit: impl FnMut(&[u8])) {
    each_channel(publication, |kind, channel| {
        if kind == TopicKind::Channel {
            visit(channel);
        }
    });
}

impl Inbox {
    pub(super) fn has_subscribers(&self) -> bool {
        !self.own.is_empty()
    }

    /// Records that `now` clients of this worker subscribe to a topic. Returns the previous count.
    pub(super) fn subscribed(
        &mut self,
        io: &mut impl WorkerIo,
        topic: &Topic,
        now: u32,
        probed_us: u64,
    ) -> u32 {
        let before = self.own.count(io.id(), topic);
        self.own.set(io.id(), topic, now);
        if now == 0 {
            self.since.remove(topic);
        } else if before == 0 {
            let number = self.arrived;
            self.since.insert(topic.clone(), Since { probed_us, number });
            self.newest_us = probed_us;
            // Drop held entries that had no subscribers: their order was never checked, and they predate the
            // subscription.
            for entry in self.held.iter().filter(|entry| !entry.has_subscribers) {
                self.held_bytes -= bytes_of(&entry.delivery);
            }
            self.held.retain(|entry| entry.has_subscribers);
        }
        if self.own.is_empty() {
            self.start_over(io);
        }
        before
    }

    /// Delivers or holds back the next entry of a shard.
    /// `confirmed_us` is the last probe that confirmed subscriptions (E4).
    pub(super) fn take(
        &mut self,
        io: &mut impl WorkerIo,
        (now_us, confirmed_us): (u64, u64),
        published: Published,
        sending: Sending,
    ) {
        self.arrived += 1;
        let (number, matches) = (self.arrived, self.try_matching(io, &published.publications));
        let mut unmatched = matches.is_none().then_some(Unmatched {
            number,
            overtaken: None,
        });
        let delivery = Delivery {
            published,
            matches: matches.unwrap_or_default(),
        };
        let mut subscribed = match unmatched {
            Some(_) => Some((0, self.newest_us)),
            None => self.subscribed_between(&delivery, number),
        };
        let (published, has_subscribers, mut doubt) = (&delivery.published, subscribed.is_some(), None);
        if let Some((oldest_us, newest_us)) = subscribed {
            match self.check_order(now_us, io.election_timeout_us(), published, sending, newest_us) {
                MessageOrder::InOrder => {}
                MessageOrder::InDoubt(found) => doubt = Some(found),
                // The entry will not be delivered. Whether it had subscribers is known only after its patterns are matched.
                MessageOrder::MayBeOvertaken if unmatched.is_some() => {
                    let overtaken = Some(confirmed_us);
                    (unmatched, subscribed) = (Some(Unmatched { number, overtaken }), None);
                }
                // The entry was published before SUBSCRIBE was confirmed, so it can be dropped.
                MessageOrder::MayBeOvertaken if confirmed_us <= oldest_us => return,
                MessageOrder::MayBeOvertaken => {
                    self.close(io);
                    return io.deliver(delivery);
                }
            }
        }
        if subscribed.is_some() {
            if self.arrivals[0].is_some_and(|(shard, _)| shard != published.shard) {
                self.arrivals[1] = self.arrivals[0];
            }
            self.arrivals[0] = Some((published.shard, now_us));
        }
        if doubt.is_none() && self.held.is_empty() && unmatched.is_none() {
            return io.deliver(delivery);
        }
        let is_full = self.held_bytes > HELD_BYTES_MAX;
        self.held_bytes += bytes_of(&delivery);
        self.unmatched.extend(unmatched.map(|_| number));
        self.held.push_back(Held {
            delivery,
            has_subscribers,
            doubt,
            unmatched,
        });
        if is_full {
            self.close(io);
        } else if self.held.len() == 1 {
            self.deliver_held(io);
        }
    }

    /// The patterns that match the channels of these publications. `None` if finding them exceeds the budget of the turn.
    fn try_matching(&self, io: &mut impl WorkerIo, publications: &[Publication]) -> Option<Matches> {
        let (patterns, mut matches, mut is_spent) = (self.own.patterns(), Matches::new(), false);
        if patterns.is_empty() {
            return Some(matches);
        }
        for publication in publications {
            each_plain_channel(publication, |channel| {
                if is_spent || matches.contains_key(channel) {
                    return;
                }
                match patterns.try_matching(io.searcher(), channel) {
                    Some(found) if found.is_empty() => {}
                    Some(found) => {
                        _ = matches.insert(
                            Bytes::copy_from_slice(channel),
                            found.into_iter().cloned().collect(),
                        )
                    }
                    None => is_spent = true,
                }
            });
            if is_spent {
                return None;
            }
        }
        Some(matches)
    }

    /// When a topic was subscribed to, if that was before the entry with this number arrived.
    fn subscribed_us(&self, kind: TopicKind, name: &[u8], number: u64) -> Option<u64> {
        let since = self.since.get(&self.own.topic(kind, name)?)?;
        (since.number < number).then_some(since.probed_us)
    }

    /// When the oldest and the newest of the topics that get the entry with this number were subscribed to.
    fn subscribed_between(&self, delivery: &Delivery, number: u64) -> Option<(u64, u64)> {
        let mut subscribed: Option<(u64, u64)> = None;
        let mut note = |kind, name: &[u8]| {
            if let Some(at_us) = self.subscribed_us(kind, name, number) {
                let (oldest_us, newest_us) = subscribed.unwrap_or((at_us, at_us));
                subscribed = Some((oldest_us.min(at_us), newest_us.max(at_us)));
            }
        };
        (delivery.matches.values().flatten()).for_each(|pattern| note(TopicKind::Pattern, pattern));
        if self.own.has_channels() {
            (delivery.published.publications.iter())
                .for_each(|publication| each_channel(publication, &mut note));
        }
        subscribed
    }

    /// Looks for a proof that no later message has overtaken an entry. `subscribed_us` is when the newest matching
    /// topic was subscribed to.
    fn check_order(
        &mut self,
        now_us: u64,
        timeout_us: u64,
        published: &Published,
        sending: Sending,
        subscribed_us: u64,
    ) -> MessageOrder {
        let leader = self.leaders.entry(published.shard).or_default();
        // A lease is also needed once this leader is gone, to trust what its successor sends again.
        if leader
            .lease
            .as_ref()
            .is_none_or(|lease| lease.term < sending.term)
            && leader.probed_in < sending.term
        {
            (leader.probed_in, self.wants_probe) = (sending.term, true);
        }
        let mut arrivals = self.arrivals.into_iter().flatten();
        let Some((_, rival_us)) = arrivals.find(|(shard, _)| *shard != published.shard) else {
            return MessageOrder::InOrder;
        };
        if (published.term, published.index) <= leader.through {
            // The entry was already applied when the leader answered a probe, so it may be of any age.
            return MessageOrder::MayBeOvertaken;
        }
        let margin_us = u64::from(leader.through.0 != sending.term) * DEPOSED_TIMEOUTS * timeout_us;
        if rival_us + margin_us < leader.asked_us {
            return MessageOrder::InOrder;
        }
        let lease = leader.lease.as_ref();
        // Of earlier leaders only the last one can be known to have waited, and only if it knew the subscribers.
        let has_always_been_awaited = published.term == sending.term
            || lease.is_some_and(|lease| {
                (lease.term, lease.term.0 + 1) == (published.term, sending.term.0)
                    && subscribed_us < lease.told_us
                    && now_us < lease.asked_us + REMEMBERED_TIMEOUTS * timeout_us
            });
        if !(sending.is_awaited && has_always_been_awaited) {
            return MessageOrder::MayBeOvertaken;
        }
        // The lease is renewed before it ends, so that a stream of messages is never held back.
        let lasts =
            lease.is_some_and(|lease| lease.covers(sending.term, now_us + timeout_us / 4, timeout_us));
        if !lasts && self.probed_us + timeout_us / 4 <= now_us {
            (self.probed_us, self.wants_probe) = (now_us, true);
        }
        if lease.is_some_and(|lease| lease.covers(sending.term, rival_us, timeout_us)) {
            return MessageOrder::InOrder;
        }
        MessageOrder::InDoubt(Doubt {
            term: sending.term,
            rival_us,
            arrived_us: now_us,
        })
    }

    /// Handles a shard's log entry that says that it has stopped waiting for this store.
    pub(super) fn overdue(&mut self, io: &mut impl WorkerIo, shard: ShardId) {
        if let Some(leader) = self.leaders.get_mut(&shard) {
            leader.lease = None;
        }
        let mut held = self.held.iter();
        if held.any(|entry| entry.delivery.published.shard == shard && entry.doubt.is_some()) {
            self.close(io);
        }
    }

    /// Handles an answer to a probe, after it was checked for gaps (E5). Its leaders have sent every
    /// `Publication::Overdue` before it.
    pub(super) fn echoed(&mut self, io: &mut impl WorkerIo, from: StoreId, echo: &Echo, grants_lease: bool) {
        let (source, asked_us) = (Some((from, echo.worker)), echo.probe.sent_us);
        let leases = self
            .leaders
            .values_mut()
            .filter_map(|leader| leader.lease.as_mut());
        for lease in leases.filter(|lease| lease.source == source) {
            lease.told_us = asked_us.max(lease.told_us);
        }
        for led in echo.shards.iter().filter(|replica| replica.leads) {
            let leader = self.leaders.entry(led.shard).or_default();
            if (led.term, led.applied) < leader.through {
                continue;
            }
            (leader.through, leader.asked_us) = ((led.term, led.applied), asked_us);
            if grants_lease {
                leader.lease = Some(Lease {
                    term: led.term,
                    asked_us,
                    source,
                    told_us: asked_us,
                });
            }
        }
        self.release(io);
    }

    /// Delivers the held entries that have their proofs now.
    fn release(&mut self, io: &mut impl WorkerIo) {
        let timeout_us = io.election_timeout_us();
        let mut is_hopeless = false;
        for entry in &mut self.held {
            let leader = self.leaders.get(&entry.delivery.published.shard);
            if let Some(lease) = leader.and_then(|leader| leader.lease.as_ref()) {
                entry
                    .doubt
                    .take_if(|doubt| lease.covers(doubt.term, doubt.rival_us, timeout_us));
                is_hopeless |= entry.doubt.is_some_and(|doubt| doubt.term < lease.term);
            }
        }
        if is_hopeless {
            return self.close(io);
        }
        self.deliver_held(io);
    }

    /// Whether the first held entry is in doubt. Nothing is matched meanwhile, and holding writers back would not end that.
    pub(super) fn awaits_proof(&self) -> bool {
        self.held.front().is_some_and(|first| first.doubt.is_some())
    }

    /// Delivers the first held entries, as far as they have their proofs and their matches.
    pub(super) fn deliver_held(&mut self, io: &mut impl WorkerIo) {
        self.matcher.collect();
        while let Some(first) = self.held.front().filter(|first| first.doubt.is_none()) {
            let Some(Unmatched { number, overtaken }) = first.unmatched else {
                self.held_bytes -= bytes_of(&first.delivery);
                (self.held.pop_front().into_iter()).for_each(|entry| io.deliver(entry.delivery));
                continue;
            };
            let Some(part) = self.take_matched(number) else {
                return self.match_further(io);
            };
            match (self.subscribed_between(&part, number), overtaken) {
                (Some(_), None) => io.deliver(part),
                (Some((oldest_us, _)), Some(confirmed_us)) if oldest_us < confirmed_us => {
                    return self.close(io);
                }
                // Nobody who had subscribed by its arrival is owed the entry, and it may be older than a later subscription.
                _ => {}
            }
        }
    }

    /// Takes those publications out of the first held entry whose channels the matcher has done. The matches of a whole entry
    /// could be as many as its channels times the patterns.
    fn take_matched(&mut self, number: u64) -> Option<Delivery> {
        let published = &mut self.held.front_mut()?.delivery.published;
        let (mut count, mut channels) = (0, 0);
        for publication in &published.publications {
            let mut own = 0;
            each_plain_channel(publication, |_| own += 1);
            if channels + own > self.matcher.done.len() {
                break;
            }
            (count, channels) = (count + 1, channels + own);
        }
        if count == 0 {
            return None;
        }
        let publications = Vec::from_iter(published.publications.drain(..count));
        let is_last = published.publications.is_empty();
        let published = Published {
            publications,
            ..*published
        };
        self.held_bytes -= bytes_of_all(&published.publications);
        if is_last {
            self.held_bytes -= self.held.pop_front().map_or(0, |entry| bytes_of(&entry.delivery));
            self.unmatched.pop_front();
        }
        let mut matches = Matches::from_iter(self.matcher.done.drain(..channels));
        matches.retain(|_, patterns| {
            // A newer subscription must not get this entry and then miss a later one, which may be matched already.
            patterns.retain(|pattern| self.subscribed_us(TopicKind::Pattern, pattern, number).is_some());
            !patterns.is_empty()
        });
        Some(Delivery { published, matches })
    }

    /// Begins the next job for the entries that lack their matches.
    fn match_further(&mut self, io: &mut impl WorkerIo) {
        if self.matcher.is_idle() {
            let mut channels = 0;
            for entry in self.held.iter().filter(|entry| entry.unmatched.is_some()) {
                for publication in &entry.delivery.published.publications {
                    each_plain_channel(publication, |channel| {
                        self.matcher.push(Bytes::copy_from_slice(channel));
                        channels += 1;
                    });
                }
                if channels >= MATCHED_CHANNELS {
                    break;
                }
            }
        }
        (self.matcher).go_on(io.searcher(), Wake::WorkerModel, self.own.patterns());
    }

    pub(super) fn peer_down(&mut self, store: StoreId) {
        for lease in self
            .leaders
            .values_mut()
            .filter_map(|leader| leader.lease.as_mut())
        {
            lease.source.take_if(|(of, _)| *of == store);
        }
    }

    pub(super) fn tick(&mut self, io: &mut impl WorkerIo, now_us: u64) {
        let Some(doubt) = self.held.front().and_then(|entry| entry.doubt) else {
            return;
        };
        if doubt.arrived_us + HELD_TIMEOUTS * io.election_timeout_us() <= now_us {
            self.close(io);
        } else {
            // A new leader grants no lease before it has applied an entry of its own.
            self.wants_probe = true;
        }
    }

    /// Tells the driver (the server or the simulator) to disconnect the subscribers, which it does before it delivers
    /// any further message.
    pub(super) fn close(&mut self, io: &mut impl WorkerIo) {
        io.notify(Notice::MessagesLost);
        self.start_over(io);
    }

    /// Resets the ordering state, once no subscriber remains that has received a message.
    fn start_over(&mut self, io: &mut impl WorkerIo) {
        self.held.drain(..).for_each(|entry| io.deliver(entry.delivery));
        (self.held_bytes, self.arrivals) = (0, [None; 2]);
        (self.unmatched, self.matcher) = Default::default();
    }
}
