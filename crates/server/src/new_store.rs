//! Turns an empty directory into a store: by bootstrapping a cluster with others, by joining one, or as a single-store
//! cluster.
//!
//! A *founder* is one of a cluster's first stores. An *incarnation* is a random number that tells this directory from any
//! earlier one with the same store id. The *numbering* of the databases depends on whether `redis_mode` is `single`.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::ServerError;
use quorate_client::plain::{Client, ClientError, resolved_first};
use quorate_client::resp::Reply;
use quorate_controller::Controller;
use quorate_proto::{Admission, CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, decode_admission};
use quorate_resolver::SLOW;
use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};
use quorate_store::{Bootstrap, Store};
use quorate_text::phrases::TLS_ONLY;
use quorate_tls::{PeerTls, TlsError};
use quorate_transport::await_dialer;

use crate::address_book;
use crate::cluster_version::{self, inquire};
use crate::config::{self, FirstShards, ServerConfig};
use crate::data_dir::{self, DataDir, DataDirError};
use crate::held_store::HeldStore;
use crate::remembered::{Inherited, Remembered};
use crate::run::{Opened, RunError, open, random_u128};

/// How long a new store keeps asking for an id. The cluster may be starting, too.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one node may take to answer a join request.
const JOIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
/// Pause between two rounds of requests.
const JOIN_PAUSE: Duration = Duration::from_millis(500);

/// How a cluster begins. Founders that were formatted first have decided that, perhaps with other settings.
#[derive(Clone, Copy)]
pub(crate) struct Founding {
    shards: FirstShards,
    version: u16,
}

impl Founding {
    /// What the first founder decides.
    pub(crate) fn of(config: &ServerConfig) -> Self {
        Self {
            shards: config.first_shards(),
            version: CLUSTER_VERSION_MAX,
        }
    }
}

/// Checks that these settings can make a store of an empty directory.
pub(crate) fn check(config: &ServerConfig) -> Result<(), RunError> {
    if !config.join.is_empty() {
        return Ok(());
    }
    let (first, store) = first_member(config, config.first_shards())?;
    if config.bootstrap.is_none() && !config.new_cluster && data_dir::is_empty(&config.data).unwrap_or(false)
    {
        // The directory may only look empty because its disk is not mounted. A marker file next to it tells.
        HeldStore::next_to(&config.data).refuse_if_held_before()?;
    }
    check_first_roles(&first, store, config)
}

/// Formats an empty directory, after [`check`] and [`ask_peers`]. Writes the initial state to the engine and then to
/// the log, makes both durable, and writes the identity last (P4). Until then the node sends nothing but questions
/// about its id.
pub(crate) fn format(
    dir: &DataDir,
    config: &ServerConfig,
    founding: Founding,
    tls: Option<&PeerTls>,
) -> Result<Opened, RunError> {
    let incarnation = Incarnation(random_u128()?);
    if !config.join.is_empty() {
        return join(dir, config, dir.joining_incarnation(incarnation)?, tls);
    }
    let (first, store) = first_member(config, founding.shards)?;
    if config.bootstrap.is_none() {
        tracing::info!("no --bootstrap and no --join: this store begins a cluster of its own");
    }
    let identity = Identity {
        cluster: first.cluster,
        store,
        incarnation,
    };
    // Nodes must agree on which database number is the sharded one (the numbering), so a new store adopts that of its
    // first peer. A store that is a majority by itself serves keys before it meets a peer, so it takes the default,
    // that of `redis_mode = proxy`.
    let needs_peers = first.stores.len() > 1 && first.replicas > 1;
    let numbering = if needs_peers {
        Inherited::Pending
    } else {
        Inherited::Proxy
    };
    format_as(dir, config, identity, Some(&first), numbering, founding.version)
}

/// The initial state of the cluster that this store bootstraps, alone or with others, and the store's id.
fn first_member(config: &ServerConfig, shards: FirstShards) -> Result<(Bootstrap, StoreId), RunError> {
    match (&config.bootstrap, config.store_id) {
        (Some(bootstrap), Some(store)) => Ok((first_state(bootstrap, shards), store)),
        (None, None) => {
            let first = Bootstrap {
                cluster: ClusterId(random_u128()?),
                stores: vec![StoreId(1)],
                shards: config.shards as u16,
                replicas: config.replicas as u8,
                is_merged: shards == FirstShards::Merged,
            };
            Ok((first, StoreId(1)))
        }
        // P7: a flag alone does not give a store its id.
        (None, Some(_)) | (Some(_), None) => {
            let path = config.data.clone();
            Err(DataDirError::NoBootstrap { path }.into())
        }
    }
}

/// Checks that an initial member has the roles for the shards that it starts with. A single node starts with all
/// shards.
fn check_first_roles(first: &Bootstrap, own: StoreId, config: &ServerConfig) -> Result<(), RunError> {
    let roles = config.roles;
    let holds_controller = first.members()[0].iter().any(|(_, store)| *store == own);
    let reason = if holds_controller && !roles.controller {
        "the first node alone, and the first three of --bootstrap, hold the controller's shard and need that role"
    } else if first.stores.len() > 1 && !roles.store {
        "every member of --bootstrap holds shards with data at first; begin with one node, which may have the \
         controller role alone, and let the others --join"
    } else {
        return Ok(());
    };
    let dir = config.data.clone();
    Err(RunError::FirstRoles { dir, roles, reason })
}

