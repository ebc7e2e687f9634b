//! The rules of the verdict on etcd's *key spaces*, each of which is like an etcd of its own, and their rows for the status page.
//!
//! A full key space is only a warning for the cluster. Scripts wait for the verdict between restarts of nodes, and one tenant
//! must not hold those up.

use quorate_acl::Table;
use serde_json::json;

use super::cluster::ClusterHealth;
use super::document::with;
use super::facts::KeySpaceLoad;
use super::phrases::listed;
use super::replicas::has_leader;
use super::rows::{Fields as _, Row, etcd_name, etcd_row};
use super::verdict::Level;

pub(super) const FULL: &str = "full";
const NEARLY_FULL: &str = "nearly full";
/// The part of its quota from which a key space is nearly full.
const NEARLY_FULL_PERCENT: u128 = 80;

/// What operators are told of a key space with this state.
fn condition(state: &Row) -> &str {
    let used = state.number("bytes").zip(state.number("quota-bytes"));
    let is_nearly_full = |(bytes, quota)| 100 * u128::from(bytes) >= NEARLY_FULL_PERCENT * u128::from(quota);
    match state.text("state") {
        "serving" if used.is_some_and(is_nearly_full) => NEARLY_FULL,
        "serving" => "well",
        other => other,
    }
}

pub(super) fn advice(remedy: &str) -> String {
    format!("see `quorate ctl etcd usage NAME`, and {remedy} or raise the quota")
}

fn sentence(names: Vec<&str>, condition: &str, rest: &str) -> Option<String> {
    let verb = if names.len() == 1 { "is" } else { "are" };
    (!names.is_empty()).then(|| format!("etcd's {} {verb} {condition}{rest}", listed("key space", names)))
}

impl ClusterHealth {
    /// Takes the states of key spaces, each with its `name`, from an asker whose reports of the nodes lack them.
    pub fn add_key_spaces(&mut self, states: Vec<Row>) {
        (self.key_spaces).extend(
            states
                .into_iter()
                .map(|state| (state.text("name").to_owned(), state)),
        );
    }

    pub(super) fn key_spaces_that_are(&self, wanted: &str) -> Vec<&str> {
        let found = self
            .key_spaces
            .iter()
            .filter(|(_, state)| condition(state) == wanted);
        found.map(|(name, _)| name.as_str()).collect()
    }

    /// A sentence about the key spaces in one condition, if there are any.
    pub(super) fn about_key_spaces(&self, condition: &str, rest: &str) -> Option<String> {
        sentence(self.key_spaces_that_are(condition), condition, rest)
    }

    /// Sentences about the nearly full key spaces. One with a retention gives up its history before it refuses puts.
    pub(super) fn about_nearly_full(&self) -> [Option<String>; 2] {
        let names = self.key_spaces_that_are(NEARLY_FULL).into_iter();
        // A node of the previous release names no retention.
        let (forever, retaining) =
            names.partition(|name| matches!(self.key_spaces[*name].text("retention"), "forever" | ""));
        [
            (
                forever,
                "; puts are refused at the quota",
                "compact, choose a retention",
            ),
            (
                retaining,
                "; history may end earlier than the retention says, and puts are refused if live keys alone reach the quota",
                "shorten the retention, delete keys",
            ),
        ]
        .map(|(names, effect, remedy)| sentence(names, NEARLY_FULL, &format!("{effect}; {}", advice(remedy))))
    }

    /// The key spaces, each with its `condition` and `level`, its users, and the load of its clients on all nodes.
    pub(crate) fn rated_key_spaces(&self, users: &Table) -> Vec<Row> {
        let rate = |shard: &Row| {
            let name = etcd_name(shard)?;
            let (text, is_led) = (name.to_string(), has_leader(shard, &self.absent));
            let state = self.key_spaces.get(&text);
            // The shard of a deleted key space stays until it is merged, and its leader reports nothing of it.
            let leader = shard
                .number("leader")
                .and_then(|leader| self.reports.get(&leader));
            if state.is_none() && is_led && leader.is_some_and(Result::is_ok) {
                return None;
            }
            let (level, condition) = match state.map_or("unknown", condition) {
                _ if !is_led => (Level::Outage, "no leader"),
                FULL => (Level::Outage, FULL),
                well @ ("well" | "deleting") => (Level::Well, well),
                other => (Level::Warning, other),
            };
            let loads = || {
                self.reports
                    .values()
                    .flatten()
                    .filter_map(|report| report.etcd_loads.get(&text))
            };
            let sum = |of: fn(&KeySpaceLoad) -> u64| loads().map(of).sum::<u64>();
            let more = json!({
                "level": level,
                "condition": condition,
                "users": users.users_of(&name).count(),
                "watches": sum(|load| load.watches),
                "connections": sum(|load| load.connections),
                "calls": sum(|load| load.calls.iter().sum()),
                "errors": sum(|load| load.errors),
            });
            Some(with(&etcd_row(&name, shard, state.cloned(), &Row::new()), more))
        };
        let mut rows = Vec::from_iter(self.shards.iter().filter_map(rate));
        rows.sort_by(|one, other| one.text("name").cmp(other.text("name")));
        rows
    }
}
