//! Pub/sub delivery: sends published messages and keyspace notifications to this worker's subscribers.
//!
//! Redis has no way to tell a subscriber that it has missed a message, so a subscriber that may have missed one is
//! disconnected.
//!
//! Codes such as E11 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Answer, Publication, Topic, TopicKind};
use quorate_redis_shard::{Notice, RedisInput, RedisStore as _};
use quorate_resp::{ClientSession, Message, NodeView, Numbering, SUBSCRIBER_BYTES_MAX, is_sentinel_channel};
use quorate_store::{ClientOutcome, RequestId};

use super::Reactor;
use crate::run::RunError;

/// The connections that subscribe to each topic.
#[derive(Default)]
pub(super) struct Subscribers(BTreeMap<Topic, BTreeSet<u32>>);

impl Subscribers {
    /// Adds or removes a subscriber. Returns how many subscribers the topic then has.
    fn set(&mut self, connection: u32, topic: &Topic, is_on: bool) -> u32 {
        let subscribers = self.0.entry(topic.clone()).or_default();
        if is_on {
            subscribers.insert(connection);
        } else {
            subscribers.remove(&connection);
        }
        let count = subscribers.len() as u32;
        if count == 0 {
            self.0.remove(topic);
        }
        count
    }

    /// The subscribers of a channel, and of each of these patterns.
    fn of(&self, channel: &Topic, patterns: &[Bytes]) -> impl Iterator<Item = (&Topic, &BTreeSet<u32>)> {
        let of_pattern = |name: &Bytes| {
            let (kind, name) = (TopicKind::Pattern, name.clone());
            self.0.get_key_value(&Topic { kind, name })
        };
        (self.0.get_key_value(channel).into_iter()).chain(patterns.iter().filter_map(of_pattern))
    }
}

/// Which subscribers get a message.
#[derive(Clone, Copy)]
enum Recipients {
    All,
    /// Only sessions with this numbering of databases (see `redis_mode`). The channel of a keyspace notification
    /// contains the database's number.
    Counting(Numbering),
}

impl Reactor {
    /// Starts or ends a subscription, and tells the store the topic's new subscriber count.
    pub(super) fn subscribe(&mut self, connection: u32, topic: Topic, is_on: bool) -> Result<(), RunError> {
        // The Sentinel port has channels of its own, of which the cluster need not know.
        if self.is_sentinel(connection) {
            return Ok(());
        }
        // Deliver the waiting messages first: the store has checked their order only for the existing subscribers
        // (E11).
        if is_on && self.store.for_clients().notices.is_empty() {
            self.deliver_published();
        }
        let count = self.subscribers.set(connection, &topic, is_on);
        Ok(self
            .store
            .handle(self.times, RedisInput::Subscribers { topic, count }.into())?)
    }

    fn is_sentinel(&self, connection: u32) -> bool {
        self.connections
            .session(connection)
            .is_some_and(ClientSession::is_sentinel)
    }

    /// Ends the subscriptions of connections that were closed.
    pub(super) fn unsubscribe_closed(&mut self) -> Result<(), RunError> {
        if !self.connections.unsubscribed.is_empty() {
            for (connection, topic) in std::mem::take(&mut self.connections.unsubscribed) {
                self.subscribe(connection, topic, false)?;
            }
            self.send();
        }
        Ok(())
    }

    /// Asks the store to answer request `id` once the cluster knows this worker's subscriptions and tracking so far.
    pub(super) fn confirm(&mut self, id: RequestId) -> Result<(), RunError> {
        if self.is_sentinel(ClientSession::connection_of(id)) {
            let confirmed = ClientOutcome::Done(Answer::Ok);
            self.store.effects().replies.push((id, confirmed));
            return Ok(());
        }
        self.store.handle(self.times, RedisInput::Confirm(id).into())?;
        self.send();
        Ok(())
    }

    /// Delivers the store's notices and messages. Notices go first, so that no subscriber gets a message that follows a
    /// gap.
    #[inline]
    pub(super) fn deliver(&mut self) -> Result<(), RunError> {
        if self.store.for_clients().is_empty() {
            return Ok(());
        }
        while !self.store.for_clients().notices.is_empty() {
            self.deliver_notices()?;
        }
        if !self.store.for_clients().published.is_empty() {
            self.deliver_published();
        }
        Ok(())
    }

    #[inline(never)]
    fn deliver_notices(&mut self) -> Result<(), RunError> {
        for notice in std::mem::take(&mut self.store.for_clients().notices) {
            match notice {
                Notice::KeysChanged { keys, by } => self.invalidate_keys(&keys, by),
                Notice::KeysRead { client, keys } => self.track_for(client, keys)?,
                Notice::AllChanged => self.invalidate_all(),
                Notice::MessagesLost => self.close_subscribers(self.connections.places()),
            }
        }
        // Invalidations with REDIRECT leave pending actions.
        self.submit_requests()
    }

