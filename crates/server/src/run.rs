//! Starts a node: opens or formats its directory, then runs its *workers* (event loops, each with some of the shards and a
//! Raft log of its own) until the node is to stop.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::ScopedJoinHandle;

use quorate_allocator::Purger;
use quorate_controller::Controller;
use quorate_proto::CLUSTER_VERSION_MIN;
use quorate_storage::disk::RealDisk;
use quorate_storage::engine::{EngineError, LsmEngine, LsmOptions};
use quorate_storage::log::{LogError, LogOptions, LogSet, OpenError, OpenLog};
use quorate_storage::{Identity, StoreId};
use quorate_store::{Store, StoreError, worker_of};
use quorate_tls::PeerTls;

use crate::address_book::AddressBook;
use crate::certificates::Certificates;
use crate::cluster_version::{self, OlderPeer, PREVIOUS_RELEASE};
use crate::config::{ConfigError, ServerConfig};
use crate::data_dir::{DataDir, DataDirError};
use crate::held_store::HeldStore;
use crate::new_store::Founding;
use crate::remembered::{Inherited, Remembered};
use crate::{clock, data_dir, descriptors, exposure, memory, new_store, platform, start};

/// Why a node did not start, or stopped by itself, in one line for the operator.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A setting does not fit what the data directory holds.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The Raft log cannot be used.
    #[error("{dir}: {source}")]
    Log {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: OpenError,
    },
    /// The Raft log could not be written: nothing more is acknowledged (P2).
    #[error("{0}; the node stops, because nothing more can be acknowledged safely")]
    LogWrite(#[from] LogError),
    /// The state engine failed.
    #[error("{dir}: {source}")]
    Engine {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: EngineError,
    },
    /// The node's shards cannot go on.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state engine is empty although the store was formatted.
    #[error(
        "{dir}: the state engine is empty although the store was formatted; a first member is rebuilt from its log and \
         from the other nodes with the first --bootstrap given again, another store has to join anew with an empty directory"
    )]
    EngineLost {
        /// The directory.
        dir: PathBuf,
    },
    /// An address cannot be bound.
    #[error("cannot listen on {addr} ({what}): {source}")]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// What the address is for: peers, clients, HTTP or gRPC.
        what: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A peer knows the store that was to be formatted (P7).
    #[error("{dir}: --bootstrap refused, nothing was written: store {peer} at {addr} says: {reason}")]
    Bootstrap {
        /// The directory.
        dir: PathBuf,
        /// The peer.
        peer: StoreId,
        /// Its address.
        addr: String,
        /// Its reason.
        reason: String,
    },
    /// A peer is too old for this release (G4).
    #[error("{dir}: nothing was written: {source}")]
    OlderPeer {
        /// The directory.
        dir: PathBuf,
        /// The peer, and what to do.
        source: OlderPeer,
    },
    /// The upgrade is to be held, but the store's release could not run again.
    #[error(
        "{dir}: its cluster version is below {CLUSTER_VERSION_MIN}, so this upgrade has no way back and cannot be held: either \
first finish an upgrade to {PREVIOUS_RELEASE}, or stop all nodes and start them without hold_upgrades"
    )]
    NoWayBack {
        /// The directory.
        dir: PathBuf,
    },
    /// A running cluster expects one of its stores at the address of a node that was about to found a cluster.
    #[error(
        "{dir}: empty, but a node at {dialer} expects a store of its cluster at {addr}; nothing was written. Is the disk \
         mounted? --join joins that cluster as a new store, and --new-cluster begins another one"
    )]
    Expected {
        /// The directory.
        dir: PathBuf,
        /// This node's peer address.
        addr: SocketAddr,
        /// The host that has dialed it.
        dialer: std::net::IpAddr,
    },
    /// The first nodes of a new cluster need roles that this one does not have.
    #[error("{dir}: nothing was written: --roles is {roles}, but {reason}")]
    FirstRoles {
        /// The directory.
        dir: PathBuf,
        /// The roles that were given.
        roles: quorate_proto::Roles,
        /// What is wrong with them.
        reason: &'static str,
    },
    /// No node of the cluster gave a new store an id.
    #[error("{dir}: not joined: {reason}")]
    Join {
        /// The directory.
        dir: PathBuf,
        /// Each node that was asked, with its last answer.
        reason: String,
    },
    /// A peer refuses this store's identity (P7).
    #[error("refused by a peer: {0}")]
    Refused(String),
    /// The users cannot be read, so the node cannot know whom to serve.
    #[error("the cluster's users cannot be read: they are damaged, or a newer version has written them")]
    Users,
    /// A system call failed that the node cannot do without.
    #[error("{what}: {source}")]
    Os {
        /// What the node tried to do.
        what: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl RunError {
    pub(crate) fn os(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Os { what, source }
    }

    pub(crate) fn older_peer(config: &ServerConfig) -> impl FnOnce(OlderPeer) -> Self {
        move |source| Self::OlderPeer {
            dir: config.data.clone(),
            source,
        }
    }

    pub(crate) fn bind(what: &'static str, addr: SocketAddr) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Bind { addr, what, source }
    }
}

/// Runs a node until `shutdown` is set. Then transfers its leaderships and returns.
///
/// # Errors
///
/// If the node cannot start, or must stop by itself. What it acknowledged before is safe.
pub fn run(config: ServerConfig, shutdown: Arc<AtomicBool>) -> Result<(), RunError> {
    run_and_notify(config, shutdown, || ())
}

/// Like [`run`], but calls `started` when it begins to watch `shutdown`. Opening, recovering and joining come before
/// that, and may take a minute or more. Until then the process may be killed at any moment: it has acknowledged nothing
/// yet.
///
/// # Errors
///
/// As [`run`].
pub fn run_and_notify(
    mut config: ServerConfig,
    shutdown: Arc<AtomicBool>,
    started: impl FnOnce(),
) -> Result<(), RunError> {
    let certificates = Certificates::load(&config.security.files)
        .map_err(|error| ConfigError::Unusable(error.to_string()))?;
    platform::disable_huge_pages();
    let _purger =
        Purger::start(memory::shortage_check()).map_err(RunError::os("starting the purge thread"))?;
    descriptors::raise();
    config.settings.connections_max =
        descriptors::clients_max(config.connections_max, log_segments_max(&config));
    // The directory is opened last, so that a refusal leaves nothing behind, not even its lock.
    let expected = check_directory(&config)?;
    for warning in ignored(&config, expected.is_some())? {
        tracing::warn!("{warning}");
    }
    exposure::check(&config, begins_open(&config, expected.is_some()))?;
    let tls = certificates.get().peers.clone();
    let mut founding = Founding::of(&config);
    match expected {
        Some(own) => cluster_version::check_before_opening(&config, own, tls.as_ref())?,
        None => {
            founding = new_store::ask_peers(&config, tls.as_ref())?;
            new_store::await_former_peers(&config)?;
        }
    }
    let dir = DataDir::open(&config.data)?;
    let locked_us = clock::mono_us();
    let found = dir.identity()?;
    // Another process has changed the directory between the checks and the lock.
    if found != expected {
        return Err(DataDirError::InUse { path: config.data }.into());
    }
    if let Some(found) = &found {
        dir.upgrade(found)?;
    }
    memory::huge_blocks(config.low_space_bytes)
        .install(&config.data)
        .map_err(RunError::os("opening the data directory"))?;
    let account = memory::account(&config.data);
    let mut knows_users = found.is_some();
    let opened = match found {
        Some(identity) => {
            let mut opened = open(&dir, identity, &config, config.workers)?;
            for note in opened.logs.iter().flat_map(|(_, recovered)| &recovered.notes) {
                tracing::warn!(note = note.as_str(), "raft log recovered");
            }
            if Store::is_unformatted(&opened.engine)? {
                restore_engine(&mut opened, &dir, &config, tls.as_ref())?;
                knows_users = false;
            }
            opened
        }
        None => new_store::format(&dir, &config, founding, tls.as_ref())?,
    };
    if let Some(warning) = crate::file_system::warning(&dir.engine()) {
        tracing::warn!("{warning}");
    }
    HeldStore::next_to(&config.data).remember(&opened.identity);
    let book = AddressBook::open(dir, opened.identity.store, &config)?;
    if !book.peers().is_empty() {
        config.check_advertised()?;
    }
    let remembered = Remembered::resume(&mut config, locked_us)?;
    let node = start::Node {
        config,
        account,
        certificates,
        shutdown,
        book,
        locked_us,
        knows_users,
        awaits_numbering: remembered.numbering == Inherited::Pending,
    };
    node.run(opened, started)
}

/// The most segments that the log can have. Each needs a descriptor (`docs/reference/node.md`, "How large the log
/// becomes").
pub(crate) fn log_segments_max(config: &ServerConfig) -> u64 {
    let kept = config.log_retention_bytes;
    (2 * (kept + kept / 4 + (64 << 20)) / config.log_segment_bytes + 6) * config.workers as u64
}

pub(crate) struct Opened {
    pub(crate) identity: Identity,
    pub(crate) engine: LsmEngine,
    /// The log of each worker.
    pub(crate) logs: Vec<OpenLog<RealDisk>>,
}

/// Validates the configuration without writing, binding or contacting anything: the certificates, and whether the data
/// directory matches the settings. Can be used while the node runs. Returns warnings.
///
/// # Errors
///
/// Why the node would not start.
pub fn check(config: &ServerConfig) -> Result<Vec<String>, RunError> {
    config
        .security
        .files
        .load()
        .map_err(|error| ConfigError::Unusable(error.to_string()))?;
    let found = check_directory(config)?;
    if let Some(own) = found
        && data_dir::peers_in(&config.data)?
            .keys()
            .any(|store| *store != own.store)
    {
        config.check_advertised()?;
    }
    let is_open = begins_open(config, found.is_some());
    exposure::check(config, is_open)?;
    let mut warnings = exposure::warnings(config, is_open, None);
    warnings.extend(ignored(config, found.is_some())?);
    if Remembered::read(&config.data)?.numbering == Inherited::Single && !config.is_given("redis_mode") {
        warnings.push("redis_mode will be single, as this node has learned from its cluster".to_owned());
    }
    Ok(warnings)
}

/// Whether the settings alone show that the default user has no password: a new store founds a cluster, or joins one, without
/// any. An existing store keeps its users in its data.
fn begins_open(config: &ServerConfig, has_store: bool) -> bool {
    let security = &config.security;
    !has_store && security.password.is_none() && security.joining.credentials.login.is_none()
}

fn ignored(config: &ServerConfig, has_store: bool) -> Result<Vec<String>, RunError> {
    let has_peers = has_store && !data_dir::peers_in(&config.data)?.is_empty();
    Ok(config.ignored(has_store, has_peers))
}

/// Checks that the directory fits the settings. Returns the store that it holds.
fn check_directory(config: &ServerConfig) -> Result<Option<Identity>, RunError> {
    let found = data_dir::identity_in(&config.data)?;
    match &found {
        Some(found) => check_identity(found, config)?,
        None => new_store::check(config)?,
    }
    Ok(found)
}

fn check_identity(found: &Identity, config: &ServerConfig) -> Result<(), RunError> {
    let wrong_store = |expected| DataDirError::WrongStore {
        path: config.data.join("STORE"),
        found_store: found.store,
        found_cluster: found.cluster,
        expected,
    };
    if let Some(store) = config.store_id
        && store != found.store
    {
        return Err(wrong_store(format!("store {store}")).into());
    }
    if let Some(bootstrap) = &config.bootstrap
        && bootstrap.first_shards_of(found.cluster).is_none()
    {
        let expected = format!(
            "cluster {} (from --bootstrap, --bootstrap-token, --shards and --replicas)",
            bootstrap.cluster_id(config.first_shards())
        );
        return Err(wrong_store(expected).into());
    }
    Ok(())
}

/// Opens the workers' logs and the engine, all in parallel unless a lost log must be replaced first.
pub(crate) fn open(
    dir: &DataDir,
    identity: Identity,
    config: &ServerConfig,
    workers: usize,
) -> Result<Opened, RunError> {
    if workers > 1 {
        dir.upgrade_for_workers(&identity)?;
    }
    let log_failed = |source| RunError::Log {
        dir: dir.log(),
        source,
    };
    let disk = RealDisk::open(dir.log()).map_err(RunError::os("opening the Raft log's directory"))?;
    let options = LogOptions {
        segment_bytes: config.log_segment_bytes,
        ..LogOptions::default()
    };
    let set = LogSet::find(disk, identity, options).map_err(log_failed)?;
    let open_logs = || set.open_for(workers, |shard| worker_of(shard, workers), open_each);
    let lost = set.lost().map_err(log_failed)?;
    // A directory that is being formatted has no identity yet, and nothing to lose.
    let (engine, logs) = if lost.contains(&true) && dir.identity()?.is_some() {
        let engine = open_engine(dir, config)?;
        let records = Store::records_for_lost_logs(&engine)?;
        set.replace_lost(records, |shard| worker_of(shard, set.count()))
            .map_err(log_failed)?;
        (Ok(engine), open_logs())
    } else {
        std::thread::scope(|scope| {
            let logs = log_thread().spawn_scoped(scope, open_logs);
            logs.map(|logs| (open_engine(dir, config), joined(logs)))
        })
        .map_err(RunError::os("starting the log thread"))?
    };
    Ok(Opened {
        identity,
        logs: logs.map_err(log_failed)?,
        engine: engine?,
    })
}

fn log_thread() -> std::thread::Builder {
    std::thread::Builder::new().name("log".into())
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn open_each(set: &LogSet<RealDisk>) -> Result<Vec<OpenLog<RealDisk>>, OpenError> {
    std::thread::scope(|scope| {
        let begin = |worker| (worker, log_thread().spawn_scoped(scope, move || set.open(worker)));
        let others: Vec<_> = (1..set.count()).map(begin).collect();
        // A log whose thread could not be started is opened here instead.
        let others = others
            .into_iter()
            .map(|(worker, thread)| thread.map_or_else(|_| set.open(worker), joined));
        std::iter::once(set.open(0)).chain(others).collect()
    })
}

fn open_engine(dir: &DataDir, config: &ServerConfig) -> Result<LsmEngine, RunError> {
    let options = LsmOptions {
        tidy: quorate_allocator::tidy,
        do_writes_wait: false,
        threads: config.engine_threads,
        open_files: descriptors::tables_max(config.connections_max),
        ..memory::for_engine(memory::usable_bytes(), config.cache_bytes)
    };
    LsmEngine::open_with(dir.engine(), options).map_err(|source| RunError::Engine {
        dir: dir.engine(),
        source,
    })
}

/// Rewrites the cluster's initial state for a formatted store that has lost its engine. Later changes are replayed from the
/// log, or come from the peers if the log does not reach back far enough (P3).
fn restore_engine(
    opened: &mut Opened,
    dir: &DataDir,
    config: &ServerConfig,
    tls: Option<&PeerTls>,
) -> Result<(), RunError> {
    let first = config.bootstrap.as_ref().and_then(|bootstrap| {
        let shards = bootstrap.first_shards_of(opened.identity.cluster)?;
        Some(new_store::first_state(bootstrap, shards))
    });
    let Some(first) = first else {
        return Err(RunError::EngineLost { dir: dir.engine() });
    };
    let version = cluster_version::ask_peers(config, opened.identity, tls)?.unwrap_or(CLUSTER_VERSION_MIN);
    let logs: Vec<_> = opened.logs.iter().map(|(_, recovered)| recovered).collect();
    let store = opened.identity.store;
    first.restore(&mut opened.engine, store, &mut Controller::default(), &logs)?;
    cluster_version::record(config, &mut opened.engine, version)?;
    tracing::warn!(dir = %dir.engine().display(), "state engine lost: rebuilt from the log and from the peers");
    Ok(())
}

pub(crate) fn random_u128() -> Result<u128, RunError> {
    let mut bytes = [0; 16];
    platform::fill_random(&mut bytes).map_err(RunError::os("getrandom"))?;
    Ok(u128::from_le_bytes(bytes))
}
