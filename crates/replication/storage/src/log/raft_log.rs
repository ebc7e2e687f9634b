//! The write path of the Raft log: a batch becomes one frame, written with one system call, and a sync makes it
//! durable.
//!
//! One log serves all shards of a worker thread. A *frame* is a checksummed batch of operations, and a *segment* is one
//! file. A segment's *begin record* links it to the previous one, and the *bounds* name the oldest and the newest.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::io;

use super::bounds::Bounds;
use super::encoder::Encoder;
use super::gc::Pass;
use super::index::{LogIndex, RecordPosition};
use super::large_batch::LargeBatch;
use super::pool::{Pool, Prepared};
use super::segment::{self, BEGIN_AT, BEGIN_LEN, Begin, FRAMES_AT, Link, Segment};
use super::{LogBatch, LogError, LogOp, LogOptions, OpenError, Recovered, recover};
use crate::Identity;
use crate::disk::Disk;

/// The unit in which file systems write.
const BLOCK_BYTES: u64 = 4096;

/// An open Raft log.
///
/// Recovery relies on these invariants:
/// - Frames are stored in the order of the writes. A segment is begun only after the previous one is fully synced.
/// - After an error nothing more is written, synced or freed (P2).
/// - Segments are freed oldest first, so a record never outlives the one that made it obsolete, and only when all
///   writes are synced.
/// - The recorded bounds cover every segment with records that were reported as synced, until it is freed (P10).
pub struct RaftLog<D: Disk> {
    pub(super) pool: Pool<D>,
    /// The bounds that are durable in the segments.
    pub(super) bounds: Bounds,
    pub(super) index: LogIndex,
    /// In order; the last one is written to. Never empty.
    pub(super) segments: VecDeque<Segment<D::File>>,
    /// The preallocated segment that will be begun next.
    pub(super) next: Option<Prepared<D::File>>,
    /// Everything below this offset of the last segment is durable, its begin record included; zero if
    /// nothing in it is known to be.
    pub(super) synced: u64,
    pub(super) encoder: Encoder,
    /// A large batch that is written in steps.
    pub(super) large_batch: Option<LargeBatch>,
    pub(super) pass: Option<Pass>,
    /// Bytes that callers wrote since the last garbage collection pass began.
    pub(super) written_since_pass: u64,
    /// The callers have written nothing since [`RaftLog::rest`].
    pub(super) is_at_rest: bool,
    /// The file and action of the first failure, after which the log is unusable (P2).
    pub(super) failed: Option<(String, &'static str)>,
    pub(super) disk_full: bool,
}

impl<D: Disk> RaftLog<D> {
    /// Opens or creates the log; the recovered tail is durable when this returns (P1).
    ///
    /// Fails when the device does, when some of the segments are missing (P10), or when a file belongs to another store,
    /// is of a newer format, or is not what its name says. Damage to records is not a failure, but quarantines shards
    /// (P3).
    pub fn open(disk: D, identity: Identity, options: LogOptions) -> Result<(Self, Recovered), OpenError> {
        recover::open(disk, identity, options)
    }

    /// Writes a batch without syncing it. Its operations survive a crash together or not at all.
    ///
    /// A full segment is synced here before the batch goes to the next one, so what was written before it may
    /// become durable without a call of [`RaftLog::sync`]; the batch itself never does. After an error every
    /// further call fails (P2). A batch that leaves a gap in a shard's log is refused in the same way.
    pub fn write(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        self.check_usable()?;
        // An empty batch that is to be synced gets a frame, so that its sync measures the disk.
        if batch.ops.is_empty() && !batch.sync {
            return Ok(());
        }
        let result = self.write_batch(batch);
        self.poison_on_error(result)
    }

    /// Makes all that was written durable. After an error every further call fails (P2).
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check_usable()?;
        let result = self.sync_current().and_then(|()| self.record_bounds());
        self.poison_on_error(result)
    }

