//! `debug`: inspects the data directory of a node that is not running.
//!
//! `text` and `control` format the output, `recover` forces shards to continue with one replica, and
//! `archive` inspects an archive instead of a data directory.

mod archive;
mod control;
mod recover;
mod text;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_server::offline::{Offline, OfflineError};
use quorate_store::inspect::{LoggedEntry, ShardReport};
use serde_json::{Value, json};

use crate::cli::Failure;
use crate::ctl::table::named;

/// `debug`
#[derive(Args, Debug)]
#[command(
    after_help = "The node must be stopped, and cannot start while the command runs. Only `recover --yes` changes the data.\n\n\
                  The engine contains the log up to the index `applied`. Later entries are only in the log, and the last ones \
                  may not be committed: only a leader knows."
)]
pub struct DebugArgs {
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Subcommand, Debug)]
enum DebugCommand {
    /// List the shards: members, log positions and problems
    Shards(CommonArgs),
    /// Print the log entries of a shard
    Log(LogArgs),
    /// Print the value of a key, and the log entries that change it
    Key(KeyArgs),
    /// Print a digest of each shard's data, to compare replicas
    #[command(after_help = "Replicas with the same applied index have the same digest.")]
    Digest(DigestArgs),
    /// Recover shards that have lost their majority for good, from stopped stores
    Recover(recover::Recover),
    /// Print the checkpoints of an archive, or the records of one of its pieces
    Archive(archive::ArchiveArgs),
}

#[derive(Args, Debug)]
struct CommonArgs {
    /// Data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct LogArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Id of the shard
    #[arg(long, value_name = "N")]
    shard: u64,
    /// Index of the first entry to print
    #[arg(long, default_value_t = 0, value_name = "INDEX")]
    from: u64,
    /// Largest number of entries to print
    #[arg(long, default_value_t = 1000, value_name = "N")]
    limit: usize,
}

#[derive(Args, Debug)]
struct KeyArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// The key
    key: String,
}

#[derive(Args, Debug)]
struct DigestArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Show only the shard with this id
    #[arg(long, value_name = "N")]
    shard: Option<u64>,
}

/// Runs the command.
pub fn run(args: DebugArgs) -> Result<(), Failure> {
    match args.command {
        DebugCommand::Shards(common) => shards(&common),
        DebugCommand::Log(args) => log(&args),
        DebugCommand::Key(args) => key(&args),
        DebugCommand::Digest(args) => digest(&args),
        DebugCommand::Recover(args) => recover::run(&args),
        DebugCommand::Archive(args) => archive::run(&args),
    }
}

/// Opens the store and reads its shards. Notes about damage in the log go to standard error.
fn open(common: &CommonArgs) -> Result<(Offline, Vec<ShardReport>), Failure> {
    let offline = Offline::open(&common.data).map_err(failure)?;
    for note in offline.notes() {
        eprintln!("quorate: {note}");
    }
    let shards = offline.shards().map_err(failure)?;
    Ok((offline, shards))
}

fn failure(error: OfflineError) -> Failure {
    Failure::new(error.to_string())
}

fn print(common: &CommonArgs, document: &Value, lines: impl FnOnce() -> Vec<String>) {
    if common.json {
        println!("{document:#}");
        return;
    }
    for line in lines() {
        println!("{line}");
    }
}

fn shards(common: &CommonArgs) -> Result<(), Failure> {
    let (offline, shards) = open(common)?;
    let identity = offline.identity();
    let document = json!({
        "cluster": identity.cluster.to_string(),
        "store": identity.store.0,
        "shards": shards.iter().map(text::shard_json).collect::<Vec<_>>(),
    });
    print(common, &document, || {
        let mut lines = vec![format!(
            "store {} of cluster {}",
            identity.store, identity.cluster
        )];
        lines.extend(text::table(&shards).lines().map(str::to_owned));
        lines
    });
    Ok(())
}

