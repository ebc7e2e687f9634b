//! The cluster-wide table of subscriptions: how many clients of each store subscribe to each channel or pattern.
//!
//! Codes such as E15 name rules in `docs/internals/rules.md`.
//!
//! A *store* is a node, and a *worker* one of its threads. The table gives PUBLISH its count of receivers,
//! and says where a message must be sent. Matching patterns can be slow, so the *reactor* (the worker's event
//! loop) has a budget for it in each iteration (*turn*), which a `Searcher` keeps. Background jobs do the
//! rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::DATABASES;
use quorate_proto::{KeyEvents, Publication, Topic, TopicKind};
use quorate_storage::StoreId;
use quorate_store::redis_hooks::Searcher;

use crate::pubsub::patterns::Patterns;

/// The subscribers that the connected stores have reported, and this store's own. With another `Place` than a store, it
/// counts the subscribers of this store's workers.
#[derive(Clone, Debug)]
pub struct Audience<Place = StoreId> {
    /// By the number of the [`TopicKind`], from 0. No count is 0, and no inner map is empty.
    kinds: [BTreeMap<Bytes, BTreeMap<Place, u32>>; 3],
    /// The index of the patterns among them. Jobs share it.
    patterns: Arc<Patterns>,
    /// How many patterns each place has, if any.
    pattern_counts: BTreeMap<Place, usize>,
}

impl<Place> Default for Audience<Place> {
    fn default() -> Self {
        Self {
            kinds: Default::default(),
            patterns: Arc::default(),
            pattern_counts: BTreeMap::new(),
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

/// Visits the channels on which a publication may appear, each as [`TopicKind::Channel`] or [`TopicKind::Sharded`].
pub(crate) fn each_channel(publication: &Publication, mut visit: impl FnMut(TopicKind, &[u8])) {
    match publication {
        Publication::Message {
            channel,
            is_sharded: true,
            ..
        } => visit(TopicKind::Sharded, channel),
        Publication::Message { channel, .. } => visit(TopicKind::Channel, channel),
        Publication::KeyEvent { .. } | Publication::FieldEvent { .. } => {
            // The subscribers' nodes may know a newer setting, so all channels count.
            for notification in publication.notifications(KeyEvents(u16::MAX)) {
                // In single mode, clients call the cluster's database 1 "0", and its database 0 "15".
                let database = notification.database;
                for shown in [database, database.checked_sub(1).unwrap_or(DATABASES - 1)] {
                    visit(TopicKind::Channel, &notification.channel(shown));
                }
            }
        }
        Publication::Read { .. } | Publication::Overdue(_) => {}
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

    /// The number of clients that receive a message on a channel, including through patterns. This may take long, so it is not
    /// for the reactor.
    #[must_use]
    pub fn receivers(&self, channel: &[u8], is_sharded: bool) -> u64 {
        if is_sharded {
            return self.subscribers(TopicKind::Sharded, channel);
        }
        self.receivers_with(channel, self.patterns.matching(channel))
    }

    /// Like [`Self::receivers`], on the reactor. `None` if that exceeds the budget of its turn.
    pub(crate) fn try_receivers(
        &self,
        searcher: &mut dyn Searcher,
        channel: &[u8],
        is_sharded: bool,
    ) -> Option<u64> {
        if is_sharded {
            return Some(self.subscribers(TopicKind::Sharded, channel));
        }
        Some(self.receivers_with(channel, self.patterns.try_matching(searcher, channel)?))
    }

    /// The subscribers of a channel, and of the patterns that match it.
    pub(crate) fn receivers_with<'a>(
        &self,
        channel: &[u8],
        patterns: impl IntoIterator<Item = &'a Bytes>,
    ) -> u64 {
        let by_pattern = (patterns.into_iter()).map(|pattern| self.subscribers(TopicKind::Pattern, pattern));
        by_pattern.sum::<u64>() + self.subscribers(TopicKind::Channel, channel)
    }

    pub(crate) fn patterns(&self) -> &Arc<Patterns> {
        &self.patterns
    }

    /// Whether anybody subscribes to a channel by its name.
    pub(crate) fn has_channels(&self) -> bool {
        (KINDS.into_iter()).any(|kind| kind != TopicKind::Pattern && !self.kinds[place(kind)].is_empty())
    }

    /// The topic of this kind and name, if it has subscribers.
    pub(crate) fn topic(&self, kind: TopicKind, name: &[u8]) -> Option<Topic> {
        let name = self.kinds[place(kind)].get_key_value(name)?.0.clone();
        Some(Topic { kind, name })
    }

    /// Adds the places whose subscribers may get one of these publications. If matching exceeds the budget of the turn, those
    /// are all places with patterns (E15).
    pub(crate) fn add_places(
        &self,
        searcher: &mut dyn Searcher,
        publications: &[Publication],
        found: &mut BTreeSet<Place>,
    ) {
        if self.is_empty() {
            return;
        }
        let places_of = |kind, name: &[u8]| {
            self.kinds[place(kind)]
                .get(name)
                .into_iter()
                .flat_map(BTreeMap::keys)
        };
        for publication in publications {
            each_channel(publication, |kind, channel| {
                found.extend(places_of(kind, channel));
                if kind == TopicKind::Sharded || self.pattern_counts.keys().all(|at| found.contains(at)) {
                    return;
                }
                match self.patterns.try_matching(searcher, channel) {
                    Some(patterns) => found.extend(
                        patterns
                            .iter()
                            .flat_map(|name| places_of(TopicKind::Pattern, name)),
                    ),
                    None => found.extend(self.pattern_counts.keys()),
                }
            });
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
        let (topics, is_pattern) = (
            &mut self.kinds[place(topic.kind)],
            topic.kind == TopicKind::Pattern,
        );
        if count > 0 {
            // Copy the name: a slice would keep its whole network buffer alive.
            let name = Bytes::copy_from_slice(&topic.name);
            if is_pattern && !topics.contains_key(&name) {
                Arc::make_mut(&mut self.patterns).insert(name.clone());
            }
            if topics.entry(name).or_default().insert(store, count).is_none() && is_pattern {
                *self.pattern_counts.entry(store).or_default() += 1;
            }
        } else if let Some(stores) = topics.get_mut(&topic.name) {
            if stores.remove(&store).is_some() && is_pattern {
                match self.pattern_counts.get_mut(&store) {
                    Some(patterns @ 2..) => *patterns -= 1,
                    _ => _ = self.pattern_counts.remove(&store),
                }
            }
            if stores.is_empty() {
                topics.remove(&topic.name);
                if is_pattern {
                    Arc::make_mut(&mut self.patterns).remove(&topic.name);
                }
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
