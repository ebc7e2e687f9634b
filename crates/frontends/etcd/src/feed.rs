//! The *feed* of one etcd key space on this node: its recent events, and the cursors of its watches. One task *polls* the
//! key space's shard for new events, and adds them here. This is only bookkeeping: `subscription` does the reads.
//!
//! A watch is either *caught up*, and has had all its events up to the feed's revision, or *behind*. A new event does not
//! go into a queue of the watch. It only puts the watch behind, at that event's revision, and wakes its stream. The stream
//! takes the events from the recent ones when its client can read them, or from the shard if they are no longer here.
//! So a slow client costs no memory, and misses nothing.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use quorate_model_etcd::Keys;
use quorate_model_etcd::messages::etcd::Event;
use quorate_model_etcd::messages::inner::{EventsPage, EventsQuery};
use tokio::sync::{mpsc, watch};

use crate::index::Index;

/// The memory of the recent events of all key spaces, which they divide evenly, and of one.
const ALL_RECENT_BYTES_MAX: usize = 64 << 20;
const RECENT_BYTES_MAX: usize = 16 << 20;
/// A watch gets about this much at once, or a whole revision.
const BATCH_BYTES: usize = 1 << 20;

/// Tells a stream which of its watches are behind. Each is in the channel at most once.
pub(crate) type Waker = mpsc::UnboundedSender<u64>;

#[derive(Default)]
pub(crate) struct Feed {
    /// The revision at which the next poll begins, and the position among its events; `None` while nothing polls.
    cursor: Option<(i64, u32)>,
    /// All events up to this revision have been seen.
    pub(crate) revision: watch::Sender<i64>,
    /// Sent after each poll that finds no leader, or no key space: whether it is the latter.
    pub(crate) is_deleted: watch::Sender<bool>,
    /// All events from the revision `recent_from` up to the cursor.
    recent: VecDeque<Event>,
    recent_from: i64,
    recent_bytes: usize,
    /// How many events have been polled, which numbers them.
    polled: usize,
    watches: HashMap<u64, Watch>,
    index: Index,
    added: u64,
}

struct Watch {
    /// Its keys, and a revision and position. If it is behind, that is its next event. Otherwise it wants no earlier event.
    query: EventsQuery,
    is_behind: bool,
    /// The revision at its creation. Older events come from the shard, which knows what is compacted.
    created_at: i64,
    /// The numbers of polled events. It has had all its events outside this range, so it need not search them.
    unread: Range<usize>,
    waker: Waker,
}

impl Watch {
    fn keys(&self) -> Keys<'_> {
        Keys::of(&self.query.key, &self.query.range_end)
    }

    fn fall_behind(&mut self, id: u64, revision: i64) {
        (self.query.revision, self.is_behind) = (self.query.revision.max(revision), true);
        // If this fails, the stream has ended and is about to remove its watches.
        let _ = self.waker.send(id);
    }
}

/// Where the next events of a watch are.
pub(crate) enum Backlog {
    /// Here. They are whole revisions, and perhaps none. The number is the feed's revision.
    Recent(Vec<Event>, i64),
    /// In the shard. [`Feed::advance`] must follow.
    Stored(EventsQuery),
}

pub(crate) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

fn key_of(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |pair| &pair.key)
}

fn bytes_of(event: &Event) -> usize {
    event.encoded_len() + size_of::<Event>()
}

/// Watches.
impl Feed {
    pub(crate) fn behind(&self) -> usize {
        self.watches.values().filter(|watch| watch.is_behind).count()
    }

