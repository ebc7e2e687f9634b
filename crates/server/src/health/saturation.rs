//! The part of the cluster's health report about *saturated* shards, which get more work than they finish. It names the shard
//! at which requests wait longest, and the clients that send most of them.

use serde::{Deserialize, Serialize};

use super::phrases::{counted, time};
use super::rows::{Fields as _, Row};
use crate::client_numbers;

/// A shorter saturation is a burst, and no finding.
const SATURATED_MS_MIN: u64 = 2_000;

/// The work that waits at a saturated shard; see [`quorate_store::Saturation`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Saturation {
    /// For how long the shard has been saturated.
    pub for_ms: u64,
    /// The requests that wait for their turn.
    pub requests: u64,
    /// How long the oldest of them has waited.
    pub waited_ms: u64,
    /// The clients with the most work waiting, the greatest first.
    pub clients: Vec<WaitingClient>,
}

/// A client whose requests wait for their turn.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitingClient {
    /// The store to which it is connected.
    pub store: u64,
    /// `id=17` for a Redis connection, `addr=10.0.0.5:4321` for one of gRPC or HTTP.
    pub client: String,
    /// Its part of the waiting work.
    pub percent: u64,
}

impl From<&quorate_store::Saturation> for Saturation {
    fn from(of: &quorate_store::Saturation) -> Self {
        let clients = of.clients.iter().map(|client| WaitingClient {
            store: client.store.0,
            client: client_numbers::name(client.number),
            percent: client.percent.into(),
        });
        Self {
            for_ms: of.for_ms,
            requests: of.requests,
            waited_ms: of.waited_ms,
            clients: clients.collect(),
        }
    }
}

impl Saturation {
    /// Reads a row of `QUORATE STATUS`. Returns its shard too.
    pub fn of_row(row: &Row) -> Option<(u64, Self)> {
        let client = |row: &Row| {
            Some(WaitingClient {
                store: row.number("store")?,
                client: row.text("client").to_owned(),
                percent: row.number("percent")?,
            })
        };
        let saturation = Self {
            for_ms: row.number("saturated-ms")?,
            requests: row.number("waiting-requests").filter(|count| *count > 0)?,
            waited_ms: row.number("waited-ms")?,
            clients: row
                .rows("waiting-clients")
                .into_iter()
                .filter_map(client)
                .collect(),
        };
        Some((row.number("shard")?, saturation))
    }
}

/// Describes the shard at which work waits longest, and counts the others.
pub(super) fn finding<'a>(shards: impl Iterator<Item = &'a (u64, Saturation)>) -> Option<String> {
    let lasting = Vec::from_iter(shards.filter(|(_, saturation)| saturation.for_ms >= SATURATED_MS_MIN));
    let (shard, worst) = lasting
        .iter()
        .max_by_key(|(_, saturation)| saturation.waited_ms)?;
    let others = match lasting.len() - 1 {
        0 => String::new(),
        count => format!(", like {}", counted(count, "other", "others")),
    };
    let named = |WaitingClient {
                     store,
                     client,
                     percent,
                 }: &WaitingClient| { format!("{percent} % from {client} at store {store}") };
    Some(format!(
        "shard {shard} has been saturated for {}{others}: {} for up to {:.1} s, {}; see docs/diagnosis.md",
        time(worst.for_ms),
        counted(worst.requests as usize, "request waits", "requests wait"),
        worst.waited_ms as f64 / 1000.0,
        Vec::from_iter(worst.clients.iter().map(named)).join(", "),
    ))
}
