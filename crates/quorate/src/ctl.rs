//! `ctl`: shows and changes which stores hold which shard. Most subcommands send `QUORATE` commands to a node, which
//! passes them to the *controller*, the Raft group that manages the cluster.
//!
//! Each submodule has one subcommand or a few related ones. The exceptions are shared: `rows` sends requests and reads
//! their replies, `table` formats, `wait` shows progress, `store_name` parses a store's id or address, `shortage`
//! warns of too few replicas, and `losses` reports what a recovery loses.

use clap::{Args, Subcommand};
use quorate_request::KeySpace;
use quorate_server::escaped_key;
use serde_json::json;

use crate::cli::Failure;
use crate::client::Reply;
use crate::kv::{Effect, Target, text_of, unexpected};

mod borders;
mod compact;
mod database;
pub(crate) mod etcd;
mod etcd_usage;
pub(crate) mod losses;
mod may_stop;
mod merge;
mod moves;
mod place;
mod recover;
mod replica;
mod rows;
mod service;
mod shards;
mod shortage;
mod split;
mod status;
mod store_name;
mod stores;
mod surveys;
pub(crate) mod table;
mod upgrade;
mod wait;

use replica::BY_HAND;
use store_name::StoreName;
use table::Format;

/// Help of the lists that come from the controller.
const LISTED: &str = "The list comes from the controller, which learns it from heartbeats. If the controller does not \
                      answer, the list shows what the node itself knows. docs/reference/scheduling.md explains the fields.";

/// `ctl …`
#[derive(Args, Debug)]
#[command(after_help = "Common tasks:
  see whether all is well              status
  see what moves, and why              moves
  find what makes clients wait         slowlog, hotkeys
  restart or upgrade a node            may-stop
  make a held upgrade final            finish-upgrade
  take a machine out of the cluster    drain, then remove
  choose the machines of a shard       join, move, leave, group
  repair after machines were lost      recover

A store is named by its id or its address. docs/placement.md and docs/repair.md explain the tasks.")]
pub struct CtlArgs {
    #[command(flatten)]
    target: Target,
    /// Print JSON
    #[arg(long, global = true, display_order = 102)]
    json: bool,
    /// Print all columns and rows, however wide or long that is
    #[arg(long, global = true, display_order = 103)]
    wide: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Say whether all is well, and what to do if not
    #[command(
        after_help = "Problems are a controller that does not answer, stores that are down or not connected to each other, shards \
                      without a leader or with too few current replicas, slots that are held for long, a lasting backlog of \
                      expired or deleted data, full or slow disks, a pending switch of the cluster's version, and nodes \
                      that differ in their numbering of databases or their \
                      timing. They make the exit code 1. A zone whose loss would stop shards, mixed versions, a held upgrade, \
                      open ports and certificates that expire are warnings, which do not."
    )]
    Status,
    /// Say whether a node may stop now, without any shard losing its majority
    MayStop(may_stop::MayStop),
    /// Finish an upgrade that --hold-upgrades holds; afterwards no node can go back to the previous release
    #[command(
        after_help = "It is refused while a store is down or runs an older release, and changes nothing if there is no upgrade. \
                      It waits until every store that answers uses the new cluster version. See docs/upgrading.md."
    )]
    FinishUpgrade,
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
    Shards(shards::Shards),
    /// List the stores: state, address, replicas, leaderships and free space
    #[command(visible_alias = "nodes", after_help = LISTED)]
    Stores {
        /// Show only the store with this id or address, with all fields
        store: Option<StoreName>,
    },
    /// List the databases: their shards, their keys, and the number by which clients select them
    #[command(
        after_help = "Counts of many keys are estimates, as in INFO. To give clients a colocated database 0, run all nodes \
                      with `--redis-mode single`."
    )]
    Database {
        /// Show only this database
        #[arg(value_parser = clap::value_parser!(u8).range(..16))]
        database: Option<u8>,
        /// Move it to a shard of its own, for good; MOVE, SWAPDB and COPY to or from it then copy at most 64 MiB
        #[arg(long, requires = "database")]
        own_shard: bool,
    },
    /// Create, list and delete the key spaces of etcd's clients
    #[command(subcommand)]
    Etcd(etcd::Etcd),
    /// Make a store free the disk space of all deleted data, without waiting until that pays
    #[command(
        after_help = "The store rewrites its data in the background, and may slow writes down meanwhile, so compact one store \
                      at a time. The metric quorate_engine_dead_bytes shows what is to be gained."
    )]
    Compact {
        /// Id or address of the store
        store: StoreName,
    },
    /// List the keys that clients used most in the last minute
    #[command(
        after_help = "The counts are estimated from one command in 128. The user needs the right to MONITOR."
    )]
    Hotkeys,
    /// List the newest slow commands of all nodes
    #[command(after_help = "Shows their keys, but no values. The user needs the right to SLOWLOG GET.")]
    Slowlog,
    #[command(flatten)]
    Place(place::PlaceCommand),
    /// Move all replicas off a store, so that it can be removed
    Drain(service::Drain),
    /// Cancel `drain`, so that the store can hold replicas again
    Undrain {
        /// Id or address of the store
        store: StoreName,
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
        /// Id or address of the store that is to lead; it must hold a replica of the shard
        store: StoreName,
    },
    /// Split a shard in two
    #[command(
        after_help = "Both shards stay on the same stores, and clients are served all the time. A shard that is larger \
                      than `--split-bytes` of the nodes, or very busy, is split automatically."
    )]
    Split {
        /// Id of the shard
        #[arg(required_unless_present = "key")]
        shard: Option<u64>,
        /// Ordered key space of --key: raw or txn
        #[arg(long, value_name = "NAME", requires = "key", conflicts_with = "shard")]
        key_space: Option<KeySpace>,
        /// Split the ordered shard that has this key, so that the new shard begins with it; \x80 stands for a byte
        #[arg(long, requires = "key_space", conflicts_with_all = ["shard", "slot"])]
        #[arg(value_parser = |text: &str| escaped_key::parse(text).map(Vec::into_boxed_slice))]
        key: Option<Box<[u8]>>,
        /// First slot of the new shard [default: the slot that halves the data]
        #[arg(long)]
        slot: Option<u16>,
    },
    /// Merge two neighboring shards into one
    Merge(merge::Merge),
    /// Let the scheduler remove the borders between slots that were made by hand, by --shards or by an earlier release
    #[command(after_help = "To keep one of them again, split its shard at the shard's first slot.")]
    ReleaseBorders,
    /// Change which stores hold the replicas of a shard
    #[command(subcommand)]
    Replica(replica::Replica),
}

