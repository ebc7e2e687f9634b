//! The source of `export --follow`, which keeps a Redis (the *target*) up to date with a cluster. The feed yields
//! *moments*: snapshots of the cluster in which no transaction is torn.
//!
//! A thread runs the ordinary archiver, which copies the shards' logs into a private archive. The caller's thread replays
//! the archive's *pieces* (stored objects) into a local copy of the cluster, the [`Mirror`]. The archive is the only
//! durable state. A moment depends only on the pieces, so after a crash the mirror is rebuilt up to the very moment that
//! the target holds.
//!
//! `tracking` makes the cluster forget an export, and finds those that have stopped.

mod tracking;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate_client::{Client, Options};
use quorate_storage::ClusterId;
use quorate_storage::engine::{EngineError, LsmEngine, LsmOptions};
use tokio::runtime::Runtime;

use crate::consumer::Consumer;
use crate::follow::{self, Archiver, Cluster};
use crate::replay::{Fault, Mirror, Moment};
use crate::{Archive, Writer, WriterOptions};

/// The folders of a feed's directory.
const ARCHIVE: &str = "archive";
const ENGINE: &str = "mirror";
/// How long [`Feed::poll`] waits for a piece.
const WAIT: Duration = Duration::from_millis(200);
/// How often an archiver that pauses between two rounds looks for a request to stop.
const STOP_POLL: Duration = Duration::from_millis(20);