/// Formats the directory for this store. `first` is the cluster's initial state, if the store is an initial member.
fn format_as(
    dir: &DataDir,
    config: &ServerConfig,
    identity: Identity,
    first: Option<&Bootstrap>,
    numbering: Inherited,
    version: u16,
) -> Result<Opened, RunError> {
    dir.begin_format()?;
    // An explicit `redis_mode` is not remembered: it applies only as long as it is given.
    let numbering = if config.is_given("redis_mode") {
        Inherited::Proxy
    } else {
        numbering
    };
    Remembered::new(config, numbering, first.is_some() && !config.is_given("shards")).write(&config.data)?;
    // The initial entries go into a single log. The store is reopened below with the configured number of workers.
    let mut opened = open(dir, identity, config, 1)?;
    let engine_failed = |source| RunError::Engine {
        dir: dir.engine(),
        source,
    };
    match first {
        Some(first) => first
            .write(&mut opened.engine, identity.store, &mut Controller::default())
            .map_err(engine_failed)?,
        None => Store::format(&mut opened.engine)?,
    }
    cluster_version::record(config, &mut opened.engine, version)?;
    if let Some(first) = first {
        let (log, _) = &mut opened.logs[0];
        log.write(&first.log_batch(identity.store))?;
        log.sync()?;
    }
    dir.end_format(&identity)?;
    drop(opened);
    tracing::info!(store = identity.store.0, cluster = %identity.cluster, "store formatted");
    open(dir, identity, config, config.workers)
}

/// The initial state of a cluster, which is the same on all initial members.
pub(crate) fn first_state(bootstrap: &config::Bootstrap, shards: FirstShards) -> Bootstrap {
    let members = bootstrap.members.iter();
    Bootstrap {
        cluster: bootstrap.cluster_id(shards),
        stores: members.map(|member| StoreId(member.store)).collect(),
        shards: bootstrap.shards as u16,
        replicas: bootstrap.replicas as u8,
        is_merged: shards == FirstShards::Merged,
    }
}

/// Asks the cluster for an id, and formats the directory for that store.
fn join(
    dir: &DataDir,
    config: &ServerConfig,
    incarnation: Incarnation,
    tls: Option<&PeerTls>,
) -> Result<Opened, RunError> {
    let began = Instant::now();
    let nodes: Vec<String> = config.join.iter().map(ToString::to_string).collect();
    let mut reasons = Vec::new();
    while began.elapsed() < JOIN_TIMEOUT {
        reasons.clear();
        // A slow lookup goes on in the background, and a later round uses its answer.
        for node in resolved_first(&nodes, SLOW) {
            let node = match node {
                Ok(node) => node,
                Err(error) => {
                    tracing::info!(reason = %error, "not joined yet");
                    reasons.push(error.to_string());
                    continue;
                }
            };
            match ask_to_join(node, config, incarnation) {
                Ok((admission, numbering)) => {
                    let peers = admission.stores.iter().map(|store| {
                        let address = String::from_utf8_lossy(&store.peer).into_owned();
                        (store.store, address)
                    });
                    let (peers, cluster, store) = (peers.collect(), admission.cluster, admission.store);
                    let answers = inquire(&peers, (cluster, store), tls);
                    let version = cluster_version::of_peers(cluster, &answers).map_err(|older| {
                        let reason =
                            format!("{older}. Then start this node again, or drain and remove store {store}");
                        RunError::Join {
                            dir: config.data.clone(),
                            reason,
                        }
                    })?;
                    dir.save_peers(&peers)?;
                    let identity = Identity {
                        cluster,
                        store,
                        incarnation,
                    };
                    return format_as(
                        dir,
                        config,
                        identity,
                        None,
                        numbering,
                        version.unwrap_or(CLUSTER_VERSION_MIN),
                    );
                }
                Err(NotJoined::LockedOut(reason)) => {
                    let reason = format!(
                        "{node}: {reason} (a locked cluster wants its certificates or secret, and a --join-token from `quorate ctl token` that has not expired)"
                    );
                    return Err(RunError::Join {
                        dir: config.data.clone(),
                        reason,
                    });
                }
                Err(NotJoined::TooOld(reason)) => {
                    let dir = config.data.clone();
                    return Err(RunError::Join { dir, reason });
                }
                Err(NotJoined::NotYet(reason)) => {
                    tracing::info!(%node, reason, "not joined yet");
                    reasons.push(format!("{node}: {reason}"));
                }
            }
        }
        thread::sleep(JOIN_PAUSE);
    }
    Err(RunError::Join {
        dir: config.data.clone(),
        reason: reasons.join("; "),
    })
}

