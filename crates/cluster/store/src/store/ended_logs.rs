//! Keeps the log of a replica that was merged or moved away, until the cluster's archive has its entries (Y6, F6).
//!
//! Nothing is copied. The log in memory outlives its replica, and the last step of the removal (M4), which erases the
//! log on disk, is postponed. A [`LogEnd`] in the engine tells the next process to load those entries again.
//!
//! The log on disk has room for one replica of each shard. If the shard returns to this store, the old entries stay only
//! in memory.
//!
//! Codes such as Y6 name rules in `docs/internals/rules.md`.

use quorate_member::Log;
use quorate_proto::{ArchiveAnswer, LogPage};
use quorate_raft::{HardState, Index, ReplicaId, SnapshotMeta, Storage as _, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;
use quorate_storage::log::{LogOp, RecoveredShard};

use super::archive_hold::{ArchiveHold, MARGIN_MS, stamped_before};
use crate::host::Host;
use crate::model::page_after;
use crate::records::descriptor::removed;
use crate::records::log_end::LogEnd;
use crate::replica::Replica;
use crate::shared::Shared;

/// A log is kept until the archive's time is this far beyond its end, since clocks differ.
const END_MARGIN_MS: u64 = 60_000;
/// The most logs that a store keeps. They are searched one by one.
const LOGS_MAX: usize = 4_096;
/// What a log counts against the budget apart from its entries.
const LOG_OVERHEAD_BYTES: u64 = 256;
/// No further log is compacted in a tick that has freed this many entries.
const TICK_ENTRIES: u64 = 8_192;

/// The ended logs of a store, oldest first. Any worker reads them, and only a shard's own worker changes its logs.
#[derive(Clone, Default)]
pub(super) struct EndedLogs(Shared<Vec<EndedLog>>);

struct EndedLog {
    end: LogEnd,
    log: Log,
    disk: OnDisk,
}

/// What a restart would find of an ended log. At most one log of a shard is on disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDisk {
    Nothing,
    /// The [`LogEnd`] is written. The removal is not durable yet, so the replica may need its records again.
    Recorded,
    /// The removal is complete, except for the tombstone of this replica in the Raft log.
    Unerased(ReplicaId),
}

impl EndedLog {
    fn bytes(&self) -> u64 {
        LOG_OVERHEAD_BYTES + self.log.bytes()
    }

    /// The two writes need no order: the next process erases either half that it finds alone.
    fn erase_from_disk(&mut self, host: &mut Host) -> Result<(), EngineError> {
        let shard = self.end.shard;
        match std::mem::replace(&mut self.disk, OnDisk::Nothing) {
            OnDisk::Nothing => return Ok(()),
            OnDisk::Recorded => {}
            OnDisk::Unerased(replica) => host.turn.log([LogOp::Tombstone { shard, replica }]),
        }
        host.write(vec![removed(self.end.record())]).map(drop)
    }

    /// Removes some of the entries that are stamped before a time, and returns their number.
    fn compact(&mut self, host: &mut Host, hold: &ArchiveHold, time_ms: u64) -> u64 {
        let (shard, base, bytes) = (self.end.shard, self.log.base().0, self.bytes());
        let (index, term) = self
            .log
            .compact(stamped_before(&self.log, time_ms, self.end.page.applied));
        hold.count_ended(bytes, self.bytes());
        if index > base && matches!(self.disk, OnDisk::Unerased(_)) {
            host.turn.log([LogOp::Compact { shard, index, term }]);
        }
        index.0 - base.0
    }
}

impl EndedLogs {
    /// Takes a replica that has stopped, and keeps its log if `end` is given. The engine must get the replica's tombstone
    /// afterwards, so that no crash keeps only that.
    pub(super) fn take(
        &self,
        host: &mut Host,
        hold: &mut ArchiveHold,
        replica: Replica,
        end: Option<LogEnd>,
    ) -> Result<(), EngineError> {
        hold.forget(replica.descriptor().shard);
        let Some(end) = end else {
            return Ok(());
        };
        let log = replica.raft.into_log();
        let (key, value) = end.record();
        host.write(vec![(key, Some(value))])?;
        let disk = OnDisk::Recorded;
        self.add(hold, EndedLog { end, log, disk });
        Ok(())
    }

