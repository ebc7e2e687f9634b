//! Sends `QUORATE` subcommands for `ctl`, and reads the rows of their replies.

use std::collections::BTreeSet;

use quorate_request::{SLOTS, Unsplittable};
use quorate_server::json;
use serde_json::{Map, Value};

use super::disks;
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Effect, Target, ask, unexpected};

pub(super) type Row = Map<String, Value>;

/// Accessors for fields that may be missing: older nodes list fewer, as does a node that answers instead of the
/// controller.
pub(super) trait Fields {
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
pub(super) fn ids(rows: &[Row], name: &str, which: impl Fn(&Row) -> bool) -> BTreeSet<u64> {
    let rows = rows.iter().filter(|row| which(row));
    rows.filter_map(|row| row.number(name)).collect()
}

pub(super) fn row_of(rows: &[Row], shard: u64) -> Option<&Row> {
    rows.iter().find(|row| row.number("shard") == Some(shard))
}

/// The first and the last slot. The controller's shard has none.
pub(super) fn slots(shard: &Row) -> Option<(u64, u64)> {
    shard.number("first-slot").zip(shard.number("last-slot"))
}

/// What a shard holds, for people: `0-99`, `db3` or `raw "a".."m"`. `None` for the controller's.
pub(super) fn range(shard: &Row) -> Option<String> {
    match ["key-space", "start-key", "end-key"].map(|name| shard.text(name)) {
        ["", ..] => slots(shard).map(|(first, last)| format!("{first}-{last}")),
        [space, ..] if !shard.contains_key("start-key") => Some(space.to_owned()),
        [space, start, ""] => Some(format!("{space} \"{start}\"..")),
        [space, start, end] => Some(format!("{space} \"{start}\"..\"{end}\"")),
    }
}

/// `the controller` or `the coordinator`, if a shard is one of these two. They hold no keys, so a count of shards that
/// is shown to people leaves them out.
pub(super) fn keyless_name(shard: &Row) -> Option<&'static str> {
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

/// Subtracts the shards without keys from the counts `shards` and `leads` of these stores.
pub(super) fn uncount_keyless(stores: &mut [Row], shards: &[Row]) {
    for shard in shards.iter().filter(|shard| keyless_name(shard).is_some()) {
        for store in &mut *stores {
            let Some(id) = store.number("store") else { continue };
            let is_counted = [
                ("shards", shard.numbers("stores").contains(&id)),
                ("leads", shard.number("leader") == Some(id)),
            ];
            for (name, is_counted) in is_counted {
                if let Some(count) = store.number(name).filter(|_| is_counted) {
                    store.insert(name.into(), count.saturating_sub(1).into());
                }
            }
        }
    }
}

/// The shards as the node itself knows them. Older nodes have no ordered ones, and refuse `ALL`.
pub(super) fn shards_of_node(target: &Target) -> Result<Vec<Row>, Failure> {
    let of_slots = rows(target, &["SHARDS"])?;
    Ok(rows(target, &["SHARDS", "ALL"]).unwrap_or(of_slots))
}

/// Adds the shards without slots that the node knows and whose leader has not reported to the controller. Missing slots can be
/// counted, but a whole key space could be missing unnoticed.
pub(super) fn with_unreported(target: &Target, mut map: Vec<Row>) -> Vec<Row> {
    let listed = ids(&map, "shard", |_| true);
    for mut row in rows(target, &["SHARDS", "ALL"]).unwrap_or_default() {
        if row.contains_key("key-space") && row.number("shard").is_some_and(|id| !listed.contains(&id)) {
            row.insert("leader".into(), Value::Null);
            map.push(row);
        }
    }
    map
}

/// How many slots are in none of these shards.
pub(super) fn unknown_slots(shards: &[Row]) -> u64 {
    let known = shards.iter().filter_map(slots);
    u64::from(SLOTS).saturating_sub(known.map(|(first, last)| last + 1 - first).sum())
}

/// Sends a subcommand of `QUORATE` to every store, and returns the one-word reply of each that answers.
pub(super) fn ask_all_stores(target: &Target, subcommand: &str) -> Result<Vec<(u64, String)>, Failure> {
    with_all_stores(target, |ask| match ask(&[b"QUORATE", subcommand.as_bytes()])? {
        Reply::Simple(word) => Some(word),
        Reply::Bulk(word) => Some(String::from_utf8_lossy(&word).into_owned()),
        _ => None,
    })
}

/// Sends a command to one store. `None` if there is no reply.
type Ask<'a> = &'a mut dyn FnMut(&[&[u8]]) -> Option<Reply>;

/// Runs `talk` for every store that was not removed and accepts a connection, and returns its results.
pub(super) fn with_all_stores<T>(
    target: &Target,
    talk: impl Fn(Ask<'_>) -> Option<T>,
) -> Result<Vec<(u64, T)>, Failure> {
    let rows = Listing::stores(target)?.rows.into_iter().map(as_registered);
    let rows = Vec::from_iter(rows.filter(|row| row.text("service") != "removed"));
    // Resolve all names concurrently, so that several dead ones cost only one timeout.
    let addresses = Vec::from_iter(rows.iter().map(|row| row.text("client").to_owned()));
    let resolved = quorate_client::plain::resolved_first(&addresses, target.timeout());
    let resolved = BTreeSet::from_iter(resolved.flatten());
    let ask = |row: &Row| {
        let mut client = target.node(resolved.get(row.text("client"))?).ok()?;
        let result = talk(&mut |words| client.command(words).ok())?;
        Some((row["store"].as_u64()?, result))
    };
    Ok(rows.iter().filter_map(ask).collect())
}

/// The stores that are down and were not removed. A store whose disk hangs counts as down.
pub(super) fn down(stores: &[Row]) -> BTreeSet<u64> {
    ids(stores, "store", |row| {
        is_down(row) && row.text("service") != "removed"
    })
}

fn is_down(store: &Row) -> bool {
    store.text("state") == "down" || disks::hangs(store)
}

/// The stores whose replicas do not count: down or removed. A lost store that was removed is still listed for its
/// shards until its replicas are replaced.
pub(super) fn absent(stores: &[Row]) -> BTreeSet<u64> {
    ids(stores, "store", |row| {
        is_down(row) || row.text("service") == "removed"
    })
}

/// The stores that are up, but whose voter is lagging, silent or being rebuilt.
pub(super) fn behind(shard: &Row, absent: &BTreeSet<u64>) -> BTreeSet<u64> {
    &(&shard.numbers("pending") - &shard.numbers("learners")) - absent
}

/// Sends `QUORATE` with these words.
pub(super) fn send(target: &Target, effect: Effect, words: &[impl AsRef<[u8]>]) -> Result<Reply, Failure> {
    let mut command: Vec<&[u8]> = vec![b"QUORATE"];
    command.extend(words.iter().map(AsRef::as_ref));
    ask(target, effect, &command)
}

pub(super) fn request(target: &Target, words: &[impl AsRef<[u8]>]) -> Result<(), Failure> {
    match send(target, Effect::Write, words)? {
        Reply::Simple(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

pub(super) fn rows(target: &Target, words: &[impl AsRef<[u8]>]) -> Result<Vec<Row>, Failure> {
    let reply = send(target, Effect::Read, words)?;
    json::rows(&reply).ok_or_else(|| unexpected(&reply))
}

/// The config with this number, or the newest.
pub(super) fn config(target: &Target, num: Option<u64>) -> Result<Row, Failure> {
    let mut words = vec!["CONFIG".to_owned()];
    words.extend(num.map(|num| num.to_string()));
    let reply = send(target, Effect::Read, &words)?;
    json::row(&reply).ok_or_else(|| unexpected(&reply))
}

/// The controller's map of shards. Empty if the controller does not answer.
pub(super) fn shard_map(target: &Target) -> Vec<Row> {
    rows(target, &["MAP"]).unwrap_or_default()
}

/// A list from the controller or, if that does not answer, from the node itself.
pub(super) struct Listing {
    pub(super) rows: Vec<Row>,
    /// The controller's error, if the list is the node's.
    pub(super) no_controller: Option<Failure>,
}

impl Listing {
    pub(super) fn stores(target: &Target) -> Result<Self, Failure> {
        Self::ask(target, "REGISTRY", |target| rows(target, &["STORES"]))
    }

    pub(super) fn shards(target: &Target) -> Result<Self, Failure> {
        Self::ask(target, "MAP", shards_of_node)
    }

    fn ask(
        target: &Target,
        of_controller: &str,
        of_node: fn(&Target) -> Result<Vec<Row>, Failure>,
    ) -> Result<Self, Failure> {
        let (rows, no_controller) = match rows(target, &[of_controller]) {
            Ok(rows) => (rows, None),
            Err(failure) => match of_node(target) {
                Ok(rows) => (rows, Some(failure)),
                Err(_) => return Err(failure),
            },
        };
        Ok(Self { rows, no_controller })
    }

    /// The rows, with a note on standard error if they are not the controller's.
    pub(super) fn noted(self) -> Vec<Row> {
        if let Some(failure) = self.no_controller {
            eprintln!(
                "quorate: the controller does not answer, so the list shows what the node itself knows: {}",
                failure.message
            );
        }
        self.rows
    }
}

/// Gives a store that a node has listed the fields `client` and `state`, as the controller has them.
pub(super) fn as_registered(mut store: Row) -> Row {
    if let Some(up) = store.number("up") {
        let port = store.number("port").filter(|port| *port > 0);
        let client = port.map(|port| format!("{}:{port}", store.text("host")));
        store.insert("client".into(), client.unwrap_or_default().into());
        store.insert("state".into(), if up == 1 { "up" } else { "down" }.into());
    }
    store
}

/// The stores as the node itself knows them.
pub(super) fn stores_of_node(target: &Target) -> Result<Vec<Row>, Failure> {
    Ok(rows(target, &["STORES"])?
        .into_iter()
        .map(as_registered)
        .collect())
}

/// Adds the founding members that have never started. Shards count them as members, but the controller does not list
/// them. Also adds the figures of slow disks, which the controller lacks.
pub(super) fn with_unregistered(target: &Target, mut registered: Vec<Row>) -> Vec<Row> {
    let known = ids(&registered, "store", |_| true);
    let is_unknown = |row: &Row| row.number("store").is_some_and(|id| !known.contains(&id));
    let of_node = stores_of_node(target).unwrap_or_default();
    disks::add_figures(&mut registered, &of_node);
    let mut others = Vec::from_iter(of_node.into_iter().filter(is_unknown));
    // The controller does not list their removal either. It shows only in the config, where they are in no group any
    // more.
    if !known.is_empty()
        && !others.is_empty()
        && let Ok(config) = config(target, None)
    {
        let grouped: BTreeSet<u64> = config
            .rows("groups")
            .iter()
            .flat_map(|group| group.numbers("stores"))
            .collect();
        let gone = &down(&others) - &grouped;
        for row in others
            .iter_mut()
            .filter(|row| row.number("store").is_some_and(|id| gone.contains(&id)))
        {
            row.insert("service".into(), "removed".into());
        }
    }
    registered.extend(others);
    registered.sort_by_key(|row| row.number("store"));
    registered
}

pub(super) fn print_json(rows: Vec<Row>) {
    println!("{:#}", Value::from_iter(rows));
}

#[cfg(test)]
pub(super) fn row(fields: Value) -> Row {
    fields.as_object().cloned().unwrap_or_default()
}
