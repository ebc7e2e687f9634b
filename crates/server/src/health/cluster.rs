//! For the verdict on a cluster's health: merges the lists of stores and shards, and the nodes' own reports, into one picture.
//! Its methods find what is wrong in it, such as shards without a leader. A `Row` is one record of such a list.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::capacity::Capacity;
use super::copies::Copies;
use super::disks;
use super::facts::{Lists, NodeReport, Reports};
use super::replicas::{has_leader, shortage};
use super::rows::{self, Fields as _, Row, ids};
use super::zones::Risks;

/// A cross-shard transaction that holds locks for longer is a problem.
const HELD_MS_MAX: u64 = 10_000;
/// A leader that has expired or deleted data to remove for longer is a problem.
const SWEEP_BACKLOG_MS_MAX: u64 = 30_000;

/// The state of a cluster at one moment.
pub struct ClusterHealth {
    /// Whether stores and shards come from one node, because the controller does not answer.
    pub(super) is_one_view: bool,
    /// The stores, except removed ones.
    pub(super) stores: Vec<Row>,
    pub(super) shards: Vec<Row>,
    pub(super) down: BTreeSet<u64>,
    /// Stores that are down or were removed.
    pub(super) absent: BTreeSet<u64>,
    pub(super) moving: BTreeSet<u64>,
    pub(super) shortage: Option<String>,
    pub(super) zones: Risks,
    pub(crate) copies: Copies,
    /// The states of etcd's key spaces, by their names.
    pub(super) key_spaces: BTreeMap<String, Row>,
    pub(super) reports: Reports,
}

impl ClusterHealth {
    /// The search indexes in the shards whose leaders have reported.
    pub(crate) fn indexes(&self) -> crate::shard_figures::Indexes {
        crate::shard_figures::sum(self.reports.values().flatten().map(|report| &report.indexes))
    }

    /// `ask` gets the stores that are not known to be down, and returns their reports.
    pub fn new(lists: Lists, ask: impl FnOnce(&[&Row]) -> Reports) -> Self {
        let is_one_view = lists.controller.is_none();
        let controller = lists.controller.unwrap_or_default();
        let capacity = Capacity::of_lists(&controller.shards, &controller.config, &controller.stores);
        let mut stores = all_stores(controller.stores, &lists.stores, &controller.config);
        let mut shards = if is_one_view {
            lists.shards
        } else {
            all_shards(controller.shards, lists.shards)
        };
        let absent = rows::absent(&stores);
        let is_present = |row: &&Row| row.number("store").is_some_and(|id| !absent.contains(&id));
        let reports = ask(&Vec::from_iter(stores.iter().filter(is_present)));
        // The controller takes ten seconds to notice a dead store. So one is also down if the node has no connection to
        // it, and it has not reported.
        let cut_off = rows::down(&lists.stores);
        let is_dead = |id: u64| cut_off.contains(&id) && reports.get(&id).is_some_and(Result::is_err);
        for row in stores
            .iter_mut()
            .filter(|row| row.number("store").is_some_and(is_dead))
        {
            row.insert("state".into(), "down".into());
        }
        add_rebuilding(&mut shards, &reports);
        let led = reports
            .values()
            .flatten()
            .flat_map(|report| report.key_spaces.clone());
        let key_spaces = led.collect();
        Self {
            is_one_view,
            down: rows::down(&stores),
            absent: rows::absent(&stores),
            moving: ids(&controller.moves, "shard", |_| true),
            shortage: shortage(&shards, &stores, capacity.as_ref()),
            zones: Risks::of(&stores, &shards, capacity.as_ref()),
            copies: Copies::of(&controller.archives, &controller.holds, &reports, lists.wall_ms),
            stores: stores
                .into_iter()
                .filter(|row| row.text("service") != "removed")
                .collect(),
            shards,
            key_spaces,
            reports,
        }
    }

    pub(super) fn data_shards(&self) -> usize {
        self.count_shards(|_| true)
    }

    /// How many of the shards with keys match.
    pub(super) fn count_shards(&self, which: impl Fn(&Row) -> bool) -> usize {
        let with_keys = self.shards.iter().filter(|row| rows::keyless_name(row).is_none());
        with_keys.filter(|row| which(row)).count()
    }

    pub(super) fn leaderless(&self) -> BTreeSet<u64> {
        ids(&self.shards, "shard", |row| !has_leader(row, &self.absent))
    }

    /// The stores that are not down, and have this flag.
    pub(super) fn stores_with(&self, flag: &str) -> BTreeSet<u64> {
        &ids(&self.stores, "store", |row| row.number(flag) == Some(1)) - &self.down
    }

