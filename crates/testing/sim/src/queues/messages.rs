//! The checker for pub/sub (rules E). It compares what leaders send and what nodes deliver with the Raft logs: only
//! committed messages are delivered, at most once and in the order of their commands, a confirmed subscriber misses none
//! unless it is disconnected, and a leader sends every message that it retains to every connected store that may want it.
//!
//! Codes such as E1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_proto::{PeerMessage, PubSubMessage, Publication, Published};
use quorate_raft::{Index, Payload, Role, Term};
use quorate_redis_shard::Notice;
use quorate_storage::{ShardId, StoreId};
use quorate_store::RequestId;

use super::jobs::{CHANNEL, lease_of};
use crate::cluster::{Node, Turn};
use crate::violation::Violation;

const COMMITTED: &str = "only what is committed is delivered";
const ONCE: &str = "messages are delivered once and in order";
const IN_ORDER: &str = "a subscriber gets messages in the order of their commands";
const NO_HOLES: &str = "a confirmed subscriber misses no message unless it is disconnected";

/// The minimum time for which a replica retains messages.
const KEPT_US: u64 = 9_000_000;

/// The position of a log entry.
pub(super) type Position = (ShardId, Index);

/// What is known of one process.
#[derive(Default)]
struct Process {
    delivered: Vec<Published>,
    notices: Vec<Notice>,
    /// The index of the subscriber's current connection in [`Messages::subscriptions`], if it has one.
    subscription: Option<usize>,
    last: BTreeMap<ShardId, (Term, Index)>,
    /// The applied entries that may publish, with the node's monotonic time of applying.
    kept: VecDeque<(u64, Position)>,
    /// For each connected store, the entries of `kept` that were not yet sent on this connection.
    owed: BTreeMap<StoreId, BTreeSet<Position>>,
    wishes: BTreeMap<StoreId, Wish>,
    /// The last request to confirm the subscription.
    confirm: Option<RequestId>,
    /// The index in [`Messages::confirmed`], while the subscription is confirmed.
    confirmed: Option<usize>,
}

/// What a store has said on its present connection about its subscribers of the clients' channel.
#[derive(Default)]
struct Wish {
    is_listed: bool,
    has_subscribers: bool,
    /// Whether it has wanted no messages at some moment since the last check.
    has_declined: bool,
}

/// A subscriber's connection, from the confirmation of its subscription on.
struct Confirmed {
    node: usize,
    since_us: u64,
    got: BTreeSet<Position>,
}

#[derive(Default)]
pub(crate) struct Messages {
    processes: BTreeMap<usize, Process>,
    /// The messages of each entry that any node has delivered, and when the first did.
    delivered: BTreeMap<Position, (u64, Vec<u64>)>,
    /// The entry that expired each key.
    expired: BTreeMap<u64, Position>,
    /// Entries that a leader did not send to a store. That is only correct if they turn out to publish nothing.
    unsent: BTreeMap<Position, (usize, StoreId, u64)>,
    /// Every connection of a subscriber: its node, and what it received.
    subscriptions: Vec<(usize, Vec<Publication>)>,
    confirmed: Vec<Confirmed>,
    pub(super) late: u64,
}

/// What the publisher of a message knows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Publisher {
    /// When the client first sent its command. `answered_us` is when it got the reply, or `u64::MAX`.
    pub(super) sent_us: u64,
    pub(super) answered_us: u64,
    /// The key group of the command, if any. `order` is the message's position among that group's messages.
    pub(super) group: Option<usize>,
    pub(super) order: (usize, usize),
}

/// The messages and expiring keys according to the logs.
#[derive(Default)]
pub(super) struct Committed {
    /// The messages of each entry that has some, and when it was first applied.
    pub(super) messages: BTreeMap<Position, (u64, Vec<u64>)>,
    /// By the token of the message.
    pub(super) publishers: BTreeMap<u64, Publisher>,
    /// The expiring keys that were created and not deleted before they expired.
    pub(super) leases: BTreeSet<u64>,
}

/// The tokens of the clients' messages.
pub(super) fn tokens(publications: &[Publication]) -> impl Iterator<Item = u64> {
    publications.iter().filter_map(|publication| match publication {
        Publication::Message { channel, payload, .. } if channel == CHANNEL => {
            str::from_utf8(payload).ok()?.parse().ok()
        }
        _ => None,
    })
}

/// The tokens of the clients' keys that have expired.
pub(super) fn expired(publications: &[Publication]) -> impl Iterator<Item = u64> {
    publications.iter().filter_map(|publication| match publication {
        Publication::KeyEvent { event, key, .. } if event == "expired" => lease_of(key),
        _ => None,
    })
}