fn find(shards: &[ShardReport], shard: u64) -> Result<&ShardReport, Failure> {
    shards
        .iter()
        .find(|report| report.shard.0 == shard)
        .ok_or_else(|| {
            let known = shards.iter().map(|report| report.shard.0).collect();
            Failure::new(format!(
                "no shard {shard} here; this store has {}",
                named("shard", &known)
            ))
        })
}

fn log(args: &LogArgs) -> Result<(), Failure> {
    let (_, shards) = open(&args.common)?;
    let report = find(&shards, args.shard)?;
    let applied = text::applied(report);
    let entries: Vec<LoggedEntry> = report
        .log
        .iter()
        .flat_map(|log| &log.entries)
        .filter(|entry| entry.index.0 >= args.from)
        .take(args.limit)
        .map(LoggedEntry::new)
        .collect();
    let document = json!({
        "shard": args.shard,
        "applied": applied,
        "entries": entries.iter().map(|entry| text::entry_json(entry, applied)).collect::<Vec<_>>(),
    });
    print(&args.common, &document, || {
        entries
            .iter()
            .map(|entry| text::entry_line(entry, applied))
            .collect()
    });
    Ok(())
}

fn key(args: &KeyArgs) -> Result<(), Failure> {
    let (offline, shards) = open(&args.common)?;
    let key = args.key.as_bytes();
    let slot = quorate_model_redis::slot_of(key);
    let holds = |report: &&ShardReport| {
        report
            .state
            .as_ref()
            .is_some_and(|state| state.descriptor.span.slots().contains(&slot))
    };
    let report = shards.iter().find(holds).ok_or_else(|| {
        Failure::new(format!(
            "this store has no replica of the shard with the key's slot, {slot}"
        ))
    })?;
    let state = report
        .state
        .as_ref()
        .ok_or_else(|| Failure::new("the shard has no state"))?;
    let value = quorate_model_redis::whole_value(offline.engine(), state.descriptor.space, key)
        .map_err(|error| failure(offline.engine_failed(error)))?;
    let applied = state.applied.index.0;
    let entries: Vec<LoggedEntry> = report
        .log
        .iter()
        .flat_map(|log| &log.entries)
        .map(LoggedEntry::new)
        .filter(|entry| entry.concerns(key))
        .collect();
    let document = json!({
        "key": args.key,
        "slot": slot,
        "shard": report.shard.0,
        "applied": applied,
        "value": value.as_ref().map(text::value_json),
        "history": entries.iter().map(|entry| text::entry_json(entry, applied)).collect::<Vec<_>>(),
    });
    print(&args.common, &document, || {
        let mut lines = vec![
            format!("slot {slot}, shard {}, applied {applied}", report.shard),
            value
                .as_ref()
                .map_or_else(|| "absent".to_owned(), text::value_line),
        ];
        lines.extend(entries.iter().map(|entry| text::entry_line(entry, applied)));
        lines
    });
    Ok(())
}

fn digest(args: &DigestArgs) -> Result<(), Failure> {
    let (offline, shards) = open(&args.common)?;
    if let Some(shard) = args.shard {
        find(&shards, shard)?;
    }
    let mut rows = Vec::new();
    for report in shards
        .iter()
        .filter(|report| args.shard.is_none_or(|shard| report.shard.0 == shard))
    {
        let Some(state) = &report.state else { continue };
        let digest = (quorate_registry::MODELS.of(&state.descriptor.span))
            .digest(offline.engine(), &state.descriptor)
            .map_err(|error| failure(offline.engine_failed(error)))?;
        rows.push((report.shard.0, state.applied.index.0, format!("{digest:016x}")));
    }
    let document = rows
        .iter()
        .map(|(shard, applied, digest)| json!({"shard": shard, "applied": applied, "digest": digest}))
        .collect();
    print(&args.common, &document, || {
        rows.iter()
            .map(|(shard, applied, digest)| format!("shard {shard}  applied {applied}  digest {digest}"))
            .collect()
    });
    Ok(())
}
