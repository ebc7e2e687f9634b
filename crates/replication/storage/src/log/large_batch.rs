//! Writes a large batch in steps, so that it does not block the small batches of other shards (head-of-line blocking).
//!
//! ```text
//! small frames ->  | filler | head | the rest, piece by piece |
//!                  ^ end             written and synced first
//! ```
//!
//! Space for the large frame is reserved some distance past the end of the log. Everything except its head (first
//! bytes) is written there in steps, each synced; without the head the frame is not valid. Meanwhile small batches are
//! appended at the end as usual. When the rest is durable, an empty filler frame closes the remaining gap and the head
//! is written, so the next sync is short. The segment then reads as if the batches had been written in that order. A
//! crash before that leaves an ordinary torn tail.

use super::encoder::Encoder;
use super::frame::{ALIGN, FIXED_LEN};
use super::index::RecordPosition;
use super::raft_log::{RaftLog, failing};
use super::segment::{BEGIN_LEN, FRAMES_AT};
use super::{LogBatch, LogError, LogOp};
use crate::ShardId;
use crate::disk::Disk;

/// One step writes and syncs at most this many bytes, or 1/`STEP_PART` of a segment, so that other batches do
/// not wait long.
const STEP_BYTES: u64 = 2 << 20;
const STEP_PART: u64 = 8;
/// The gap left for batches that arrive meanwhile. A filler frame takes the unused part.
const GAP_BYTES: u64 = 1 << 20;

/// A batch that is being written in steps.
pub(super) struct LargeBatch {
    encoder: Encoder,
    shards: Vec<ShardId>,
    /// The frame's position, once space is reserved.
    place: Option<RecordPosition>,
    /// The offset in the frame up to which it is durable, apart from its head.
    written: usize,
}

impl<D: Disk> RaftLog<D> {
    /// Does one step of writing a large batch. Call it with the same batch until it returns true; the batch is then
    /// written but not synced, as after [`RaftLog::write`]. Between two steps, [`RaftLog::write_before`] can write
    /// other batches ahead of it.
    ///
    /// # Errors
    /// As [`RaftLog::write`].
    pub fn write_in_steps(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        self.check_usable()?;
        if batch.ops.is_empty() {
            return Ok(true);
        }
        let result = self.step_large_batch(batch);
        self.poison_on_error(result)
    }

    /// Writes a batch ahead of the large one in progress. Returns false and does nothing if it has to wait for the
    /// large one, because they share a shard or the gap is too small.
    ///
    /// # Errors
    /// As [`RaftLog::write`].
    pub fn write_before(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        self.check_usable()?;
        if let Some(large_batch) = &self.large_batch {
            let same = |op: &LogOp| large_batch.shards.contains(&op.shard());
            if batch.ops.iter().any(same) {
                return Ok(false);
            }
            if let Some(place) = large_batch.place {
                let sequence = self.current().sequence;
                let encoded = self
                    .encoder
                    .batch(batch)
                    .map_err(failing(sequence, "encoding a batch"));
                self.poison_on_error(encoded)?;
                // The remaining gap must be empty, or large enough for a filler frame.
                let end = self.current().end + self.encoder.len();
                let fits = end == place.offset || end + FIXED_LEN as u64 <= place.offset;
                if !fits {
                    return Ok(false);
                }
            }
        }
        self.write(batch).map(|()| true)
    }

