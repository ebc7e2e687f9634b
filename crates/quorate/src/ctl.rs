//! `ctl`: shows and changes which stores hold which shard.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_request::SLOTS;
use quorate_server::json;
use serde_json::{Map, Value, json};

use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Effect, Target, ask, unexpected};

mod database;
mod find;
mod place;
mod recover;
mod service;
mod shortage;
mod status;
mod table;

use table::{print, print_some};

/// The columns for a shard.
const SHARD: &[&str] = &[
    "shard",
    "first-slot",
    "last-slot",
    "leader",
    "stores",
    "replicas",
    "replicas-wanted",
    "bytes",
    "operations-per-second",
];
/// Columns that are shown only if a shard is changing.
const SHARD_CHANGES: &[&str] = &["learners", "joint", "pending"];
/// The columns for a store.
const STORE: &[&str] = &[
    "store",
    "state",
    "service",
    "client",
    "shards",
    "leads",
    "bytes",
    "free-bytes",
    "silent-ms",
    "roles",
];
/// Columns that are shown only if a store has something there.
const STORE_PERHAPS: &[&str] = &["labels", "learners", "pending", "full", "slow"];

/// Help of the lists that come from the controller.
const LISTED: &str = "The list comes from the controller, which learns it from heartbeats. If the controller does not \
                      answer, the list shows what the node itself knows. docs/placement.md explains the fields.";
/// Help of the commands that place single replicas and leaders.
const BY_HAND: &str = "Automatic placement may undo the change within seconds. To place replicas and leaders by hand, run \
                       all nodes with `--schedule off`.";

/// How long to wait until the controller's map shows a change.
const MAP_PATIENCE: Duration = Duration::from_secs(5);
/// The pause between two looks at a change under way.
const LOOK: Duration = Duration::from_millis(200);

/// `ctl …`
#[derive(Args, Debug)]
#[command(after_help = "Common tasks:
  see what moves, or lacks replicas    moves
  take a machine out of the cluster    drain, then remove
  choose the machines of a shard       join, move, leave, group
  repair after machines were lost      recover

docs/placement.md and docs/repair.md explain them.")]
pub struct CtlArgs {
    #[command(flatten)]
    target: Target,
    /// Print JSON
    #[arg(long, global = true, display_order = 102)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Say whether all is well: stores, replicas, disks, and ports that lie open
    #[command(after_help = "Exits with 1 if there is a problem; warnings alone do not count.")]
    Status,
    /// Print a token with which nodes can join a cluster that has a secret or an authority
    #[command(
        after_help = "Give it to `quorate serve --join-token`. The part before its dot is a user: ACL DELUSER revokes it."
    )]
    Token {
        /// Seconds until it expires
        #[arg(long, default_value_t = 3600, value_name = "S")]
        ttl: u32,
    },
    /// List the shards: slots, leader, replicas, size and load
    #[command(after_help = LISTED)]
    Shards(find::Shards),
    /// List the stores: state, address, replicas, leaderships and free space
    #[command(after_help = LISTED)]
    Stores {
        /// Show only the store with this id, with all fields
        store: Option<u64>,
    },
    /// List the databases: sharded or colocated, their keys, and the number by which clients select them
    #[command(
        after_help = "Counts of many keys are estimates, as in INFO. To give clients a colocated database 0, run all nodes \
                      with `--redis-mode single`."
    )]
    Database {
        /// Show only this database
        #[arg(value_parser = clap::value_parser!(u8).range(..16))]
        database: Option<u8>,
    },
    #[command(flatten)]
    Place(place::Place),
    /// Move all replicas off a store, so that it can be removed
    Drain(service::Drain),
    /// Cancel `drain`, so that the store can hold replicas again
    Undrain {
        /// Id of the store
        store: u64,
    },
    /// Remove a drained store from the cluster for good
    Remove(service::Remove),
    /// Remove lost stores, and recover the shards that lost their majority with them
    Recover(recover::Recover),
    /// Get timestamps: unique numbers that increase across the whole cluster
    #[command(after_help = "Prints the first timestamp. The others are the numbers that follow it.")]
    Tso {
        /// Number of timestamps, 1 to 262144
        #[arg(default_value_t = 1)]
        count: u32,
    },
    /// Make another replica the leader of a shard
    #[command(after_help = BY_HAND)]
    Transfer {
        /// Id of the shard
        shard: u64,
        /// Id of the store that is to lead; it must hold a replica of the shard
        store: u64,
    },
    /// Split a shard in two
    #[command(
        after_help = "Both shards stay on the same stores, and clients are served all the time. A shard that is larger \
                      than `--split-bytes` of the nodes is split automatically."
    )]
    Split {
        /// Id of the shard
        shard: u64,
        /// First slot of the new shard [default: the slot that halves the data]
        #[arg(long)]
        slot: Option<u16>,
    },
    /// Change which stores hold the replicas of a shard
    #[command(subcommand)]
    Replica(Replica),
}