    /// Bytes on disk in segments that hold live records, the one that is written to included.
    pub fn bytes_on_disk(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len).sum()
    }

    /// The disk's free bytes, if known (H1).
    pub fn available_bytes(&self) -> Option<u64> {
        self.pool.disk.available().ok()
    }

    /// Whether the last attempt to preallocate the next segment failed for lack of space. The log still works while the
    /// existing segments have space (H1).
    pub fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    fn write_batch(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        let sequence = self.current().sequence;
        self.encoder
            .batch(batch)
            .map_err(failing(sequence, "encoding a batch"))?;
        let place = self.reserve(self.encoder.len())?;
        let encoder = std::mem::take(&mut self.encoder);
        let indexed = self.index_batch(batch, &encoder, place);
        self.encoder = encoder;
        indexed?;
        self.write_frame(place)
    }

    /// Adds the operations of an encoded batch to the index, given the position of its frame.
    pub(super) fn index_batch(
        &mut self,
        batch: &LogBatch,
        encoder: &Encoder,
        place: RecordPosition,
    ) -> Result<(), LogError> {
        self.written_since_pass = self.written_since_pass.saturating_add(encoder.len());
        self.is_at_rest = false;
        for (n, op) in batch.ops.iter().enumerate() {
            let end = if n + 1 < batch.ops.len() {
                encoder.start_of(n + 1)
            } else {
                encoder.len()
            };
            let start = encoder.start_of(n);
            self.index_op(
                op,
                end - start,
                RecordPosition {
                    offset: place.offset + start,
                    ..place
                },
            )?;
        }
        Ok(())
    }

    /// Checks one operation against the index and enters it. On an error nothing was written, and the log is
    /// poisoned, so the half-entered batch does not matter.
    fn index_op(&mut self, op: &LogOp, bytes: u64, place: RecordPosition) -> Result<(), LogError> {
        let shard = op.shard();
        match op {
            LogOp::Append { entries, .. } => {
                let contiguous = entries
                    .windows(2)
                    .all(|pair| pair[0].index.next() == pair[1].index);
                let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
                    return Ok(());
                };
                if !contiguous || !self.index.accepts(shard, first.index) {
                    let text = format!("shard {shard}: entries from {} leave a gap", first.index);
                    let source = io::Error::new(io::ErrorKind::InvalidInput, text);
                    return Err(LogError {
                        file: self.current().name(),
                        action: "checking a batch",
                        source,
                    });
                }
                self.index.append(shard, first.index, last.index, bytes, place);
            }
            LogOp::HardState { replica, state, .. } => {
                self.index.hard_state(shard, *replica, *state, place.segment);
            }
            LogOp::Compact { index, term, .. } => self.index.compact(shard, *index, *term, place.segment),
            LogOp::Reset { index, term, .. } => self.index.reset(shard, *index, *term, place.segment),
            LogOp::Tombstone { replica, .. } => self.index.tombstone(shard, *replica, place.segment),
        }
        Ok(())
    }

    pub(super) fn current(&self) -> &Segment<D::File> {
        // Never empty: recovery creates a segment, and the last one is never freed.
        &self.segments[self.segments.len() - 1]
    }

    /// Finds space for a frame of `len` bytes, rotating to a new segment if necessary.
    pub(super) fn reserve(&mut self, len: u64) -> Result<RecordPosition, LogError> {
        let current = self.current();
        if current.end + len > current.len {
            self.rotate(len)?;
        }
        let current = self.current();
        Ok(RecordPosition {
            segment: current.sequence,
            offset: current.end,
        })
    }

    /// Syncs the current segment and rotates to a new one with space for a frame of `len` bytes. The new segment's
    /// begin record is written with its first frame.
    pub(super) fn rotate(&mut self, len: u64) -> Result<(), LogError> {
        self.sync_current()?;
        let needed = FRAMES_AT + len;
        let prepared = match self.next.take() {
            Some(prepared) if prepared.len >= needed => prepared,
            too_small => {
                // Segments must be begun in the order of their numbers, so a skipped one gives up its number.
                if let Some(Prepared { sequence, file, len }) = too_small {
                    self.pool.retire(sequence, file, len)?;
                }
                self.pool.prepare(needed.max(self.pool.options.segment_bytes))?
            }
        };
        let link = Link {
            sequence: self.current().sequence,
            end: self.current().end,
        };
        let Prepared { sequence, file, len } = prepared;
        self.segments.push_back(Segment {
            sequence,
            file,
            len,
            end: FRAMES_AT,
            link,
            holes: Vec::new(),
        });
        self.synced = 0;
        Ok(())
    }

    /// Writes the encoded frame to the place that was reserved for it.
    ///
    /// A frame that begins a block fills the rest of it with zeros. To write only a part of a block that is not in memory,
    /// the system would read it first, and the sync would take twice as long.
    pub(super) fn write_frame(&mut self, place: RecordPosition) -> Result<(), LogError> {
        let end = place.offset + self.encoder.len();
        let block_end = end.next_multiple_of(BLOCK_BYTES).min(self.current().len);
        let begins_block = place.offset.next_multiple_of(BLOCK_BYTES) < end;
        // Zeros past the end of the log could overwrite a large batch in progress.
        let is_filled = begins_block && self.large_batch.is_none();
        self.write_frame_and_zeros(place, if is_filled { block_end - end } else { 0 })
    }

    pub(super) fn write_frame_and_zeros(
        &mut self,
        place: RecordPosition,
        zeros: u64,
    ) -> Result<(), LogError> {
        let len = self.encoder.len();
        let begin = self.begins_at(place).then(|| self.begin_record());
        // Like `current`, but without borrowing all of `self`.
        let last = self.segments.len() - 1;
        let current = &mut self.segments[last];
        let encoded = self.encoder.finish(place.segment, place.offset, self.synced);
        encoded.map_err(failing(place.segment, "encoding a batch"))?;
        self.encoder.add_zeros(zeros);
        let (offset, bytes) = match &begin {
            Some(begin) => (BEGIN_AT, self.encoder.with_begin(begin)),
            None => (place.offset, self.encoder.frame()),
        };
        let written = self.pool.disk.write_at(&current.file, offset, bytes);
        written.map_err(failing(place.segment, "writing"))?;
        current.end = place.offset + len;
        Ok(())
    }

    /// Whether a frame at this position must be written with the segment's begin record. A segment created by recovery
    /// already has one, and a non-zero `synced`.
    pub(super) fn begins_at(&self, place: RecordPosition) -> bool {
        place.offset == FRAMES_AT && self.synced == 0
    }

    pub(super) fn begin_record(&self) -> [u8; BEGIN_LEN] {
        let current = self.current();
        let begin = Begin {
            link: current.link,
            synced: 0,
        };
        segment::encode_begin(&begin, current.sequence, self.segments[0].sequence)
    }

    pub(super) fn is_synced(&self) -> bool {
        // A segment in which nothing was written yet has no begin record that could be synced.
        let end = self.current().end;
        self.synced == end || (self.synced == 0 && end == FRAMES_AT)
    }

    pub(super) fn sync_current(&mut self) -> Result<(), LogError> {
        if self.is_synced() {
            return Ok(());
        }
        let current = self.current();
        self.pool
            .disk
            .sync(&current.file)
            .map_err(failing(current.sequence, "syncing"))?;
        self.synced = self.current().end;
        Ok(())
    }

    /// The segments whose begin records are durable: all, or all but the current one.
    pub(super) fn durable_segments(&self) -> usize {
        self.segments.len() - usize::from(self.synced == 0)
    }

    pub(super) fn check_usable(&self) -> Result<(), LogError> {
        let Some((file, action)) = &self.failed else {
            return Ok(());
        };
        let source = io::Error::other("an earlier operation failed and nothing is retried");
        Err(LogError {
            file: file.clone(),
            action,
            source,
        })
    }

    pub(super) fn poison_on_error<T>(&mut self, mut result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &mut result {
            error.file = self.pool.disk.whole_name(&error.file);
            self.failed = Some((error.file.clone(), error.action));
        }
        result
    }
}

/// Adds the segment and the action to an I/O error. The file name is formatted only on failure.
pub(super) fn failing(sequence: u64, action: &'static str) -> impl FnOnce(io::Error) -> LogError {
    move |source| LogError {
        file: segment::name(sequence),
        action,
        source,
    }
}
