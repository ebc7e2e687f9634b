//! Publish/subscribe between stores (rules E).
//!
//! A message is out when its entry is applied. The leader sends it to every store, also to those of whose subscribers it has
//! not heard yet. Every replica keeps the newest messages, because it may be the next leader, and then cannot know which of
//! them the last one has sent.
//!
//! | file | duty |
//! | --- | --- |
//! | `listening` | sends probes and answers them, for the files below |
//! | `confirmations` | waits until all stores know of a subscription (E4) |
//! | `gaps` | notices lost messages (E5) |
//! | `key_feed` | reports changed keys (E6) |
//! | `key_sources` | notices lost reports (E7) |
//! | `sending` | reaches other stores and workers |

mod confirmations;
mod gaps;
mod key_feed;
mod key_sources;
mod listening;
mod sending;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_keyspace::KeyCounts;
use quorate_proto::{
    EntryMark, Feature, KeyEvents, KeyEventsSetting, PubSubMessage, Publication, Published, ShardProgress,
    Topic,
};
use quorate_raft::{Index, Term};
use quorate_storage::engine::{EngineError, View};
use quorate_storage::{ShardId, StoreId};

use self::key_feed::Report;
pub(crate) use self::listening::Here;
use self::listening::Listening;
use self::sending::{send, send_to_all, tell_workers};
use super::audience::Audience;
use crate::model::post::Post;
use crate::pending::waiters::Waiter;
use crate::records::descriptor::damaged;
use crate::time::Times;

/// How much a store keeps to send it again, and for how long. An election takes a second or two.
const TAIL_BYTES_MAX: usize = 4 << 20;
const TAIL_US: u64 = 10_000_000;

/// The engine's row with `notify-keyspace-events`.
const ROW: &[u8] = b"k";

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// Shared with the rounds that run.
    audience: Arc<Audience>,
    /// The subscribers among this worker's clients, if the store has other workers.
    own: Audience,
    setting: KeyEventsSetting,
    /// What the replicas here have applied, with the time. Oldest first.
    tail: VecDeque<(u64, Link)>,
    tail_bytes: usize,
    /// The last entry of each shard whose messages the driver has got.
    delivered: BTreeMap<ShardId, (Term, Index)>,
    pub(crate) listening: Listening,
}

/// What an entry has published, and the entry that did so before it.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(super) after: EntryMark,
    pub(super) published: Published,
}

impl Link {
    fn chained(self) -> PubSubMessage {
        let Self { after, published } = self;
        PubSubMessage::Chained { after, published }
    }

    fn send(self, post: &mut impl Post, to: StoreId) {
        if post.peer_knows(to, Feature::Probes) {
            send(post, to, self.chained());
        } else {
            send(post, to, PubSubMessage::Published(self.published));
        }
    }
}

/// What the entries of a batch publish. It goes out when the batch is written.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The messages of each entry, and whether its replica leads.
    pub(in crate::model) published: Vec<(Link, bool)>,
    /// The keys that leaders have changed, while any client tracks keys.
    pub(in crate::model) changed: Option<Box<Report>>,
    /// What the entries that were proposed here have found of keys.
    pub(in crate::model) led_counts: KeyCounts,
}

impl Outbox {
    /// Adds the keys that a command has changed; `None` stands for all.
    pub(crate) fn note_changed(&mut self, keys: Option<Vec<Bytes>>, writer: Option<&Waiter>) {
        self.changed.get_or_insert_default().add(keys, writer);
    }
}

fn bytes_of(link: &Link) -> usize {
    size_of::<Link>()
        + link
            .published
            .publications
            .iter()
            .map(Publication::bytes)
            .sum::<usize>()
}

impl PubSub {
    pub(crate) fn load(view: &impl View) -> Result<Self, EngineError> {
        let mut pubsub = Self::default();
        if let Some(row) = view.get(ROW)? {
            let Some((set_ms, &[low, high])) = row.split_first_chunk() else {
                return Err(damaged("key events"));
            };
            pubsub.setting = KeyEventsSetting {
                set_ms: u64::from_le_bytes(*set_ms),
                flags: u16::from_le_bytes([low, high]),
            };
        }
        Ok(pubsub)
    }

    pub(crate) fn audience(&self) -> &Arc<Audience> {
        &self.audience
    }

    pub(crate) fn key_events(&self) -> KeyEvents {
        KeyEvents(self.setting.flags)
    }

    /// A client of this node sets `notify-keyspace-events`.
    pub(crate) fn set_key_events(
        &mut self,
        post: &mut impl Post,
        times: Times,
        events: KeyEvents,
    ) -> Result<(), EngineError> {
        let set_ms = times.wall_ms.max(self.setting.set_ms.saturating_add(1));
        let setting = KeyEventsSetting {
            set_ms,
            flags: events.0,
        };
        tell_workers(post, &PubSubMessage::KeyEvents(setting));
        self.adopt(post, setting)
    }

    /// Keeps a setting that is newer, and passes it on: its sender may not reach every store.
    fn adopt(&mut self, post: &mut impl Post, setting: KeyEventsSetting) -> Result<(), EngineError> {
        if setting <= self.setting {
            return Ok(());
        }
        self.setting = setting;
        if !post.is_first() {
            return Ok(());
        }
        let row = [&setting.set_ms.to_le_bytes()[..], &setting.flags.to_le_bytes()].concat();
        post.keep(Bytes::from_static(ROW), row.into())?;
        send_to_all(post, &PubSubMessage::KeyEvents(setting));
        Ok(())
    }

