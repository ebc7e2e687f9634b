//! Reports to the cluster's controller which times the archive can restore. Nodes show that to operators, and keep the log
//! entries that are not archived yet.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use quorate_proto::ArchiveReport;

use super::{Archiver, Error, Phase, Source};

/// The least time between two reports to the controller, each of which is an entry in its log.
const REPORT_EVERY: Duration = Duration::from_secs(2);

impl<S: Source> Archiver<'_, S> {
    /// Tells the cluster how far the archive is durable, so that its nodes keep the later entries. A time that cannot be
    /// restored or lies in the future is not reported, so the age that the nodes show grows.
    pub(super) async fn report(&mut self) -> Result<(), Error> {
        let now = self.writer.now();
        if self.phase == Phase::Running
            && self
                .reported
                .is_some_and(|reported| now.since(reported) < REPORT_EVERY)
        {
            return Ok(());
        }
        if !self.has_same_history().await? {
            return Ok(());
        }
        let mut times = self.coverage.times(self.writer).await?;
        let oldest_piece = self
            .writer
            .checkpoints
            .first()
            .map_or(u64::MAX, |oldest| oldest.first);
        let mut report = ArchiveReport {
            id: self.writer.link.archive_id,
            destination: self.writer.archive.destination.full_name().into(),
            reached_ms: self.restorable_ms().filter(|time_ms| *time_ms <= now.wall_ms),
            times: times.split_off(times.len().saturating_sub(ArchiveReport::RANGES_MAX)),
            missing_piece: self.writer.lost.range(oldest_piece..).next().copied(),
            clock_difference_ms: self
                .clock
                .difference()
                .map(|difference| difference.as_millis() as u64),
        };
        // The consumer is an `export --follow` that replays this archive into a Redis, its target. The report then
        // describes that.
        let consumer = self.writer.consumer.clone();
        if let Some(consumer) = &consumer {
            consumer.amend(&mut report);
            // A report would bring back an export that was detached during this round, or hide the loss of its target.
            if consumer.must_be_tracked() {
                let is_tracked = self.cluster.tracks(report.id).await;
                if self.tolerate(is_tracked)? != Some(true) || consumer.is_gone.load(SeqCst) {
                    return Ok(());
                }
            }
        }
        let has_time = report.reached_ms.is_some();
        let sent = self.cluster.report(report).await;
        if self.tolerate(sent)?.is_some() {
            self.reported = Some(now);
            if let Some(consumer) = consumer {
                consumer.has_reported_copy.fetch_or(has_time, SeqCst);
            }
        }
        Ok(())
    }
}
