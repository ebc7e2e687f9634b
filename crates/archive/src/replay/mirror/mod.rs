//! The *mirror*: a local copy of a cluster, which `export --follow` keeps current by replaying the *pieces* (stored
//! objects) of an archive. It yields a series of *moments*, snapshots in which no transaction is torn, and says which rows
//! have changed in between.
//!
//! A moment is the state at a *cut*: an end position in each shard's log. The cut is found as for a restore, in a *window*
//! of three consecutive *rounds*, each of which is one reading of all logs by the archiver. A later cut contains the
//! earlier ones, so its entries are applied for good. There are two exceptions:
//!
//! - Cross-shard transactions commit in *batches*, by two-phase commit. If a shard has only prepared a committed batch,
//!   the second phase (Finish) is applied for the snapshot, and then undone. The log brings that Finish later, and the
//!   entries before it must not see its rows.
//! - The shards of the batches' coordinators stay at the start of the window. Otherwise they would forget decisions that
//!   the next cut needs.
//!
//! Invariant: a moment depends on the archive and on its time, but not on the moments before it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `moment` | the state at one cut |
//! | `journal` | records the rows that are written, and undoes tentative writes |
//! | `flushed` | deletes the rows of flushed shards |

mod flushed;
mod journal;
mod moment;

use std::collections::VecDeque;
use std::path::Path;

use bytes::Bytes;
use quorate_proto::ArchiveRecord;
use quorate_raft::{Index, Payload};
use quorate_storage::engine::Engine;
use quorate_store::StoreError;

use super::batches::{Batches, Steps};
use super::chain::records;
use super::cut::{Bounds, Cut};
use super::fault::Fault;
use super::loader::Loader;
use super::spool::{Spool, commands};
use crate::{Checkpoint, Piece};
use flushed::Flushed;
use journal::Journal;
pub use moment::{Moment, Segment};

/// About this many bytes of entries lie between two moments while the mirror catches up. Each moment becomes one
/// transaction at the target, which blocks the clients there.
const STEP_BYTES: usize = 256 << 10;
/// To divide a long round, the time of one entry is sampled for each this many bytes.
const SAMPLE_BYTES: usize = 4 << 10;

/// A copy of a cluster that follows the pieces of its archive.
pub struct Mirror {
    loader: Loader,
    journal: Journal,
    flushed: Flushed,
    /// The records that are not taken yet, each with its encoding.
    records: VecDeque<(ArchiveRecord, Bytes)>,
    /// When the rounds of the window began, the oldest first.
    begun_ms: [Option<u64>; 3],
    /// The time of the first moment, until its window has come.
    first_ms: Option<u64>,
    /// Later times that must get a moment.
    required_ms: Vec<u64>,
    /// The times at which the window is still to be cut.
    times_ms: VecDeque<u64>,
    /// The batches of the window, once they are read.
    steps: Option<Steps>,
    /// The size of the rounds that were passed without a moment.
    skipped_bytes: usize,
}

impl Mirror {
    /// Begins at a checkpoint, with an empty engine. The first moment is that of `first_ms`, which must not lie before the
    /// checkpoint. Entries wait in a temporary file in `directory`.
    pub fn new(
        checkpoint: Checkpoint,
        first_ms: u64,
        engine: Box<dyn Engine>,
        directory: &Path,
    ) -> Result<Self, Fault> {
        let journal = Journal::default();
        Ok(Self {
            loader: Loader::new(checkpoint, journal.watch(engine), Spool::in_file(directory)?),
            journal,
            flushed: Flushed::default(),
            records: VecDeque::new(),
            begun_ms: [None; 3],
            first_ms: Some(first_ms),
            required_ms: Vec::new(),
            times_ms: VecDeque::new(),
            steps: None,
            skipped_bytes: 0,
        })
    }

    /// Asks for moments at these times, as far as they lie after the first. Call it before the first piece.
    pub fn require_moments(&mut self, mut times_ms: Vec<u64>) {
        times_ms.retain(|time_ms| Some(*time_ms) > self.first_ms);
        self.required_ms = times_ms;
    }

    /// Takes the next piece, after [`Mirror::next_moment`] has returned `None`.
    pub fn push(&mut self, piece: &Piece) -> Result<(), Fault> {
        self.loader.chain.begin_piece(piece.number)?;
        for (record, bytes) in records(piece).zip(&piece.records) {
            self.records.push_back((record?, bytes.clone()));
        }
        Ok(())
    }

