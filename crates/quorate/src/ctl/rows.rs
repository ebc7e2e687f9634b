//! Sends `QUORATE` subcommands for `ctl`, and reads the rows of their replies.
//!
//! A `Row` is one record of a list, such as a store or a shard. Lists come from the *controller* (the Raft
//! group that manages the cluster) or from the asked node's own knowledge. A *config* is a numbered version
//! of the shards' assignment to stores.

use std::collections::BTreeSet;

use quorate_server::health::all_stores;
pub(super) use quorate_server::health::rows::*;
use quorate_server::json;
use serde_json::Value;

use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Effect, Target, ask, unexpected};

pub(super) fn row_of(rows: &[Row], shard: u64) -> Option<&Row> {
    rows.iter().find(|row| row.number("shard") == Some(shard))
}

/// Subtracts the shards without keys (the controller's, and those that coordinate transactions) from the
/// counts `shards` and `leads` of these stores.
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

/// The shards as the node itself knows them.
pub(super) fn shards_of_node(target: &Target) -> Result<Vec<Row>, Failure> {
    rows(target, &["SHARDS", "ALL"])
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

/// Completes the controller's list of the stores with what the node knows.
pub(super) fn with_unregistered(target: &Target, registered: Vec<Row>) -> Vec<Row> {
    // Without stores there is no controller, and asking it again would take another timeout.
    let config = registered.first().and_then(|_| config(target, None).ok());
    all_stores(
        registered,
        &stores_of_node(target).unwrap_or_default(),
        &config.unwrap_or_default(),
    )
}

pub(super) fn print_json(rows: Vec<Row>) {
    println!("{:#}", Value::from_iter(rows));
}