/// Takes what peers have reported in a turn. If a connection has changed in it, a report may be of the old one.
fn note_wishes(wishes: &mut BTreeMap<StoreId, Wish>, turn: &Turn) {
    for (store, _) in &turn.peers {
        let wish = wishes.entry(*store).or_default();
        (wish.is_listed, wish.has_subscribers) = (false, false);
    }
    for (store, message) in &turn.peers_subscribers {
        let wish = wishes.entry(*store).or_default();
        match message {
            PubSubMessage::SubscribersListed => wish.is_listed = true,
            PubSubMessage::Subscribers { topic, count } if topic.name == CHANNEL => {
                wish.has_subscribers = *count > 0 && turn.peers.iter().all(|(peer, _)| peer != store);
            }
            _ => {}
        }
        wish.has_declined |= wish.is_listed && !wish.has_subscribers;
    }
}

impl Messages {
    /// What a node's process has delivered.
    pub(crate) fn delivered(&self, node: usize) -> &[Published] {
        self.processes
            .get(&node)
            .map_or(&[], |process| &process.delivered)
    }

    pub(crate) fn subscriptions(&self, node: usize) -> impl Iterator<Item = &[Publication]> {
        let own = self.subscriptions.iter().filter(move |(of, _)| *of == node);
        own.map(|(_, got)| &got[..])
    }

    /// How many messages reached subscribers whose order is checked.
    pub(super) fn ordered(&self, committed: &Committed) -> u64 {
        let got = self.subscriptions.iter().flat_map(|(_, got)| tokens(got));
        let publishers = got.filter_map(|token| committed.publishers.get(&token));
        publishers.count() as u64
    }

    /// Simulates a node's subscriber for one turn. As in the server, a connection that is closed gets nothing from that
    /// turn.
    pub(super) fn listen(&mut self, now_us: u64, at: usize, turn: &Turn) {
        let subscription = &mut self.processes.entry(at).or_default().subscription;
        let listens = turn
            .subscribers
            .last()
            .map_or(subscription.is_some(), |count| *count > 0);
        if turn.notices.contains(&Notice::MessagesLost) || turn.subscribers.contains(&0) {
            *subscription = None;
        }
        match *subscription {
            Some(nth) => {
                let got = turn
                    .published
                    .iter()
                    .flat_map(|published| &published.publications);
                self.subscriptions[nth].1.extend(got.cloned());
            }
            None if listens => {
                *subscription = Some(self.subscriptions.len());
                self.subscriptions.push((at, Vec::new()));
            }
            None => {}
        }
        self.follow_confirmation(now_us, at, turn);
    }

    /// Records what a node's subscriber gets while its subscription is confirmed.
    fn follow_confirmation(&mut self, now_us: u64, node: usize, turn: &Turn) {
        let process = self.processes.entry(node).or_default();
        if turn.subscribers.contains(&0) {
            (process.confirm, process.confirmed) = (None, None);
        }
        process.confirm = turn.confirm.or(process.confirm);
        let is_answered = turn.replies.iter().any(|(id, _)| Some(*id) == process.confirm);
        match process.confirmed {
            Some(nth) if !turn.notices.contains(&Notice::MessagesLost) => {
                let got = turn.published.iter().map(|entry| (entry.shard, entry.index));
                self.confirmed[nth].got.extend(got);
            }
            None if !is_answered || process.subscription.is_none() => {}
            _ => {
                process.confirmed = Some(self.confirmed.len());
                self.confirmed.push(Confirmed {
                    node,
                    since_us: now_us,
                    got: BTreeSet::new(),
                });
            }
        }
    }

    pub(super) fn notify(&mut self, node: usize, notices: &mut Vec<Notice>) {
        if !notices.is_empty() {
            self.processes.entry(node).or_default().notices.append(notices);
        }
    }

    pub(crate) fn take_notices(&mut self, node: usize) -> Vec<Notice> {
        std::mem::take(&mut self.processes.entry(node).or_default().notices)
    }

    pub(super) fn lost(&mut self, node: usize) {
        self.processes.remove(&node);
    }

    /// Checks the delivery of an entry's messages on a node.
    pub(super) fn deliver(
        &mut self,
        now_us: u64,
        node: usize,
        published: Published,
    ) -> Result<(), Violation> {
        let wrong = |property, what: &str| {
            let detail = format!("node {} delivers {published:?}, {what}", node + 1);
            Violation::err(property, detail)
        };
        let process = self.processes.entry(node).or_default();
        let (at, order) = (
            (published.shard, published.index),
            (published.term, published.index),
        );
        if process.last.insert(published.shard, order) >= Some(order) {
            return wrong(ONCE, "and has delivered it or a later entry before");
        }
        let messages: Vec<u64> = tokens(&published.publications).collect();
        if !messages.is_empty()
            && self.delivered.entry(at).or_insert((now_us, messages.clone())).1 != messages
        {
            return wrong(COMMITTED, "and another node other messages for this entry");
        }
        for lease in expired(&published.publications) {
            if *self.expired.entry(lease).or_insert(at) != at {
                return wrong(ONCE, "and the key has expired by another entry");
            }
        }
        self.late += u64::from(published.is_late);
        process.delivered.push(published);
        Ok(())
    }

