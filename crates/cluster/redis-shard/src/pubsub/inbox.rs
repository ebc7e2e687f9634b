//! Message ordering across shards, on the receiving side (E11). The sending side is in `receipts`.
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
//! Codes such as E11 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::{Echo, Publication, Published, Topic};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use super::key_sources::Source;
use crate::audience::Audience;
use crate::messages::Notice;
use crate::pubsub::worker_io::WorkerIo;

/// The limits on holding messages back: the time in election timeouts, and the bytes that may accumulate.
const HELD_TIMEOUTS: u64 = 4;
const HELD_BYTES_MAX: usize = 32 << 20;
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
    /// For each subscribed topic, the last probe that was sent before it had a subscriber.
    subscribed_us: BTreeMap<Topic, u64>,
    leaders: BTreeMap<ShardId, Leader>,
    /// The last two shards whose messages had subscribers here, each with its latest arrival time. The newer one is
    /// first.
    arrivals: [Option<(ShardId, u64)>; 2],
    /// The entries that are held back, in arrival order. The first one lacks its proof.
    held: VecDeque<Held>,
    held_bytes: usize,
    /// Whether the leaders are to be probed now, and when that was last wanted.
    pub(super) wants_probe: bool,
    probed_us: u64,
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
    published: Published,
    has_subscribers: bool,
    doubt: Option<Doubt>,
}

/// The lease that a held entry waits for.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    term: Term,
    /// The last arrival from another shard, which the lease must cover.
    rival_us: u64,
    arrived_us: u64,
}

enum Verdict {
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

fn bytes_of(published: &Published) -> usize {
    size_of::<Held>()
        + published
            .publications
            .iter()
            .map(Publication::bytes)
            .sum::<usize>()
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
            self.subscribed_us.remove(topic);
        } else if before == 0 {
            self.subscribed_us.insert(topic.clone(), probed_us);
            // Drop held entries that had no subscribers: their order was never checked, and they predate the
            // subscription.
            for entry in self.held.iter().filter(|entry| !entry.has_subscribers) {
                self.held_bytes -= bytes_of(&entry.published);
            }
            self.held.retain(|entry| entry.has_subscribers);
        }
        if self.own.is_empty() {
            self.start_over(io);
        }
        before
    }

    /// Delivers or holds back the next entry of a shard. `sending` is `None` in cluster versions without message
    /// ordering. `confirmed_us` is the last probe that confirmed subscriptions (E4).
    pub(super) fn take(
        &mut self,
        io: &mut impl WorkerIo,
        (now_us, confirmed_us): (u64, u64),
        published: Published,
        sending: Option<Sending>,
    ) {
        // When the oldest and the newest of the matching topics were subscribed to.
        let mut subscribed: Option<(u64, u64)> = None;
        self.own.each_match(&published.publications, |kind, name, _| {
            let name = name.clone();
            let at_us = self
                .subscribed_us
                .get(&Topic { kind, name })
                .copied()
                .unwrap_or(0);
            let (oldest_us, newest_us) = subscribed.unwrap_or((at_us, at_us));
            subscribed = Some((oldest_us.min(at_us), newest_us.max(at_us)));
        });
        let mut doubt = None;
        if let (Some((oldest_us, newest_us)), Some(sending)) = (subscribed, sending) {
            match self.check_order(now_us, io.election_timeout_us(), &published, sending, newest_us) {
                Verdict::InOrder => {}
                Verdict::InDoubt(found) => doubt = Some(found),
                // The entry was published before SUBSCRIBE was confirmed, so it can be dropped.
                Verdict::MayBeOvertaken if confirmed_us <= oldest_us => return,
                Verdict::MayBeOvertaken => {
                    self.close(io);
                    return io.deliver(published);
                }
            }
        }
        if subscribed.is_some() {
            if self.arrivals[0].is_some_and(|(shard, _)| shard != published.shard) {
                self.arrivals[1] = self.arrivals[0];
            }
            self.arrivals[0] = Some((published.shard, now_us));
        }
        if doubt.is_none() && self.held.is_empty() {
            return io.deliver(published);
        }
        let is_full = self.held_bytes > HELD_BYTES_MAX;
        self.held_bytes += bytes_of(&published);
        self.held.push_back(Held {
            published,
            has_subscribers: subscribed.is_some(),
            doubt,
        });
        if is_full {
            self.close(io);
        }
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
    ) -> Verdict {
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
            return Verdict::InOrder;
        };
        if (published.term, published.index) <= leader.through {
            // The entry was already applied when the leader answered a probe, so it may be of any age.
            return Verdict::MayBeOvertaken;
        }
        let margin_us = u64::from(leader.through.0 != sending.term) * DEPOSED_TIMEOUTS * timeout_us;
        if rival_us + margin_us < leader.asked_us {
            return Verdict::InOrder;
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
            return Verdict::MayBeOvertaken;
        }
        // The lease is renewed before it ends, so that a stream of messages is never held back.
        let lasts =
            lease.is_some_and(|lease| lease.covers(sending.term, now_us + timeout_us / 4, timeout_us));
        if !lasts && self.probed_us + timeout_us / 4 <= now_us {
            (self.probed_us, self.wants_probe) = (now_us, true);
        }
        if lease.is_some_and(|lease| lease.covers(sending.term, rival_us, timeout_us)) {
            return Verdict::InOrder;
        }
        Verdict::InDoubt(Doubt {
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
        if held.any(|entry| entry.published.shard == shard && entry.doubt.is_some()) {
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
            let leader = self.leaders.get(&entry.published.shard);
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
        let proven = self.held.iter().take_while(|entry| entry.doubt.is_none()).count();
        for entry in self.held.drain(..proven) {
            self.held_bytes -= bytes_of(&entry.published);
            io.deliver(entry.published);
        }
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
        self.held.drain(..).for_each(|entry| io.deliver(entry.published));
        (self.held_bytes, self.arrivals) = (0, [None; 2]);
    }
}
