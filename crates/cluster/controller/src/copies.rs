//! Tracks how recent the copies of the cluster's data are: its last backup, and its *archives*, which continuously copy the
//! shards' Raft logs. Their progress is reported to the controller, which replicates it and tells the stores a *summary*.
//!
//! Invariant: while any archive is tracked, the summary has the one that is furthest behind. Stores keep log entries until
//! the summary shows them archived, so a healthy archive can neither hide a stopped one nor cost it entries.

use bytes::Bytes;
use quorate_proto::{
    Answer, ArchiveReport, CommandError, Copies, CopyReport, TrackedArchive, TrackedArchives,
};
use quorate_store::rsm::RowChanges;

use crate::rows;

const ARCHIVES_MAX: usize = 16;
const DESTINATION_BYTES_MAX: usize = 4096;
/// The id under which reports without one are tracked.
const ANONYMOUS: u64 = 0;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CopyTracker {
    /// What the stores are told; `None` before the first report.
    pub(crate) summary: Option<Copies>,
    pub(crate) archives: TrackedArchives,
}

impl CopyTracker {
    /// Takes a report that names no archive.
    pub(crate) fn take_report(
        &mut self,
        report: CopyReport,
        now_ms: u64,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        let anonymous = |reached_ms| ArchiveReport {
            id: ANONYMOUS,
            reached_ms,
            ..ArchiveReport::default()
        };
        let is_tracking = !self.archives.by_id.is_empty();
        match report {
            CopyReport::ArchiveBegun if is_tracking => return self.track(&anonymous(None), now_ms, rows),
            CopyReport::Archived(time_ms) if is_tracking => {
                return self.track(&anonymous(Some(time_ms)), now_ms, rows);
            }
            CopyReport::ArchiveEnded if is_tracking => {
                self.archives.by_id.clear();
                self.store(rows);
            }
            _ => {
                let summary = self.summary.get_or_insert_default();
                summary.take_report(report, now_ms);
                rows.push(rows::copies_row(summary));
            }
        }
        Ok(Answer::Ok)
    }

    pub(crate) fn track(
        &mut self,
        report: &ArchiveReport,
        now_ms: u64,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        let mut archives = self.archives.by_id.clone();
        let mut own = Copies {
            archive: archives.remove(&report.id).map(|known| known.progress),
            backup_ms: None,
        };
        if own.archive.is_none() {
            // A new id replaces an archiver that was upgraded, or that failed before it had stored its id. If that one
            // still runs, its next report brings it back.
            archives.retain(|id, known| {
                *id != ANONYMOUS
                    && (known.progress.is_restorable || known.report.destination != report.destination)
            });
        }
        let is_too_large = report.destination.len() > DESTINATION_BYTES_MAX
            || report.times.len() > ArchiveReport::RANGES_MAX;
        if is_too_large || archives.len() >= ARCHIVES_MAX {
            return Err(CommandError::OutOfRange);
        }
        own.take_report(
            report
                .reached_ms
                .map_or(CopyReport::ArchiveBegun, CopyReport::Archived),
            now_ms,
        );
        // Copied, because a slice would keep the log entry in memory.
        let report = ArchiveReport {
            destination: Bytes::copy_from_slice(&report.destination),
            ..report.clone()
        };
        archives.extend(
            own.archive
                .map(|progress| (report.id, TrackedArchive { progress, report })),
        );
        self.archives.by_id = archives;
        self.store(rows);
        Ok(Answer::Ok)
    }

    pub(crate) fn forget(&mut self, destination: &[u8], rows: &mut RowChanges) -> Answer {
        let before = self.archives.by_id.len();
        self.archives
            .by_id
            .retain(|_, known| known.report.destination != destination);
        let forgotten = before - self.archives.by_id.len();
        if forgotten > 0 {
            self.store(rows);
        }
        Answer::Int(forgotten as i64)
    }

    fn store(&mut self, rows: &mut RowChanges) {
        let summary = self.summary.get_or_insert_default();
        let all = self.archives.by_id.values().map(|known| known.progress);
        summary.archive = all.min_by_key(|progress| progress.time_ms);
        rows.push(rows::copies_row(summary));
        rows.push((
            Bytes::from_static(rows::ARCHIVES),
            summary.archive.map(|_| rows::archives_value(&self.archives)),
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_000;

    fn track(tracker: &mut CopyTracker, id: u64, destination: &str, reached_ms: Option<u64>) -> bool {
        let destination = destination.to_owned().into();
        let report = ArchiveReport {
            id,
            destination,
            reached_ms,
            ..ArchiveReport::default()
        };
        tracker.track(&report, NOW_MS, &mut Vec::new()).is_ok()
    }

    fn oldest_ms(tracker: &CopyTracker) -> Option<u64> {
        Some(tracker.summary?.archive?.time_ms)
    }

    #[test]
    fn logs_are_kept_for_the_archive_that_is_furthest_behind() {
        let (tracker, rows) = (&mut CopyTracker::default(), &mut Vec::new());
        tracker
            .take_report(CopyReport::Archived(100), NOW_MS, rows)
            .unwrap();
        assert_eq!(rows.len(), 1, "release 0.1.3 knows no second row");
        assert!(
            track(tracker, 1, "a", Some(200))
                && track(tracker, 2, "a", Some(900))
                && track(tracker, 3, "b", Some(800))
        );
        assert!(track(tracker, 1, "a", None));
        assert_eq!(oldest_ms(tracker), Some(200));
        assert_eq!(tracker.forget(b"a", rows), Answer::Int(2));
        tracker
            .take_report(CopyReport::Archived(950), NOW_MS, rows)
            .unwrap();
        assert_eq!(oldest_ms(tracker), Some(800));
        tracker
            .take_report(CopyReport::ArchiveEnded, NOW_MS, rows)
            .unwrap();
        assert_eq!(oldest_ms(tracker), None);
    }

    #[test]
    fn archives_are_limited_but_failed_starts_do_not_count() {
        let tracker = &mut CopyTracker::default();
        assert!((1..100).all(|id| track(tracker, id, "a", None)));
        assert_eq!(
            (100..200).filter(|id| track(tracker, *id, "a", Some(5))).count(),
            ARCHIVES_MAX
        );
        assert!(track(tracker, 100, "a", Some(6)));
    }
}