    /// Adds a watch when the key space has `revision`. Returns its id, and whether the caller must begin to poll.
    pub(crate) fn add(&mut self, query: EventsQuery, revision: i64, waker: Waker) -> (u64, bool) {
        let is_first = self.cursor.is_none();
        if is_first {
            self.restart(revision);
        }
        self.added += 1;
        let mut watch = Watch {
            query,
            is_behind: true,
            created_at: revision,
            unread: 0..self.polled,
            waker,
        };
        watch.fall_behind(self.added, 0);
        self.index.add(watch.keys(), self.added);
        self.watches.insert(self.added, watch);
        (self.added, is_first)
    }

    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(watch) = self.watches.remove(&id) {
            self.index.remove(watch.keys(), id);
        }
    }

    /// The revision up to which a watch has had all its events, if it is caught up and has had no later ones.
    pub(crate) fn caught_up_to(&self, id: u64) -> Option<i64> {
        let revision = *self.revision.borrow();
        let watch = self.watches.get(&id)?;
        (!watch.is_behind && watch.query.revision <= revision + 1).then_some(revision)
    }

    /// Takes the next events of a watch that is behind.
    pub(crate) fn backlog(&mut self, id: u64) -> Option<Backlog> {
        let (watch, (end, _)) = (self.watches.get(&id)?, self.cursor?);
        let EventsQuery {
            revision: from,
            position,
            ..
        } = watch.query;
        let is_recent = self.recent_from <= from && watch.created_at < from;
        // The shard must serve a watch that is in the middle of a revision, or whose next revision was polled but is not
        // wholly among the recent events.
        if position > 0 || self.has_seen(from) && !(is_recent && from < end) {
            return Some(Backlog::Stored(watch.query.clone()));
        }
        let position_of = |number: usize| number.saturating_sub(self.polled - self.recent.len());
        let first = self.recent.partition_point(|event| revision_of(event) < from);
        let first = first.max(position_of(watch.unread.start));
        let (mut events, mut bytes, mut next) = (Vec::<Event>::new(), 0, end.max(from));
        for event in self
            .recent
            .range(first..position_of(watch.unread.end).max(first))
            .take_while(|event| revision_of(event) < end)
        {
            if bytes >= BATCH_BYTES && events.last().map(revision_of) != Some(revision_of(event)) {
                next = revision_of(event);
                break;
            }
            if watch.keys().contains(key_of(event)) {
                let prev_kv = event.prev_kv.clone().filter(|_| watch.query.prev_kv);
                events.push(Event {
                    r#type: event.r#type,
                    kv: event.kv.clone(),
                    prev_kv,
                });
                bytes += bytes_of(event);
            }
        }
        self.advance(id, (next, 0));
        Some(Backlog::Recent(events, end - 1))
    }

    /// Whether the poll has passed any event of this revision.
    fn has_seen(&self, revision: i64) -> bool {
        self.cursor.is_some_and(|cursor| (revision, 0) < cursor)
    }

    /// Moves the cursor of a watch that is behind. In the middle of a revision, its stream must go on unasked.
    pub(crate) fn advance(&mut self, id: u64, (revision, position): (i64, u32)) {
        let has_more = self.has_seen(revision);
        let Some(watch) = self.watches.get_mut(&id) else {
            return;
        };
        assert!(
            watch.is_behind && watch.query.revision <= revision,
            "a watch never goes back"
        );
        (watch.query.revision, watch.query.position, watch.is_behind) = (revision, position, position > 0);
        if has_more && position == 0 {
            watch.fall_behind(id, revision);
        }
    }
}

/// The poll.
impl Feed {
    /// The query for the next poll. `None` ends the polling, because no watch is left.
    pub(crate) fn next_poll(&mut self) -> Option<EventsQuery> {
        if self.watches.is_empty() {
            (self.cursor, self.recent, self.recent_bytes) = (None, VecDeque::new(), 0);
        }
        // In etcd, the range from `\0` to `\0` is all keys.
        let ((revision, position), all) = (self.cursor?, Bytes::from_static(&[0]));
        Some(EventsQuery {
            key: all.clone(),
            range_end: all,
            revision,
            position,
            prev_kv: true,
            follows: true,
        })
    }

    fn restart(&mut self, revision: i64) {
        (self.cursor, self.recent_from, self.recent_bytes) = (Some((revision + 1, 0)), revision + 1, 0);
        self.recent.clear();
        self.revision.send_replace(revision);
    }

    /// Takes the answer to a poll. `feeds` is the number of key spaces that are polled.
    pub(crate) fn polled(&mut self, page: EventsPage, feeds: usize) {
        let revision = *self.revision.borrow();
        if page.next_revision == 0 {
            // The events are compacted. Each watch finds out for itself whether it needed them.
            for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| !watch.is_behind) {
                watch.fall_behind(*id, revision + 1);
            }
            return self.restart(page.state.map_or(revision, |state| state.revision));
        }
        for event in page.events {
            let (key, revision) = (key_of(&event), revision_of(&event));
            for id in self.index.candidates(key) {
                let watch = self
                    .watches
                    .get_mut(&id)
                    .expect("the index has only watches that exist");
                if watch.query.revision <= revision && watch.keys().contains(key) {
                    watch.unread.end = self.polled + 1;
                    if !watch.is_behind {
                        watch.unread.start = self.polled;
                        watch.fall_behind(id, revision);
                    }
                }
            }
            self.polled += 1;
            self.recent_bytes += bytes_of(&event);
            self.recent.push_back(event);
        }
        while self.recent_bytes > RECENT_BYTES_MAX.min(ALL_RECENT_BYTES_MAX / feeds)
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= bytes_of(&oldest);
            self.recent_from = revision_of(&oldest) + 1;
        }
        assert!(revision < page.next_revision, "the feed never goes back");
        self.cursor = Some((page.next_revision, page.next_position));
        self.revision.send_replace(page.next_revision - 1);
    }
}

#[cfg(test)]
mod tests {
    use quorate_model_etcd::messages::etcd::KeyValue;
    use quorate_model_etcd::messages::inner::State;
    use quorate_random::Rng;

    use super::*;

