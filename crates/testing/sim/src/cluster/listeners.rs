//! The subscribers and the tracking clients among a worker's connections. Sessions leave these two tables to their
//! driver. The server's also have memory limits, `BCAST`, `NOLOOP` and `REDIRECT`, which are not simulated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::KeyEvents;
use quorate_proto::{Publication, Topic, TopicKind};
use quorate_redis_shard::{Delivery, Notice, RedisInput};
use quorate_resp::{PendingAction, TrackingPendingAction};
use quorate_store::Input;

use super::turn::Connection;

#[derive(Default)]
pub(super) struct Listeners {
    subscribers: BTreeMap<Topic, BTreeSet<Connection>>,
    /// For each connection with `CLIENT TRACKING ON`, the keys that it has read since their last invalidation.
    tracked: BTreeMap<Connection, BTreeSet<Bytes>>,
}

/// What a session is to tell its client outside of replies.
pub(super) enum Push {
    /// The fields are those of [`quorate_resp::Message`].
    Message {
        topic: Topic,
        channel: Bytes,
        payload: Bytes,
        until_ms: u64,
    },
    /// A key has changed, or with `None` any key may have.
    Invalidation(Option<Bytes>),
    /// A subscriber may have missed a message, and is disconnected.
    Disconnection,
}

impl Listeners {
    pub(super) fn is_empty(&self) -> bool {
        self.subscribers.is_empty() && self.tracked.is_empty()
    }

    /// Records a session's action, and returns the inputs for its store.
    pub(super) fn act(&mut self, connection: Connection, action: PendingAction) -> Vec<Input> {
        match action {
            PendingAction::Subscription { topic, is_on, .. } => {
                let subscribers = self.subscribers.entry(topic.clone()).or_default();
                subscribers.remove(&connection);
                subscribers.extend(is_on.then_some(connection));
                let count = subscribers.len() as u32;
                vec![RedisInput::Subscribers { topic, count }.into()]
            }
            PendingAction::KeyEvents { id, events } => vec![
                RedisInput::KeyEvents(events).into(),
                RedisInput::Confirm(id).into(),
            ],
            PendingAction::Confirm { id } => vec![RedisInput::Confirm(id).into()],
            PendingAction::Tracking(TrackingPendingAction::Begin { id, prefixes }) if prefixes.is_empty() => {
                self.tracked.entry(connection).or_default();
                vec![
                    RedisInput::Tracking(vec![Bytes::new()]).into(),
                    RedisInput::Confirm(id).into(),
                ]
            }
            PendingAction::Tracking(TrackingPendingAction::Read { keys, .. }) => {
                self.track(connection, &keys);
                Vec::new()
            }
            // A command that waits for any other action gets no reply.
            _ => Vec::new(),
        }
    }

    fn track(&mut self, connection: Connection, keys: &[Bytes]) {
        if let Some(tracked) = self.tracked.get_mut(&connection) {
            tracked.extend(keys.iter().cloned());
        }
    }

    /// Adds the pushes that follow from a notice of the store.
    pub(super) fn notify(&mut self, notice: &Notice, pushes: &mut Vec<(Connection, Push)>) {
        match notice {
            Notice::KeysChanged { keys, .. } => {
                for (connection, tracked) in &mut self.tracked {
                    let read = keys.iter().filter_map(|key| tracked.take(key));
                    pushes.extend(read.map(|key| (*connection, Push::Invalidation(Some(key)))));
                }
            }
            Notice::KeysRead { client, keys } => self.track(Connection(*client as u32), keys),
            Notice::AllChanged => {
                pushes.extend(self.tracked.keys().map(|to| (*to, Push::Invalidation(None))))
            }
            Notice::MessagesLost => {
                pushes.extend(
                    self.subscribers
                        .values()
                        .flatten()
                        .map(|to| (*to, Push::Disconnection)),
                );
            }
        }
    }

    /// Adds the pushes for the messages and keyspace events of a log entry.
    pub(super) fn publish(
        &self,
        delivery: &Delivery,
        events: KeyEvents,
        pushes: &mut Vec<(Connection, Push)>,
    ) {
        let published = &delivery.published;
        let until_ms = if published.is_late {
            published.wall_ms
        } else {
            u64::MAX
        };
        let mut deliver = |channel: Bytes, is_sharded: bool, payload: Bytes| {
            let matching = self.subscribers.iter().filter(|(topic, _)| match topic.kind {
                TopicKind::Channel => !is_sharded && topic.name == channel,
                TopicKind::Pattern => !is_sharded && delivery.patterns_of(&channel).contains(&topic.name),
                TopicKind::Sharded => is_sharded && topic.name == channel,
            });
            for (topic, subscribers) in matching {
                let message = || Push::Message {
                    topic: topic.clone(),
                    channel: channel.clone(),
                    payload: payload.clone(),
                    until_ms,
                };
                pushes.extend(subscribers.iter().map(|to| (*to, message())));
            }
        };
        for publication in &published.publications {
            if let Publication::Message {
                channel,
                is_sharded,
                payload,
            } = publication
            {
                deliver(channel.clone(), *is_sharded, payload.clone());
            }
            for event in publication.notifications(events) {
                deliver(
                    event.channel(event.database).into(),
                    false,
                    event.payload().into(),
                );
            }
        }
    }
}
