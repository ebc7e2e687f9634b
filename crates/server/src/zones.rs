//! Counts the shards that the loss of each *zone* (a label of stores that may fail together) would stop. Only
//! the leader of the *controller*, the Raft group that manages the cluster, knows enough for that.

use std::collections::BTreeMap;

use quorate_controller::{Voters, Zones};
use quorate_proto::{Answer, ControlQuery, decode_shards, decode_store_rows};
use quorate_store::{Store, Times};

/// Microseconds between two counts, and what each shard adds to that, since a count visits all shards.
const EVERY_US: u64 = 2_000_000;
const EVERY_US_PER_SHARD: u64 = 2_000;

/// Caches, for each zone, how many shards depend on it.
#[derive(Default)]
pub(crate) struct Dependents {
    by_zone: BTreeMap<String, u64>,
    next_us: u64,
}

impl Dependents {
    /// Empty if this store does not lead the controller, or the cluster has no zones.
    pub(crate) fn by_zone(&mut self, store: &Store, times: Times, shards: usize) -> BTreeMap<String, u64> {
        if times.mono_us >= self.next_us {
            self.next_us = times.mono_us + EVERY_US + EVERY_US_PER_SHARD * shards as u64;
            self.by_zone = count(store, times).unwrap_or_default();
        }
        self.by_zone.clone()
    }
}

fn count(store: &Store, times: Times) -> Option<BTreeMap<String, u64>> {
    let ask = |query| match store.controller_answer(times, &query)? {
        Answer::Bulk(bytes) => Some(bytes),
        _ => None,
    };
    let zones = Zones::of(&decode_store_rows(&ask(ControlQuery::Stores)?).ok()?)?;
    let shards = decode_shards(&ask(ControlQuery::Shards)?).ok()?;
    let dependents = zones.dependents(shards.iter().map(|row| Voters::from(&row.last)));
    let counts = dependents
        .into_iter()
        .map(|(zone, shards)| (zone.to_owned(), shards.len() as u64));
    Some(counts.collect())
}