    /// A shard's history, which answers with pages of any length.
    struct Shard {
        events: Vec<((i64, u32), Event)>,
        revision: i64,
        /// A poll from before this revision is told that it is compacted. Watches are not, so they must get everything.
        swept: i64,
    }

    impl Shard {
        fn write(&mut self, rng: &mut Rng, long: &Bytes) {
            self.revision += 1;
            for position in 0..rng.range(1, 4) as u32 {
                let value = if rng.one_in(6) { long.clone() } else { Bytes::new() };
                let (key, version) = (vec![rng.range(1, 5) as u8].into(), position.into());
                let kv = Some(KeyValue {
                    key,
                    value,
                    version,
                    mod_revision: self.revision,
                    ..KeyValue::default()
                });
                self.events.push((
                    (self.revision, position),
                    Event {
                        kv,
                        ..Event::default()
                    },
                ));
            }
        }

        fn page(&self, query: &EventsQuery, most: usize) -> EventsPage {
            let (start, keys) = (
                (query.revision, query.position),
                Keys::of(&query.key, &query.range_end),
            );
            let state = Some(State {
                revision: self.revision,
                ..State::default()
            });
            if query.follows && query.revision < self.swept {
                return EventsPage {
                    state,
                    ..EventsPage::default()
                };
            }
            let mut rest = self.events.iter().filter(|(id, _)| *id >= start);
            let events = rest.by_ref().take(most).map(|(_, event)| event.clone());
            let events = events.filter(|event| keys.contains(key_of(event))).collect();
            let (next_revision, next_position) = rest
                .next()
                .map_or((self.revision + 1, 0).max(start), |(id, _)| *id);
            EventsPage {
                events,
                next_revision,
                next_position,
                state,
            }
        }
    }

    fn ids(events: &[Event]) -> Vec<(i64, i64)> {
        let pairs = events.iter().filter_map(|event| event.kv.as_ref());
        pairs.map(|pair| (pair.mod_revision, pair.version)).collect()
    }

    #[test]
    fn each_watch_gets_its_events_once_and_in_order_however_reads_interleave() {
        let long = Bytes::from(vec![0; RECENT_BYTES_MAX / 3]);
        for seed in 0..300 {
            let (mut rng, mut feed, (waker, mut behind)) =
                (Rng::new(seed), Feed::default(), mpsc::unbounded_channel());
            let mut shard = Shard {
                events: Vec::new(),
                revision: 1,
                swept: 0,
            };
            let (mut watches, mut cut) = (HashMap::<u64, (EventsQuery, Vec<Event>)>::new(), None);
            for step in 0.. {
                let is_ending = step >= 300;
                match rng.below(20) {
                    0..4 if !is_ending => shard.write(&mut rng, &long),
                    4 if !is_ending && rng.one_in(4) => shard.swept = shard.revision,
                    5 if !is_ending => {
                        let (key, end) = (rng.range(1, 5) as u8, rng.range(0, 5) as u8);
                        let range_end = if rng.one_in(2) { vec![end] } else { Vec::new() }.into();
                        let revision = rng.range(1, shard.revision as u64 + 3) as i64;
                        let query = EventsQuery {
                            key: vec![key].into(),
                            range_end,
                            revision,
                            ..EventsQuery::default()
                        };
                        // The read that has shown the revision may be a moment old.
                        let (id, _) = feed.add(
                            query.clone(),
                            (shard.revision - rng.below(3) as i64).max(1),
                            waker.clone(),
                        );
                        watches.insert(id, (query, Vec::new()));
                    }
                    6..11 => {
                        if let Some(query) = feed.next_poll() {
                            feed.polled(
                                shard.page(&query, rng.range(1, 6) as usize),
                                rng.range(1, 20) as usize,
                            );
                        }
                    }
                    _ => {
                        if let Some(id) = cut.take().or_else(|| behind.try_recv().ok()) {
                            let events = match feed.backlog(id).unwrap() {
                                Backlog::Recent(events, _) => events,
                                Backlog::Stored(query) => {
                                    let page = shard.page(&query, rng.range(1, 6) as usize);
                                    feed.advance(id, (page.next_revision, page.next_position));
                                    cut = (page.next_position > 0).then_some(id);
                                    page.events
                                }
                            };
                            watches.get_mut(&id).unwrap().1.extend(events);
                        }
                    }
                }
                let is_done = is_ending
                    && cut.is_none()
                    && behind.is_empty()
                    && *feed.revision.borrow() == shard.revision;
                for (id, (query, got)) in &watches {
                    if let Some(revision) = feed.caught_up_to(*id).or(is_done.then_some(shard.revision)) {
                        let mut due = shard.page(query, usize::MAX).events;
                        due.retain(|event| revision_of(event) <= revision);
                        assert_eq!(ids(got), ids(&due), "seed {seed}, watch {id}");
                    }
                }
                if is_done || is_ending && watches.is_empty() {
                    break;
                }
            }
        }
    }
}
