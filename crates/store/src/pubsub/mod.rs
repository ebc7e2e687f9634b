//! Publish/subscribe between stores (rules E).
//!
//! A message is out when its entry is applied. The leader sends it to every store, also to those of whose subscribers it has
//! not heard yet. Every replica keeps the newest messages, because it may be the next leader, and then cannot know which of
//! them the last one has sent.

mod audience;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::{Feature, KeyEventsSetting, PeerMessage, PubSubMessage, Publication, Published, Topic};
use quorate_raft::{Index, Term};
use quorate_storage::engine::{Engine, EngineError, View};
use quorate_storage::{ShardId, StoreId};

pub use audience::Audience;

use crate::host::Host;
use crate::io::Times;
use crate::kv::KeyEvents;
use crate::replica::descriptor::damaged;
use crate::workers::notes::Note;

/// How much a store keeps to send it again, and for how long. An election takes a second or two.
const TAIL_BYTES_MAX: usize = 4 << 20;
const TAIL_US: u64 = 10_000_000;

/// The engine's row with `notify-keyspace-events`.
const ROW: &[u8] = b"k";

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// Shared with the rounds that run.
    pub(crate) audience: Arc<Audience>,
    /// The subscribers among this worker's clients, if the store has other workers.
    own: Audience,
    setting: KeyEventsSetting,
    /// What the replicas here have applied, with the time. Oldest first.
    tail: VecDeque<(u64, Published)>,
    tail_bytes: usize,
    /// The last entry of each shard whose messages the driver has got.
    delivered: BTreeMap<ShardId, (Term, Index)>,
}

fn bytes_of(published: &Published) -> usize {
    size_of::<Published>()
        + published
            .publications
            .iter()
            .map(Publication::bytes)
            .sum::<usize>()
}

fn send<E: Engine>(host: &mut Host<E>, to: StoreId, message: PubSubMessage) {
    if host.peers.version(to) >= Some(Feature::Queues.since()) {
        host.send((to, PeerMessage::PubSub(Box::new(message))));
    }
}

fn send_to_all<E: Engine>(host: &mut Host<E>, message: &PubSubMessage) {
    for to in host.peers.all_up().collect::<Vec<_>>() {
        send(host, to, message.clone());
    }
}

