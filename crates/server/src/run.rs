//! Starts a node: opens or formats its directory, then runs the reactor until the node is to stop.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_controller::Controller;
use quorate_storage::disk::RealDisk;
use quorate_storage::engine::{Engine, EngineError, LsmEngine, LsmOptions};
use quorate_storage::log::{LogError, LogOptions, OpenError, RaftLog, Recovered};
use quorate_storage::{Identity, StoreId};
use quorate_store::{Store, StoreError};
use quorate_transport::{PeerConfig, Peers};

use crate::address_book::AddressBook;
use crate::certificates::Certificates;
use crate::config::{ConfigError, ServerConfig};
use crate::data_dir::{DataDir, DataDirError};
use crate::engine_worker::EngineWorker;
use crate::held_store::HeldStore;
use crate::log_writer::LogWriter;
use crate::reactor::{FIRST_PEER_TOKEN, Parts, Reactor, WAKE};
use crate::script_workers::ScriptWorkers;
use crate::status::Shared;
use crate::users::hasher::Hasher;
use crate::view::ViewKeeper;
use crate::{clock, data_dir, descriptors, exposure, http, new_store};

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
    /// The state engine holds nothing although the store was formatted.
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
        /// What would listen there: peers, clients or HTTP.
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
        /// The answer of the last node that was asked.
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
}

/// Runs a node until `shutdown` is set. Then transfers its leaderships and returns.
///
/// # Errors
///
/// If the node cannot start, or must stop by itself. What it acknowledged before is safe.
pub fn run(config: ServerConfig, shutdown: Arc<AtomicBool>) -> Result<(), RunError> {
    run_and_tell(config, shutdown, || ())
}

/// [`run`], which calls `started` when it begins to watch `shutdown`. Before that it opens, recovers and joins, which
/// may take a minute or more. Until then the process may be killed at any moment: it has acknowledged nothing yet.
///
/// # Errors
///
/// As [`run`].
pub fn run_and_tell(
    mut config: ServerConfig,
    shutdown: Arc<AtomicBool>,
    started: impl FnOnce(),
) -> Result<(), RunError> {
    let certificates = Certificates::load(&config.security.files)
        .map_err(|error| ConfigError::Unusable(error.to_string()))?;
    descriptors::raise();
    config.settings.connections_max =
        descriptors::clients_max(config.connections_max, log_segments_max(&config));
    // The directory is opened last, so that a refusal leaves nothing behind, not even its lock.
    let expected = check_directory(&config)?;
    if expected.is_none() {
        new_store::ask_peers(&config, certificates.get().peers.as_ref())?;
    }
    let dir = DataDir::open(&config.data)?;
    let locked_us = clock::now().mono_us;
    let found = dir.identity()?;
    if found != expected {
        return Err(DataDirError::InUse { path: config.data }.into());
    }
    if let Some(found) = &found {
        dir.upgrade(found)?;
    }
    let opened = match found {
        Some(identity) => {
            let mut opened = open(&dir, identity, &config)?;
            restore_engine(&mut opened, &dir, &config)?;
            opened
        }
        None => new_store::format(&dir, &config)?,
    };
    let Opened {
        identity,
        engine,
        log,
        recovered,
    } = opened;
    for note in &recovered.notes {
        tracing::warn!(note = note.as_str(), "raft log recovered");
    }
    HeldStore::beside(&config.data).remember(&identity);
    let book = AddressBook::open(dir, identity.store, &config)?;
    if !book.peers().is_empty() {
        config.check_told()?;
    }

    let poll = mio::Poll::new().map_err(RunError::os("epoll"))?;
    let registry = || poll.registry().try_clone().map_err(RunError::os("epoll"));
    let waker = Arc::new(mio::Waker::new(poll.registry(), WAKE).map_err(RunError::os("eventfd"))?);
    let wake = {
        let waker = Arc::clone(&waker);
        move || drop(waker.wake())
    };
    let process = random_u64()?;
    let options = config.store_options(random_u64()?);
    let durability = engine.durability();
    let mut store = Store::open(
        identity,
        process,
        options,
        engine,
        recovered,
        Box::new(Controller::default()),
        clock::now(),
    )?;
    store.set_alone_since(locked_us);
    let view = ViewKeeper::new(&config, book.peers(), &store, random_u128()?);
    let mut addresses = book.peers().clone();
    addresses.insert(identity.store, config.advertise_peer.to_string());
    let peers = PeerConfig {
        identity,
        process,
        listen: config.peer,
        addresses,
        client_address: config.advertise_listen.to_string(),
        http_address: config.advertise_http.to_string(),
        frame_bytes_max: config.frame_bytes_max + (64 << 20),
        first_token: FIRST_PEER_TOKEN,
    };
    let peers = Peers::bind(peers, store.bindings()?, registry()?).map_err(|source| RunError::Bind {
        addr: config.peer,
        what: "peers",
        source,
    })?;
    let tls_listen = config
        .security
        .tls_listen
        .filter(|address| *address != config.listen);
    let listeners = [config.listen]
        .into_iter()
        .chain(tls_listen)
        .map(listen_for_clients)
        .collect::<Result<_, _>>()?;
    let shared = Shared::new();
    let (to_reactor, from_http) = std::sync::mpsc::channel();
    let node = http::Node::new(config.listen, config.request_timeout_ms).behind(http::Door {
        certificates: Arc::clone(&certificates),
        serves_plain: config.security.serves_plain(),
        open_metrics: config.open_metrics,
        to_reactor,
        waker,
    });
    let hasher = Hasher::spawn(identity.cluster.0, wake.clone())
        .map_err(RunError::os("starting the thread for passwords"))?;
    let http = http::spawn(config.http, Arc::clone(&shared), node).map_err(|source| RunError::Bind {
        addr: config.http,
        what: "HTTP",
        source,
    })?;
    let log = LogWriter::spawn(log, config.log_sync, wake.clone())
        .map_err(RunError::os("starting the log thread"))?;
    let scripts = ScriptWorkers::new(&config, wake.clone());
    let engine_worker =
        EngineWorker::spawn(durability, wake).map_err(RunError::os("starting the engine thread"))?;
    tracing::info!(
        store = identity.store.0,
        cluster = %identity.cluster,
        clients = %config.listen,
        peers = %config.peer,
        http = %http.addr(),
        "node started"
    );
    let parts = Parts {
        config,
        poll,
        listeners,
        from_http,
        certificates,
        hasher,
        store,
        peers,
        log,
        engine: engine_worker,
        scripts,
        shared,
        shutdown,
        view,
        book,
        is_new: found.is_none(),
    };
    let reactor = Reactor::new(parts)?;
    started();
    reactor.run()
}