    /// The next moment, or `None` if that needs another piece. Before the archive's newest time, `newest_ms`, small rounds
    /// share a moment.
    pub fn next_moment(&mut self, newest_ms: u64) -> Result<Option<Moment>, Fault> {
        loop {
            if let Some(time_ms) = self.times_ms.pop_front() {
                match self.cut_at(time_ms) {
                    // A later cut will have the split that this one lacks.
                    Err(Fault::NoCut(_)) => continue,
                    moment => return moment.map(Some),
                }
            }
            let Some((record, bytes)) = self.records.pop_front() else {
                return Ok(None);
            };
            if let Some(ArchiveRecord::Complete { begun_ms, .. }) = self.loader.take(record, &bytes)? {
                self.loader.round += 1;
                self.begun_ms.rotate_left(1);
                self.begun_ms[2] = self.loader.chain.is_whole().then_some(begun_ms);
                self.begin_window(newest_ms)?;
            }
        }
    }

    /// The rounds around a time in the window. `loader.round` is the round that follows the window's three.
    fn bounds(&self, time_ms: u64) -> Bounds {
        Bounds {
            before: self.loader.round - 3,
            after: self.loader.round - 2,
            time_ms,
        }
    }

    /// Applies what lies before the window, and chooses the times of its cuts.
    fn begin_window(&mut self, newest_ms: u64) -> Result<(), Fault> {
        let [Some(from_ms), Some(to_ms), _] = self.begun_ms else {
            return Ok(());
        };
        let Bounds { before, after, .. } = self.bounds(to_ms);
        self.loader.apply_before(before)?;
        self.loader.spool.compact()?;
        self.steps = None;
        if self.first_ms > Some(to_ms) {
            return Ok(());
        }
        let spool = &self.loader.spool;
        let runs = spool.shards().flat_map(|shard| spool.runs(shard));
        let bytes: usize = runs.filter(|run| run.round == after).map(|run| run.bytes).sum();
        self.skipped_bytes += bytes;
        let required_ms = Vec::from_iter(self.required_ms.extract_if(.., |time_ms| *time_ms <= to_ms));
        if self.first_ms.is_none()
            && required_ms.is_empty()
            && to_ms < newest_ms
            && self.skipped_bytes < STEP_BYTES
        {
            return Ok(());
        }
        let mut times_ms = if bytes > STEP_BYTES {
            dividing_times(spool, after)?
        } else {
            Vec::new()
        };
        times_ms.retain(|time_ms| self.first_ms.unwrap_or(from_ms) < *time_ms && *time_ms < to_ms);
        times_ms.extend(self.first_ms.take());
        times_ms.extend(required_ms);
        times_ms.push(to_ms);
        times_ms.sort_unstable();
        times_ms.dedup();
        (self.times_ms, self.skipped_bytes) = (times_ms.into(), 0);
        Ok(())
    }

    fn cut_at(&mut self, time_ms: u64) -> Result<Moment, Fault> {
        let batches = self.apply_up_to(time_ms)?;
        let Loader { spool, replay, .. } = &mut self.loader;
        self.journal.begin_tentative();
        let moment = replay.tentatively(|replay| {
            batches.finish(spool, replay)?;
            Moment::of(replay, time_ms, self.journal.take_changed())
        });
        replay
            .engine()
            .write(self.journal.end_tentative())
            .map_err(StoreError::from)?;
        self.flushed.delete_some(replay).map_err(StoreError::from)?;
        moment
    }

    /// Applies the entries up to the cut, and returns the batches that are whole there.
    fn apply_up_to(&mut self, time_ms: u64) -> Result<Batches, Fault> {
        let bounds = self.bounds(time_ms);
        let Loader { spool, replay, .. } = &mut self.loader;
        let steps = self.steps.take().map_or_else(|| Steps::read(spool, replay), Ok)?;
        let mut cut = Cut::by_time(spool, replay, bounds)?;
        let batches = Batches::shorten(&mut cut, &steps, replay)?;
        for &coordinator in &steps.coordinators {
            cut.end_before(coordinator, Index(0));
        }
        cut.apply(spool, replay)?;
        self.steps = (!spool.remove_merged(replay)).then_some(steps);
        self.loader.remove_superseded();
        Ok(batches)
    }
}

/// Ascending times that divide the entries of a round into parts of about [`STEP_BYTES`].
fn dividing_times(spool: &Spool, round: u64) -> Result<Vec<u64>, Fault> {
    let (mut samples_ms, mut bytes) = (Vec::new(), 0);
    for shard in spool.shards() {
        for run in spool.runs(shard).filter(|run| run.round == round) {
            for entry in spool.read(run)? {
                let Payload::Normal(data) = &entry.payload else {
                    continue;
                };
                bytes += data.len();
                if bytes >= SAMPLE_BYTES
                    && let Some(first) = commands(shard, &entry).next().transpose()?
                {
                    let time_ms = first.wall_ms().unwrap_or(first.stamp_ms);
                    samples_ms.extend(std::iter::repeat_n(time_ms, bytes / SAMPLE_BYTES));
                    bytes %= SAMPLE_BYTES;
                }
            }
        }
    }
    samples_ms.sort_unstable();
    Ok(samples_ms
        .into_iter()
        .step_by(STEP_BYTES / SAMPLE_BYTES)
        .skip(1)
        .collect())
}
