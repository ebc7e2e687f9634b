//! Surveys: answers that are merged from one report per node. They cover hot keys, slow commands, health, etcd's watches,
//! and whether a node may stop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_etcd::Name;
use quorate_proto::{HotKey, KeySpace, SAMPLED_ONE_IN, Seen, SlowCommand, StopReport, Subject};
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ShardRoute, obstacles_to_stop};

use crate::field::{Field, Row};

/// The most rows that a node reports, and that a survey lists.
pub const SURVEY_ROWS_MAX: usize = 100;
/// With fewer samples a key may have been picked by chance.
const SAMPLES_MIN: u64 = 3;

/// The reports so far.
#[derive(Debug, Default)]
pub struct Survey {
    heard: BTreeSet<StoreId>,
    slow: Vec<(StoreId, SlowCommand)>,
    hot: BTreeMap<(u8, u64), HotKey>,
    stop: BTreeMap<StoreId, StopReport>,
    health: Vec<Row>,
    watches: BTreeMap<Bytes, u64>,
}

impl Survey {
    /// Takes the report of a store.
    pub fn add(&mut self, from: StoreId, seen: Seen) {
        self.heard.insert(from);
        match seen {
            Seen::SlowCommands(all) => self.slow.extend(all.into_iter().map(|command| (from, command))),
            Seen::Stop(report) => {
                self.stop.insert(from, *report);
            }
            Seen::Health(report) => self.health.push(vec![
                ("store", Field::Number(Some(from.0))),
                ("report", Field::Text(report)),
            ]),
            Seen::EtcdWatches(all) => {
                for (name, count) in all {
                    let sum = self.watches.entry(name).or_default();
                    *sum = sum.saturating_add(count);
                }
            }
            Seen::HotKeys(all) => {
                for key in all {
                    let sum = self.hot.entry((key.database, key.digest));
                    sum.and_modify(|sum| sum.samples = sum.samples.saturating_add(key.samples))
                        .or_insert(key);
                }
            }
        }
    }

    /// Whether the reports allow `asker` to stop. Its own report is required, since that lists its shards.
    #[must_use]
    pub fn allows_stop(&self, asker: StoreId) -> bool {
        self.stop.contains_key(&asker) && obstacles_to_stop(asker, &self.stop).is_empty()
    }

    /// Merges the reports into the answer for `asker`. Those of `stores` that have not reported are listed as missing.
    #[must_use]
    pub fn list(
        mut self,
        subject: Subject,
        asker: StoreId,
        stores: impl Iterator<Item = StoreId>,
        routes: &[ShardRoute],
    ) -> Field {
        let mut row = Row::new();
        let (name, rows) = match subject {
            Subject::Stop { .. } => {
                row.extend([
                    ("store", Field::Number(Some(asker.0))),
                    ("may-stop", Field::Number(Some(self.allows_stop(asker).into()))),
                ]);
                let obstacles = obstacles_to_stop(asker, &self.stop).into_iter();
                ("shards", obstacles.map(obstacle).collect())
            }
            Subject::Health => ("reports", self.health),
            Subject::EtcdWatches => {
                let row = |(name, count)| {
                    vec![
                        ("name", Field::Text(name)),
                        ("watches", Field::Number(Some(count))),
                    ]
                };
                ("key-spaces", self.watches.into_iter().map(row).collect())
            }
            Subject::SlowCommands => {
                self.slow.sort_by_key(|(_, command)| Reverse(command.wall_ms));
                (
                    "commands",
                    self.slow.into_iter().take(SURVEY_ROWS_MAX).map(slow).collect(),
                )
            }
            Subject::HotKeys => {
                let mut keys =
                    Vec::from_iter(self.hot.into_values().filter(|key| key.samples >= SAMPLES_MIN));
                keys.sort_by_key(|key| Reverse(key.samples));
                (
                    "keys",
                    keys.into_iter()
                        .take(SURVEY_ROWS_MAX)
                        .map(|key| hot(key, routes))
                        .collect(),
                )
            }
        };
        let missing = stores
            .filter(|store| !self.heard.contains(store))
            .map(|store| store.0);
        row.extend([
            (name, Field::Rows(rows)),
            ("missing", Field::Numbers(missing.collect())),
        ]);
        Field::Row(row)
    }
}

/// The command and first argument that a user must be allowed to run for a survey: one that reveals or does as much.
#[must_use]
pub fn survey_right(subject: Subject) -> (&'static str, &'static str) {
    match subject {
        Subject::SlowCommands => ("slowlog|get", "get"),
        Subject::HotKeys => ("monitor", ""),
        Subject::EtcdWatches => ("quorate|map", ""),
        Subject::Health | Subject::Stop { reserves: false } => ("quorate|status", ""),
        // A reservation holds up the restarts of other nodes.
        Subject::Stop { reserves: true } => ("quorate|store", ""),
    }
}

fn obstacle((shard, reason): (ShardId, String)) -> Row {
    vec![
        ("shard", Field::Number(Some(shard.0))),
        ("reason", Field::Text(reason.into())),
    ]
}

fn slow((store, command): (StoreId, SlowCommand)) -> Row {
    vec![
        ("store", Field::Number(Some(store.0))),
        ("id", Field::Number(Some(command.id))),
        ("time-ms", Field::Number(Some(command.wall_ms))),
        ("duration-us", Field::Number(Some(command.took_us))),
        ("client", Field::Text(command.client)),
        ("name", Field::Text(command.name)),
        ("command", Field::Text(command.outline)),
    ]
}

fn hot(key: HotKey, routes: &[ShardRoute]) -> Row {
    let (mut text, mut key_space) = (key.text, None);
    let route = if key.database == HotKey::OF_ETCD {
        let name = text.split_to(text.iter().position(|byte| *byte == b' ').unwrap_or(0));
        text = text.slice(text.len().min(1)..);
        let start = Address::from_key(KeySpace::Etcd, Name::parse(&name).unwrap_or_default().address());
        key_space = Some(("key-space", Field::Text(name)));
        routes.iter().find(|route| *route.span.start() == start)
    } else {
        let own = routes
            .iter()
            .find(|route| route.span.database() == Some(key.database));
        own.or_else(|| routes.iter().find(|route| route.span.slots().contains(&key.slot)))
    };
    let mut row = vec![
        ("key", Field::Text(text)),
        (
            "database",
            Field::Number(key_space.is_none().then_some(key.database.into())),
        ),
        ("shard", Field::Number(route.map(|route| route.shard.0))),
        (
            "commands",
            Field::Number(Some(key.samples.saturating_mul(SAMPLED_ONE_IN))),
        ),
    ];
    row.extend(key_space);
    row
}
