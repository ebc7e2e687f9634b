//! Compares the archiver's wall clock with those of some shards' leaders, since a restore goes by both (Y8 and Y9 in
//! `docs/internals/rules.md`). While the archiver's clock is not trusted, no *round* (one reading of all shards' logs) gets a
//! time, so the archive's newest restorable time stands still.

use tokio::task::JoinSet;

use super::{Archiver, Error, Source};
use crate::clock::TOLERANCE_MS;
use crate::replay::format_time;

/// The most leaders whose clocks are compared with the archiver's.
const CLOCKS_MAX: usize = 9;

impl<S: Source> Archiver<'_, S> {
    /// Reads the clocks of some leaders if that is due. It opens a *view* (snapshot) of each shard, since the answer has
    /// the leader's time, and that needs no right to `TIME`.
    pub(super) async fn compare_clocks(&mut self) -> Result<(), Error> {
        if !self.clock.is_due(self.writer.now()) {
            return Ok(());
        }
        let listed = self.shards().await?;
        let (asked, mut opening) = (self.writer.now(), JoinSet::new());
        for &shard in listed.iter().step_by(listed.len().div_ceil(CLOCKS_MAX).max(1)) {
            let cluster = self.cluster.clone();
            opening.spawn(async move { cluster.open(shard).await });
        }
        let mut views = Vec::new();
        for opened in opening.join_all().await {
            // A shard may refuse a view for a while, as during a merge.
            views.extend(self.tolerate(opened.map_err(|error| Error::Unavailable(error.to_string())))?);
        }
        let leaders_ms = Vec::from_iter(views.iter().map(|(_, base)| base.wall_ms));
        let answered = self.writer.now();
        self.clock.compare(asked, &leaders_ms, answered);
        for (view, base) in views {
            self.cluster.close(base.shard, view).await;
        }
        if self.clock.trusts(answered)
            && std::mem::take(&mut self.may_set_time_back)
            && self.is_archive_ahead()
        {
            self.progress.set_time_back();
        }
        if let Some(difference) = self.clock.difference() {
            if self.clock.trusts(answered) {
                tracing::warn!(?difference, "the clock of a node is wrong; synchronize it");
            }
            // A restore must find this before the next round, to distrust the entries that this round catches up with (Y9).
            self.append().await?;
        }
        Ok(())
    }

    fn is_archive_ahead(&self) -> bool {
        self.progress.ended_ms() > self.writer.now().wall_ms + TOLERANCE_MS
    }

    /// Why no round can be given a time, and what to do.
    pub(super) fn clock_trouble(&self) -> Option<String> {
        if !self.clock.trusts(self.writer.now()) {
            let seconds = self.clock.difference()?.as_secs_f64();
            return Some(format!(
                "the clocks of this machine and of the nodes differ by {seconds:.1} s; synchronize them"
            ));
        }
        self.is_archive_ahead().then(|| {
            format!(
                "the archive's last time, {}, lies in the future; if the clocks are right now, restart with --new-bases",
                format_time(self.progress.ended_ms())
            )
        })
    }
}
