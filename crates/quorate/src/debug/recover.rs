//! `debug recover`: forces shards to continue with a single replica, working offline on the directories of stopped
//! stores.
//!
//! It is for shards that have lost their Raft majority for good, and may lose acknowledged writes. For each shard it
//! compares the replicas in the given directories by their [`Standing`]: term, commit index and last log entry. It
//! chooses the most up-to-date log among those that have every entry known to be committed. With `--yes`, that
//! replica becomes the shard's only member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use quorate_server::offline::{Offline, ShardId};
use quorate_store::inspect::ShardReport;
use quorate_store::recovery_offline::{Standing, best, own_shards, with_remote_voters};
use serde_json::json;

use super::{failure, text};
use crate::cli::Failure;
use crate::ctl::losses::{Fate, Loss, Report};
use crate::ctl::table::{Format, counted, list, named};

#[derive(Args, Debug)]
#[command(
    after_help = "Use this if the controller has lost its majority; otherwise use `quorate ctl recover`. Without --yes, the \
                  command changes nothing and shows what it would do.\n\nEach shard continues with a single replica, the most \
                  advanced one in the given directories. Afterwards start the nodes, and remove the lost stores with `quorate \
                  ctl recover --lost IDS --yes`. Until then, the lost stores must not run. If one of them starts later, its \
                  replicas of these shards are erased."
)]
pub(super) struct Recover {
    /// Data directory of a stopped store; repeat the option for each store that is left
    #[arg(long, required = true, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// Ids of the shards, separated by commas; 0 is the controller's [default: all with replicas on other stores]
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    shard: Vec<u64>,
    /// Ids of the stores whose replicas are given up, separated by commas; --yes needs all whose directories are missing
    #[arg(long, value_delimiter = ',', value_name = "STORES")]
    lost: Vec<u64>,
    /// Recover the shards
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// List all shards, with the positions of their logs
    #[arg(long)]
    wide: bool,
}

/// For each shard, the stores that hold a replica: the position in the list of stores, and the report.
type Held<'a> = BTreeMap<ShardId, Vec<(usize, &'a ShardReport)>>;

