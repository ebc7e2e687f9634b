//! The table of subscribers for pub/sub: which connections of a worker subscribe to which channels and patterns.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Topic, TopicKind};

/// The ids of the connections that subscribe to each topic. No set is empty.
#[derive(Default)]
pub(crate) struct Subscribers(BTreeMap<Topic, BTreeSet<u32>>);

impl Subscribers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or removes a subscriber. Returns how many subscribers the topic then has.
    pub(crate) fn set(&mut self, connection: u32, topic: &Topic, is_on: bool) -> u32 {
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
    pub(crate) fn of(
        &self,
        channel: &Topic,
        patterns: &[Bytes],
    ) -> impl Iterator<Item = (&Topic, &BTreeSet<u32>)> {
        let of_pattern = |name: &Bytes| {
            let (kind, name) = (TopicKind::Pattern, name.clone());
            self.0.get_key_value(&Topic { kind, name })
        };
        (self.0.get_key_value(channel).into_iter()).chain(patterns.iter().filter_map(of_pattern))
    }
}
