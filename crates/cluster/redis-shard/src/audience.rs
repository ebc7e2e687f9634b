//! The cluster-wide table of subscriptions: how many clients of each store subscribe to each channel or pattern.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::{DATABASES, glob_match};
use quorate_proto::{KeyEvents, Publication, Topic, TopicKind};
use quorate_storage::StoreId;

/// The subscribers that the connected stores have reported, and this store's own. With another `Place` than a store, it
/// counts the subscribers of this store's workers.
#[derive(Clone, Debug)]
pub struct Audience<Place = StoreId> {
    /// By the number of the [`TopicKind`], from 0. No count is 0, and no inner map is empty.
    kinds: [BTreeMap<Bytes, BTreeMap<Place, u32>>; 3],
}

impl<Place> Default for Audience<Place> {
    fn default() -> Self {
        Self {
            kinds: Default::default(),
        }
    }
}

const KINDS: [TopicKind; 3] = [TopicKind::Channel, TopicKind::Pattern, TopicKind::Sharded];

fn place(kind: TopicKind) -> usize {
    match kind {
        TopicKind::Channel => 0,
        TopicKind::Pattern => 1,
        TopicKind::Sharded => 2,
    }
}

impl<Place: Copy + Ord> Audience<Place> {
    /// The channels or patterns of a kind that have subscribers.
    pub fn topics(&self, kind: TopicKind) -> impl Iterator<Item = &Bytes> {
        self.kinds[place(kind)].keys()
    }

    /// The number of subscribers of exactly this channel or pattern.
    #[must_use]
    pub fn subscribers(&self, kind: TopicKind, name: &[u8]) -> u64 {
        let stores = self.kinds[place(kind)].get(name).into_iter().flatten();
        stores.map(|(_, count)| u64::from(*count)).sum()
    }

    /// The number of clients that receive a message on a channel, including through patterns.
    #[must_use]
    pub fn receivers(&self, channel: &[u8], is_sharded: bool) -> u64 {
        if is_sharded {
            return self.subscribers(TopicKind::Sharded, channel);
        }
        let patterns = self
            .topics(TopicKind::Pattern)
            .filter(|pattern| glob_match(pattern, channel));
        let by_pattern: u64 = patterns
            .map(|pattern| self.subscribers(TopicKind::Pattern, pattern))
            .sum();
        by_pattern + self.subscribers(TopicKind::Channel, channel)
    }

    /// Visits the topics whose subscribers may get one of these publications, each with its stores, and perhaps more than once.
    pub(crate) fn each_match(
        &self,
        publications: &[Publication],
        mut visit: impl FnMut(TopicKind, &Bytes, &BTreeMap<Place, u32>),
    ) {
        if self.is_empty() {
            return;
        }
        let mut on_channel = |kind: TopicKind, channel: &[u8]| {
            if let Some((name, stores)) = self.kinds[place(kind)].get_key_value(channel) {
                visit(kind, name, stores);
            }
            if kind == TopicKind::Channel {
                let patterns = self.kinds[place(TopicKind::Pattern)].iter();
                for (pattern, stores) in patterns.filter(|(pattern, _)| glob_match(pattern, channel)) {
                    visit(TopicKind::Pattern, pattern, stores);
                }
            }
        };
        for publication in publications {
            match publication {
                Publication::Message {
                    channel,
                    is_sharded: true,
                    ..
                } => on_channel(TopicKind::Sharded, channel),
                Publication::Message { channel, .. } => on_channel(TopicKind::Channel, channel),
                Publication::KeyEvent { .. } | Publication::FieldEvent { .. } => {
                    // The subscribers' nodes may know a newer setting, so all channels count.
                    for notification in publication.notifications(KeyEvents(u16::MAX)) {
                        // Some clients count databases from the cluster's second one.
                        let database = notification.database;
                        for shown in [database, database.checked_sub(1).unwrap_or(DATABASES - 1)] {
                            on_channel(TopicKind::Channel, &notification.channel(shown));
                        }
                    }
                }
                Publication::Read { .. } | Publication::Overdue(_) => {}
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.kinds.iter().all(BTreeMap::is_empty)
    }

    /// How many clients of one store subscribe to a topic.
    pub(crate) fn count(&self, store: Place, topic: &Topic) -> u32 {
        let stores = self.kinds[place(topic.kind)].get(&topic.name);
        stores.and_then(|stores| stores.get(&store)).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, store: Place, topic: &Topic, count: u32) {
        let topics = &mut self.kinds[place(topic.kind)];
        if count > 0 {
            // Copy the name: a slice would keep its whole network buffer alive.
            let name = Bytes::copy_from_slice(&topic.name);
            topics.entry(name).or_default().insert(store, count);
        } else if let Some(stores) = topics.get_mut(&topic.name) {
            stores.remove(&store);
            if stores.is_empty() {
                topics.remove(&topic.name);
            }
        }
    }

    /// The topics of one store's clients.
    pub(crate) fn of(&self, store: Place) -> Vec<(Topic, u32)> {
        let mut found = Vec::new();
        for kind in KINDS {
            for (name, stores) in &self.kinds[place(kind)] {
                let topic = || Topic {
                    kind,
                    name: name.clone(),
                };
                found.extend(stores.get(&store).map(|count| (topic(), *count)));
            }
        }
        found
    }
}
