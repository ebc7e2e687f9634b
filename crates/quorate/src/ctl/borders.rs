//! `ctl release-borders`: allows the cluster's scheduler to merge shards across each *border* (the slot at which a shard
//! starts). By itself it keeps the borders that an operator has made, by a split or with `--shards`.
//!
//! Also finds the successor of an initial shard that a command line names, but that has been merged since.

use quorate_store::SLOTS;
use serde_json::json;

use super::rows::{self, Fields as _, Row, request, row_of, shards_of_node, slots};
use super::table::counted;
use crate::cli::Failure;
use crate::kv::Target;

/// Hands all borders between slots to the scheduler.
pub(super) fn release(target: &Target, json: bool) -> Result<(), Failure> {
    let shards = shards_of_node(target)?;
    let mut borders = Vec::new();
    for row in &shards {
        // The shard that starts at slot 0 has no border before it.
        if let Some((shard, (first @ 1.., _))) = row.number("shard").zip(slots(row)) {
            request(target, &["MERGE", "ALLOW", &shard.to_string()])?;
            borders.push(first);
        }
    }
    if json {
        println!("{}", json!({ "slots": borders }));
    } else {
        println!(
            "the scheduler may now remove {}",
            counted(borders.len(), "border", "borders")
        );
    }
    Ok(())
}

/// The shard that an id on the command line stands for. Scripts name the shards with which a cluster begins, so one of
/// those that was merged stands for the shard that now has its first slot.
pub(super) fn successor(target: &Target, shard: u64) -> u64 {
    let find = || {
        let now = shards_of_node(target).ok()?;
        // A cluster begins with at most one shard for each slot, numbered from 1. No other id can be an initial shard.
        if row_of(&now, shard).is_some() || !(1..=u64::from(SLOTS)).contains(&shard) {
            return None;
        }
        // Config 0 is the cluster's first assignment of shards to stores, which lists the initial shards and their
        // slots.
        let first_config = rows::config(target, Some(0)).ok()?;
        let mut first_shards = first_config
            .get("shards")?
            .as_array()?
            .iter()
            .filter_map(|row| row.as_object());
        let (slot, _) = slots(first_shards.find(|row| row.number("shard") == Some(shard))?)?;
        let has_slot = |row: &&Row| slots(row).is_some_and(|(first, last)| (first..=last).contains(&slot));
        now.iter().find(has_slot)?.number("shard")
    };
    let found = find()
        .inspect(|merged| eprintln!("quorate: shard {shard} was merged, and is now part of shard {merged}"));
    found.unwrap_or(shard)
}