    /// Notes the retained messages that a leader has not sent on all its connections by the end of a turn (E1, E2).
    pub(super) fn turned(&mut self, now_us: u64, at: usize, node: &Node, turn: &Turn) {
        let Process {
            kept, owed, wishes, ..
        } = self.processes.entry(at).or_default();
        note_wishes(wishes, turn);
        while let Some(&(applied_us, old)) = kept.front()
            && applied_us + KEPT_US < turn.mono_us
        {
            kept.pop_front();
            owed.values_mut().for_each(|owed| _ = owed.remove(&old));
        }
        for (store, is_up) in &turn.peers {
            owed.remove(store);
            if *is_up {
                owed.insert(*store, kept.iter().map(|(_, entry)| *entry).collect());
            }
        }
        for (shard, entry) in &turn.applied {
            if let Payload::Normal(data) = &entry.payload
                && data.windows(CHANNEL.len()).any(|part| part == CHANNEL.as_bytes())
            {
                kept.push_back((turn.mono_us, (*shard, entry.index)));
                owed.values_mut()
                    .for_each(|owed| _ = owed.insert((*shard, entry.index)));
            }
        }
        for (to, message) in &turn.sends {
            if let (PeerMessage::PubSub(message), Some(owed)) = (message, owed.get_mut(to))
                && let PubSubMessage::Ordered { published, .. } = &**message
            {
                owed.remove(&(published.shard, published.index));
            }
        }
        // A worker may not have heard of the connection yet.
        if node.process.as_ref().is_some_and(|process| !process.is_settled()) {
            return;
        }
        let led = node.status.iter().filter(|replica| replica.role == Role::Leader);
        for shard in led.map(|replica| replica.shard) {
            for (to, owed) in owed.iter_mut() {
                let has_declined = wishes.get(to).is_some_and(|wish| wish.has_declined);
                while let Some(&entry) = owed.range((shard, Index(0))..=(shard, Index(u64::MAX))).next() {
                    owed.remove(&entry);
                    if !has_declined {
                        self.unsent.insert(entry, (at, *to, now_us));
                    }
                }
            }
        }
        for wish in wishes.values_mut() {
            wish.has_declined = wish.is_listed && !wish.has_subscribers;
        }
    }

    /// Checks that no subscriber has got an entry without the earlier ones of its shard since its confirmation (E5, E13).
    fn check_holes(&self, committed: &Committed) -> Result<(), Violation> {
        for Confirmed { node, since_us, got } in &self.confirmed {
            let is_passed = |(shard, index): Position| {
                got.range((shard, index)..=(shard, Index(u64::MAX)))
                    .next()
                    .is_some()
            };
            let mut owed = committed
                .messages
                .iter()
                .filter(|(_, (applied_us, _))| applied_us > since_us);
            if let Some(missed) = owed.find(|(at, _)| !got.contains(at) && is_passed(**at)) {
                let detail = format!("node {}, confirmed at {since_us} us, lacks {missed:?}", node + 1);
                return Violation::err(NO_HOLES, detail);
            }
        }
        Ok(())
    }

    /// Checks that no message arrives after one whose command was sent after its own was answered, or ran later on the
    /// same keys (E9).
    fn check_order(&self, publishers: &BTreeMap<u64, Publisher>) -> Result<(), Violation> {
        for (node, got) in &self.subscriptions {
            let mut last_sent: Option<(u64, &Publisher)> = None;
            let mut last_at: BTreeMap<usize, (u64, &Publisher)> = BTreeMap::new();
            let known = tokens(got).filter_map(|token| Some((token, publishers.get(&token)?)));
            for (token, own) in known {
                let sent_later = last_sent.filter(|(_, other)| own.answered_us < other.sent_us);
                let on_same_keys = own.group.and_then(|group| last_at.insert(group, (token, own)));
                if let Some(ahead) = sent_later.or(on_same_keys.filter(|(_, other)| own.order < other.order))
                {
                    let detail = format!("at node {}, {:?} comes behind {ahead:?}", node + 1, (token, own));
                    return Violation::err(IN_ORDER, detail);
                }
                if last_sent.is_none_or(|(_, other)| other.sent_us < own.sent_us) {
                    last_sent = Some((token, own));
                }
            }
        }
        Ok(())
    }