#[derive(Subcommand, Debug)]
enum Replica {
    /// Add replicas of a shard
    #[command(after_help = BY_HAND)]
    Add {
        /// Id of the shard
        shard: u64,
        /// Ids of the stores that get a replica
        #[arg(required = true)]
        stores: Vec<u64>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove replicas of a shard
    #[command(after_help = BY_HAND)]
    Remove {
        /// Id of the shard
        shard: u64,
        /// Ids of the stores that lose their replica
        #[arg(required = true)]
        stores: Vec<u64>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Move a replica of a shard from one store to another
    #[command(after_help = BY_HAND)]
    Move {
        /// Id of the shard
        shard: u64,
        /// Id of the store that loses its replica
        from: u64,
        /// Id of the store that gets a replica
        to: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Roll back a change of replicas that is not complete yet
    Abort {
        /// Id of the shard
        shard: u64,
    },
}

#[derive(Args, Clone, Copy, Debug)]
struct Wait {
    /// Seconds to wait until the change is complete; 0 does not wait
    #[arg(long = "wait", default_value_t = 60, value_name = "S")]
    seconds: u64,
}

/// Runs the command.
pub fn run(args: CtlArgs) -> Result<(), Failure> {
    let CtlArgs {
        target,
        json,
        command,
    } = args;
    match command {
        Command::Status => status::run(&target, json),
        Command::Token { ttl } => {
            let token = crate::kv::text_of(&ask(
                &target,
                Effect::Write,
                &[b"QUORATE", b"TOKEN", ttl.to_string().as_bytes()],
            )?);
            println!(
                "{}",
                if json {
                    json!({ "token": token }).to_string()
                } else {
                    token
                }
            );
            Ok(())
        }
        Command::Shards(which) if which.is_all() => print_some(shards(&target)?, json, SHARD, SHARD_CHANGES),
        Command::Shards(which) => print(find::shards(&target, &which)?, json),
        Command::Stores { store: None } => {
            let rows = stores(&target)?;
            // If the controller did not answer, the rows have no `service`, and a shortage cannot be judged.
            let is_heard = rows.iter().any(|row| row.contains_key("service"));
            print_some(rows, json, STORE, STORE_PERHAPS)?;
            if !json
                && is_heard
                && let Some(lacking) = shortage::current(&target)
            {
                eprintln!("quorate: {lacking}");
            }
            Ok(())
        }
        Command::Stores { store: Some(store) } => print(find::store(&target, store)?, json),
        Command::Database { database } => database::run(&target, database, json),
        Command::Place(place) => place::run(&target, place, json),
        Command::Drain(args) => service::drain(&target, args, json),
        Command::Undrain { store } => service::undrain(&target, store, json),
        Command::Remove(args) => service::remove(&target, args, json),
        Command::Recover(args) => recover::run(&target, &args, json),
        Command::Tso { count } => timestamps(&target, count, json),
        Command::Transfer { shard, store } => {
            request(&target, &["TRANSFER", &shard.to_string(), &store.to_string()])?;
            print_result(json, shard, "the leader hands over");
            Ok(())
        }
        Command::Split { shard, slot } => {
            let (shard_text, slot) = (shard.to_string(), slot.map(|slot| slot.to_string()));
            let words = ["SPLIT", &shard_text].into_iter().chain(slot.as_deref());
            let before = version(&shard_map(&target), shard);
            request(&target, &words.collect::<Vec<_>>())?;
            // The next `ctl shards` is expected to show the split.
            let deadline = Instant::now() + MAP_PATIENCE;
            while Instant::now() < deadline {
                let rows = shard_map(&target);
                if version(&rows, shard) > before && unknown_slots(&rows) == 0 {
                    break;
                }
                std::thread::sleep(LOOK);
            }
            print_result(json, shard, "split");
            Ok(())
        }
        Command::Replica(Replica::Abort { shard }) => {
            request(&target, &["REPLICA", "ABORT", &shard.to_string()])?;
            print_accepted(
                json,
                shard,
                "the change is turned round",
                "the change is being rolled back",
            );
            Ok(())
        }
        Command::Replica(Replica::Add { shard, stores, wait }) => {
            change(&target, "ADD", shard, &stores, (&stores, &[]), wait, json)
        }
        Command::Replica(Replica::Remove { shard, stores, wait }) => {
            change(&target, "REMOVE", shard, &stores, (&[], &stores), wait, json)
        }
        Command::Replica(Replica::Move {
            shard,
            from,
            to,
            wait,
        }) => change(&target, "MOVE", shard, &[from, to], (&[to], &[from]), wait, json),
    }
}

/// Repeats the request while the answer is `BUSY`.
fn retry_while_busy(wait: Wait, mut ask: impl FnMut() -> Result<(), Failure>) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_secs(wait.seconds);
    loop {
        match ask() {
            Err(failure) if failure.message.contains("BUSY") && Instant::now() < deadline => {
                std::thread::sleep(LOOK);
            }
            result => return result,
        }
    }
}

fn timestamps(target: &Target, count: u32, json: bool) -> Result<(), Failure> {
    // Repeating this is harmless: it only reserves other timestamps.
    match ask(
        target,
        Effect::Read,
        &[b"QUORATE", b"TSO", count.to_string().as_bytes()],
    )? {
        Reply::Int(first) if json => println!("{}", json!({ "first": first, "count": count })),
        Reply::Int(first) => println!("{first}"),
        other => return Err(unexpected(&other)),
    }
    Ok(())
}

/// The shards as the controller knows them, or as the node knows them if the controller does not answer.
fn shards(target: &Target) -> Result<Vec<Map<String, Value>>, Failure> {
    match rows(target, b"MAP") {
        Ok(rows) => {
            let unknown = unknown_slots(&rows);
            if unknown > 0 {
                eprintln!(
                    "quorate: the list lacks {unknown} slots: the leaders of their shards have not reported to the \
                     controller yet; repeat the command in a few seconds"
                );
            }
            Ok(rows)
        }
        Err(failure) => rows_of_node(target, b"SHARDS", &failure),
    }
}

/// How many slots are in none of these shards.
fn unknown_slots(rows: &[Map<String, Value>]) -> u64 {
    let slots = rows.iter().filter_map(|row| {
        let (first, last) = (row["first-slot"].as_u64()?, row["last-slot"].as_u64()?);
        Some(last + 1 - first)
    });
    u64::from(SLOTS).saturating_sub(slots.sum())
}

/// The stores as the controller knows them, or as the node knows them if the controller does not answer.
fn stores(target: &Target) -> Result<Vec<Map<String, Value>>, Failure> {
    rows(target, b"REGISTRY").or_else(|failure| rows_of_node(target, b"STORES", &failure))
}

/// What the node itself knows, with a note that the controller did not answer.
fn rows_of_node(target: &Target, what: &[u8], failure: &Failure) -> Result<Vec<Map<String, Value>>, Failure> {
    let rows = rows(target, what)?;
    eprintln!(
        "quorate: the controller does not answer, so the list shows what the node itself knows: {}",
        failure.message
    );
    Ok(rows)
}

/// The controller's map of shards. Empty if the controller does not answer.
fn shard_map(target: &Target) -> Vec<Map<String, Value>> {
    rows(target, b"MAP").unwrap_or_default()
}

fn version(rows: &[Map<String, Value>], shard: u64) -> Option<u64> {
    row_of(rows, shard)?["version"].as_u64()
}

fn conf_ver(rows: &[Map<String, Value>], shard: u64) -> Option<u64> {
    row_of(rows, shard)?["conf-ver"].as_u64()
}

fn row_of(rows: &[Map<String, Value>], shard: u64) -> Option<&Map<String, Value>> {
    rows.iter().find(|row| row["shard"] == json!(shard))
}

/// Requests a change, and waits until the shard is on the wanted stores and all of them vote.
fn change(
    target: &Target,
    verb: &str,
    shard: u64,
    stores: &[u64],
    (add, remove): (&[u64], &[u64]),
    wait: Wait,
    json: bool,
) -> Result<(), Failure> {
    let mut wanted = stores_holding(target, shard)?;
    let map = shard_map(target);
    let before = (wanted.clone(), conf_ver(&map, shard));
    let shard_text = shard.to_string();
    let texts: Vec<String> = stores.iter().map(u64::to_string).collect();
    let mut words = vec!["REPLICA", verb, &shard_text];
    words.extend(texts.iter().map(String::as_str));
    request(target, &words)?;
    let mut lasts = true;
    if let Some(wanted) = &mut wanted {
        wanted.extend(add);
        wanted.retain(|store| !remove.contains(store));
        // If the controller did not answer just now, it is not asked again.
        let capacity = (!map.is_empty())
            .then(|| shortage::Capacity::ask(target))
            .flatten();
        let undone = capacity.and_then(|capacity| capacity.undone(shard, wanted));
        if let Some(undone) = &undone {
            eprintln!("quorate: shard {shard}: {undone}");
        }
        lasts = undone.is_none();
    }
    if wanted.is_none() || wait.seconds == 0 {
        print_accepted(
            json,
            shard,
            "the shard has taken it down",
            "the shard has accepted the change",
        );
        return Ok(());
    }
    // Other stores are not compared: the node may not have heard of the change before this one.
    let is_changed = |stores: BTreeSet<u64>| {
        add.iter().all(|store| stores.contains(store)) && !remove.iter().any(|store| stores.contains(store))
    };
    let deadline = Instant::now() + Duration::from_secs(wait.seconds);
    let mut unlisted_since = None;
    loop {
        let map = shard_map(target);
        let is_done = match row_of(&map, shard) {
            Some(row) => {
                unlisted_since = None;
                // Recording the request raises `conf_ver` by one. If the shard is on its old stores again and
                // `conf_ver` has risen by more, the change was made and undone.
                let is_back = is_settled(row) && stores_of(&map, shard) == before.0;
                let mut vers = conf_ver(&map, shard).zip(before.1).into_iter();
                if !lasts && is_back && vers.any(|(now, before)| now > before + 1) {
                    print_result(json, shard, "done, and undone by the schedulers");
                    return Ok(());
                }
                stores_of(&map, shard).is_some_and(is_changed) && is_settled(row)
            }
            // Without a leader of the controller, only the node's own answer is left. It has the stores of the shard,
            // but not which of them vote.
            None => {
                let since = *unlisted_since.get_or_insert_with(Instant::now);
                since.elapsed() >= MAP_PATIENCE && stores_holding(target, shard)?.is_some_and(is_changed)
            }
        };
        if is_done {
            print_result(json, shard, "done");
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(format!(
                "the change of shard {shard} is not complete after {} s; it continues, unless it was rolled back because new \
                 replicas could not be reached: see `quorate ctl shards`",
                wait.seconds
            )));
        }
        std::thread::sleep(LOOK);
    }
}

/// Whether all stores that hold the shard vote, and in one configuration: no change is under way.
fn is_settled(row: &Map<String, Value>) -> bool {
    let is_empty = |field: &str| row[field].as_array().is_some_and(Vec::is_empty);
    is_empty("learners") && is_empty("joint")
}

/// The stores that hold a shard, as the node knows them. `None` if it does not list the shard, which is so for shard 0.
fn stores_holding(target: &Target, shard: u64) -> Result<Option<BTreeSet<u64>>, Failure> {
    Ok(stores_of(&rows(target, b"SHARDS")?, shard))
}

fn stores_of(rows: &[Map<String, Value>], shard: u64) -> Option<BTreeSet<u64>> {
    let stores = row_of(rows, shard)?["stores"].as_array().into_iter().flatten();
    Some(stores.filter_map(Value::as_u64).collect())
}

fn request(target: &Target, words: &[&str]) -> Result<(), Failure> {
    let mut command: Vec<&[u8]> = vec![b"QUORATE"];
    command.extend(words.iter().map(|word| word.as_bytes()));
    match ask(target, Effect::Write, &command)? {
        Reply::Simple(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

fn print_result(json: bool, shard: u64, what: &str) {
    if json {
        println!("{}", json!({ "shard": shard, "result": what }));
    } else {
        println!("shard {shard}: {what}");
    }
}

/// Prints that a change has begun: `result` in JSON, where programs may compare it, and `sentence` for people.
fn print_accepted(json: bool, shard: u64, result: &str, sentence: &str) {
    print_result(json, shard, if json { result } else { sentence });
}

/// The rows that a node returns for a request.
fn rows(target: &Target, what: &[u8]) -> Result<Vec<Map<String, Value>>, Failure> {
    let reply = ask(target, Effect::Read, &[b"QUORATE", what])?;
    json::rows(&reply).ok_or_else(|| unexpected(&reply))
}
