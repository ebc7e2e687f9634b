//! The keyspace section of INFO: the number of keys in each database.
//!
//! Each shard is asked for one page, which counts all its keys if it maintains key statistics or is small. Otherwise
//! the total is extrapolated from that page, which works because keys are stored in the order of their hashes.

use std::collections::BTreeMap;

use quorate_model_redis::{DATABASES, DATABASES_SLOT};
use quorate_proto::{Answer, ForwardBody, Query, ScanIn, ScanPosition, Tally};
use quorate_store::{ClientOutcome, RouteMode};

use crate::commands::multi_step::{FinalReply, MultiStep, Next};
use crate::connection::numbering::Numbering;
use crate::connection::routing::Routing;
use crate::connection::{CommandContext, NodeView, Part};

/// How many keys are sampled in all shards together, and the bounds for one shard.
const KEYS: usize = 16_384;
const KEYS_PER_SHARD: std::ops::RangeInclusive<usize> = 256..=4096;
/// How many shards are asked, since a request wakes a hibernating shard. The others are asked only if these are empty.
const SHARDS: usize = 1024;
/// The timeout of the requests. Monitoring needs INFO even if shards do not answer.
const TIMEOUT_MS: u32 = 500;

/// The reply to INFO, until the shards have answered.
#[derive(Debug)]
pub(crate) struct Keyspace {
    text: String,
    /// The offset in `text` at which the key counts are inserted.
    at: usize,
    limit: u32,
    /// What each request in flight has asked for, by its index in the round.
    asked: Vec<Asked>,
    /// Slot ranges that are asked for only if the others are empty.
    left: Vec<(u16, u16)>,
    /// The number of slots of all shards, and of the shards that have answered.
    slots: u32,
    answered: u32,
    found: Found,
    /// The counts of databases 1 to 15.
    others: BTreeMap<u8, Found>,
    numbering: Numbering,
}

/// What a request asks for.
#[derive(Clone, Copy, Debug)]
enum Asked {
    /// The keys of database 0 in the slots `[start, end)`.
    Slots(u16, u16),
    /// The keys of an unsharded database.
    Database(u8),
}

/// Sums over the slots that have answered.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
struct Found {
    keys: f64,
    expiring: f64,
    /// The sum of the remaining times to live, in milliseconds.
    left_ms: f64,
}

impl Keyspace {
    /// Asks the shards. The reply is `text`, with the number of keys at `at`.
    pub(crate) fn ask(ctx: &mut CommandContext<'_>, text: String, at: usize) {
        let keyspace = Self::new(text, at, ctx.routing(), ctx.node);
        if keyspace.slots == 0 {
            return ctx.reply(|writer| writer.verbatim(&keyspace.text));
        }
        let parts = Vec::from_iter(
            keyspace
                .asked
                .iter()
                .map(|asked| keyspace.part(*asked).within(TIMEOUT_MS)),
        );
        ctx.start(keyspace, parts);
    }

    fn new(text: String, at: usize, routing: &Routing, node: &NodeView) -> Self {
        let covered = node.covered_slots(routing.mode);
        let mut asked = Vec::from_iter(covered.iter().map(|slots| (slots.start, slots.end)));
        let slots = asked.iter().map(|(start, end)| u32::from(end - start)).sum();
        let left = asked.split_off(asked.len().min(SHARDS));
        let databases = if routing.mode == RouteMode::Proxy {
            1..DATABASES
        } else {
            0..0
        };
        let limit = (KEYS / asked.len().max(1)).clamp(*KEYS_PER_SHARD.start(), *KEYS_PER_SHARD.end());
        Keyspace {
            text,
            at,
            limit: limit as u32,
            asked: asked
                .into_iter()
                .map(|(start, end)| Asked::Slots(start, end))
                .chain(databases.map(Asked::Database))
                .collect(),
            left,
            slots,
            answered: 0,
            found: Found::default(),
            others: BTreeMap::new(),
            numbering: routing.numbering,
        }
    }