/// Asks one node once. Repeating the request does no harm, because an incarnation gets only one id.
fn ask_to_join(
    node: &str,
    config: &ServerConfig,
    incarnation: Incarnation,
) -> Result<(Admission, Inherited), NotJoined> {
    let mut client = Client::open(&config.security.joining.at(node), JOIN_ATTEMPT_TIMEOUT)?;
    // Asked first, because the cluster would go on expecting a store that it has admitted.
    if let Some(reason) = cluster_version::too_old(&mut client)? {
        return Err(NotJoined::TooOld(reason));
    }
    let mut words = vec![
        "QUORATE".to_owned(),
        "JOIN".to_owned(),
        incarnation.to_string(),
        config.advertise_listen.to_string(),
        config.advertise_peer.to_string(),
        config.advertise_http.to_string(),
        config.roles.to_string(),
    ];
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let labels = config.labels.iter();
    words.extend(labels.map(|(name, value)| format!("{}={}", text(name), text(value))));
    let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
    let admission = match client.command(&words)? {
        Reply::Bulk(bytes) => {
            decode_admission(&bytes.into()).map_err(|error| NotJoined::NotYet(error.to_string()))
        }
        Reply::Error(text) => Err(ServerError::new(text).into()),
        other => Err(NotJoined::NotYet(format!("unexpected reply: {other:?}"))),
    }?;
    match client.command(&[b"QUORATE", b"MODE"])? {
        Reply::Bulk(mode) if mode == b"single" => Ok((admission, Inherited::Single)),
        Reply::Error(text) => Err(ServerError::new(text).into()),
        _ => Ok((admission, Inherited::Proxy)),
    }
}

/// Why a node has not admitted this one.
enum NotJoined {
    /// The login or TLS has failed, so asking again would not help.
    LockedOut(String),
    TooOld(String),
    NotYet(String),
}

fn locks_out(refusal: &ServerError) -> bool {
    matches!(refusal.code(), "NOAUTH" | "NOPERM" | "WRONGPASS") || refusal.to_string().contains(TLS_ONLY)
}

impl From<ServerError> for NotJoined {
    fn from(refusal: ServerError) -> Self {
        if locks_out(&refusal) {
            Self::LockedOut(refusal.to_string())
        } else {
            Self::NotYet(refusal.to_string())
        }
    }
}

impl From<ClientError> for NotJoined {
    fn from(error: ClientError) -> Self {
        use io::ErrorKind::{ConnectionReset, UnexpectedEof};
        let (ClientError::Connect { source, .. } | ClientError::Broken { source, .. }) = &error;
        let refusal = source.get_ref().and_then(|cause| cause.downcast_ref());
        if TlsError::of(source).is_some() || refusal.is_some_and(locks_out) {
            Self::LockedOut(error.to_string())
        } else if error.may_have_run() && matches!(source.kind(), UnexpectedEof | ConnectionReset) {
            // `--bootstrap` takes peer addresses, so `--join` is easily given one, which hangs up on clients.
            Self::NotYet(format!(
                "{error} (--join takes a node's address for clients, not that for peers)"
            ))
        } else {
            Self::NotYet(error.to_string())
        }
    }
}

/// Fails if a node is about to found a cluster by itself, while the stores of a running one are dialing its address. It is
/// then the founder of that cluster, restarted with its first settings and without its data, and would answer their clients
/// from an empty store.
pub(crate) fn await_former_peers(config: &ServerConfig) -> Result<(), RunError> {
    let is_alone = (config.bootstrap.as_ref()).is_none_or(|bootstrap| bootstrap.members.len() == 1);
    if !is_alone || !config.join.is_empty() || config.new_cluster {
        return Ok(());
    }
    match await_dialer(config.peer).map_err(RunError::bind("peers", config.peer))? {
        None => Ok(()),
        Some(dialer) => Err(RunError::Expected {
            dir: config.data.clone(),
            addr: config.peer,
            dialer: dialer.ip(),
        }),
    }
}

/// Fails if a listed peer already knows the store that is about to be formatted, because that store has then lost its
/// data (P7). If an unreachable one knows the store, it refuses the connection later.
pub(crate) fn ask_peers(config: &ServerConfig, tls: Option<&PeerTls>) -> Result<Founding, RunError> {
    let mut founding = Founding::of(config);
    let (Some(bootstrap), Some(own)) = (&config.bootstrap, config.store_id) else {
        return Ok(founding);
    };
    let ask = |shards| {
        inquire(
            &address_book::given(config),
            (bootstrap.cluster_id(shards), own),
            tls,
        )
    };
    let mut answers = ask(founding.shards);
    let are_of = |shards| {
        answers
            .iter()
            .any(|answer| answer.said.cluster == bootstrap.cluster_id(shards))
    };
    if !are_of(founding.shards) && are_of(founding.shards.other()) {
        founding.shards = founding.shards.other();
        answers = ask(founding.shards);
    }
    let version = cluster_version::of_peers(bootstrap.cluster_id(founding.shards), &answers)
        .map_err(RunError::older_peer(config))?;
    for answer in answers {
        if let Some(reason) = answer.said.refusal {
            return Err(RunError::Bootstrap {
                dir: config.data.clone(),
                peer: answer.peer,
                addr: answer.address,
                reason,
            });
        }
    }
    founding.version = version.unwrap_or(founding.version);
    Ok(founding)
}