    fn step_large_batch(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        let sequence = self.current().sequence;
        let mut large_batch = match self.large_batch.take() {
            Some(large_batch) => large_batch,
            None => {
                let mut encoder = Encoder::default();
                encoder
                    .batch(batch)
                    .map_err(failing(sequence, "encoding a batch"))?;
                LargeBatch {
                    encoder,
                    shards: batch.ops.iter().map(LogOp::shard).collect(),
                    place: None,
                    written: 0,
                }
            }
        };
        let len = large_batch.encoder.len();
        let step = STEP_BYTES.min(self.pool.options.segment_bytes / STEP_PART) as usize;
        match large_batch.place {
            None => {
                if self.ensure_space(len)? {
                    let place = self.place_large_batch(len);
                    large_batch
                        .encoder
                        .finish(place.segment, place.offset, self.synced)
                        .map_err(failing(place.segment, "encoding a batch"))?;
                    large_batch.place = Some(place);
                    large_batch.written = step.min(len as usize);
                }
            }
            Some(place) if large_batch.written < len as usize => {
                let end = (large_batch.written + step).min(len as usize);
                let piece = &large_batch.encoder.frame()[large_batch.written..end];
                self.write_piece(place.offset + large_batch.written as u64, piece)?;
                large_batch.written = end;
            }
            Some(place) => {
                self.complete_large_batch(batch, large_batch, place, step)?;
                return Ok(true);
            }
        }
        self.large_batch = Some(large_batch);
        Ok(false)
    }

    /// Does one step towards a segment with space for a frame of `len` bytes. Returns whether the current segment has
    /// it.
    fn ensure_space(&mut self, len: u64) -> Result<bool, LogError> {
        if self.current().end + len <= self.current().len {
            return Ok(true);
        }
        if FRAMES_AT + len > self.pool.options.segment_bytes {
            if let Some(next) = self.next.take() {
                self.pool.retire(next.sequence, next.file, next.len)?;
            }
            self.next = Some(self.pool.prepare_oversized(FRAMES_AT + GAP_BYTES + len)?);
        } else if self.next.is_none() {
            self.next = self.pool.prepare_step()?;
            return Ok(false);
        }
        self.rotate(len)?;
        Ok(true)
    }

    /// Chooses the large frame's position, leaving a gap for other batches.
    fn place_large_batch(&self, len: u64) -> RecordPosition {
        let current = self.current();
        let available = (current.len - current.end - len) / ALIGN * ALIGN;
        let gap = if available < FIXED_LEN as u64 {
            0
        } else {
            available.min(GAP_BYTES)
        };
        RecordPosition {
            segment: current.sequence,
            offset: current.end + gap,
        }
    }

    fn write_piece(&mut self, offset: u64, piece: &[u8]) -> Result<(), LogError> {
        let current = self.current();
        let (sequence, end) = (current.sequence, current.end);
        let written = self.pool.disk.write_at(&current.file, offset, piece);
        written.map_err(failing(sequence, "writing"))?;
        let synced = self.pool.disk.sync(&current.file);
        synced.map_err(failing(sequence, "syncing"))?;
        // A segment's begin record is written with its first frame, so until then nothing counts as synced.
        if end > FRAMES_AT {
            self.synced = end;
        }
        Ok(())
    }

    /// Everything but the head is durable: fills the gap and writes the head.
    fn complete_large_batch(
        &mut self,
        batch: &LogBatch,
        mut large_batch: LargeBatch,
        place: RecordPosition,
        head: usize,
    ) -> Result<(), LogError> {
        let end = self.current().end;
        if end < place.offset {
            self.encoder.filler(large_batch.shards[0], place.offset - end);
            self.write_frame_and_zeros(RecordPosition { offset: end, ..place }, 0)?;
            debug_assert_eq!(self.current().end, place.offset, "the gap is filled");
        }
        self.index_batch(batch, &large_batch.encoder, place)?;
        let len = large_batch.encoder.len();
        let head = head.min(len as usize);
        let (mut offset, mut bytes) = (place.offset, &large_batch.encoder.frame()[..head]);
        if self.begins_at(place) {
            let begin = self.begin_record();
            offset -= BEGIN_LEN as u64;
            bytes = &large_batch.encoder.with_begin(&begin)[..BEGIN_LEN + head];
        }
        let last = self.segments.len() - 1;
        let current = &mut self.segments[last];
        let written = self.pool.disk.write_at(&current.file, offset, bytes);
        written.map_err(failing(place.segment, "writing"))?;
        current.end = place.offset + len;
        Ok(())
    }
}