    pub(super) fn versions(&self) -> BTreeMap<&str, BTreeSet<u64>> {
        let mut versions = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, report) in &self.reports {
            if let Ok(report) = report {
                versions.entry(report.version.as_str()).or_default().insert(*id);
            }
        }
        versions
    }

    /// The version of the cluster that all stores which answer have reached.
    pub(super) fn cluster_version(&self) -> Option<u64> {
        let versions = self.reports.values().flatten();
        versions
            .filter_map(|report| Some(report.cluster_versions?.0))
            .min()
    }

    /// The version that all stores support, if some do not use it yet. Then they refuse its commands.
    pub(super) fn awaited_version(&self) -> Option<u64> {
        let supported = |store: &Row| {
            let report = self.reports.get(&store.number("store")?)?.as_ref().ok()?;
            Some(report.cluster_versions?.1)
        };
        let by_all = self.stores.iter().map(supported).min()??;
        (self.cluster_version()? < by_all).then_some(by_all)
    }

    /// Whether the cluster version waits for an operator. After the switch, a store may be behind and still report a hold.
    pub(super) fn is_upgrade_held(&self) -> bool {
        let reports = || self.reports.values().flatten();
        let newest = reports()
            .filter_map(|report| Some(report.cluster_versions?.0))
            .max();
        reports().any(|report| report.is_upgrade_held && report.cluster_versions.map(|of| of.0) == newest)
    }

    /// The pairs of stores that are both up, and have no direct connection.
    pub(super) fn cut_links(&self) -> BTreeSet<(u64, u64)> {
        let up = &ids(&self.stores, "store", |_| true) - &self.down;
        let mut links = BTreeSet::new();
        for (&id, report) in self.reports.iter().filter(|(id, _)| up.contains(id)) {
            let others = report
                .iter()
                .flat_map(|report| report.unconnected.intersection(&up));
            links.extend(others.map(|&other| (id.min(other), id.max(other))));
        }
        links
    }

    /// The shards in which a cross-shard transaction has held locks for too long.
    pub(super) fn held(&self) -> BTreeSet<u64> {
        self.shards_beyond(HELD_MS_MAX, |report| &report.held_ms)
    }

    /// The shards that have had expired or deleted data to remove (*sweep*) for too long.
    pub(super) fn unswept(&self) -> BTreeSet<u64> {
        self.shards_beyond(SWEEP_BACKLOG_MS_MAX, |report| &report.sweep_backlog_ms)
    }

    fn shards_beyond(&self, ms_max: u64, times: fn(&NodeReport) -> &[(u64, u64)]) -> BTreeSet<u64> {
        let all = self.reports.values().flatten().flat_map(times);
        all.filter(|(_, ms)| *ms > ms_max)
            .map(|(shard, _)| *shard)
            .collect()
    }

    /// The shards that take only deletes, because most of their disks are full.
    pub(super) fn unwritable(&self) -> BTreeSet<u64> {
        let full = self.stores_with("full");
        ids(&self.shards, "shard", |row| {
            let voters = &row.numbers("stores") - &row.numbers("learners");
            rows::keyless_name(row).is_none() && 2 * voters.intersection(&full).count() > voters.len()
        })
    }
}

/// Adds the founding members that have never started to the controller's stores. Shards count them as members, but the
/// controller does not list them. Also adds the figures of slow disks, which the controller lacks.
pub fn all_stores(mut registered: Vec<Row>, of_node: &[Row], config: &Row) -> Vec<Row> {
    let (known, down) = (ids(&registered, "store", |_| true), rows::down(of_node));
    let grouped = BTreeSet::from_iter(
        config
            .rows("groups")
            .iter()
            .flat_map(|group| group.numbers("stores")),
    );
    disks::add_figures(&mut registered, of_node);
    for mut row in of_node.iter().cloned() {
        let Some(id) = row.number("store").filter(|id| !known.contains(id)) else {
            continue;
        };
        // The controller does not list their removal either. It shows only in the config, where they are in no group.
        if !known.is_empty() && !config.is_empty() && down.contains(&id) && !grouped.contains(&id) {
            row.insert("service".into(), "removed".into());
        }
        registered.push(row);
    }
    registered.sort_by_key(|row| row.number("store"));
    registered
}

/// Adds the shards without slots that the node knows and whose leader has not reported to the controller. Missing slots can be
/// counted, but a whole key space could be missing unnoticed.
fn all_shards(mut reported: Vec<Row>, of_node: Vec<Row>) -> Vec<Row> {
    let known = ids(&reported, "shard", |_| true);
    for mut row in of_node {
        if row.contains_key("key-space") && row.number("shard").is_some_and(|id| !known.contains(&id)) {
            row.insert("leader".into(), Value::Null);
            reported.push(row);
        }
    }
    reported
}

/// Lists the replicas that are being rebuilt as pending. Their leader does too, but not while they follow it without a vote.
fn add_rebuilding(shards: &mut [Row], reports: &Reports) {
    for row in shards {
        let Some(shard) = row.number("shard") else {
            continue;
        };
        let is_rebuilding = |store: &u64| {
            let report = reports.get(store).and_then(|report| report.as_ref().ok());
            report.is_some_and(|report| report.rebuilding.contains(&shard))
        };
        let mut pending = row.numbers("pending");
        pending.extend(row.numbers("stores").into_iter().filter(is_rebuilding));
        row.insert("pending".into(), json!(pending));
    }
}