fn listen_for_clients(addr: SocketAddr) -> Result<mio::net::TcpListener, RunError> {
    let listener = descriptors::listen(addr).map_err(|source| RunError::Bind {
        addr,
        what: "clients",
        source,
    })?;
    Ok(mio::net::TcpListener::from_std(listener))
}

/// The most segments that the log can have. Each needs a descriptor (`docs/operations.md`, "How large the log
/// becomes").
fn log_segments_max(config: &ServerConfig) -> u64 {
    let kept = config.log_retention_bytes;
    2 * (kept + kept / 4 + (64 << 20)) / config.log_segment_bytes + 6
}

pub(crate) struct Opened {
    pub(crate) identity: Identity,
    pub(crate) engine: LsmEngine,
    pub(crate) log: RaftLog<RealDisk>,
    pub(crate) recovered: Recovered,
}

/// Checks what can be checked of a start without writing, binding or asking anybody: certificates, and whether the data
/// directory fits the settings. It can be used while the node runs. Returns warnings.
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
        config.check_told()?;
    }
    // The users of a cluster that exists are in its data.
    let is_open = found.is_none() && config.join.is_empty() && config.security.password.is_none();
    Ok(exposure::warnings(config, is_open, None))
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
        && bootstrap.cluster_id() != found.cluster
    {
        let expected = format!(
            "cluster {} (from --bootstrap, --bootstrap-token, --shards and --replicas)",
            bootstrap.cluster_id()
        );
        return Err(wrong_store(expected).into());
    }
    Ok(())
}

/// Opens the log and the engine side by side.
pub(crate) fn open(dir: &DataDir, identity: Identity, config: &ServerConfig) -> Result<Opened, RunError> {
    std::thread::scope(|scope| {
        let log = std::thread::Builder::new()
            .name("log".into())
            .spawn_scoped(scope, || open_log(dir, identity, config))
            .map_err(RunError::os("starting the log thread"))?;
        let engine = open_engine(dir, config);
        let (log, recovered) = log
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(Opened {
            identity,
            engine: engine?,
            log,
            recovered,
        })
    })
}

fn open_log(
    dir: &DataDir,
    identity: Identity,
    config: &ServerConfig,
) -> Result<(RaftLog<RealDisk>, Recovered), RunError> {
    let disk = RealDisk::open(dir.log()).map_err(RunError::os("opening the Raft log's directory"))?;
    let options = LogOptions {
        segment_bytes: config.log_segment_bytes,
        ..LogOptions::default()
    };
    RaftLog::open(disk, identity, options).map_err(|source| RunError::Log {
        dir: dir.log(),
        source,
    })
}

fn open_engine(dir: &DataDir, config: &ServerConfig) -> Result<LsmEngine, RunError> {
    let cache_bytes = config.cache_bytes.min(crate::memory::usable_bytes() / 4);
    let options = LsmOptions {
        tidy: crate::allocator::tidy,
        ..LsmOptions::caching(cache_bytes)
    };
    LsmEngine::open_with(dir.engine(), options).map_err(|source| RunError::Engine {
        dir: dir.engine(),
        source,
    })
}

/// Gives a formatted store that has lost its engine the first state again. Later changes come from the log, or from the
/// peers if the log does not reach back so far (P3).
fn restore_engine(opened: &mut Opened, dir: &DataDir, config: &ServerConfig) -> Result<(), RunError> {
    if !Store::is_unformatted(&opened.engine)? {
        return Ok(());
    }
    let Some(bootstrap) = &config.bootstrap else {
        return Err(RunError::EngineLost { dir: dir.engine() });
    };
    let engine_failed = |source| RunError::Engine {
        dir: dir.engine(),
        source,
    };
    let first = new_store::first_state(opened.identity.cluster, bootstrap);
    first
        .write(
            &mut opened.engine,
            opened.identity.store,
            &mut Controller::default(),
        )
        .map_err(engine_failed)?;
    opened.engine.durability().make_durable().map_err(engine_failed)?;
    tracing::warn!(dir = %dir.engine().display(), "state engine lost: rebuilt from the log and from the peers");
    Ok(())
}

fn random_u64() -> Result<u64, RunError> {
    Ok(random_u128()? as u64)
}

pub(crate) fn random_u128() -> Result<u128, RunError> {
    let mut bytes = [0; 16];
    let mut filled = 0;
    while filled < bytes.len() {
        filled += rustix::rand::getrandom(&mut bytes[filled..], rustix::rand::GetRandomFlags::empty())
            .map_err(|error| RunError::Os {
                what: "getrandom",
                source: error.into(),
            })?;
    }
    Ok(u128::from_le_bytes(bytes))
}
