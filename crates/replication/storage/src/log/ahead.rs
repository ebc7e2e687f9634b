//! Writes a large batch in steps, so that small ones can be written in front of it meanwhile.
//!
//! ```text
//! small frames ->  | filler | head | the rest, piece by piece |
//!                  ^ end             written and synced first
//! ```
//!
//! The place of the large frame is reserved some way behind the end of the log. Its bytes go there in steps, each
//! synced, all but its head, so nothing there counts yet. Small batches are written at the end as always. When the
//! rest is durable, a frame without operations fills what is left of the gap, the head is written, and the next sync
//! is a short one. The segment reads as if the batches had been written in this order, and after a crash before the
//! end there is a torn tail.

use super::encoder::Encoder;
use super::frame::{ALIGN, FIXED_LEN};
use super::index::Place;
use super::raft_log::{RaftLog, failing};
use super::segment::{BEGIN_LEN, FRAMES_AT};
use super::{LogBatch, LogError, LogOp};
use crate::ShardId;
use crate::disk::Disk;

/// One step writes and syncs at most about so much, or this part of a segment, so that a batch that arrives meanwhile
/// does not wait long.
const STEP_BYTES: u64 = 2 << 20;
const STEP_PART: u64 = 8;
/// Room for batches that come meanwhile. A filler frame takes what they leave.
const GAP_BYTES: u64 = 1 << 20;

/// A batch that is being written in steps.
pub(super) struct Ahead {
    encoder: Encoder,
    shards: Vec<ShardId>,
    /// Where its frame will lie, once there is room.
    place: Option<Place>,
    /// Bytes of the frame that are durable, its head not counted.
    written: usize,
}

impl<D: Disk> RaftLog<D> {
    /// Writes a large batch in steps, to be called with the same batch until it returns true. Then it is written as
    /// [`RaftLog::write`] would have, and not synced. Between two steps other batches go in front of it, with
    /// [`RaftLog::write_before`].
    ///
    /// # Errors
    /// As [`RaftLog::write`].
    pub fn write_in_steps(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        self.check_usable()?;
        if batch.ops.is_empty() {
            return Ok(true);
        }
        let result = self.step_ahead(batch);
        self.poisoned_by(result)
    }

    /// Writes a batch while another one is written in steps. Returns false, and does nothing, if it must wait for that
    /// one, because both have operations on the same shard or there is no room.
    ///
    /// # Errors
    /// As [`RaftLog::write`].
    pub fn write_before(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        self.check_usable()?;
        if let Some(ahead) = &self.ahead {
            let same = |op: &LogOp| ahead.shards.contains(&op.shard());
            if batch.ops.iter().any(same) {
                return Ok(false);
            }
            if let Some(place) = ahead.place {
                let sequence = self.current().sequence;
                let encoded = self
                    .encoder
                    .batch(batch)
                    .map_err(failing(sequence, "encoding a batch"));
                self.poisoned_by(encoded)?;
                // What is left must be nothing, or enough for a frame.
                let end = self.current().end + self.encoder.len();
                let fits = end == place.offset || end + FIXED_LEN as u64 <= place.offset;
                if !fits {
                    return Ok(false);
                }
            }
        }
        self.write(batch).map(|()| true)
    }

    fn step_ahead(&mut self, batch: &LogBatch) -> Result<bool, LogError> {
        let sequence = self.current().sequence;
        let mut ahead = match self.ahead.take() {
            Some(ahead) => ahead,
            None => {
                let mut encoder = Encoder::default();
                encoder
                    .batch(batch)
                    .map_err(failing(sequence, "encoding a batch"))?;
                Ahead {
                    encoder,
                    shards: batch.ops.iter().map(LogOp::shard).collect(),
                    place: None,
                    written: 0,
                }
            }
        };
        let len = ahead.encoder.len();
        let step = STEP_BYTES.min(self.pool.options.segment_bytes / STEP_PART) as usize;
        match ahead.place {
            None => {
                if self.make_room(len)? {
                    let place = self.place_ahead(len);
                    ahead
                        .encoder
                        .finish(place.segment, place.offset, self.synced)
                        .map_err(failing(place.segment, "encoding a batch"))?;
                    ahead.place = Some(place);
                    ahead.written = step.min(len as usize);
                }
            }
            Some(place) if ahead.written < len as usize => {
                let end = (ahead.written + step).min(len as usize);
                let piece = &ahead.encoder.frame()[ahead.written..end];
                self.write_piece(place.offset + ahead.written as u64, piece)?;
                ahead.written = end;
            }
            Some(place) => {
                self.complete_ahead(batch, ahead, place, step)?;
                return Ok(true);
            }
        }
        self.ahead = Some(ahead);
        Ok(false)
    }

    /// One step towards a segment with room for a frame of `len` bytes; returns whether the current one has it.
    fn make_room(&mut self, len: u64) -> Result<bool, LogError> {
        if self.current().end + len <= self.current().len {
            return Ok(true);
        }
        if FRAMES_AT + len > self.pool.options.segment_bytes {
            if let Some(next) = self.next.take() {
                self.pool.retire(next.sequence, next.file, next.len)?;
            }
            self.next = Some(self.pool.prepare_bare(FRAMES_AT + GAP_BYTES + len)?);
        } else if self.next.is_none() {
            self.next = self.pool.prepare_step()?;
            return Ok(false);
        }
        self.rotate(len)?;
        Ok(true)
    }

    /// Where the frame goes, behind a gap for others.
    fn place_ahead(&self, len: u64) -> Place {
        let current = self.current();
        let room = (current.len - current.end - len) / ALIGN * ALIGN;
        let gap = if room < FIXED_LEN as u64 {
            0
        } else {
            room.min(GAP_BYTES)
        };
        Place {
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
        // With the first frame goes the begin record.
        if end > FRAMES_AT {
            self.synced = end;
        }
        Ok(())
    }

    /// Everything but the head is durable: fills the gap and writes the head.
    fn complete_ahead(
        &mut self,
        batch: &LogBatch,
        mut ahead: Ahead,
        place: Place,
        head: usize,
    ) -> Result<(), LogError> {
        let end = self.current().end;
        if end < place.offset {
            self.encoder.filler(ahead.shards[0], place.offset - end);
            self.write_frame_and_zeros(Place { offset: end, ..place }, 0)?;
            debug_assert_eq!(self.current().end, place.offset, "the gap is filled");
        }
        self.index_batch(batch, &ahead.encoder, place)?;
        let len = ahead.encoder.len();
        let head = head.min(len as usize);
        let (mut offset, mut bytes) = (place.offset, &ahead.encoder.frame()[..head]);
        if self.begins_at(place) {
            let begin = self.begin_record();
            offset -= BEGIN_LEN as u64;
            bytes = &ahead.encoder.with_begin(&begin)[..BEGIN_LEN + head];
        }
        let last = self.segments.len() - 1;
        let current = &mut self.segments[last];
        let written = self.pool.disk.write_at(&current.file, offset, bytes);
        written.map_err(failing(place.segment, "writing"))?;
        current.end = place.offset + len;
        Ok(())
    }
}
