//! An archive in memory. It is written and replayed without files, threads and clocks, as the simulator requires.
//!
//! It holds *pieces*, the numbered objects with the shards' snapshots and log entries, and *checkpoints*, the
//! places from which a restore can begin because every shard has a snapshot there.

use std::ops::RangeInclusive;

use quorate_storage::ClusterId;
use quorate_storage::engine::Engine;

use super::replayer::Replayer;
use super::spool::Spool;
use super::{Fault, State, When};
use crate::follow::Progress;
use crate::format::Link;
use crate::{Checkpoint, Piece};

/// The pieces and checkpoints of an archive that is never pruned.
#[derive(Default)]
pub struct MemoryArchive {
    pieces: Vec<Piece>,
    checkpoints: Vec<Checkpoint>,
    /// For each checkpoint, the newest time that the archiver called restorable before the next one.
    reached_ms: Vec<u64>,
}

impl MemoryArchive {
    /// The number of the next piece.
    #[must_use]
    pub fn next_piece(&self) -> u64 {
        self.pieces.len() as u64 + 1
    }

    /// The state with which an archiver starts.
    #[must_use]
    pub fn resume(&self) -> Progress {
        Progress::resume(
            self.pieces.last().map(|piece| piece.state.clone()),
            self.next_piece(),
        )
    }

    /// Appends an archiver's waiting records, and the checkpoint that they make whole.
    pub fn append(&mut self, progress: &mut Progress) -> &Piece {
        let (number, whole) = (self.next_piece(), progress.whole_checkpoint());
        if whole.is_some() {
            progress.end_checkpoint();
        }
        if progress.needs_checkpoint() {
            progress.begin_checkpoint(number);
        }
        let (records, state, time_ms) = progress.take_piece();
        if let Some(reached_ms) = self.reached_ms.last_mut() {
            *reached_ms = time_ms.max(*reached_ms);
        }
        if let Some((first, from_ms)) = whole {
            self.checkpoints.push(Checkpoint {
                first,
                whole: number,
                from_ms,
                bytes: 0,
                end_offset: 0,
            });
            self.reached_ms.push(0);
        }
        let state = state.into();
        self.pieces.push(Piece {
            number,
            time_ms,
            records,
            state,
        });
        &self.pieces[self.pieces.len() - 1]
    }

    /// Times that the archiver has claimed to be restorable, oldest first.
    pub fn times(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let ends = self.checkpoints.iter().zip(&self.reached_ms);
        ends.map(|(checkpoint, reached_ms)| checkpoint.from_ms..=*reached_ms)
            .filter(|times| !times.is_empty())
    }

    /// Replays the archive up to a time into an empty engine, whatever the clocks showed.
    ///
    /// # Errors
    ///
    /// If the archive lacks that time.
    pub fn replay(&self, time_ms: u64, engine: Box<dyn Engine>) -> Result<State, Fault> {
        let (archive, when) = (
            (ClusterId(0), &self.checkpoints[..]),
            When::IgnoringClocks(time_ms),
        );
        let mut replayer = Replayer::new(archive, when, time_ms, engine, Spool::in_memory())?;
        for piece in &self.pieces[replayer.first_piece() as usize - 1..] {
            replayer.push(piece, &Link::default())?;
        }
        replayer.finish()
    }
}