/// Passes a message to the other workers, as if another store had sent it.
fn tell_workers<E: Engine>(host: &mut Host<E>, message: &PubSubMessage) {
    if host.worker.has_company() {
        let (from, message) = (host.id(), PeerMessage::PubSub(Box::new(message.clone())));
        host.tell_workers(Note::Peer { from, message });
    }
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

    pub(crate) fn key_events(&self) -> KeyEvents {
        KeyEvents(self.setting.flags)
    }

    /// A client of this node sets `notify-keyspace-events`.
    pub(crate) fn set_key_events<E: Engine>(
        &mut self,
        host: &mut Host<E>,
        times: Times,
        events: KeyEvents,
    ) -> Result<(), EngineError> {
        let set_ms = times.wall_ms.max(self.setting.set_ms.saturating_add(1));
        let setting = KeyEventsSetting {
            set_ms,
            flags: events.0,
        };
        tell_workers(host, &PubSubMessage::KeyEvents(setting));
        self.adopt(host, setting)
    }

    /// Keeps a setting that is newer, and passes it on: its sender may not reach every store.
    fn adopt<E: Engine>(&mut self, host: &mut Host<E>, setting: KeyEventsSetting) -> Result<(), EngineError> {
        if setting <= self.setting {
            return Ok(());
        }
        self.setting = setting;
        if !host.worker.is_first() {
            return Ok(());
        }
        let row = [&setting.set_ms.to_le_bytes()[..], &setting.flags.to_le_bytes()].concat();
        let batch = host.write(vec![(Bytes::from_static(ROW), Some(row.into()))])?;
        // Nothing is to be dropped. But no log has the row, so the engine must be asked to make it durable.
        host.drop_data(batch, ShardId(0), Vec::new());
        send_to_all(host, &PubSubMessage::KeyEvents(setting));
        Ok(())
    }

    /// So many clients of this worker subscribe to a topic now.
    pub(crate) fn subscribed<E: Engine>(&mut self, host: &mut Host<E>, topic: Topic, now: u32) {
        let mut before = self.audience.count(host.id(), &topic);
        if host.worker.has_company() {
            before = self.own.count(host.id(), &topic);
            self.own.set(host.id(), &topic, now);
            host.tell_workers(Note::Subscribers {
                topic: topic.clone(),
                before,
                now,
            });
        }
        self.count_changed(host, topic, before, now);
    }

    /// Some worker of this store has another number of subscribers.
    pub(crate) fn count_changed<E: Engine>(
        &mut self,
        host: &mut Host<E>,
        topic: Topic,
        before: u32,
        now: u32,
    ) {
        let count = self.audience.count(host.id(), &topic) - before + now;
        Arc::make_mut(&mut self.audience).set(host.id(), &topic, count);
        if host.worker.is_first() {
            send_to_all(host, &PubSubMessage::Subscribers { topic, count });
        }
    }

    pub(crate) fn message<E: Engine>(
        &mut self,
        host: &mut Host<E>,
        from: StoreId,
        message: PubSubMessage,
    ) -> Result<(), EngineError> {
        match message {
            PubSubMessage::Published(published) => self.deliver(host, published),
            PubSubMessage::Subscribers { topic, count } => {
                Arc::make_mut(&mut self.audience).set(from, &topic, count)
            }
            PubSubMessage::KeyEvents(setting) => self.adopt(host, setting)?,
        }
        Ok(())
    }

    /// Tells a store what it may have missed. `leads` says whether this store leads a shard.
    pub(crate) fn peer_up<E: Engine>(
        &mut self,
        host: &mut Host<E>,
        store: StoreId,
        leads: impl Fn(ShardId) -> bool,
    ) {
        if host.worker.is_first() {
            for (topic, count) in self.audience.of(host.id()) {
                send(host, store, PubSubMessage::Subscribers { topic, count });
            }
            if self.setting != KeyEventsSetting::default() {
                send(host, store, PubSubMessage::KeyEvents(self.setting));
            }
        }
        for published in self.late(leads) {
            send(host, store, PubSubMessage::Published(published));
        }
    }

    pub(crate) fn peer_down(&mut self, store: StoreId) {
        for (topic, _) in self.audience.of(store) {
            Arc::make_mut(&mut self.audience).set(store, &topic, 0);
        }
    }

    /// E2: a replica here has become the leader.
    pub(crate) fn elected<E: Engine>(&mut self, host: &mut Host<E>, shard: ShardId) {
        for published in self.late(|of| of == shard) {
            self.spread(host, published);
        }
    }

    /// A replica here has applied an entry that publishes.
    pub(crate) fn applied<E: Engine>(
        &mut self,
        host: &mut Host<E>,
        now_us: u64,
        published: Published,
        leads: bool,
    ) {
        if leads {
            self.spread(host, published.clone());
        }
        self.tail_bytes += bytes_of(&published);
        self.tail.push_back((now_us, published));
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
    fn late(&self, is_wanted: impl Fn(ShardId) -> bool) -> Vec<Published> {
        let kept = self
            .tail
            .iter()
            .filter(|(_, published)| is_wanted(published.shard));
        kept.map(|(_, published)| Published {
            is_late: true,
            ..published.clone()
        })
        .collect()
    }

    fn spread<E: Engine>(&mut self, host: &mut Host<E>, published: Published) {
        let message = PubSubMessage::Published(published.clone());
        send_to_all(host, &message);
        tell_workers(host, &message);
        self.deliver(host, published);
    }

    /// E3: the driver gets the messages of a shard in the order of its log, and none twice.
    fn deliver<E: Engine>(&mut self, host: &mut Host<E>, published: Published) {
        let last = self.delivered.entry(published.shard).or_default();
        if *last < (published.term, published.index) {
            *last = (published.term, published.index);
            host.out.published.push(published);
        }
    }
}
