//! Decides in which *cluster version* a store starts. That number says which formats and messages all nodes may use; it is
//! raised once all of them run a release that supports it.
//!
//! This release needs at least [`CLUSTER_VERSION_MIN`], the newest version of the previous release. A store of an older
//! release is raised to that version when it opens, which is safe without the other stores: the transport refuses peers
//! that have an older version in force, and each side needs a majority. But a rolling upgrade would then stall halfway. So
//! the node asks its peers first, and does not start beside one that has an older version in force (G4).
//!
//! A new store takes the version of its peers, and a new cluster begins with the newest.
//!
//! Codes such as G4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{io, thread};

use quorate_client::plain::{Client, ClientError};
use quorate_client::resp::Reply;
use quorate_proto::CLUSTER_VERSION_MIN;
use quorate_resolver::Lookup;
use quorate_storage::engine::{Engine, LsmEngine};
use quorate_storage::{ClusterId, Identity, StoreId};
use quorate_store::Store;
use quorate_tls::PeerTls;
use quorate_transport::{Inquiry, inquire_with};

use crate::config::ServerConfig;
use crate::remembered::Remembered;
use crate::run::RunError;
use crate::{address_book, data_dir};

/// The release whose newest cluster version is [`CLUSTER_VERSION_MIN`].
pub(crate) const PREVIOUS_RELEASE: &str = "0.1.5";
/// How long a peer may take to answer.
const INQUIRY_TIMEOUT: Duration = Duration::from_millis(1500);

/// The id under which an existing store asks. An inquiry under its own id would look like that of a store whose directory was
/// wiped, and the peers would warn of that.
const STRANGER: StoreId = StoreId(u64::MAX);

/// What a peer has said about a store that is about to start.
pub(crate) struct PeerAnswer {
    pub(crate) peer: StoreId,
    pub(crate) address: String,
    pub(crate) said: Inquiry,
}

/// Asks the other stores about store `own` of `cluster`, all at once. Those that give no answer are left out, or no cluster
/// could ever start.
pub(crate) fn inquire(
    peers: &BTreeMap<StoreId, String>,
    (cluster, own): (ClusterId, StoreId),
    tls: Option<&PeerTls>,
) -> Vec<PeerAnswer> {
    let others = peers.iter().filter(|(peer, _)| **peer != own);
    let asked = Vec::from_iter(others.map(|(&peer, address)| {
        let (name, tls) = (address.clone(), tls.cloned());
        let answer = thread::spawn(move || {
            let addresses = Lookup::begin(&name).wait(INQUIRY_TIMEOUT)?;
            inquire_with(tls.as_ref(), &addresses, cluster, own, peer, INQUIRY_TIMEOUT)
        });
        (peer, address.clone(), answer)
    }));
    let answers = asked.into_iter().filter_map(|(peer, address, answer)| {
        let said = (answer
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the inquiry panicked"))))
        .inspect_err(|error| tracing::info!(%peer, %address, %error, "cannot ask peer; starting anyway"))
        .ok()?;
        Some(PeerAnswer { peer, address, said })
    });
    answers.collect()
}

/// A peer has a cluster version in force in which this release does not serve.
#[derive(Debug, thiserror::Error)]
#[error(
    "store {peer} at {address} has cluster version {version}, and this release needs {CLUSTER_VERSION_MIN} or later: either \
     stop all nodes before you start them with this release, or first finish an upgrade to {PREVIOUS_RELEASE}, with all members up \
     and, if it is held, by `quorate ctl finish-upgrade`"
)]
pub struct OlderPeer {
    peer: StoreId,
    address: String,
    version: u16,
}

/// Says so if the node behind `client` is too old for this release. `None` also if it does not tell.
///
/// # Errors
/// If the connection fails.
pub fn too_old(client: &mut Client) -> Result<Option<String>, ClientError> {
    Ok(match client.command(&[b"INFO", b"server"])? {
        Reply::Bulk(info) => too_old_by(&String::from_utf8_lossy(&info)),
        _ => None,
    })
}

