//! Finds the times that an archive can restore, for the archiver's reports. Unlike `backup verify` it reads only a few
//! pieces, so it does not see damage within the others.
//!
//! *Pieces* are the archive's numbered objects. A restore begins at a *checkpoint*, which has a snapshot (*base*) of
//! every shard. Its times end at the first lost piece after it, or at the first *break*: a recorded gap in a shard's
//! log. Each piece says since when the records have no break, so a binary search finds that break.

use std::collections::BTreeSet;

use quorate_proto::decode_archive_state;

use crate::{Checkpoint, Error, Writer};

/// The result of the last search, and what it depends on.
#[derive(Default)]
pub(super) struct Coverage {
    checkpoints: Vec<Checkpoint>,
    lost: BTreeSet<u64>,
    since_ms: Option<u64>,
    /// The first and last time of each range. The one that reaches the newest piece ends at `u64::MAX`.
    ranges: Vec<(u64, u64)>,
}

impl Coverage {
    /// The first and last time of each range, in ascending order and with a hole between any two.
    pub(super) async fn times(&mut self, writer: &Writer) -> Result<Vec<(u64, u64)>, Error> {
        let since_ms = writer
            .resumed()
            .and_then(|state| decode_archive_state(&state).ok()?.since_ms);
        if (&self.checkpoints, &self.lost, self.since_ms) != (&writer.checkpoints, &writer.lost, since_ms) {
            *self = Self {
                ranges: search(writer).await?,
                checkpoints: writer.checkpoints.clone(),
                lost: writer.lost.clone(),
                since_ms,
            };
        }
        let mut times: Vec<(u64, u64)> = Vec::new();
        for &(from_ms, to_ms) in &self.ranges {
            let to_ms = to_ms.min(writer.time_ms());
            match times.last_mut() {
                _ if from_ms >= to_ms => {}
                Some((_, last_ms)) if from_ms <= *last_ms + 1 => *last_ms = to_ms.max(*last_ms),
                _ => times.push((from_ms, to_ms)),
            }
        }
        Ok(times)
    }
}

async fn search(writer: &Writer) -> Result<Vec<(u64, u64)>, Error> {
    // The ranges so far go up to the piece `covered`.
    let (mut ranges, mut covered) = (Vec::new(), 0);
    for checkpoint in &writer.checkpoints {
        let mut end = writer
            .lost
            .range(checkpoint.first..)
            .next()
            .map_or(writer.next(), |lost| *lost);
        if checkpoint.whole <= covered || checkpoint.whole >= end {
            continue;
        }
        let Some((since_ms, mut to_ms)) = since_and_time(writer, checkpoint.whole).await? else {
            continue;
        };
        covered = checkpoint.whole;
        // Usually there is no break, so the last piece is tried first.
        let mut piece = end - 1;
        while piece > covered {
            match since_and_time(writer, piece).await? {
                Some((since, time_ms)) if since == since_ms => (covered, to_ms) = (piece, time_ms),
                _ => end = piece,
            }
            piece = covered.midpoint(end);
        }
        ranges.push((
            checkpoint.from_ms,
            if end == writer.next() { u64::MAX } else { to_ms },
        ));
    }
    ranges.sort_unstable();
    Ok(ranges)
}

/// Since when the records up to a piece have no break, and the archive's time with it. `None` if the piece is lost, or
/// follows a break without new bases.
async fn since_and_time(writer: &Writer, number: u64) -> Result<Option<(u64, u64)>, Error> {
    match writer.archive.piece(writer.cluster(), number).await {
        Ok(stored) => {
            let state = decode_archive_state(&stored.piece.state).ok();
            Ok(state
                .and_then(|state| state.since_ms)
                .zip(Some(stored.piece.time_ms)))
        }
        Err(error) if error.is_loss() => Ok(None),
        Err(error) => Err(error),
    }
}
