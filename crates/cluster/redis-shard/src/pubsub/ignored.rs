//! Keeps the counts of subscribers that another store (node) reports while this one ignores that store's messages (U3), so
//! that they can take effect when it stops doing so.
//!
//! A store reports each count only once on a connection, and is only sent the pub/sub messages for which it has reported
//! subscribers (E13). The connection outlasts the time in which the store is ignored, so a dropped count would leave those
//! subscribers without messages for good.
//!
//! Codes such as U3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{PubSubMessage, Topic};
use quorate_storage::StoreId;

use crate::pubsub::audience::Audience;

#[derive(Debug, Default)]
pub(super) struct IgnoredCounts(BTreeMap<StoreId, Reported>);

#[derive(Debug, Default)]
struct Reported {
    /// The last count of each topic, if it differs from the one in force.
    counts: BTreeMap<Topic, u32>,
    /// Whether the store has said that its list is complete.
    is_complete: bool,
}

impl IgnoredCounts {
    /// Keeps a message if it is about the sender's subscribers. `audience` has the counts in force.
    pub(super) fn keep(&mut self, audience: &Audience, from: StoreId, message: &PubSubMessage) {
        let reported = self.0.entry(from).or_default();
        match message {
            PubSubMessage::Subscribers { topic, count } if *count == audience.count(from, topic) => {
                reported.counts.remove(topic);
            }
            PubSubMessage::Subscribers { topic, count } => {
                // A slice would keep its whole network buffer alive.
                let (kind, name) = (topic.kind, Bytes::copy_from_slice(&topic.name));
                reported.counts.insert(Topic { kind, name }, *count);
            }
            PubSubMessage::SubscribersListed => reported.is_complete = true,
            _ => {}
        }
    }

    /// Takes out messages that have the same effect as the kept ones of a store.
    pub(super) fn take(&mut self, store: StoreId) -> Vec<PubSubMessage> {
        let Reported { counts, is_complete } = self.0.remove(&store).unwrap_or_default();
        (counts.into_iter())
            .map(|(topic, count)| PubSubMessage::Subscribers { topic, count })
            .chain(is_complete.then_some(PubSubMessage::SubscribersListed))
            .collect()
    }
}
