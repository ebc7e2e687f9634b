//! Keeps log compaction from removing the entries that the cluster's archive lacks, within the store's log budget (Y6).
//!
//! The *archiver* is a client that copies each shard's log entries to the archive, for restores to a point in time. Each
//! entry is *stamped* with its leader's wall clock. Stores know only the archive's newest time, not its position in each
//! log. So every replica, leader or not, holds the entries that are stamped after that time, and the archiver can go on
//! after a change of leader.
//!
//! All logs of all workers count against one budget, so a single busy shard can use the whole of it:
//!
//! | all logs together exceed | what is removed |
//! | --- | --- |
//! | the budget | most of the archived entries, which only serve followers that lag |
//! | the budget and a quarter | the logs of removed replicas (`ended_logs`), then the oldest entries of the long logs |
//!
//! Codes such as Y6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_member::Log;
use quorate_proto::stamp_of;
use quorate_raft::{Index, Payload};
use quorate_storage::ShardId;

use crate::host::Host;
use crate::model::rsm::CONTROLLER;
use crate::shards::Shards;
use crate::snapshots::SHARE;

/// Entries that are stamped this long before the archive's time are held too. They may have been applied after it, and
/// the clocks of their leader and of the archiver may differ.
pub(super) const MARGIN_MS: u64 = 5_000;
/// The most entries that are examined at once. A log with more to remove is cut in several steps.
const STEP_ENTRIES: u64 = 8_192;

/// One worker's part in the count of the store's log bytes. Nothing is counted while the cluster has no archive.
#[derive(Clone)]
pub(super) struct ArchiveHold {
    /// The budget of the whole store.
    budget: u64,
    totals: Arc<Totals>,
    /// What each replica of this worker has added to [`Totals::live`].
    counted: BTreeMap<ShardId, u64>,
}

/// The log bytes of all workers' existing replicas, and of their removed ones.
#[derive(Default)]
struct Totals {
    live: AtomicU64,
    ended: AtomicU64,
}

impl ArchiveHold {
    /// Each worker gets a clone of the new value.
    pub(super) fn new(budget: u64) -> Self {
        Self {
            budget,
            totals: Arc::default(),
            counted: BTreeMap::new(),
        }
    }

    /// Records the size of a replica's log.
    pub(super) fn count(&mut self, shard: ShardId, bytes: u64) {
        let before = self.counted.insert(shard, bytes).unwrap_or(0);
        if before != bytes {
            self.totals.live.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    /// Stops counting a replica's log.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.totals
            .live
            .fetch_sub(self.counted.remove(&shard).unwrap_or(0), Relaxed);
    }

    pub(super) fn forget_all(&mut self) {
        while let Some((_, bytes)) = self.counted.pop_first() {
            self.totals.live.fetch_sub(bytes, Relaxed);
        }
    }

    /// Records that the log of a removed replica has changed its size.
    pub(super) fn count_ended(&self, before: u64, bytes: u64) {
        self.totals.ended.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    pub(super) fn ended_bytes(&self) -> u64 {
        self.totals.ended.load(Relaxed)
    }

    fn bytes(&self) -> u64 {
        self.totals.live.load(Relaxed) + self.ended_bytes()
    }

    fn limit(&self) -> u64 {
        self.budget.saturating_add(self.budget / SHARE)
    }

    /// Whether archived entries must make room.
    pub(super) fn is_over_budget(&self) -> bool {
        self.bytes() > self.budget
    }

    /// Whether entries that the archive lacks must go too.
    pub(super) fn is_over_limit(&self) -> bool {
        self.bytes() > self.limit()
    }

    /// The highest index up to which an archive with this newest time lets a log be compacted. `None` if it needs none
    /// of the entries that the engine has made durable.
    ///
    /// While the logs together exceed the limit, the index may lie beyond what is archived. The bound on the logs' size
    /// goes first, and the archive may then lose entries.
    pub(super) fn log_archived_to(
        &self,
        host: &Host,
        shards: &Shards,
        replica_index: usize,
        time_ms: u64,
    ) -> Option<Index> {
        let (log, durable) = (
            shards[replica_index].raft.log(),
            shards[replica_index].durability.durable_index(),
        );
        let archived = stamped_before(log, time_ms.saturating_sub(MARGIN_MS), durable);
        // The controller's shard manages the cluster and has no user keys. It is never archived (Y5).
        if archived >= durable || shards[replica_index].descriptor().shard == CONTROLLER {
            return None;
        }
        let (live, limit) = (self.totals.live.load(Relaxed), self.limit());
        if live <= limit {
            return Some(archived);
        }
        // This log gives up the store's whole excess, but keeps at least an equal share of the limit. The shares add up to
        // the limit, so some log exceeds its own. The cut takes a further 1/32, so that it does not run again for each new
        // entry.
        let share = limit / (host.worker().count * shards.len()) as u64;
        let kept = log.bytes().saturating_sub(live - limit).max(share);
        let last = Index(log.base().0.0 + STEP_ENTRIES);
        Some(archived.max(log.excess_up_to(kept - kept / 32, u64::MAX, last)))
    }
}

/// The last entry up to `last` that is known to be stamped before `time_ms`, or else the log's base. An entry without a
/// stamp, such as a membership change, may be as new as the next one that has one.
pub(super) fn stamped_before(log: &Log, time_ms: u64, last: Index) -> Index {
    let mut before = log.base().0;
    for entry in log.iter().take_while(|entry| entry.index <= last) {
        let stamp_ms = match &entry.payload {
            Payload::Normal(data) => stamp_of(data),
            Payload::ConfChange(_) => None,
        };
        match stamp_ms {
            Some(stamp_ms) if stamp_ms >= time_ms || before.0 - log.base().0.0 >= STEP_ENTRIES => break,
            Some(_) => before = entry.index,
            None => {}
        }
    }
    before
}
