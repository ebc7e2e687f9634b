//! Formats the cluster's health as lines of text for `ctl status`, and as JSON for its `--json` and
//! `/v1/health`. A `Row` is one record of the list of stores or shards.

use serde_json::{Value, json};

use super::cluster::ClusterHealth;
use super::disks;
use super::replicas::{has_leader, has_majority, lack};
use super::rows::{self, Fields as _, Row, ids, row};
use super::verdict::{HealthVerdict, Level};

impl ClusterHealth {
    /// The figures with which `ctl status` begins. `size` formats a number of bytes.
    pub fn summary(&self, size: fn(u64) -> String) -> Vec<String> {
        let up = self.stores.len() - self.down.len();
        let mut stores = format!("stores: {up} of {} up", self.stores.len());
        if let [version] = Vec::from_iter(self.versions().into_keys())[..] {
            stores += &format!(", version {version}");
        }
        if let Some(version) = self.cluster_version() {
            stores += &format!(", cluster version {version}");
        }
        let mut shards = format!("shards: {}", self.data_shards());
        let is_behind = |row: &Row| !rows::behind(row, &self.absent).is_empty();
        for (count, what) in [
            (
                self.count_shards(|row| !has_leader(row, &self.absent)),
                "without a leader",
            ),
            (self.moving.len(), "moving"),
            (self.count_shards(is_behind), "with a replica that is behind"),
        ] {
            if count > 0 {
                shards += &format!(", {count} {what}");
            }
        }
        let running = self.stores.iter().filter(|row| row.text("state") == "up");
        let free = running.filter_map(|row| row.number("free-bytes").zip(row.number("store")));
        let bytes = self.shards.iter().filter_map(|row| row.number("bytes")).sum();
        let disks = free.min().map(|(free, store)| {
            format!(
                "disks:  {} of data; the fullest, of store {store}, has {} free",
                size(bytes),
                size(free)
            )
        });
        [stores, shards]
            .into_iter()
            .chain(disks)
            .chain(self.copies.summary())
            .collect()
    }

    /// The output of `ctl status --json`, and the body of `/v1/health`.
    pub fn document(&self, verdict: &HealthVerdict) -> Value {
        json!({
            "level": verdict.level,
            "headline": verdict.headline,
            "stores": self.stores.len(),
            "stores-up": self.stores.len() - self.down.len(),
            "stores-down": self.down,
            "stores-not-connected": self.cut_links(),
            "cluster-version": self.cluster_version(),
            "upgrade-held": self.is_upgrade_held(),
            "controller-answers": !self.is_one_view,
            "shards": self.data_shards(),
            "shards-without-leader": self.leaderless(),
            "shards-under-replicated": ids(&self.shards, "shard", |row| lack(row, &self.absent).is_some()),
            "shards-with-held-slots": self.held(),
            "shards-with-sweep-backlog": self.unswept(),
            "shards-moving": self.moving.len(),
            "shards-depending-on-zone": self.zones.shards,
            "disks-full": self.stores_with("full"),
            "disks-slow": &self.stores_with("slow") | &disks::hung(&self.stores),
            "disks-hung": disks::hung(&self.stores),
            "versions": self.versions(),
            "archive-age-seconds": self.copies.archive_age_s(),
            "backup-age-seconds": self.copies.backup_age_s,
            "archives": self.copies.archives,
            "exports": self.copies.exports,
            "holds": self.copies.holds,
            "problems": verdict.problems(),
            "warnings": verdict.warnings(),
            "findings": verdict.findings,
        })
    }

    /// The stores, each with its release, and its `condition` and `level`.
    pub(crate) fn rated_stores(&self) -> Vec<Row> {
        let rate = |store: &Row| {
            let id = store.number("store").unwrap_or(0);
            let (level, condition) = match store.text("service") {
                _ if rows::hangs(store) => (Level::Outage, "disk hangs"),
                _ if self.down.contains(&id) => (Level::Outage, "down"),
                _ if store.number("full") == Some(1) => (Level::Problem, "disk full"),
                _ if store.number("slow") == Some(1) => (Level::Problem, "disk slow"),
                "draining" => (Level::Well, "draining"),
                _ => (Level::Well, "up"),
            };
            let report = self.reports.get(&id).and_then(|report| report.as_ref().ok());
            let (version, etcd) = (report.map(|it| &it.version), report.map(|it| &it.etcd_address));
            with(
                store,
                json!({"level": level, "condition": condition, "version": version, "etcd": etcd}),
            )
        };
        self.stores.iter().map(rate).collect()
    }

    /// The shards, each with its `condition` and `level`, and with a `leader` only if that can still be leading.
    pub(crate) fn rated_shards(&self) -> Vec<Row> {
        let unwritable = self.unwritable();
        let rate = |shard: &Row| {
            let id = shard.number("shard").unwrap_or(0);
            let leader = shard.number("leader").filter(|_| has_leader(shard, &self.absent));
            let (level, condition) = match lack(shard, &self.absent) {
                _ if !has_majority(shard, &self.absent) => (Level::Outage, "no majority"),
                _ if leader.is_none() => (Level::Outage, "no leader"),
                _ if unwritable.contains(&id) => (Level::Outage, "disks full"),
                Some((has, wanted)) => (Level::Problem, &*format!("{has} of {wanted} replicas")),
                None if self.moving.contains(&id) => (Level::Well, "moving"),
                None if !shard.numbers("learners").is_empty() => (Level::Well, "catching up"),
                None => (Level::Well, "well"),
            };
            with(
                shard,
                json!({"level": level, "condition": condition, "leader": leader, "range": rows::range(shard)}),
            )
        };
        self.shards.iter().map(rate).collect()
    }
}

pub(super) fn with(listed: &Row, more: Value) -> Row {
    listed.clone().into_iter().chain(row(more)).collect()
}