    /// Compares the deliveries with the logs. Returns the numbers of delivered entries and of expired keys.
    pub(super) fn check(&self, committed: &Committed) -> Result<(u64, u64), Violation> {
        for (at, (delivered_us, messages)) in &self.delivered {
            let found = committed.messages.get(at);
            if !found.is_some_and(|(applied_us, own)| applied_us <= delivered_us && own == messages) {
                let detail = format!("{messages:?} of {at:?} at {delivered_us} us; the log has {found:?}");
                return Violation::err(COMMITTED, detail);
            }
        }
        if let Some((lease, at)) = self
            .expired
            .iter()
            .find(|(lease, _)| !committed.leases.contains(lease))
        {
            let detail = format!("lease {lease} expires by {at:?}, and was never made or was deleted");
            return Violation::err(COMMITTED, detail);
        }
        if let Some((at, (node, to, at_us))) = self
            .unsent
            .iter()
            .find(|(at, _)| committed.messages.contains_key(at))
        {
            let detail = format!(
                "node {} leads at {at_us} us, and has not sent {at:?} to store {to}",
                node + 1
            );
            return Violation::err("a leader sends every message that it keeps", detail);
        }
        self.check_holes(committed)?;
        self.check_order(&committed.publishers)?;
        Ok((self.delivered.len() as u64, self.expired.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published(index: u64, token: u64) -> Published {
        Published {
            shard: ShardId(1),
            term: Term(1),
            index: Index(index),
            wall_ms: 0,
            is_late: false,
            publications: vec![Publication::Message {
                channel: CHANNEL.into(),
                is_sharded: false,
                payload: token.to_string().into(),
            }],
        }
    }

    #[test]
    fn a_message_behind_that_of_a_later_command_is_seen_within_one_connection() {
        let publisher = |sent_us, answered_us, group, version| Publisher {
            sent_us,
            answered_us,
            group: Some(group),
            order: (version, 0),
        };
        let publishers = BTreeMap::from([
            (1, publisher(10, 20, 0, 1)),
            (2, publisher(30, 40, 1, 1)),
            (3, publisher(15, u64::MAX, 1, 2)),
        ]);
        let cases: [(&[&[u64]], bool); 5] = [
            (&[&[1, 2, 3]], true),
            (&[&[3, 1]], true),
            (&[&[2], &[1]], true),
            (&[&[2, 3, 1]], false),
            (&[&[3, 2]], false),
        ];
        for (connections, is_right) in cases {
            let got = |tokens: &&[u64]| {
                let publications = tokens.iter().flat_map(|token| published(1, *token).publications);
                (0, publications.collect())
            };
            let messages = Messages {
                subscriptions: connections.iter().map(got).collect(),
                ..Messages::default()
            };
            assert_eq!(
                messages.check_order(&publishers).is_ok(),
                is_right,
                "{connections:?}"
            );
        }
    }

    #[test]
    fn a_hole_after_the_confirmation_is_seen() {
        let mut committed = Committed::default();
        (committed.messages).extend((1..=4).map(|n| ((ShardId(1), Index(n)), (10 * n, vec![n]))));
        for (got, is_right) in [
            (&[2, 3][..], true),
            (&[], true),
            (&[3, 4], false),
            (&[2, 4], false),
        ] {
            let confirmed = Confirmed {
                node: 0,
                since_us: 15,
                got: got.iter().map(|n| (ShardId(1), Index(*n))).collect(),
            };
            let messages = Messages {
                confirmed: vec![confirmed],
                ..Messages::default()
            };
            assert_eq!(messages.check_holes(&committed).is_ok(), is_right, "{got:?}");
        }
    }

    #[test]
    fn a_message_that_comes_twice_or_early_or_from_no_entry_is_seen() {
        let mut messages = Messages::default();
        assert_eq!(messages.deliver(50, 0, published(4, 7)), Ok(()));
        assert_eq!(messages.deliver(60, 1, published(4, 7)), Ok(()));
        let broken = |result: Result<(), Violation>| result.err().map(|violation| violation.property);
        assert_eq!(broken(messages.deliver(70, 0, published(4, 7))), Some(ONCE));
        assert_eq!(broken(messages.deliver(70, 1, published(3, 6))), Some(ONCE));
        assert_eq!(broken(messages.deliver(70, 2, published(4, 8))), Some(COMMITTED));
        let mut committed = Committed::default();
        assert!(messages.check(&committed).is_err());
        for (applied_us, is_right) in [(51, false), (50, true)] {
            committed
                .messages
                .insert((ShardId(1), Index(4)), (applied_us, vec![7]));
            assert_eq!(messages.check(&committed).is_ok(), is_right);
        }
    }
}