fn too_old_by(info: &str) -> Option<String> {
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let release = field("quorate_version:")?;
    let version = field("quorate_cluster_version:").and_then(|version| version.parse().ok());
    (version < Some(CLUSTER_VERSION_MIN)).then(|| {
        format!(
            "the cluster runs release {release} in a cluster version below {CLUSTER_VERSION_MIN}, so use that release's own \
             executable until an upgrade to {PREVIOUS_RELEASE} is finished (docs/upgrading.md)"
        )
    })
}

/// The newest version that a store of `cluster` has in force. `None` if none has answered.
pub(crate) fn of_peers(cluster: ClusterId, answers: &[PeerAnswer]) -> Result<Option<u16>, OlderPeer> {
    let members = || answers.iter().filter(|answer| answer.said.cluster == cluster);
    match members().find(|answer| answer.said.version < CLUSTER_VERSION_MIN) {
        Some(older) => Err(OlderPeer {
            peer: older.peer,
            address: older.address.clone(),
            version: older.said.version,
        }),
        None => Ok(members().map(|answer| answer.said.version).max()),
    }
}

/// Like [`of_peers`], after asking the peers of an existing store.
pub(crate) fn ask_peers(
    config: &ServerConfig,
    own: Identity,
    tls: Option<&PeerTls>,
) -> Result<Option<u16>, RunError> {
    let mut peers = data_dir::peers_in(&config.data)?;
    peers.extend(address_book::given(config));
    peers.remove(&own.store);
    of_peers(own.cluster, &inquire(&peers, (own.cluster, STRANGER), tls))
        .map_err(RunError::older_peer(config))
}

/// Fails if an existing store may be of an older release, and must not be raised yet. Writes nothing.
pub(crate) fn check_before_opening(
    config: &ServerConfig,
    own: Identity,
    tls: Option<&PeerTls>,
) -> Result<(), RunError> {
    if Remembered::read(&config.data)?.cluster_version_min >= CLUSTER_VERSION_MIN {
        return Ok(());
    }
    ask_peers(config, own, tls)?;
    // The version is in the engine, and opening that of the first release would convert it.
    if config.hold_upgrades && data_dir::has_first_format(&config.data, &own) {
        return Err(RunError::NoWayBack {
            dir: config.data.clone(),
        });
    }
    Ok(())
}

/// Makes `version` durable as the one with which the store opens.
pub(crate) fn record(config: &ServerConfig, engine: &mut LsmEngine, version: u16) -> Result<(), RunError> {
    Store::record_version(engine, version)
        .and_then(|()| engine.durability().make_durable().map(drop))
        .map_err(|source| RunError::Engine {
            dir: data_dir::engine_in(&config.data),
            source,
        })
}

/// Raises a store of an older release to [`CLUSTER_VERSION_MIN`], after which that release refuses it. This is the last step
/// before the node sends anything. Fails instead if the operator expects a way back.
pub(crate) fn raise(
    config: &ServerConfig,
    engine: &mut LsmEngine,
    expects_way_back: bool,
) -> Result<(), RunError> {
    let version = Store::recorded_version(engine)?;
    if version < CLUSTER_VERSION_MIN {
        if expects_way_back {
            return Err(RunError::NoWayBack {
                dir: config.data.clone(),
            });
        }
        record(config, engine, CLUSTER_VERSION_MIN)?;
        tracing::info!(from = version, to = CLUSTER_VERSION_MIN, "cluster version raised");
    }
    let remembered = Remembered {
        cluster_version_min: CLUSTER_VERSION_MIN,
        ..Remembered::read(&config.data)?
    };
    // A node must start on a full disk. It then asks its peers again at its next start.
    if let Err(error) = remembered.write(&config.data) {
        tracing::warn!(%error, "cannot remember the cluster version");
    }
    Ok(())
}
