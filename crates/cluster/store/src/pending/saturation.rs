//! Tells operators which shards have more work than they finish, how long that work waits, and whose it is.
//!
//! At each tick `store::admission` passes in one `Backlog` for each client with requests that wait at a
//! shard. Work is counted in *rows* (key-value pairs of the engine).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_storage::{ShardId, StoreId};

use super::fair_queue::{Backlog, Client};

/// A shard is saturated while a request has waited this long for its turn, and for [`CALM_US`] afterwards. So the gaps
/// between a client's pipelines do not end it.
const SATURATED_FROM_US: u64 = 100_000;
const CALM_US: u64 = 1_000_000;

/// How many clients a report names.
const CLIENTS_MAX: usize = 3;

/// The work that waited at a saturated shard, at the last tick at which any had waited long.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Saturation {
    /// For how many milliseconds the shard had been saturated.
    pub for_ms: u64,
    /// The writes that waited for admission or for a script, and the reads that waited for a thread.
    pub requests: u64,
    /// How long the oldest of them had waited, in milliseconds.
    pub waited_ms: u64,
    /// The clients with the most work waiting, the greatest first.
    pub clients: Vec<WaitingClient>,
}

/// A client whose requests wait for their turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WaitingClient {
    /// The store to which it is connected.
    pub store: StoreId,
    /// Its [number](crate::ClientRequest::client) there.
    pub number: u64,
    /// Its part of the waiting work, in percent.
    pub percent: u8,
}

/// A worker's saturated shards, each with the time at which it became so.
#[derive(Default)]
pub(crate) struct Saturations(BTreeMap<ShardId, (u64, Saturation)>);

impl Saturations {
    pub(crate) fn of(&self, shard: ShardId) -> Option<&Saturation> {
        self.0.get(&shard).map(|(_, saturation)| saturation)
    }

    pub(crate) fn update(&mut self, mut backlogs: Vec<(ShardId, Backlog)>, now_us: u64) {
        (self.0).retain(|_, (since_us, last)| now_us < *since_us + 1000 * last.for_ms + CALM_US);
        backlogs.sort_by_key(|(shard, _)| *shard);
        for backlogs in backlogs.chunk_by(|one, next| one.0 == next.0) {
            let (shard, backlogs) = (backlogs[0].0, backlogs.iter().map(|(_, backlog)| backlog));
            let waits_us = backlogs
                .clone()
                .map(|backlog| now_us.saturating_sub(backlog.since_us));
            if let Some(waited_us) = waits_us.max().filter(|us| *us >= SATURATED_FROM_US) {
                let since_us = self.0.get(&shard).map_or(now_us, |(since_us, _)| *since_us);
                let saturation = Saturation {
                    for_ms: (now_us - since_us) / 1000,
                    requests: backlogs.clone().map(|backlog| backlog.requests).sum(),
                    waited_ms: waited_us / 1000,
                    clients: heaviest(backlogs),
                };
                self.0.insert(shard, (since_us, saturation));
            }
        }
    }
}

fn heaviest<'a>(backlogs: impl Iterator<Item = &'a Backlog>) -> Vec<WaitingClient> {
    let mut by_client = BTreeMap::<Client, u64>::new();
    backlogs.for_each(|backlog| *by_client.entry(backlog.client).or_default() += backlog.rows);
    let all_rows = by_client.values().sum::<u64>().max(1);
    let mut clients = Vec::from_iter(by_client);
    clients.sort_by_key(|(_, rows)| Reverse(*rows));
    let named = |(Client { store, number }, rows): (Client, u64)| WaitingClient {
        store,
        number,
        percent: ((100 * rows + all_rows / 2) / all_rows) as u8,
    };
    clients.into_iter().take(CLIENTS_MAX).map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(4);

    fn backlog(number: u64, rows: u64, since_ms: u64) -> (ShardId, Backlog) {
        let client = Client {
            store: StoreId(1),
            number,
        };
        let backlog = Backlog {
            client,
            requests: 10,
            rows,
            since_us: 1000 * since_ms,
        };
        (SHARD, backlog)
    }

    #[test]
    fn saturation_begins_with_a_long_wait_and_outlasts_a_short_gap() {
        let mut saturations = Saturations::default();
        let mut for_ms = |backlogs, now_ms: u64| {
            saturations.update(backlogs, 1000 * now_ms);
            saturations.of(SHARD).map(|saturation| saturation.for_ms)
        };
        assert_eq!(for_ms(vec![backlog(1, 5, 0)], 99), None);
        assert_eq!(for_ms(vec![backlog(1, 5, 0)], 100), Some(0));
        assert_eq!(for_ms(vec![], 900), Some(0));
        assert_eq!(for_ms(vec![backlog(1, 5, 900)], 1_000), Some(900));
        assert_eq!(for_ms(vec![], 2_000), None);
    }

    #[test]
    fn the_clients_with_the_most_work_are_named() {
        let backlogs =
            [(1, 5), (2, 30), (3, 10), (4, 30), (4, 25)].map(|(number, rows)| backlog(number, rows, number));
        let mut saturations = Saturations::default();
        saturations.update(backlogs.into(), 501_000);
        let saturation = saturations.of(SHARD).unwrap();
        assert_eq!((saturation.requests, saturation.waited_ms), (50, 500));
        let shares = saturation
            .clients
            .iter()
            .map(|client| (client.number, client.percent));
        assert_eq!(Vec::from_iter(shares), [(4, 55), (2, 30), (3, 10)]);
    }
}
