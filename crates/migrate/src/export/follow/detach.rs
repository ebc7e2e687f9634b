//! Ends an `export --follow` for good (`--detach`), so that applications may write to its *target*, the server that it has kept
//! up to date. Removes the export's *marker* key there and its local files, and tells the cluster to keep no logs for it.

use std::collections::BTreeSet;

use super::directory::Directory;
use super::marker::Marker;
use super::target::Target;
use super::{EXIT_CONNECT_TIMEOUT, FollowingExport, unless_in_doubt};
use crate::failure::Failure;

impl FollowingExport<'_> {
    /// Ends an export for good, so that the target may be written. The cluster need not be alive. Applications wait for
    /// the outcome, so `announce` gets the time before which the target has all writes before the cluster is contacted.
    ///
    /// # Errors
    /// If the target does not answer, holds no complete copy, or was detached but may differ. The cluster forgets the export
    /// all the same.
    pub fn detach(&self, announce: impl FnOnce(u64)) -> Result<(), Failure> {
        let mut feed = None;
        let detached = self.release(&mut feed).and_then(|(markers, doubts)| {
            let verdict = self.verdict(&markers, doubts).map(announce);
            if let Some(Err(failure)) = markers
                .first()
                .map(|of| Directory::remove(self.directory, of.export))
            {
                self.observer
                    .note(&format!("warning: the export's files are left: {failure}"));
            }
            verdict
        });
        match self.forget(feed) {
            Ok(true) => self.observer.note("the cluster has forgotten the export"),
            Ok(false) => {}
            Err(failure) => self.observer.note(&format!("warning: {failure}")),
        }
        detached
    }

    /// Removes the markers. Returns them, and the reasons for which the target may differ. `feed` gets the export's id even
    /// if that fails.
    fn release(&self, feed: &mut Option<u64>) -> Result<(Vec<Marker>, Vec<String>), Failure> {
        let mut targets = Target::open_all(&self.target, self.nodes.retry_for)?;
        *feed = targets.iter().find_map(|target| target.marker.as_ref()?.feed);
        targets.iter().try_for_each(Target::check_complete)?;
        let (mut markers, mut doubts) = (Vec::new(), Vec::new());
        for target in &mut targets {
            let (marker, addr) = (target.release()?, &target.addr);
            doubts.extend(match &marker {
                Some(marker) if marker.slots == target.share.slots => marker.doubt(addr),
                _ => Some(format!(
                    "{addr} has been emptied or detached before, or has other slots"
                )),
            });
            markers.extend(marker);
        }
        Ok((markers, doubts))
    }

    /// The time before which the released target has all writes.
    fn verdict(&self, markers: &[Marker], mut doubts: Vec<String>) -> Result<u64, Failure> {
        let times_ms = BTreeSet::from_iter(markers.iter().filter_map(|marker| marker.state.time_ms()));
        let Some(&time_ms) = times_ms.first() else {
            return Err(Failure::new(format!(
                "{} is not the target of a following export",
                self.target.addr
            )));
        };
        if times_ms.len() > 1 {
            doubts.push("some masters have later writes, so a transaction may be in part".to_owned());
        }
        unless_in_doubt("detached", time_ms, &doubts).map(|()| time_ms)
    }

    /// Tells the cluster to keep no more logs for the export, and returns whether it has known one. Without an id only the
    /// name is left, which the export of another site may have too. So one that still advances is spared.
    fn forget(&self, feed: Option<u64>) -> Result<bool, Failure> {
        let untold = |why: &dyn std::fmt::Display| {
            Failure::new(format!(
                "the cluster was not told; run --detach if it comes back: {why}"
            ))
        };
        let upstream = self
            .upstream(EXIT_CONNECT_TIMEOUT)
            .map_err(|failure| untold(&failure))?;
        let ids = match feed {
            Some(id) => vec![id],
            None => upstream
                .silent_exports(&self.name())
                .map_err(|error| untold(&error))?,
        };
        match ids[..] {
            [] => Ok(false),
            [id] => upstream.forget(id).map_err(|error| untold(&error)),
            _ => Err(Failure::new(format!(
                "several exports to {} have stopped, with the ids {}; give one up with `quorate archive --forget --id ID`",
                self.name(),
                Vec::from_iter(ids.iter().map(|id| format!("{id:016x}"))).join(", ")
            ))),
        }
    }
}
