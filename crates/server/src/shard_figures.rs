//! The size and the progress of each search index, and the state of each of etcd's key spaces, for the metrics, the verdict
//! on health and the status page.
//!
//! A node counts the shards that it leads, so the figures of all nodes add up to the cluster's. Each worker (one of the node's
//! event loops) hands a snapshot of the engine to one thread, which reads the sums that the shards keep. That wakes no shard, and
//! a scrape finds the last result. Without indexes and key spaces the thread reads one row, and only after something was written.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::inner::State;
use quorate_model_redis::Space;
use quorate_proto::KeySpace;
use quorate_raft::Role;
use quorate_request::Span;
use quorate_storage::engine::{BatchSeq, EngineError, Snapshot};
use quorate_store::plugin::ShardData;
use quorate_store::{ReplicaStatus, Store};
use serde::{Deserialize, Serialize};

/// The least time between two readings of a worker's shards.
const EVERY_US: u64 = 2_000_000;
/// The most snapshots that wait for the thread. A worker that finds no room tries again later.
const WAITING_MAX: usize = 4;
/// A longer name is cut off.
const NAME_BYTES_MAX: usize = 200;

/// The figures of each index, by its name with `\xNN` for other bytes than printable ASCII.
pub type Indexes = BTreeMap<String, IndexFigures>;

/// The part of an index that some shards hold.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct IndexFigures {
    /// The documents in it.
    pub documents: u64,
    /// The documents that could not be indexed.
    pub failures: u64,
    /// About the size of its rows, before compression.
    pub bytes: u64,
    /// How many hash slots these shards have.
    pub slots: u64,
    /// How many of those slots have all their documents in the index.
    pub filled_slots: u64,
}

/// Adds up the figures of different shards.
pub(crate) fn sum<'a>(parts: impl IntoIterator<Item = &'a Indexes>) -> Indexes {
    let mut all = Indexes::new();
    for (name, part) in parts.into_iter().flatten() {
        all.entry(name.clone()).or_default().add(*part);
    }
    all
}

impl IndexFigures {
    fn add(&mut self, other: Self) {
        self.documents = self.documents.saturating_add(other.documents);
        self.failures = self.failures.saturating_add(other.failures);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.slots = self.slots.saturating_add(other.slots);
        self.filled_slots = self.filled_slots.saturating_add(other.filled_slots);
    }
}

/// Where the rows of the shards are that a worker leads, and their spans.
type Led = Vec<(Space, Span)>;

/// What the shards of one worker hold.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    pub(crate) indexes: Indexes,
    pub(crate) key_spaces: BTreeMap<Name, State>,
}

/// The node's figures, and the thread that reads them.
#[derive(Debug, Default)]
pub(crate) struct FigureReader {
    by_worker: Arc<Mutex<BTreeMap<usize, Figures>>>,
    /// `None` if the thread could not be started.
    thread: OnceLock<Option<SyncSender<(usize, Snapshot, Led)>>>,
}

impl FigureReader {
    /// The indexes in the shards that this node leads.
    pub(crate) fn indexes(&self) -> Indexes {
        sum(self.by_worker.lock().values().map(|figures| &figures.indexes))
    }

    /// The key spaces that this node leads.
    pub(crate) fn key_spaces(&self) -> BTreeMap<Name, State> {
        let by_worker = self.by_worker.lock();
        by_worker
            .values()
            .flat_map(|figures| figures.key_spaces.clone())
            .collect()
    }

    #[cfg(test)]
    pub(crate) fn set(&self, figures: Figures) {
        self.by_worker.lock().insert(0, figures);
    }

    /// Has a worker's shards read. Returns false if the thread is busy.
    fn submit(&self, worker: usize, snapshot: Snapshot, shards: Led) -> bool {
        let sender = self.thread.get_or_init(|| self.start()).as_ref();
        sender.is_some_and(|sender| sender.try_send((worker, snapshot, shards)).is_ok())
    }

    fn start(&self) -> Option<SyncSender<(usize, Snapshot, Led)>> {
        let (sender, receiver) = mpsc::sync_channel(WAITING_MAX);
        let by_worker = Arc::clone(&self.by_worker);
        let run = move || {
            for (worker, snapshot, shards) in receiver {
                match read(&snapshot, &shards) {
                    Ok(figures) => drop(by_worker.lock().insert(worker, figures)),
                    Err(error) => {
                        tracing::warn!(%error, "cannot read the sizes of search indexes and key spaces")
                    }
                }
            }
        };
        let thread = std::thread::Builder::new()
            .name("shard-figures".into())
            .spawn(run);
        thread.ok().map(|_| sender)
    }
}

fn read(snapshot: &Snapshot, shards: &Led) -> Result<Figures, EngineError> {
    let mut key_spaces = BTreeMap::new();
    for (space, span) in shards.iter().filter(|(_, span)| !span.has_hash_slots()) {
        let state = quorate_etcd_shard::stored_state(&**snapshot, ShardData { space: *space, span })?;
        key_spaces.extend(Name::at(span.start_key()).zip(state));
    }
    Ok(Figures {
        indexes: read_indexes(snapshot, shards)?,
        key_spaces,
    })
}

fn read_indexes(snapshot: &Snapshot, shards: &Led) -> Result<Indexes, EngineError> {
    let mut all = Indexes::new();
    for (space, span) in shards.iter().filter(|(_, span)| span.has_hash_slots()) {
        let slots = &span.slots();
        for index in quorate_model_search::statuses(&**snapshot, *space, slots)? {
            let name = &index.name[..index.name.len().min(NAME_BYTES_MAX)];
            all.entry(name.escape_ascii().to_string())
                .or_default()
                .add(IndexFigures {
                    documents: index.documents,
                    failures: index.failures,
                    bytes: index.bytes,
                    slots: slots.len() as u64,
                    filled_slots: slots.len().saturating_sub(index.unfilled_slots.into()) as u64,
                });
        }
        // An index exists only if all shards have it.
        if all.is_empty() {
            break;
        }
    }
    Ok(all)
}

/// Decides when a worker's shards are read again.
#[derive(Default)]
pub(crate) struct FigureWatch {
    next_us: u64,
    /// The engine's last write, and the shards, at the last reading.
    read: Option<(BatchSeq, Led)>,
}

impl FigureWatch {
    pub(crate) fn poll(
        &mut self,
        reader: &FigureReader,
        store: &Store,
        replicas: &[ReplicaStatus],
        now_us: u64,
    ) {
        if now_us < self.next_us {
            return;
        }
        let led = replicas
            .iter()
            .filter(|row| row.role == Role::Leader)
            .filter(|row| row.span.has_hash_slots() || row.span.key_space() == Some(KeySpace::Etcd));
        let led = led.filter_map(|row| store.descriptor(row.shard));
        let now = (
            store.engine().last_batch(),
            Led::from_iter(led.map(|of| (of.space, of.span.clone()))),
        );
        if self.read.as_ref() == Some(&now)
            || reader.submit(store.worker().number, store.engine().snapshot(), now.1.clone())
        {
            (self.read, self.next_us) = (Some(now), now_us + EVERY_US);
        }
    }
}
