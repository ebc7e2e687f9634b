//! Finds the ranges of time that an archive can restore, without applying its entries. From each *checkpoint* (where every
//! shard has a snapshot), a `Chain` follows the archive's objects (*pieces*) until one is missing or a log has a gap.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use super::chain::{Chain, records};
use super::fault::Fault;
use crate::{Catalog, Checkpoint, Piece};

/// The last millisecond of the year 9999, after which RFC 3339 has no notation.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// Follows the pieces of an archive, and collects the times that they can restore.
pub struct Times {
    /// The checkpoints whose first piece is still to come.
    ahead: VecDeque<Checkpoint>,
    /// A chain for each checkpoint that has begun and not ended, oldest first.
    chains: Vec<Chain>,
    ended: Vec<RangeInclusive<u64>>,
    /// The archive's newest time. Rounds have later ones only if a clock was ahead and has been corrected.
    newest_ms: u64,
}

impl Times {
    /// Begins before the first piece.
    #[must_use]
    pub fn new(catalog: &Catalog) -> Self {
        Self {
            ahead: catalog.checkpoints.iter().copied().collect(),
            chains: Vec::new(),
            ended: Vec::new(),
            newest_ms: catalog.time_ms,
        }
    }

    /// Takes the next piece that can be read. After a missing one, the times resume at the next checkpoint.
    ///
    /// # Errors
    ///
    /// If the piece's records are unreadable or leave a gap. Further pieces may follow all the same. A missing piece is
    /// the reader's to report, and a hole that the archiver has recorded only shows in the result.
    pub fn push(&mut self, piece: &Piece) -> Result<(), Fault> {
        let begun = self.ahead.partition_point(|next| next.first <= piece.number);
        self.chains.extend(self.ahead.drain(..begun).map(Chain::new));
        self.end_chains(|chain| chain.begin_piece(piece.number).is_err());
        let mut found = None;
        for record in records(piece) {
            let record = record.inspect_err(|_| self.end_chains(|_| true))?;
            self.end_chains(|chain| match chain.take(&record) {
                Ok(_) => false,
                Err(Fault::Break { .. }) => true,
                Err(fault) => {
                    found = Some(fault);
                    true
                }
            });
        }
        // A restore begins at the newest checkpoint that has its time, so the older ones need not be followed further.
        if let Some(newest) = self.chains.iter().rposition(|chain| chain.times().is_some()) {
            self.ended
                .extend(self.chains.drain(..newest).filter_map(|chain| chain.times()));
        }
        found.map_or(Ok(()), Err)
    }

    fn end_chains(&mut self, mut has_ended: impl FnMut(&mut Chain) -> bool) {
        let ended = self.chains.extract_if(.., |chain| has_ended(chain));
        self.ended.extend(ended.filter_map(|chain| chain.times()));
    }

    /// The times in milliseconds since the Unix epoch, in ascending order and with a hole between any two ranges.
    #[must_use]
    pub fn finish(mut self) -> Vec<RangeInclusive<u64>> {
        self.end_chains(|_| true);
        self.ended.retain_mut(|range| {
            *range = *range.start()..=self.newest_ms.min(*range.end());
            range.start() <= range.end()
        });
        self.ended.sort_by_key(|range| *range.start());
        self.ended.dedup_by(|next, merged| {
            let touches = *next.start() <= merged.end().saturating_add(1);
            if touches {
                *merged = *merged.start()..=*merged.end().max(next.end());
            }
            touches
        });
        self.ended
    }
}

/// Formats milliseconds since the Unix epoch by RFC 3339, in UTC.
#[must_use]
pub fn format_time(time_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(TIME_MS_MAX))).to_string()
}

pub(super) fn describe(times: &[RangeInclusive<u64>]) -> String {
    let range = |range: &RangeInclusive<u64>| {
        format!(
            "from {} to {}",
            format_time(*range.start()),
            format_time(*range.end())
        )
    };
    match times {
        [] => "the archive has no time that can be restored".to_owned(),
        _ => format!(
            "the archive has the times {}",
            Vec::from_iter(times.iter().map(range)).join(", and ")
        ),
    }
}
