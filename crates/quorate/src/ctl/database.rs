//! `ctl database`: which shard stores each database, how many keys it has, and under which number clients select it.
//!
//! Database 0 is *sharded* by slot. Each other one is *colocated* in the shard of slot 0, until it gets its *own*
//! shard. These are the cluster's own numbers. On a node in `single` mode, clients select database 1 as 0, and so
//! on, and 0 as 15.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_model_redis::{DATABASES, DATABASES_SLOT};
use quorate_proto::CommandError;
use quorate_request::Unsplittable;
use serde_json::{Map, Value, json};

use super::rows::{Fields as _, Row, ask_all_stores, print_json, request};
use super::table::{self, Format, Line, cell, list, named};
use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Target, unexpected};

const COLUMNS: &[&str] = &[
    "database", "kind", "shard", "leader", "keys", "expiring", "select",
];

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Gives a database a shard of its own, and prints it.
pub(super) fn give_own_shard(target: &Target, database: u8, format: Format) -> Result<(), Failure> {
    let is_moving = CommandError::DatabaseIsMoving.to_string();
    let mut has_told = false;
    while let Err(failure) = request(target, &["SPLIT", "DATABASE", &database.to_string()]) {
        if !failure.message.contains(&is_moving) {
            return Err(failure);
        }
        if !std::mem::replace(&mut has_told, true) {
            eprintln!("quorate: database {database} is being copied; that goes on if you stop waiting");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    if super::split::await_shard(target, |map| own_shard(map, database)).is_none() {
        eprintln!("quorate: database {database} has its shard, which is listed once it has reported");
    }
    run(target, Some(database), format)
}

fn own_shard(shards: &[Row], database: u8) -> Option<&Row> {
    let name = Unsplittable::Database(database).to_string();
    shards.iter().find(|row| row.text("key-space") == name)
}

/// Prints all databases, or one.
pub(super) fn run(target: &Target, only: Option<u8>, format: Format) -> Result<(), Failure> {
    let keyspace = keyspace(target)?;
    let shards = super::shards::all(target)?;
    let home = shards
        .iter()
        .find(|row| row["first-slot"] == json!(DATABASES_SLOT));
    let firsts = stores_by_first_database(target)?;
    if let (Some(plain), Some(single)) = (firsts.get(&0), firsts.get(&1)) {
        eprintln!(
            "quorate: the mode is `single` on {} and not on {}, so their clients mean different databases by the same \
             number; give all nodes the same --redis-mode",
            named("store", single),
            named("store", plain)
        );
    }
    let row = |database: u8| {
        let (kind, home) = match own_shard(&shards, database) {
            None if database == 0 => ("sharded", None),
            None => ("colocated", home),
            own => ("own", own),
        };
        let of_home = |field: &str| home.and_then(|row| row.get(field));
        let numbers = firsts
            .keys()
            .map(|first| (database + DATABASES - first) % DATABASES);
        let values = [
            json!(database),
            json!(kind),
            json!(of_home("shard")),
            json!(of_home("leader")),
            json!(count(&keyspace, database, "keys=").unwrap_or(0)),
            json!(count(&keyspace, database, "expires=").unwrap_or(0)),
            Value::from_iter(numbers),
        ];
        Map::from_iter(COLUMNS.iter().map(ToString::to_string).zip(values))
    };
    let databases = only.map_or(0..DATABASES, |only| only..only + 1);
    let rows: Vec<Row> = databases.map(row).collect();
    match format {
        Format::Json => print_json(rows),
        _ => print!("{}", table::text(&Vec::from_iter(rows.iter().map(line)), format)),
    }
    Ok(())
}

fn line(row: &Row) -> Line {
    let cells = COLUMNS.iter().map(|name| match *name {
        "kind" => (*name, row.text(name).to_owned()),
        "select" => (*name, list(&row.numbers(name))),
        _ => (*name, cell(row.number(name))),
    });
    cells.collect()
}

/// INFO's section on keys, of the whole cluster and with the cluster's own numbers.
fn keyspace(target: &Target) -> Result<String, Failure> {
    let (nodes, _) = target.credentials.with(&target.endpoints, 0)?;
    let reply = crate::kv::with_any_node(&nodes, target.timeout(), |address| {
        let mut client = target.node(address)?;
        client.command(&[b"QUORATE", b"MODE", b"proxy"])?;
        Ok(client.command(&[b"INFO", b"keyspace"])?)
    });
    match reply {
        Ok(Reply::Bulk(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
        Ok(Reply::Error(text)) => Err(Failure::new(crate::credentials::with_advice(&text))),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) => Err(Failure::new(format!("no node answers: {}", failure.message))),
    }
}

/// A field of a line such as `db1:keys=3,expires=0`. An empty database has no line.
fn count(keyspace: &str, database: u8, field: &str) -> Option<u64> {
    let name = format!("db{database}:");
    let line = keyspace.lines().find_map(|line| line.strip_prefix(&name))?;
    line.split(',')
        .find_map(|pair| pair.strip_prefix(field))?
        .parse()
        .ok()
}

/// The stores that answer, by the database that their clients call 0.
fn stores_by_first_database(target: &Target) -> Result<BTreeMap<u8, BTreeSet<u64>>, Failure> {
    let mut stores: BTreeMap<u8, BTreeSet<u64>> = BTreeMap::new();
    for (store, mode) in ask_all_stores(target, "MODE")? {
        stores
            .entry(u8::from(mode == "single"))
            .or_default()
            .insert(store);
    }
    Ok(stores)
}
