//! `ctl replica` and `transfer`: changes of a single shard.

use std::collections::BTreeSet;
use std::time::Instant;

use clap::Subcommand;
use serde_json::json;

use super::rows::{Fields as _, Row, request, row_of, shard_map, shards_of_node};
use super::shortage;
use super::store_name::StoreName;
use super::table::named;
use super::wait::{MAP_TIMEOUT, Wait, Waiting};
use crate::cli::Failure;
use crate::kv::Target;

/// Help of the commands that place single replicas and leaders.
pub(super) const BY_HAND: &str = "Automatic placement may undo the change within seconds. To place replicas and leaders by hand, run \
                       all nodes with `--schedule off`.";

#[derive(Subcommand, Debug)]
pub(super) enum Replica {
    /// Add replicas of a shard
    #[command(after_help = BY_HAND)]
    Add {
        /// Id of the shard
        shard: u64,
        /// Ids or addresses of the stores that get a replica
        #[arg(required = true)]
        stores: Vec<StoreName>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove replicas of a shard
    #[command(after_help = BY_HAND)]
    Remove {
        /// Id of the shard
        shard: u64,
        /// Ids or addresses of the stores that lose their replica
        #[arg(required = true)]
        stores: Vec<StoreName>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Move a replica of a shard from one store to another
    #[command(after_help = BY_HAND)]
    Move {
        /// Id of the shard
        shard: u64,
        /// Id or address of the store that loses its replica
        from: StoreName,
        /// Id or address of the store that gets a replica
        to: StoreName,
        #[command(flatten)]
        wait: Wait,
    },
    /// Roll back a change of replicas that is not complete yet
    Abort {
        /// Id of the shard
        shard: u64,
    },
}

pub(super) fn run(target: &Target, command: Replica, json: bool) -> Result<(), Failure> {
    let ids = |names: &[StoreName]| StoreName::ids(names, target);
    let (verb, shard, remove, add, wait) = match command {
        Replica::Abort { shard } => {
            request(target, &["REPLICA", "ABORT", &shard.to_string()])?;
            print_result(
                json,
                shard,
                "the change is turned round",
                "the change is being rolled back",
            );
            return Ok(());
        }
        Replica::Add { shard, stores, wait } => ("ADD", shard, Vec::new(), ids(&stores)?, wait),
        Replica::Remove { shard, stores, wait } => ("REMOVE", shard, ids(&stores)?, Vec::new(), wait),
        Replica::Move {
            shard,
            from,
            to,
            wait,
        } => ("MOVE", shard, ids(&[from])?, ids(&[to])?, wait),
    };
    Change {
        verb,
        shard,
        remove,
        add,
    }
    .make(target, wait, json)
}

pub(super) fn transfer(target: &Target, shard: u64, store: u64, json: bool) -> Result<(), Failure> {
    request(target, &["TRANSFER", &shard.to_string(), &store.to_string()])?;
    let result = "the leader hands over";
    print_result(json, shard, result, result);
    Ok(())
}

/// A change of the stores that hold a shard.
struct Change {
    verb: &'static str,
    shard: u64,
    remove: Vec<u64>,
    add: Vec<u64>,
}

impl Change {
    /// Requests the change, and waits until the shard is on the wanted stores and all of them vote.
    fn make(&self, target: &Target, wait: Wait, json: bool) -> Result<(), Failure> {
        let shard = self.shard;
        let held = self.stores_by_node(target)?;
        let map = shard_map(target);
        let mut words = vec!["REPLICA".to_owned(), self.verb.to_owned(), shard.to_string()];
        words.extend(self.remove.iter().chain(&self.add).map(u64::to_string));
        request(target, &words)?;
        // A warning if the schedulers will revert this change, because it departs from the configured placement.
        let undone = held.clone().and_then(|mut wanted| {
            wanted.extend(&self.add);
            wanted.retain(|store| !self.remove.contains(store));
            // If the controller did not answer just now, it is not asked again.
            (!map.is_empty())
                .then(|| shortage::capacity(target))??
                .undone(shard, &wanted)
        });
        if let Some(undone) = &undone {
            eprintln!("quorate: shard {shard}: {undone}");
        }
        let Some(held) = held.filter(|_| wait.seconds > 0) else {
            print_result(
                json,
                shard,
                "the shard has taken it down",
                "the shard has accepted the change",
            );
            return Ok(());
        };
        // Recording the request raises `conf-ver` by one. If the shard is on its old stores again and that has risen by
        // more, the change was made and undone.
        let before = row_of(&map, shard).and_then(|row| row.number("conf-ver"));
        let is_undone = |row: &Row| {
            let versions = row.number("conf-ver").zip(before);
            let has_risen = versions.is_some_and(|(now, before)| now > before + 1);
            undone.is_some() && has_risen && row.numbers("stores") == held
        };
        let result = self.wait(target, wait, is_undone)?;
        print_result(json, shard, result, result);
        Ok(())
    }

    fn wait(
        &self,
        target: &Target,
        wait: Wait,
        is_undone: impl Fn(&Row) -> bool,
    ) -> Result<&'static str, Failure> {
        let shard = self.shard;
        // Other stores are not compared: the node may not have heard of the change before this one.
        let is_made = |stores: BTreeSet<u64>| {
            self.add.iter().all(|store| stores.contains(store))
                && !self.remove.iter().any(|store| stores.contains(store))
        };
        let mut waiting = Waiting::up_to(wait.seconds);
        let mut unlisted_since = None;
        loop {
            let mut step = "changing the members".to_owned();
            if let Some(row) = row_of(&shard_map(target), shard) {
                unlisted_since = None;
                let is_settled = row.numbers("learners").is_empty() && row.numbers("joint").is_empty();
                if is_settled && is_undone(row) {
                    return Ok("done, and undone by the schedulers");
                } else if is_settled && is_made(row.numbers("stores")) {
                    return Ok("done");
                }
                let copying = &row.numbers("pending") & &self.add.iter().copied().collect();
                if !copying.is_empty() {
                    step = format!("copying to {}", named("store", &copying));
                }
            } else if unlisted_since.get_or_insert_with(Instant::now).elapsed() >= MAP_TIMEOUT
                && self.stores_by_node(target)?.is_some_and(is_made)
            {
                // The controller's shard map has not listed the shard for some time, as when the controller has no
                // leader. Fall back to the node's own routes, which have the shard's stores but not which of them vote.
                return Ok("done");
            }
            waiting.tell(format!("shard {shard}: {step}"), None);
            if !waiting.goes_on() {
                return Err(Failure::new(format!(
                    "the change of shard {shard} is not complete after {} s; it continues, unless it was rolled back because \
                     new replicas could not be reached: see `quorate ctl shards`",
                    wait.seconds
                )));
            }
        }
    }

    /// The stores that hold the shard, according to the routes of the node that is asked. `None` if the shard has no
    /// route, which is always so for shard 0 (the controller's).
    fn stores_by_node(&self, target: &Target) -> Result<Option<BTreeSet<u64>>, Failure> {
        Ok(row_of(&shards_of_node(target)?, self.shard).map(|row| row.numbers("stores")))
    }
}

/// `result` is for JSON, where programs may compare it, and `sentence` for people.
fn print_result(json: bool, shard: u64, result: &str, sentence: &str) {
    if json {
        println!("{}", json!({ "shard": shard, "result": result }));
    } else {
        println!("shard {shard}: {sentence}");
    }
}