impl Command {
    /// The id of the shard that the command is about, if it names one.
    fn shard_mut(&mut self) -> Option<&mut u64> {
        use replica::Replica::{Abort, Add, Move, Remove};
        match self {
            Self::Shards(which) => which.shard.as_mut(),
            Self::Split { shard, .. } => shard.as_mut(),
            Self::Transfer { shard, .. }
            | Self::Place(place::PlaceCommand::Move { shard, .. })
            | Self::Replica(
                Add { shard, .. } | Remove { shard, .. } | Move { shard, .. } | Abort { shard },
            ) => Some(shard),
            _ => None,
        }
    }
}

/// Runs the command.
pub fn run(args: CtlArgs) -> Result<(), Failure> {
    let format = match (args.json, args.wide) {
        (true, _) => Format::Json,
        (_, true) => Format::Wide,
        _ => Format::Short,
    };
    dispatch(&args.target, args.command, format).map_err(|mut failure| {
        failure.message = too_old(&args.target).unwrap_or_else(|| without_code(&failure.message));
        failure
    })
}

/// Says so if the first endpoint is of a cluster whose replies this release does not understand.
fn too_old(target: &Target) -> Option<String> {
    let brief = Target {
        timeout_ms: target.timeout_ms.min(500),
        ..target.clone()
    };
    let (nodes, _) = target.credentials.with(&target.endpoints, 0).ok()?;
    quorate_server::too_old(&mut brief.node(nodes.first()?).ok()?).ok()?
}

fn dispatch(target: &Target, mut command: Command, format: Format) -> Result<(), Failure> {
    let json = format == Format::Json;
    if let Some(shard) = command.shard_mut() {
        *shard = borders::successor(target, *shard);
    }
    match command {
        Command::Status => status::run(target, format),
        Command::MayStop(args) => may_stop::run(target, &args, format),
        Command::FinishUpgrade => upgrade::finish(target, json),
        Command::Token { ttl } => token(target, ttl, json),
        Command::Shards(which) => shards::run(target, &which, format),
        Command::Stores { store: None } => stores::print_all(target, format),
        Command::Stores { store: Some(store) } => stores::print_one(target, store.id(target)?, format),
        Command::Database {
            database: Some(database),
            own_shard: true,
        } => database::give_own_shard(target, database, format),
        Command::Database { database, .. } => database::run(target, database, format),
        Command::Etcd(command) => etcd::run(target, command, format),
        Command::Compact { store } => compact::run(target, store.id(target)?, json),
        Command::Hotkeys => surveys::hot_keys(target, format),
        Command::Slowlog => surveys::slow_commands(target, format),
        Command::Place(place) => place::run(target, place, format),
        Command::Drain(args) => service::drain(target, &args, json),
        Command::Undrain { store } => service::undrain(target, store.id(target)?, json),
        Command::Remove(args) => service::remove(target, &args, json),
        Command::Recover(args) => recover::run(target, &args, format),
        Command::Tso { count } => timestamps(target, count, json),
        Command::Transfer { shard, store } => replica::transfer(target, shard, store.id(target)?, json),
        Command::Split {
            key_space: Some(space),
            key: Some(key),
            ..
        } => split::at_key(target, space, &key, json),
        Command::Split { shard, slot, .. } => split::by_id(target, shard.unwrap_or_default(), slot, json),
        Command::ReleaseBorders => borders::release(target, json),
        Command::Merge(args) => merge::run(target, args, json),
        Command::Replica(command) => replica::run(target, command, json),
    }
}

/// Drops the code with which an error begins for Redis's clients.
fn without_code(message: &str) -> String {
    match message.split_once(' ') {
        Some(("ERR", rest)) => rest.to_owned(),
        Some(("BUSY", rest)) => format!("busy: {rest}"),
        _ => message.to_owned(),
    }
}

fn token(target: &Target, ttl: u32, json: bool) -> Result<(), Failure> {
    let token = text_of(&rows::send(target, Effect::Write, &["TOKEN", &ttl.to_string()])?);
    if json {
        println!("{}", json!({ "token": token }));
    } else {
        println!("{token}");
    }
    Ok(())
}

fn timestamps(target: &Target, count: u32, json: bool) -> Result<(), Failure> {
    // Repeating this is harmless: it only reserves other timestamps.
    match rows::send(target, Effect::Read, &["TSO", &count.to_string()])? {
        Reply::Int(first) if json => println!("{}", json!({ "first": first, "count": count })),
        Reply::Int(first) => println!("{first}"),
        other => return Err(unexpected(&other)),
    }
    Ok(())
}
