//! Bookkeeping for incremental heartbeats: which one is in flight, and which shard reports the controller has
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::ShardHeartbeat;
use quorate_raft::Term;
use quorate_storage::{ShardId, StoreId};

use crate::replica::Replica;
use crate::replica::members::is_pending;
use crate::workers::notes::{ShardNews, ShardSummary};

/// Below so many operations per second a change of the load is not reported.
const LOAD_MIN: u64 = 128;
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
    pub(super) fn of(replica: &Replica) -> Self {
        let members = replica.descriptor().membership.members.iter();
        let pending = members.map(|(id, _)| *id).filter(|id| is_pending(replica, *id));
        let load = replica.load.per_second(replica.raft.term()).unwrap_or(0);
        Self {
            epoch: replica.descriptor().epoch,
            term: replica.raft.term(),
            pending: pending.collect(),
            size: replica.size.bytes().map(log_scale),
            load: log_scale(load.max(LOAD_MIN)),
        }
    }
}

/// Maps a number to a logarithmic scale with eight steps per power of two.
fn log_scale(number: u64) -> u64 {
    let power = (number | 8).ilog2();
    u64::from(power) << 3 | (number >> (power - 3)) & 7
}
