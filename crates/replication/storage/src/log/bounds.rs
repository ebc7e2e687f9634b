//! The bounds of a Raft log: the numbers of its oldest and its newest *segment* (log file), by which recovery notices a lost
//! one (P10).
//!
//! Each segment links to its predecessor, which reveals a gap in the middle. But a log without its oldest segment looks
//! as if that had been freed, and one without its newest as if that had never been begun. A separate file with the
//! bounds could be lost along with them, so the segments hold the bounds themselves:
//!
//! - The newest segment learns of the next oldest before the oldest is freed.
//! - A segment learns that it is no longer the newest before a sync of a later one is reported.
//!
//! So whichever segments remain, the newest of them shows whether others are missing. After a crash in between, the
//! log has more than that segment requires, never less.
//!
//! Codes such as P10 name rules in `docs/internals/rules.md`.

use std::io::{self, ErrorKind};

use super::LogError;
use super::frame::{seed, u32_at, u64_at};
use super::pool::at;
use super::raft_log::{RaftLog, failing};
use super::segment::{BEGIN_AT, HEADER_LEN};
use crate::disk::Disk;

/// The file in which release 0.1.4 keeps the bounds. It is read if it is there, and removed before it is outdated.
pub const MANIFEST: &str = "spare-0000000000000000.log";

/// Where the sector of a segment's begin record has the bounds.
pub(super) const BOUNDS_AT: usize = 32;
const RECORD_LEN: usize = 20;
/// The record is stored twice, so that a flipped bit or a short write leaves a valid one.
const COPIES: usize = 2;
pub(super) const BOUNDS_LEN: usize = COPIES * RECORD_LEN;

/// The sequence numbers between which the chain of segments must be complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Bounds {
    pub(super) oldest: u64,
    pub(super) newest: u64,
}

impl Bounds {
    /// The bytes for the segment with this number.
    pub(super) fn encode(self, sequence: u64) -> Vec<u8> {
        assert!(
            self.oldest <= sequence && sequence <= self.newest,
            "{sequence}: {self:?}"
        );
        let mut record = [self.oldest, self.newest].map(u64::to_le_bytes).concat();
        record.extend(crc32c::crc32c_append(seed_of(sequence), &record).to_le_bytes());
        record.repeat(COPIES)
    }

    /// Reads the bounds from the sector of a segment's begin record. `None` if it has none.
    pub(super) fn of_segment(sector: &[u8], sequence: u64) -> Option<Self> {
        Self::decode(sector.get(BOUNDS_AT..BOUNDS_AT + BOUNDS_LEN)?, seed_of(sequence))
    }

    /// Reads the [`MANIFEST`]. `None` if there is none, or if a crash interrupted its creation.
    pub(super) fn of_manifest(disk: &impl Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(MANIFEST) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut records = [0; BOUNDS_LEN];
        if disk.len(&file)? < (HEADER_LEN + BOUNDS_LEN) as u64 {
            return Ok(None);
        }
        disk.read_at(&file, HEADER_LEN as u64, &mut records)?;
        Ok(Self::decode(&records, 0))
    }

    fn decode(records: &[u8], seed: u32) -> Option<Self> {
        records.chunks(RECORD_LEN).find_map(|record| {
            let (oldest, newest) = (u64_at(record, 0)?, u64_at(record, 8)?);
            let is_valid = u32_at(record, 16)? == crc32c::crc32c_append(seed, &record[..16]);
            is_valid.then_some(Self { oldest, newest })
        })
    }
}

fn seed_of(sequence: u64) -> u32 {
    seed(sequence, BEGIN_AT + BOUNDS_AT as u64)
}

/// Durably removes the [`MANIFEST`], if there is one. The segments must have the bounds.
pub(super) fn remove_manifest(disk: &impl Disk) -> Result<(), LogError> {
    match disk.remove(MANIFEST) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir()),
    }
    .map_err(at(MANIFEST, "removing the manifest"))
}

impl<D: Disk> RaftLog<D> {
    /// Makes the ends of the chain durable in the segments that must know of their change.
    pub(super) fn record_bounds(&mut self) -> Result<(), LogError> {
        let durable = self.durable_segments();
        let bounds = Bounds {
            oldest: self.segments[0].sequence,
            newest: self.segments[durable - 1].sequence,
        };
        if bounds == self.bounds {
            return Ok(());
        }
        // The newest segment got the bounds with its begin record.
        let outdated = durable - usize::from(bounds.oldest == self.bounds.oldest);
        let from = self
            .segments
            .partition_point(|segment| segment.sequence < self.bounds.newest);
        for segment in self.segments.range(from..outdated) {
            let (disk, sequence) = (&self.pool.disk, segment.sequence);
            disk.write_at(
                &segment.file,
                BEGIN_AT + BOUNDS_AT as u64,
                &bounds.encode(sequence),
            )
            .map_err(failing(sequence, "writing the log's bounds"))?;
            disk.sync(&segment.file)
                .map_err(failing(sequence, "syncing the log's bounds"))?;
        }
        self.bounds = bounds;
        Ok(())
    }
}