    fn part(&self, asked: Asked) -> Part {
        let (start, query) = match asked {
            Asked::Slots(start, end) => {
                let query = Query::Scan {
                    from: ScanPosition { slot: start, hash: 0 },
                    end_slot: end,
                    limit: self.limit,
                    pattern: None,
                    count_only: true,
                };
                (start, query)
            }
            Asked::Database(database) => {
                let query = Query::ScanIn(Box::new(ScanIn {
                    database,
                    kind: None,
                    from: ScanPosition::default(),
                    end_slot: DATABASES_SLOT + 1,
                    limit: self.limit,
                    pattern: None,
                    count_only: true,
                }));
                (DATABASES_SLOT, query)
            }
        };
        Part::to_slot(start, ForwardBody::Read(query))
    }
}

impl MultiStep for Keyspace {
    fn take(&mut self, part: usize, outcome: ClientOutcome, _: &NodeView) -> Option<(usize, Part)> {
        let (start, end) = match self.asked[part] {
            Asked::Slots(start, end) => (start, end),
            Asked::Database(_) => (DATABASES_SLOT, DATABASES_SLOT + 1),
        };
        if let ClientOutcome::Done(Answer::Page { next, keys, count }) = outcome {
            let position = |at: ScanPosition| f64::from(at.slot) + f64::from(at.hash) / 2f64.powi(32);
            let covered = next.map_or(f64::from(end), position) - f64::from(start);
            let times = f64::from(end - start) / covered.max(f64::MIN_POSITIVE);
            let tally = keys
                .first()
                .and_then(|tally| Tally::decode(tally))
                .unwrap_or_default();
            let found = match self.asked[part] {
                Asked::Slots(..) => {
                    self.answered += u32::from(end - start);
                    &mut self.found
                }
                Asked::Database(database) => self.others.entry(database).or_default(),
            };
            found.keys += count as f64 * times;
            found.expiring += tally.expiring as f64 * times;
            found.left_ms += tally.left_ms as f64 * times;
        }
        if self.found.keys > 0.0 || matches!(self.asked[part], Asked::Database(_)) {
            return None;
        }
        let (start, end) = self.left.pop()?;
        self.asked[part] = Asked::Slots(start, end);
        Some((part, self.part(self.asked[part])))
    }

    /// As in Redis, there is no line about a database without keys.
    fn advance(&mut self, _: &NodeView, _wall_ms: u64) -> Next {
        let (before, after) = self.text.split_at(self.at);
        // Shards that were not asked or did not answer are taken to hold as many keys as the others.
        let times = f64::from(self.slots) / f64::from(self.answered.max(1));
        let sharded = std::iter::once((0, &self.found, times));
        let others = self
            .others
            .iter()
            .map(|(database, found)| (*database, found, 1.0));
        let lines: BTreeMap<u8, String> = sharded
            .chain(others)
            .map(|(database, found, times)| {
                let shown = self.numbering.shown(database);
                (shown, found.line(shown, times))
            })
            .collect();
        let lines: String = lines.into_values().collect();
        Next::Reply(FinalReply::Verbatim(format!("{before}{lines}{after}")))
    }
}

impl Found {
    fn line(&self, database: u8, times: f64) -> String {
        let Found {
            keys,
            expiring,
            left_ms,
        } = self;
        if *keys == 0.0 {
            return String::new();
        }
        let average = if *expiring > 0.0 { left_ms / expiring } else { 0.0 };
        format!(
            "db{database}:keys={:.0},expires={:.0},avg_ttl={average:.0}\r\n",
            keys * times,
            expiring * times
        )
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::commands::multi_step::testing::{BUSY, last_page, node, reply, round};

    #[test]
    fn a_shard_that_does_not_answer_is_taken_to_be_like_the_others() {
        let info = |outcomes: [_; 2]| {
            let routing = Routing::new(RouteMode::Redirect, 0);
            reply(round(
                &mut Keyspace::new("<>".into(), 1, &routing, &node()),
                outcomes,
            ))
        };
        assert!(info([last_page(&[], 3), last_page(&[], 4)]).contains("<db0:keys=7,"));
        assert!(info([last_page(&[], 3), BUSY]).contains("<db0:keys=6,"));
        assert_eq!(info([BUSY, BUSY]), "$2 <>");
    }
}
