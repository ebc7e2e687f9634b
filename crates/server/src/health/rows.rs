//! Reads the rows (JSON objects) in which nodes and the controller list stores and shards, for the health report and `ctl`.
//! The *controller* is the Raft group that manages the cluster.

use std::collections::BTreeSet;

use quorate_model_etcd::Name;
use quorate_request::{SLOTS, Unsplittable};
use serde_json::{Map, Value};

/// A store, a shard or another item of a list, with named fields.
pub type Row = Map<String, Value>;

/// Accessors for fields that may be missing: a node that answers instead of the controller lists fewer.
#[allow(missing_docs, reason = "the methods are named after what they return")]
pub trait Fields {
    fn number(&self, name: &str) -> Option<u64>;
    fn numbers(&self, name: &str) -> BTreeSet<u64>;
    fn text(&self, name: &str) -> &str;
    fn texts(&self, name: &str) -> Vec<&str>;
    fn rows(&self, name: &str) -> Vec<&Row>;
}

impl Fields for Row {
    fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.as_u64()
    }

    fn numbers(&self, name: &str) -> BTreeSet<u64> {
        items(self, name).filter_map(Value::as_u64).collect()
    }

    fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    fn texts(&self, name: &str) -> Vec<&str> {
        items(self, name).filter_map(Value::as_str).collect()
    }

    fn rows(&self, name: &str) -> Vec<&Row> {
        items(self, name).filter_map(Value::as_object).collect()
    }
}

fn items<'a>(row: &'a Row, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    row.get(name).and_then(Value::as_array).into_iter().flatten()
}

/// The ids, in the field `name`, of the rows that match.
pub fn ids(rows: &[Row], name: &str, which: impl Fn(&Row) -> bool) -> BTreeSet<u64> {
    let rows = rows.iter().filter(|row| which(row));
    rows.filter_map(|row| row.number(name)).collect()
}

/// The first and the last slot. The controller's shard has none.
pub fn slots(shard: &Row) -> Option<(u64, u64)> {
    shard.number("first-slot").zip(shard.number("last-slot"))
}

/// What a shard holds, for people: `0-99`, `db3`, `etcd default` or `raw "a".."m"`. `None` for the controller's.
pub fn range(shard: &Row) -> Option<String> {
    match ["key-space", "start-key", "end-key"].map(|name| shard.text(name)) {
        ["", ..] => slots(shard).map(|(first, last)| format!("{first}-{last}")),
        [space, ..] if !shard.contains_key("start-key") => Some(space.to_owned()),
        ["etcd", "", _] => Some("etcd default".to_owned()),
        ["etcd", name, _] => Some(format!("etcd {name}")),
        [space, start, ""] => Some(format!("{space} \"{start}\"..")),
        [space, start, end] => Some(format!("{space} \"{start}\"..\"{end}\"")),
    }
}

/// The name of the etcd key space that a shard is for. That may have been deleted.
pub fn etcd_name(shard: &Row) -> Option<Name> {
    Name::at(shard.text("start-key").as_bytes()).filter(|_| shard.text("key-space") == "etcd")
}

/// An etcd key space as it is listed: its shard, its `state` unless no replica has told that, and its count in a survey of watches.
pub fn etcd_row(name: &Name, shard: &Row, state: Option<Row>, watches: &Row) -> Row {
    let name = name.to_string();
    let watched = items(watches, "key-spaces").find(|row| row["name"] == *name);
    let watches = watched.and_then(|row| row["watches"].as_u64()).unwrap_or(0);
    let mut fields = row(serde_json::json!({ "name": name, "state": "unknown", "watches": watches }));
    fields.extend(state.into_iter().flatten());
    for field in ["shard", "leader", "stores", "operations-per-second"] {
        fields.insert(field.to_owned(), shard.get(field).cloned().unwrap_or_default());
    }
    fields
}

/// `the controller` or `the coordinator`, if a shard is one of these two. They hold no keys, so a count of shards that
/// is shown to people leaves them out.
pub fn keyless_name(shard: &Row) -> Option<&'static str> {
    if shard.number("shard") == Some(0) {
        return Some("the controller");
    }
    let number = shard
        .text("key-space")
        .strip_prefix(&Unsplittable::Coordinator.to_string())?
        .to_owned();
    Some(if number.is_empty() {
        "the coordinator"
    } else {
        "a coordinator"
    })
}

/// How many slots are in none of these shards.
pub fn unknown_slots(shards: &[Row]) -> u64 {
    let known = shards.iter().filter_map(slots);
    u64::from(SLOTS).saturating_sub(known.map(|(first, last)| last + 1 - first).sum())
}

/// The stores that are down and were not removed. A store whose disk hangs counts as down.
pub fn down(stores: &[Row]) -> BTreeSet<u64> {
    ids(stores, "store", |row| {
        is_down(row) && row.text("service") != "removed"
    })
}

fn is_down(store: &Row) -> bool {
    store.text("state") == "down" || hangs(store)
}

/// The stores whose replicas do not count: down or removed. A lost store that was removed is still listed for its
/// shards until its replicas are replaced.
pub fn absent(stores: &[Row]) -> BTreeSet<u64> {
    ids(stores, "store", |row| {
        is_down(row) || row.text("service") == "removed"
    })
}

/// The stores that are up, but whose voter is lagging, silent or being rebuilt.
pub fn behind(shard: &Row, absent: &BTreeSet<u64>) -> BTreeSet<u64> {
    &(&shard.numbers("pending") - &shard.numbers("learners")) - absent
}

/// Whether a store's disk hangs.
pub fn hangs(store: &Row) -> bool {
    store.contains_key("hung-ms")
}

/// The fields of a JSON object.
pub fn row(fields: Value) -> Row {
    match fields {
        Value::Object(row) => row,
        _ => Row::new(),
    }
}
