//! The cluster version, which determines what this store may write during and after a rolling upgrade.
//!
//! A node stops at a log entry that it cannot decode. So the features of a new release are used only after the cluster
//! has switched to its version ([`quorate_proto::Feature`]). The controller's leader decides when, because it sees
//! which stores are connected and which versions they support.
//!
//! The switch is an entry in shard 0's log. Stores with a replica of shard 0 find it there, and the others learn of it
//! when they register. A store also infers the switch when it applies an entry of the new version, or receives a
//! snapshot with data of that version.
//!
//! A store makes the switch durable before it uses the new version. Otherwise it could forget the switch at a restart,
//! and admit stores that cannot read what it has written.

use bytes::{Buf, Bytes};
use quorate_proto::{CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN};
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
    /// The version that was in force when the store was opened.
    at_open: u16,
    /// The newest version that the controller itself has told this worker. An entry or a snapshot proves only a lower bound.
    of_controller: u16,
    /// Set by the first worker at each tick, and copied by the others.
    pub(crate) phase: Phase,
}

/// What a store expects of a cluster version that is lower than the newest it supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    /// The store is new. It begins with the first version, and is about to learn the cluster's.
    #[default]
    Learning,
    /// The version rises once all stores support a newer one.
    Automatic,
    /// The version stays until an operator finishes the upgrade.
    Held,
}

impl ClusterVersion {
    /// Loads the stored version.
    pub(crate) fn load(view: &dyn View) -> Result<Self, StoreError> {
        let in_force = match view.get(ROW)? {
            Some(value) => decode(value)?,
            None => CLUSTER_VERSION_MIN,
        };
        check_known(in_force)?;
        Ok(Self {
            in_force,
            announced: in_force,
            at_open: in_force,
            of_controller: CLUSTER_VERSION_MIN,
            phase: match in_force {
                CLUSTER_VERSION_MIN => Phase::Learning,
                _ => Phase::Automatic,
            },
        })
    }

    pub(crate) fn in_force(&self) -> u16 {
        self.in_force
    }

    /// Whether the store was opened with a later version than the first, or has put one of the controller's in force.
    pub(crate) fn is_known(&self) -> bool {
        self.at_open > CLUSTER_VERSION_MIN
            || (CLUSTER_VERSION_MIN + 1..=self.in_force).contains(&self.of_controller)
    }

    /// Whether the newest version is not in force, for this reason.
    pub(crate) fn is_behind(&self, phase: Phase) -> bool {
        self.phase == phase && self.in_force < CLUSTER_VERSION_MAX
    }

    /// Notes a version that the controller has announced. Returns true if it is newer than any known. The caller must
    /// then make its record durable, and call `record_is_durable`.
    pub(crate) fn switched(&mut self, version: u16) -> Result<bool, StoreError> {
        check_known(version)?;
        self.of_controller = self.of_controller.max(version);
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