    /// Takes the records of a removed replica whose log an earlier process has kept.
    pub(super) fn reopen(&self, hold: &ArchiveHold, end: LogEnd, found: &mut RecoveredShard) {
        let entries = std::mem::take(&mut found.entries);
        let log = Log::new(HardState::default(), SnapshotMeta::default(), found.base, entries);
        let disk = OnDisk::Unerased(end.replica);
        self.add(hold, EndedLog { end, log, disk });
    }

    fn add(&self, hold: &ArchiveHold, log: EndedLog) {
        debug_assert_eq!(log.log.term(log.end.committed.0).ok(), Some(log.end.committed.1));
        hold.count_ended(0, log.bytes());
        let mut logs = self.0.lock();
        let at = logs.partition_point(|older| older.end.ended_ms <= log.end.ended_ms);
        logs.insert(at, log);
    }

    /// Erases the log of a replica whose removal is durable: now, or once the archive has its entries.
    pub(super) fn erase_when_archived(&self, host: &mut Host, shard: ShardId, replica: ReplicaId) {
        let mut logs = self.0.lock();
        match logs
            .iter_mut()
            .find(|log| log.end.shard == shard && log.disk != OnDisk::Nothing)
        {
            Some(log) => log.disk = OnDisk::Unerased(replica),
            None => host.turn.log([LogOp::Tombstone { shard, replica }]),
        }
    }

    /// Must be called before a new replica of the shard writes its first records.
    pub(super) fn make_room(&self, host: &mut Host, shard: ShardId) -> Result<(), EngineError> {
        let mut logs = self.0.lock();
        logs.iter_mut()
            .filter(|log| log.end.shard == shard)
            .try_for_each(|log| log.erase_from_disk(host))
    }

    /// Drops what an archive with this newest time has passed, and the oldest logs beyond the limits. Without a time it
    /// drops all.
    pub(super) fn trim(
        &self,
        host: &mut Host,
        hold: &ArchiveHold,
        time_ms: Option<u64>,
    ) -> Result<(), EngineError> {
        let time_ms = time_ms.unwrap_or(u64::MAX);
        let margin_ms = if hold.is_over_budget() {
            MARGIN_MS
        } else {
            END_MARGIN_MS
        };
        let (mut logs, worker, mut freed) = (self.0.lock(), host.worker(), 0);
        for log in logs.iter_mut().filter(|log| worker.has(log.end.shard)) {
            if freed < TICK_ENTRIES && log.disk != OnDisk::Recorded {
                freed += log.compact(host, hold, time_ms.saturating_sub(margin_ms));
            }
        }
        let mut surplus = logs.len().saturating_sub(LOGS_MAX);
        let is_due = |log: &mut EndedLog| {
            let is_surplus = surplus > 0 || hold.is_over_limit();
            surplus = surplus.saturating_sub(1);
            worker.has(log.end.shard)
                && (is_surplus || time_ms >= log.end.ended_ms.saturating_add(END_MARGIN_MS))
        };
        for mut log in logs.extract_if(.., is_due) {
            log.erase_from_disk(host)?;
            hold.count_ended(log.bytes(), 0);
            host.discard(log);
        }
        Ok(())
    }

    /// Some entries after the given one, from any ended log of a shard.
    pub(super) fn page(&self, shard: ShardId, after: (Index, Term)) -> Option<LogPage> {
        let logs = self.0.lock();
        logs.iter()
            .filter(|log| log.end.shard == shard && after.0 < log.end.page.applied)
            .find_map(|log| page_after(&log.log, log.end.page.clone(), after))
    }

    /// The merge that has ended a shard, and some entries after the given one if any is left.
    pub(super) fn page_of_merged(&self, shard: ShardId, after: (Index, Term)) -> Option<ArchiveAnswer> {
        let logs = self.0.lock();
        logs.iter().filter(|log| log.end.shard == shard).find_map(|log| {
            let (merge, mut page) = (log.end.merge.clone()?, log.end.page.clone());
            if after.0 < page.applied {
                page = page_after(&log.log, page, after)?;
            }
            let page = Box::new(page);
            Some(ArchiveAnswer::EndedLog { page, merge })
        })
    }
}
