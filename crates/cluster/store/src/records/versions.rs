//! The cluster version, which determines what this store may write during and after a rolling upgrade.
//!
//! A node stops at a log entry that it cannot decode. So the features of a new release are used only after the cluster
//! has switched to its version ([`quorate_proto::Feature`]). The controller's leader decides when, because it sees
//! which stores are connected and which versions they support.
//!
//! The switch is an entry in shard 0's log. Stores with a replica of shard 0 find it there, and the others learn of it
//! when they register. A store also infers the switch when it applies an entry of the new version.
//!
//! A new store begins with the version of its cluster, and one of an older release with the oldest that this build serves
//! in. The controller's leader then logs that version, if its state has a lower one.
//!
//! A store makes the switch durable before it uses the new version. Otherwise it could forget the switch at a restart,
//! and admit stores that cannot read what it has written.

use bytes::{Buf, Bytes};
use quorate_proto::{CLUSTER_VERSION_FIRST, CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN};
use quorate_storage::engine::{EngineError, View};

use super::descriptor::damaged;
use crate::error::StoreError;

const ROW: &[u8] = b"v";
const FORMAT: u8 = 1;
/// A change to the engine: a key and its value, or `None` to delete it.
type Record = (Bytes, Option<Bytes>);

/// The cluster's version, as far as this store knows it.
#[derive(Debug)]
pub(crate) struct ClusterVersion {
    /// The version whose features this store may use.
    in_force: u16,
    /// The newest version that the controller has announced. It is in force here once a record of it is durable.
    announced: u16,
    /// Whether some store holds upgrades. Set by the first worker at each tick, and copied by the others.
    pub(crate) is_held: bool,
    /// Whether the controller has told of a version in which this release serves, since the store was opened.
    pub(crate) is_confirmed: bool,
    /// Whether the driver holds upgrades for the time being, whatever the options say.
    pub(crate) is_held_by_driver: bool,
}

impl ClusterVersion {
    /// Loads the stored version.
    pub(crate) fn load(view: &dyn View) -> Result<Self, StoreError> {
        let in_force = load(view)?.max(CLUSTER_VERSION_MIN);
        Ok(Self {
            in_force,
            announced: in_force,
            is_held: false,
            is_confirmed: false,
            is_held_by_driver: false,
        })
    }

    pub(crate) fn in_force(&self) -> u16 {
        self.in_force
    }

    /// Notes a version that the controller has announced. Returns true if it is newer than any known. The caller must
    /// then make its record durable, and call `record_is_durable`.
    pub(crate) fn switched(&mut self, version: u16) -> Result<bool, StoreError> {
        check_known(version)?;
        self.is_confirmed |= version >= CLUSTER_VERSION_MIN;
        let is_news = version > self.announced;
        self.announced = self.announced.max(version);
        Ok(is_news)
    }

    /// Puts an announced version in force, once its record is durable.
    pub(crate) fn record_is_durable(&mut self, version: u16) {
        self.in_force = self.in_force.max(version);
    }

    /// Puts a version in force because the store has seen data of that version. Returns true if this raised it.
    pub(crate) fn note(&mut self, version: u16) -> bool {
        let is_news = version > self.in_force;
        self.in_force = self.in_force.max(version);
        self.announced = self.announced.max(version);
        is_news
    }
}

pub(crate) fn load(view: &dyn View) -> Result<u16, StoreError> {
    let version = view.get(ROW)?.map_or(Ok(CLUSTER_VERSION_FIRST), decode)?;
    check_known(version)?;
    Ok(version)
}

fn check_known(version: u16) -> Result<(), StoreError> {
    if version > CLUSTER_VERSION_MAX {
        return Err(StoreError::ClusterVersion {
            version,
            newest: CLUSTER_VERSION_MAX,
        });
    }
    Ok(())
}

pub(crate) fn record(version: u16) -> Record {
    let mut value = vec![FORMAT];
    value.extend_from_slice(&version.to_le_bytes());
    (Bytes::from_static(ROW), Some(value.into()))
}

fn decode(mut value: Bytes) -> Result<u16, EngineError> {
    if value.len() != 3 || value.get_u8() != FORMAT {
        return Err(damaged("cluster's version"));
    }
    Ok(value.get_u16_le())
}
