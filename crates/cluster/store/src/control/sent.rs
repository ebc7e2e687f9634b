//! Bookkeeping for the heartbeats in which a store reports its shards to the controller (`heartbeats`; these are not
//! Raft's). They carry mostly changes, so this tracks which one is in flight, and which reports are acknowledged. Sizes and
//! loads are rounded before they are compared, so that small changes cause no report.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{ShardHeartbeat, ShardUsage, ShardWork, Traffic};
use quorate_raft::Term;
use quorate_storage::{ShardId, StoreId};

use crate::model::rsm::CONTROLLER;
use crate::workers::notes::{ShardNews, ShardSummary};

/// Below so many requests per second a change of the load is not reported. The controller's shard always has a few
/// requests from the stores themselves.
const LOAD_MIN: u64 = 2;
const CONTROLLER_LOAD_MIN: u64 = 128;
/// About what a request costs, to apply those limits to work.
const REQUEST_US: u64 = 25;
/// Heartbeats after which a shard is reported although it has not changed.
const REFRESH_BEATS: u64 = 60;

/// State of the heartbeats that this store sends.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    pub(super) seq: u64,
    pub(super) beats: u64,
    /// Whether a heartbeat was sent since this store began to shut down.
    pub(super) has_announced_stop: bool,
    /// `Host::routes_version` at the time of the last heartbeat.
    pub(super) routes_version: u64,
    /// Whether another worker has reported since the last heartbeat.
    pub(super) has_report: bool,
    /// The driver's last report on the clients, until a heartbeat takes it.
    pub(super) traffic: Traffic,
    pub(super) under_way: Option<SentHeartbeat>,
    /// The leader of the controller that has acknowledged the reports, and its term.
    pub(super) acknowledged_by: Option<(StoreId, Term)>,
}

#[derive(Debug)]
pub(super) struct SentHeartbeat {
    pub(super) seq: u64,
    pub(super) to: StoreId,
    pub(super) tick: u64,
    pub(super) shards: Vec<(ShardId, ShardSummary)>,
    /// Whether more shards have changed than one message can report.
    pub(super) has_more: bool,
}

/// The latest report of each shard that this store leads. Cached, so that hibernating shards need not produce new ones.
#[derive(Debug, Default)]
pub(crate) struct LedShards {
    reports: BTreeMap<ShardId, (ShardSummary, ShardHeartbeat)>,
    /// The shards whose report has changed since the controller's leader acknowledged it.
    changed: BTreeSet<ShardId>,
}

impl LedShards {
    pub(super) fn len(&self) -> usize {
        self.reports.len()
    }

    pub(super) fn changed(&self) -> usize {
        self.changed.len()
    }

    /// Whether the shard's latest report lists its member on `store` as pending (unreachable or lagging).
    pub(super) fn is_pending(&self, shard: ShardId, store: StoreId) -> bool {
        let report = self.reports.get(&shard);
        let mut members = report.into_iter().flat_map(|(_, report)| &report.members);
        members.any(|member| member.store == store && member.is_pending)
    }

    fn is_latest(&self, shard: ShardId, summary: &ShardSummary) -> bool {
        self.reports
            .get(&shard)
            .is_some_and(|(known, _)| known == summary)
    }

    pub(super) fn update(&mut self, news: impl IntoIterator<Item = ShardNews>) {
        for (shard, report) in news {
            if let Some(report) = report {
                if !self.is_latest(shard, &report.0) {
                    self.changed.insert(shard);
                }
                self.reports.insert(shard, report);
            } else if self.reports.remove(&shard).is_some() {
                self.changed.remove(&shard);
            }
        }
    }

    /// The reports to send: first the changed ones, then those due for a refresh. `beat` is the number of the periodic
    /// heartbeat, or `None` for an extra one, which refreshes nothing.
    pub(super) fn to_send(&self, beat: Option<u64>) -> impl Iterator<Item = &(ShardSummary, ShardHeartbeat)> {
        let refreshed = beat.into_iter().flat_map(move |beat| {
            let is_due = move |shard: &&ShardId| (beat + shard.0).is_multiple_of(REFRESH_BEATS);
            self.reports.keys().filter(is_due)
        });
        let unchanged = refreshed.filter(|shard| !self.changed.contains(shard));
        self.changed
            .iter()
            .chain(unchanged)
            .map(|shard| &self.reports[shard])
    }

    pub(super) fn acknowledge(&mut self, sent: &[(ShardId, ShardSummary)]) {
        for (shard, summary) in sent {
            if self.is_latest(*shard, summary) {
                self.changed.remove(shard);
            }
        }
    }

    pub(super) fn report_all_again(&mut self) {
        self.changed = self.reports.keys().copied().collect();
    }
}

impl ShardSummary {
    pub(super) fn of(report: &ShardHeartbeat) -> Self {
        let pending = report.members.iter().filter(|member| member.is_pending);
        let least = if report.shard == CONTROLLER {
            CONTROLLER_LOAD_MIN
        } else {
            LOAD_MIN
        };
        let usage = report.usage.as_ref();
        let work_us = usage
            .and_then(|usage| usage.work.as_ref())
            .map(ShardWork::total_us);
        Self {
            epoch: report.epoch,
            term: report.term,
            pending: pending.map(|member| member.replica).collect(),
            size: report.bytes.map(|bytes| log_scale(bytes, 5)),
            load: log_scale(report.load.unwrap_or(0).max(least), 3),
            work: work_us.map(|work_us| log_scale(work_us.max(least * REQUEST_US), 3)),
            borders: usage.map(|usage| ShardUsage { work: None, ..*usage }),
        }
    }
}

/// Rounds a number down to a logarithmic scale with `2^bits` steps per power of two.
fn log_scale(number: u64, bits: u32) -> u64 {
    let dropped = (number | 1).ilog2().saturating_sub(bits);
    number >> dropped << dropped
}
