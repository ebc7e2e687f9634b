//! Refuses to restore a time at which the archiver was pausing, if a clock was wrong then (Y9 in
//! `docs/internals/rules.md`).
//!
//! The archiver reads all shards' logs in *rounds*, which it times by its own clock. Each entry has the time of its
//! leader's clock. While rounds follow each other closely, they bound the error of a leader's clock. In a pause between
//! two rounds, only the times in the entries say what happened when. And what looks like a pause may be a jump of the
//! archiver's clock. So the two kinds of times are checked against each other, in the pause and for as long again after
//! it.

use std::ops::{Range, RangeInclusive};

use quorate_proto::ArchiveRecord;
use quorate_raft::Entry;
use quorate_storage::ShardId;

use super::fault::Fault;
use super::spool::{Spool, commands};
use crate::clock::TOLERANCE_MS;
use crate::format::Link;

/// The rounds around a time span less than this while an archiver runs.
const PAUSE_MS_MIN: u64 = 5_000;
/// An entry may be applied this long after its leader has read the clock, as with a long script or a slow disk.
const APPLY_MS_MAX: u64 = 10_000;

pub(super) struct Pause {
    /// The start of the last round before the time.
    from_ms: u64,
    /// The start and end of the first round after the time.
    after_ms: Range<u64>,
    is_checked: bool,
}

impl Pause {
    /// The pause from one round to a later one, unless they are close.
    pub(super) fn between(from_ms: u64, after_ms: Range<u64>) -> Option<Self> {
        (after_ms.end.saturating_sub(from_ms) >= PAUSE_MS_MIN).then_some(Self {
            from_ms,
            after_ms,
            is_checked: false,
        })
    }

    /// Whether enough later records have been seen.
    pub(super) fn is_checked(&self) -> bool {
        self.is_checked
    }

    /// Takes the archiver's times at which its clock differed from a leader's. A time that cannot lie in the pause shows
    /// that its own clock was the wrong one, which does the entries no harm.
    pub(super) fn check_disputes(&self, disputes_ms: &[u64]) -> Result<(), Fault> {
        let pause_ms = self.from_ms..=self.after_ms.end;
        if disputes_ms.iter().any(|at_ms| pause_ms.contains(at_ms)) {
            return Err(self.fault("the clocks of the archiver and of a node differed".to_owned()));
        }
        Ok(())
    }

    /// Checks that the times of the entries which were read in `rounds` rise, and lie in the pause.
    pub(super) fn check_entries(&self, window: &Spool, rounds: RangeInclusive<u64>) -> Result<(), Fault> {
        for shard in window.shards() {
            let mut newest_ms = self.from_ms;
            for run in window.runs(shard).filter(|run| rounds.contains(&run.round)) {
                for wall_ms in wall_clocks(shard, &window.read(run)?) {
                    let is_too_old = newest_ms.saturating_sub(wall_ms) > APPLY_MS_MAX;
                    let is_too_new = wall_ms.saturating_sub(self.after_ms.end) > TOLERANCE_MS;
                    if is_too_old || is_too_new {
                        return Err(self.contradiction(shard));
                    }
                    newest_ms = newest_ms.max(wall_ms);
                }
            }
        }
        Ok(())
    }

    /// Checks the header of a piece after the pause.
    pub(super) fn check_later_piece(&self, link: &Link) -> Result<(), Fault> {
        if !link.clocks_differ && self.after_ms.start.saturating_sub(link.written_ms) > TOLERANCE_MS {
            return Err(self.fault("the archiver's clock was set back afterwards".to_owned()));
        }
        Ok(())
    }

    /// Checks a record after the pause.
    pub(super) fn check_later_record(&mut self, record: &ArchiveRecord) -> Result<(), Fault> {
        match record {
            ArchiveRecord::Entries { shard, entries } => {
                let oldest_ms = self.after_ms.start.saturating_sub(APPLY_MS_MAX);
                if wall_clocks(*shard, entries).any(|wall_ms| wall_ms < oldest_ms) {
                    return Err(self.contradiction(*shard));
                }
            }
            ArchiveRecord::Complete { begun_ms, .. } => {
                let end_ms = self.after_ms.end;
                self.is_checked |= begun_ms.saturating_sub(end_ms) >= end_ms - self.from_ms;
            }
            _ => {}
        }
        Ok(())
    }

    fn contradiction(&self, shard: ShardId) -> Fault {
        self.fault(format!(
            "the times in the log of shard {shard} show that a clock was wrong"
        ))
    }

    fn fault(&self, evidence: String) -> Fault {
        Fault::Clocks {
            from_ms: self.from_ms,
            to_ms: self.after_ms.end,
            evidence,
        }
    }
}

/// The leaders' clocks in these entries. An entry that cannot be decoded is reported when it is applied.
fn wall_clocks(shard: ShardId, entries: &[Entry]) -> impl Iterator<Item = u64> {
    entries
        .iter()
        .filter_map(move |entry| commands(shard, entry).next()?.ok()?.wall_ms())
}