    /// So many clients of this worker subscribe to a topic now.
    pub(crate) fn subscribed(&mut self, post: &mut impl Post, here: &Here<'_>, topic: Topic, now: u32) {
        let mut before = self.audience.count(post.id(), &topic);
        if post.has_company() {
            before = self.own.count(post.id(), &topic);
            self.own.set(post.id(), &topic, now);
            post.tell_subscribers(topic.clone(), before, now);
        }
        self.count_changed(post, topic, before, now);
        self.listening.count_topic(post, here, before, now);
    }

    /// Some worker of this store has another number of subscribers.
    pub(crate) fn count_changed(&mut self, post: &mut impl Post, topic: Topic, before: u32, now: u32) {
        let count = self.audience.count(post.id(), &topic) - before + now;
        Arc::make_mut(&mut self.audience).set(post.id(), &topic, count);
        if post.is_first() {
            send_to_all(post, &PubSubMessage::Subscribers { topic, count });
        }
    }

    pub(crate) fn message(
        &mut self,
        post: &mut impl Post,
        here: &Here<'_>,
        from: StoreId,
        message: PubSubMessage,
    ) -> Result<(), EngineError> {
        match message {
            PubSubMessage::Published(published) => {
                self.listening
                    .check_unchained(post, published.shard, (published.term, published.index));
                self.deliver(post, published);
            }
            PubSubMessage::Subscribers { topic, count } => {
                Arc::make_mut(&mut self.audience).set(from, &topic, count)
            }
            PubSubMessage::KeyEvents(setting) => self.adopt(post, setting)?,
            PubSubMessage::Chained { after, published } => self.take_link(post, Link { after, published }),
            PubSubMessage::Probe(probe) => self.listening.take_probe(post, here, from, probe),
            PubSubMessage::Echo(echo) => self.listening.take_echo(post, from, &echo),
            PubSubMessage::Handover(progress) => self.listening.take_progress(post, &progress),
            PubSubMessage::Changed {
                worker,
                number,
                entries,
            } => self
                .listening
                .take_changed(post, here, (from, worker), number, entries),
        }
        Ok(())
    }

    /// Tells a store what it may have missed. `leads` says whether this store leads a shard.
    pub(crate) fn peer_up(&mut self, post: &mut impl Post, store: StoreId, leads: impl Fn(ShardId) -> bool) {
        self.listening.peer_up(post, store);
        if post.is_first() {
            for (topic, count) in self.audience.of(post.id()) {
                send(post, store, PubSubMessage::Subscribers { topic, count });
            }
            if self.setting != KeyEventsSetting::default() {
                send(post, store, PubSubMessage::KeyEvents(self.setting));
            }
        }
        for link in self.late(leads) {
            link.send(post, store);
        }
    }

    pub(crate) fn peer_down(&mut self, post: &mut impl Post, store: StoreId) {
        self.listening.peer_down(post, store);
        for (topic, _) in self.audience.of(store) {
            Arc::make_mut(&mut self.audience).set(store, &topic, 0);
        }
    }

    /// A leader here hands its shard over.
    pub(crate) fn hand_over(&mut self, post: &mut impl Post, progress: ShardProgress) {
        if !self.audience.is_empty() {
            self.listening.announce(post, progress);
        }
    }

    /// E2: a replica here has become the leader.
    pub(crate) fn elected(&mut self, post: &mut impl Post, shard: ShardId) {
        for link in self.late(|of| of == shard) {
            self.spread(post, link);
        }
    }

    /// A replica here has applied an entry that publishes.
    pub(crate) fn applied(&mut self, post: &mut impl Post, now_us: u64, link: Link, leads: bool) {
        if leads {
            self.spread(post, link.clone());
        }
        self.tail_bytes += bytes_of(&link);
        self.tail.push_back((now_us, link));
        self.trim(now_us);
    }

    pub(crate) fn trim(&mut self, now_us: u64) {
        while let Some((at_us, oldest)) = self.tail.front()
            && (self.tail_bytes > TAIL_BYTES_MAX || at_us + TAIL_US < now_us)
        {
            self.tail_bytes -= bytes_of(oldest);
            self.tail.pop_front();
        }
    }

    /// The tail of some shards, to be sent again.
    fn late(&self, is_wanted: impl Fn(ShardId) -> bool) -> Vec<Link> {
        let kept = self
            .tail
            .iter()
            .filter(|(_, link)| is_wanted(link.published.shard));
        kept.map(|(_, link)| {
            let mut link = link.clone();
            link.published.is_late = true;
            link
        })
        .collect()
    }

    fn spread(&mut self, post: &mut impl Post, link: Link) {
        for to in post.peers() {
            link.clone().send(post, to);
        }
        if post.has_company() {
            tell_workers(post, &link.clone().chained());
        }
        self.take_link(post, link);
    }

    fn take_link(&mut self, post: &mut impl Post, Link { after, published }: Link) {
        self.listening
            .check_gap(post, published.shard, after, (published.term, published.index));
        self.deliver(post, published);
    }

    /// E3: the driver gets the messages of a shard in the order of its log, and none twice.
    fn deliver(&mut self, post: &mut impl Post, published: Published) {
        let last = self.delivered.entry(published.shard).or_default();
        if *last < (published.term, published.index) {
            *last = (published.term, published.index);
            self.listening.take_reads(post, &published.publications);
            post.deliver(published);
        }
    }
}