/// Why a feed has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster cannot be read.
    #[error(transparent)]
    Cluster(#[from] follow::Error),
    /// The cluster has the right id, but may have another history than the moment that the target holds.
    #[error("the cluster does not know this export: it was detached, or the cluster was rebuilt")]
    Untracked,
    /// The private archive cannot be read or written.
    #[error(transparent)]
    Archive(#[from] crate::Error),
    /// Its pieces cannot be replayed.
    #[error(transparent)]
    Replay(#[from] Fault),
    /// The mirror's engine cannot be opened.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A folder cannot be removed, or a thread cannot be started.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A connection to the cluster that is to be followed.
pub struct Upstream {
    client: Client,
    runtime: Runtime,
    cluster: ClusterId,
}

/// The result of [`Feed::poll`].
pub enum Event {
    /// The next state.
    Moment(Box<Moment>),
    /// A piece was read, and has given no state yet.
    Busy,
    /// The archiver has written nothing new.
    Idle,
    /// The logs have a gap. The next moment does not continue the earlier ones, which must be dropped now.
    Gap,
    /// The feed has ended, as requested.
    Stopped {
        /// The time of the moment that has all writes from before the request.
        time_ms: u64,
    },
}

/// The consistent states of a cluster, in their order. It must stay on the thread that has started it.
pub struct Feed {
    id: u64,
    directory: PathBuf,
    archive: Archive,
    cluster: ClusterId,
    runtime: Runtime,
    consumer: Arc<Consumer>,
    /// `None` once the archiver has stopped.
    archiver: Option<JoinHandle<Result<(), Error>>>,
    mirror: Option<Mirror>,
    resume_ms: Option<u64>,
    /// The times of the moments that the target's servers held at the start.
    held_ms: Vec<u64>,
    /// The piece that was read last.
    piece: u64,
    /// The first piece of the checkpoint that the last mirror began with. After a gap, only a later one is of use.
    checkpoint: u64,
}

impl Upstream {
    /// Connects to any of these nodes, and gives up after `patience`.
    pub fn connect(nodes: Vec<String>, options: Options, patience: Duration) -> Result<Self, Error> {
        let runtime = runtime()?;
        let connected = async {
            let client = Client::connect_with(nodes, options).await;
            let client = client.map_err(|error| follow::Error::Unavailable(error.to_string()))?;
            follow::cluster_id(&client).await.map(|cluster| (client, cluster))
        };
        let late = |_| follow::Error::Unavailable(format!("no answer within {} s", patience.as_secs()));
        let connected = runtime.block_on(async { tokio::time::timeout(patience, connected).await });
        let (client, cluster) = connected.map_err(late)??;
        Ok(Self {
            client,
            runtime,
            cluster,
        })
    }

    /// The cluster's id.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Starts a feed, which ends soon after `stop` is set. The caller must have the directory to itself. The first moment
    /// is the earliest of `held_ms` if the directory still has it, and otherwise the newest. No later one of them is skipped.
    pub fn feed(
        self,
        directory: &Path,
        name: String,
        held_ms: Vec<u64>,
        stop: Arc<AtomicBool>,
    ) -> Result<Feed, Error> {
        let resume_ms = held_ms.iter().copied().min();
        if resume_ms.is_none() || !directory.join(ARCHIVE).exists() {
            self.runtime
                .block_on(forget_former_feed(&self.client, directory, &name))?;
            Feed::remove_files(directory)?;
        }
        let (archive, cluster) = (Archive::directory(&directory.join(ARCHIVE)), self.cluster);
        let options = WriterOptions {
            takeover_after: Duration::ZERO,
            ..WriterOptions::default()
        };
        let mut writer = self.runtime.block_on(archive.writer(cluster, options))?;
        let resume_ms = resume_ms.filter(|time_ms| *time_ms <= writer.time_ms());
        let id = writer.link.archive_id;
        let consumer = Arc::new(Consumer::new(name, resume_ms.unwrap_or(0)));
        consumer.announce(writer.next() - 1, writer.time_ms());
        writer.consumer = Some(consumer.clone());
        let shared = consumer.clone();
        let archiver = thread::Builder::new()
            .name("archiver".to_owned())
            .spawn(move || {
                let result = self
                    .runtime
                    .block_on(run_archiver(&self.client, writer, &shared, &stop));
                self.runtime.shutdown_background();
                shared.thread.unpark();
                result
            })?;
        Ok(Feed {
            id,
            directory: directory.to_owned(),
            archive,
            cluster,
            runtime: runtime()?,
            consumer,
            archiver: Some(archiver),
            mirror: None,
            resume_ms,
            held_ms,
            piece: 0,
            checkpoint: 0,
        })
    }
}

impl Feed {
    /// Removes what a feed has left in its directory.
    pub fn remove_files(directory: &Path) -> io::Result<()> {
        remove_folder(&directory.join(ARCHIVE))?;
        remove_folder(&directory.join(ENGINE))
    }

    /// The number by which the cluster knows the export.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Records the time of the moment that the target holds.
    pub fn acknowledge(&self, time_ms: u64) {
        self.consumer.applied_ms.store(time_ms, SeqCst);
    }

    /// Does the next step. If there is none, it waits a little.
    pub fn poll(&mut self) -> Result<Event, Error> {
        if let Some(archiver) = self.archiver.take_if(|archiver| archiver.is_finished()) {
            archiver
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        if self.mirror.is_none() {
            self.begin_mirror()?;
        }
        if let Some(mirror) = &mut self.mirror {
            match mirror.next_moment(self.consumer.newest_ms.load(SeqCst)) {
                Ok(Some(moment)) => return Ok(Event::Moment(Box::new(moment))),
                Ok(None) => {}
                Err(Fault::Break { .. }) => {
                    self.mirror = None;
                    self.consumer.read_offset.store(u64::MAX, SeqCst);
                    return Ok(Event::Gap);
                }
                Err(fault) => return Err(fault.into()),
            }
            if self.piece < self.consumer.newest_piece.load(SeqCst) {
                self.piece += 1;
                let stored = self
                    .runtime
                    .block_on(self.archive.piece(self.cluster, self.piece))?;
                self.consumer.read_offset.store(stored.link.offset, SeqCst);
                mirror.push(&stored.piece)?;
                return Ok(Event::Busy);
            }
        }
        if self.archiver.is_none() {
            return Ok(Event::Stopped {
                time_ms: self.consumer.newest_ms.load(SeqCst),
            });
        }
        thread::park_timeout(WAIT);
        Ok(Event::Idle)
    }

    /// Begins a mirror, if the archive has a checkpoint for it.
    fn begin_mirror(&mut self) -> Result<(), Error> {
        let catalog = self.runtime.block_on(self.archive.catalog())?;
        let resumed = self.resume_ms.take().and_then(|time_ms| {
            let checkpoint = catalog
                .checkpoints
                .iter()
                .rfind(|checkpoint| checkpoint.from_ms <= time_ms)?;
            Some((checkpoint, time_ms))
        });
        let newest = catalog
            .checkpoints
            .last()
            .filter(|newest| newest.first > self.checkpoint && newest.whole >= self.piece);
        let newest = newest.map(|newest| (newest, catalog.time_ms.max(newest.from_ms)));
        let Some((checkpoint, first_ms)) = resumed.or(newest) else {
            return Ok(());
        };
        let folder = self.directory.join(ENGINE);
        remove_folder(&folder)?;
        // The mirror has all data, and the directory around it may be open to everybody.
        fs::DirBuilder::new().mode(0o700).create(&folder)?;
        // A mirror is mostly written, so it does with much less memory than a node.
        let options = LsmOptions {
            cache_bytes: 32 << 20,
            memtable_bytes: 4 << 20,
            recent_bytes: 10 << 20,
            ..LsmOptions::default()
        };
        let engine = Box::new(LsmEngine::open_with(folder, options)?);
        let mirror = Mirror::new(*checkpoint, first_ms, engine, &self.directory)?;
        self.mirror
            .insert(mirror)
            .require_moments(std::mem::take(&mut self.held_ms));
        (self.checkpoint, self.piece) = (checkpoint.first, checkpoint.first - 1);
        Ok(())
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.consumer.is_gone.store(true, SeqCst);
    }
}

/// Makes the cluster forget the feed whose files are in `directory`, if it has fed the target with this name. The standby at
/// another address is not replaced by the new feed, so the cluster goes on warning of it.
async fn forget_former_feed(client: &Client, directory: &Path, name: &str) -> Result<(), Error> {
    let catalog = Archive::directory(&directory.join(ARCHIVE)).catalog().await;
    let Some(newest) = catalog.ok().and_then(|catalog| catalog.newest) else {
        return Ok(());
    };
    let (cluster, id) = (Cluster::new(client), newest.link.archive_id);
    if cluster
        .tracked()
        .await?
        .iter()
        .any(|known| known.id == id && known.destination == name)
    {
        cluster.forget_id(id).await?;
    }
    Ok(())
}

async fn run_archiver(
    client: &Client,
    mut writer: Writer,
    consumer: &Consumer,
    stop: &AtomicBool,
) -> Result<(), Error> {
    let (cluster, archive_id) = (Cluster::new(client), writer.link.archive_id);
    let mut archiver = Archiver::start(cluster.clone(), &mut writer).await?;
    while may_read(&cluster, archive_id, consumer).await?
        && let should_stop = stop.load(SeqCst)
        && let Some(pause) = archiver.cycle(should_stop).await?
    {
        // Applications wait while they are switched over to the target, so a request to stop ends the pause.
        let begun = Instant::now();
        while let Some(left) = pause.checked_sub(begun.elapsed())
            && stop.load(SeqCst) == should_stop
        {
            tokio::time::sleep(left.min(STOP_POLL)).await;
        }
    }
    Ok(())
}

/// Waits until the cluster is known to be the one that the target was copied from. Returns false if the consumer is gone.
///
/// A cluster that is rebuilt with its old token has its old id, and its logs may reach the archived indexes in the same
/// terms. Only its controller tells it apart: that has had no report of this archive.
async fn may_read(cluster: &Cluster, archive_id: u64, consumer: &Consumer) -> Result<bool, Error> {
    let mut has_warned = false;
    while !consumer.is_gone.load(SeqCst) {
        match cluster.tracked().await {
            Ok(listed) => {
                let is_tracked = listed.iter().any(|known| known.id == archive_id);
                let has_namesake = listed.iter().any(|known| known.destination == consumer.name);
                let is_displaced = !is_tracked && has_namesake && !consumer.has_reported_copy.load(SeqCst);
                consumer.is_displaced.store(is_displaced, SeqCst);
                if !is_tracked && consumer.must_be_tracked() {
                    return Err(Error::Untracked);
                }
                return Ok(true);
            }
            Err(follow::Error::Unavailable(error)) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%error, "the export falls behind until the cluster answers");
                }
                tokio::time::sleep(WAIT).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(false)
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
