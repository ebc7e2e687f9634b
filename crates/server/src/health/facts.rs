//! The inputs of the verdict on a cluster's health (`ctl status`, `/v1/health`): the lists of stores and shards that the
//! controller and the asked node have, and each node's report on itself. A `Row` is one record of such a list.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resp::latency::ACCESSES;
use serde::{Deserialize, Serialize};

use super::rows::Row;
use super::saturation::Saturation;

/// The lists of the controller, and of the node that was asked.
#[derive(Clone, Default)]
pub struct Lists {
    /// `None` if the controller does not answer.
    pub controller: Option<ControllerLists>,
    /// The stores as the node knows them. Their `state` says whether it is connected to them.
    pub stores: Vec<Row>,
    /// The shards as the node knows them.
    pub shards: Vec<Row>,
    /// The wall clock of the asker. It counts only if no node reports its own.
    pub wall_ms: u64,
}

/// The controller's replies to subcommands of `QUORATE`.
#[derive(Clone, Default)]
pub struct ControllerLists {
    /// The reply to `QUORATE REGISTRY`.
    pub stores: Vec<Row>,
    /// The reply to `QUORATE MAP`.
    pub shards: Vec<Row>,
    /// The reply to `QUORATE MOVES`.
    pub moves: Vec<Row>,
    /// The reply to `QUORATE CONFIG`.
    pub config: Row,
    /// The reply to `QUORATE ARCHIVES`; empty in a cluster that is too old for it.
    pub archives: Vec<Row>,
    /// The reply to `QUORATE HOLDS`; empty in a cluster that is too old for it.
    pub holds: Vec<Row>,
}

/// The report of each store that was asked, or why there is none.
pub type Reports = BTreeMap<u64, Result<NodeReport, String>>;

/// What only a node itself knows. Nodes send it to each other as JSON, so fields may be added but not renamed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Its release.
    pub version: String,
    /// The version of the cluster as the node knows it, and the newest that it supports.  
    pub cluster_versions: Option<(u64, u64)>,
    /// Whether it supports a newer cluster version, which waits for an operator.
    pub is_upgrade_held: bool,
    /// Insecure settings, and those in which it differs from other nodes.
    pub warnings: Vec<String>,
    /// The stores to which it has no direct connection.
    pub unconnected: BTreeSet<u64>,
    /// The shards whose replica there is being rebuilt, and cannot vote.
    pub rebuilding: BTreeSet<u64>,
    /// Shards, each with the time for which a cross-shard transaction has held locks in it.
    pub held_ms: Vec<(u64, u64)>,
    /// Shards, each with the time for which it has had expired or deleted data to remove.
    pub sweep_backlog_ms: Vec<(u64, u64)>,
    /// The shards that have more work there than they finish.
    pub saturated: Vec<(u64, Saturation)>,
    /// Its wall clock.
    pub wall_ms: Option<u64>,
    /// The age of the archive that is furthest behind.
    pub archive_age_s: Option<u64>,
    /// Whether that archive has had a time to restore.
    pub is_archive_restorable: bool,
    /// The age of the last backup.
    pub backup_age_s: Option<u64>,
    /// The search indexes in the shards that it leads.
    pub indexes: crate::shard_figures::Indexes,
    /// The states of those of etcd's key spaces that it leads, by their names.
    pub key_spaces: BTreeMap<String, Row>,
    /// What the clients of each key space do there.
    pub etcd_loads: BTreeMap<String, KeySpaceLoad>,
    /// Its address for etcd's clients.
    pub etcd_address: Option<String>,
}

/// How busy one of etcd's key spaces is on a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeySpaceLoad {
    /// The reads, writes and other calls since the node's start.
    pub calls: [u64; ACCESSES.len()],
    /// The number of calls that failed.
    pub errors: u64,
    /// The open connections.
    pub connections: u64,
    /// The open watches.
    pub watches: u64,
}