    #[inline(never)]
    fn deliver_published(&mut self) {
        let all = std::mem::take(&mut self.store.for_clients().published);
        if self.subscribers.0.is_empty() {
            return;
        }
        let events = self.store.key_events();
        for delivery in all {
            let published = &delivery.published;
            // A late message goes only to subscriptions that are older than it (E3).
            let until_ms = if published.is_late {
                published.wall_ms
            } else {
                u64::MAX
            };
            for publication in &published.publications {
                match publication {
                    // Sessions refuse to publish these, but a node of an older release does not.
                    Publication::Message { channel, .. } if is_sentinel_channel(channel) => {}
                    Publication::Message {
                        channel,
                        is_sharded,
                        payload,
                    } => {
                        let (kind, patterns) = if *is_sharded {
                            (TopicKind::Sharded, &[][..])
                        } else {
                            (TopicKind::Channel, delivery.patterns_of(channel))
                        };
                        let name = channel.clone();
                        self.deliver_on(
                            (Topic { kind, name }, patterns),
                            payload,
                            until_ms,
                            Recipients::All,
                        );
                    }
                    // The store has dealt with these.
                    Publication::Read { .. } | Publication::Overdue(_) => {}
                    Publication::KeyEvent { .. } | Publication::FieldEvent { .. } => {
                        for notification in publication.notifications(events) {
                            let payload = notification.payload();
                            for numbering in [Numbering::CLUSTER, Numbering::SINGLE] {
                                let channel = Topic {
                                    kind: TopicKind::Channel,
                                    name: notification
                                        .channel(numbering.shown(notification.database))
                                        .into(),
                                };
                                let (patterns, to) = (
                                    delivery.patterns_of(&channel.name),
                                    Recipients::Counting(numbering),
                                );
                                self.deliver_on((channel, patterns), &payload, until_ms, to);
                            }
                        }
                    }
                }
            }
        }
    }

    /// Delivers a message of the node itself, if the channel has subscribers at this worker.
    pub(super) fn announce(
        &mut self,
        channel: &'static str,
        message: impl FnOnce(&NodeView) -> Option<String>,
    ) {
        let channel = Topic {
            kind: TopicKind::Channel,
            name: channel.into(),
        };
        if self.subscribers.0.contains_key(&channel)
            && let Some(message) = message(self.view.view())
        {
            // No pattern gets it: an application that listens to `*` expects only its own messages.
            self.deliver_on((channel, &[]), message.as_bytes(), u64::MAX, Recipients::All);
        }
    }

    /// Delivers a message to the subscribers of a channel and of the patterns that match it. Closes those that cannot take it,
    /// or for which it may be too old.
    fn deliver_on(
        &mut self,
        (channel, patterns): (Topic, &[Bytes]),
        payload: &[u8],
        until_ms: u64,
        to: Recipients,
    ) {
        let (mut clogged, mut in_doubt) = (Vec::new(), Vec::new());
        for (topic, subscribers) in self.subscribers.of(&channel, patterns) {
            let message = Message {
                topic,
                channel: &channel.name,
                payload,
                until_ms,
            };
            for id in subscribers {
                let Some(at) = self.connections.place_of(*id) else {
                    continue;
                };
                let Some(session) = self.connections.get(at).map(|connection| &mut connection.session) else {
                    continue;
                };
                if matches!(to, Recipients::Counting(numbering) if numbering != session.numbering()) {
                    continue;
                }
                if session.deliver(message) {
                    self.connections.count_message(at, self.poller.registry());
                } else if session.may_be_too_old(message) {
                    in_doubt.push(at);
                } else {
                    clogged.push(at);
                }
            }
        }
        clogged.into_iter().for_each(|at| self.cut_off(at));
        self.close_subscribers(in_doubt);
    }

    /// Closes a connection that has too many unread messages or invalidations.
    pub(super) fn cut_off(&mut self, at: usize) {
        let Some(connection) = self.connections.get(at) else {
            return;
        };
        self.counters.subscribers_cut_off += 1;
        let times = self.counters.subscribers_cut_off;
        if crate::should_log(times) {
            tracing::warn!(
                client = connection.session.peer(),
                unread_bytes = SUBSCRIBER_BYTES_MAX,
                times,
                "client connection closed: the subscriber does not read its messages fast enough"
            );
        }
        self.connections.close(at, self.poller.registry());
    }

    /// Closes subscribers that may have missed messages. A closed connection is the only such signal that Redis clients
    /// understand (E5).
    fn close_subscribers(&mut self, places: impl IntoIterator<Item = usize>) {
        let mut clients = 0;
        for at in places {
            let connection = self.connections.get(at);
            let session = connection.map(|connection| &connection.session);
            if session.is_some_and(|session| session.topics().next().is_some() && !session.is_sentinel()) {
                self.connections.close(at, self.poller.registry());
                clients += 1;
            }
        }
        if clients > 0 {
            self.counters.subscribers_behind += clients;
            tracing::warn!(
                clients,
                "subscriber connections closed: messages may have been lost or reordered on the way to this node; the \
                 clients must subscribe again"
            );
        }
    }
}