pub(super) fn run(args: &Recover) -> Result<(), Failure> {
    let mut stores = Vec::new();
    for data in &args.data {
        let offline = Offline::open(data).map_err(failure)?;
        let reports = offline.shards().map_err(failure)?;
        stores.push((offline, reports));
    }
    let cluster = stores.first().map(|(offline, _)| offline.identity().cluster);
    if stores
        .iter()
        .any(|(offline, _)| Some(offline.identity().cluster) != cluster)
    {
        return Err(Failure::new("the directories belong to different clusters"));
    }
    let mut held = Held::new();
    for (at, (offline, reports)) in stores.iter().enumerate() {
        // These are all shards with a voter on another store. Offline, nothing tells whether that store is alive.
        for shard in with_remote_voters(reports, offline.identity().store) {
            if args.shard.is_empty() || args.shard.contains(&shard.0) {
                let of = reports.iter().filter(|report| report.shard == shard);
                held.entry(shard)
                    .or_default()
                    .extend(of.map(|report| (at, report)));
            }
        }
    }
    if let Some(unknown) = args
        .shard
        .iter()
        .find(|shard| !held.contains_key(&ShardId(**shard)))
    {
        return Err(Failure::new(format!(
            "shard {unknown} has no replica in these directories, or none on other stores"
        )));
    }
    let (mut rows, mut losses) = (Vec::new(), Vec::new());
    let mut members = BTreeSet::new();
    // The standings of each shard's usable replicas. The survivor gets a term and an epoch above all of them.
    let mut standings_by_shard: BTreeMap<ShardId, Vec<Standing>> = BTreeMap::new();
    // For each of `stores`, the shards that continue with its replica.
    let mut chosen: Vec<Vec<ShardId>> = vec![Vec::new(); stores.len()];
    for (shard, replicas) in &held {
        // Leaves out the replicas that cannot continue, such as one with a damaged log.
        let sound: Vec<(usize, Standing)> = replicas
            .iter()
            .filter_map(|(at, report)| Standing::of(report).ok().map(|standing| (*at, standing)))
            .collect();
        let standings: Vec<Standing> = sound.iter().map(|(_, standing)| standing.clone()).collect();
        let survivor = best(&standings).map(|nth| sound[nth].clone());
        let commit = standings.iter().map(|of| of.commit).max();
        let (row, fate) = match (&survivor, commit) {
            (Some((at, standing)), Some(commit)) => {
                chosen[*at].push(*shard);
                let store = stores[*at].0.identity().store.0;
                let (last_index, last_term) = standing.last;
                let fate = Fate::GoesOn {
                    store,
                    committed: commit.0,
                    last: last_index.0,
                    lacks: 0,
                    has_missed_changes: false,
                };
                let row = json!({
                    "shard": shard.0,
                    "store": store,
                    "committed": commit.0,
                    "applied": standing.applied.0,
                    "last-index": last_index.0,
                    "last-term": last_term.0,
                    "voters": standing.voters.iter().map(|(_, store)| store.0).collect::<Vec<_>>(),
                });
                (row, fate)
            }
            _ => {
                let why = replicas
                    .iter()
                    .filter_map(|(_, report)| Standing::of(report).err());
                let why: Vec<&str> = why.collect();
                let fate = Fate::Stuck(why.join("; "));
                (json!({"shard": shard.0, "store": null, "why": why}), fate)
            }
        };
        let states = replicas.iter().filter_map(|(_, report)| report.state.as_ref());
        let newest = states.max_by_key(|state| state.applied.index);
        let voters = newest.map(|state| text::stores(state, &state.descriptor.conf_state.voters));
        let voters = voters.unwrap_or_default();
        losses.push(Loss {
            shard: shard.0,
            range: newest.and_then(text::range),
            fate,
            more: ("was on", list(&voters)),
        });
        members.extend(voters);
        rows.push(row);
        standings_by_shard.insert(*shard, standings);
    }
    let given = BTreeSet::from_iter(stores.iter().map(|(offline, _)| offline.identity().store.0));
    let absent = &members - &given;
    if let Some(store) = args.lost.iter().find(|store| given.contains(store)) {
        return Err(Failure::usage(format!(
            "store {store} is named as lost, and its directory is given"
        )));
    }
    if args.yes {
        // A store whose directory was forgotten may have the only copy of acknowledged writes.
        let unnamed = &absent - &BTreeSet::from_iter(args.lost.iter().copied());
        if !unnamed.is_empty() {
            return Err(Failure::usage(format!(
                "the replicas on {} would be given up; add the directories that are left with --data, and name the lost \
                 stores, as in --lost {}; nothing was changed",
                named("store", &unnamed),
                list(&absent)
            )));
        }
        // The key spaces, such as Redis's databases 1 to 15, that have a shard of their own in these directories.
        let dedicated = own_shards(stores.iter().flat_map(|(_, reports)| reports));
        for (at, (offline, reports)) in stores.iter_mut().enumerate() {
            let is_chosen = |report: &&ShardReport| chosen[at].contains(&report.shard);
            let of: Vec<&ShardReport> = reports.iter().filter(is_chosen).collect();
            offline
                .force(&of, &standings_by_shard, dedicated)
                .map_err(failure)?;
        }
    }
    if args.json {
        println!("{:#}", json!({ "shards": rows, "done": args.yes }));
        return Ok(());
    }
    print_text(args, losses, &given, &absent);
    Ok(())
}

/// `absent`: the stores that hold replicas of these shards, and whose directories were not given.
fn print_text(args: &Recover, losses: Vec<Loss>, given: &BTreeSet<u64>, absent: &BTreeSet<u64>) {
    if losses.is_empty() {
        println!("There is nothing to recover: no shard has replicas on other stores.");
        return;
    }
    let shards = counted(losses.len(), "shard", "shards");
    if absent.is_empty() {
        println!(
            "NO REPLICA IS MISSING of {shards}: starting {} may be enough.",
            named("store", given)
        );
    } else {
        println!(
            "{shards} of {} had replicas on {}.",
            named("store", given),
            named("store", absent)
        );
    }
    let format = if args.wide { Format::Wide } else { Format::Short };
    print!("{}", Report(losses).text(format, !args.yes));
    if !args.yes {
        let lost = if absent.is_empty() {
            String::new()
        } else {
            format!("--lost {} ", list(absent))
        };
        println!("Nothing was changed. With {lost}--yes, the other replicas are given up for good.");
    } else if absent.is_empty() {
        println!("Done. Start the nodes.");
    } else {
        println!(
            "Done. Start the nodes that are left. Then, if these are the stores that are lost for good:\n  \
             quorate ctl recover --lost {}",
            list(absent)
        );
    }
}
