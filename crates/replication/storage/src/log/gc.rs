//! Garbage collection of the Raft log: frees the oldest segment, rewrites the live records that pin it, and
//! preallocates the next segment.
//!
//! Segments are freed oldest first. A record that makes others obsolete (an overwriting append, a compaction, a reset,
//! a tombstone) comes after them, so it is never freed before they are, and obsolete records never reappear.
//!
//! An idle shard would pin its old segment, and with it all later ones. So when less than half of the log is live, the
//! live records of the oldest segment are moved to the newest. This happens in passes. A pass covers the segments older
//! than the one that was current at its start, and moves each record once. The next pass starts only after callers have
//! written as many bytes as are live, which bounds write amplification to two.
//!
//! Garbage collection always terminates: each step frees a segment, continues the pass, or prepares the one next
//! segment. A pass never grows, and without new writes no other pass starts. This matters because the overhead of
//! frames, headers and unused segment ends can keep the live records below half of the log for ever.
//!
//! Codes such as P2 name rules in `docs/internals/rules.md`.

use std::io;

use super::LogError;
use super::encoder::{Encoder, RelocatedRun};
use super::frame::{self, FIXED_LEN, Frame, Parsed};
use super::index::{RecordPosition, ShardState};
use super::op::{self, DamageNote, Op};
use super::pool::at;
use super::raft_log::RaftLog;
use super::segment::{FRAMES_AT, Segment};
use crate::ShardId;
use crate::disk::{self, Disk};

/// The next segment is prepared when this fraction (1/n) of the current one is used.
const PREPARE_PART: u64 = 4;
/// With fewer segments than this nothing is moved.
const MOVE_SEGMENTS_MIN: usize = 3;
/// With this many files, a short log can rotate without creating any: two segments and the next.
const FILES_AT_REST: usize = MOVE_SEGMENTS_MIN;
/// One step of moving reads about this many bytes at most, or 1/`STEP_READ_PART` of the segment.
const STEP_READ_BYTES: u64 = 1 << 20;
const STEP_READ_PART: u64 = 4;
/// One step of moving writes about this many bytes at most, so that a batch that arrives meanwhile does not wait long.
const STEP_WRITE_BYTES: usize = 256 << 10;
/// States moved in one step.
const STEP_STATES: usize = 1024;

/// The progress of a pass.
#[derive(Debug)]
pub(super) struct Pass {
    /// Only segments before this one are moved.
    end: u64,
    /// The segment that is being moved.
    sequence: u64,
    /// The entries in frames before this offset have been moved.
    cursor: u64,
}

impl<D: Disk> RaftLog<D> {
    /// Does one bounded step of background maintenance, and returns whether there is more to do. A step frees or
    /// recycles a segment without live records, prepares the next segment, or moves old live records to the end of the
    /// log.
    ///
    /// Lack of space for the next segment is not an error here (see [`RaftLog::is_disk_full`]). Any other failure is,
    /// and makes every further call fail (P2).
    pub fn maintain(&mut self) -> Result<bool, LogError> {
        self.check_usable()?;
        let result = self.maintain_step();
        self.poison_on_error(result)
    }

    /// Shrinks an idle log: removes the spare files and the buffer that only a busy log needs, and lets
    /// [`RaftLog::maintain`] free an oversized segment that was created for a large batch. So an idle log takes the
    /// same space whatever load came before.
    ///
    /// # Errors
    /// As [`RaftLog::maintain`].
    pub fn rest(&mut self) -> Result<(), LogError> {
        self.check_usable()?;
        self.is_at_rest = true;
        self.encoder = Encoder::default();
        let staying = self.segments.iter().filter(|segment| !self.is_long(segment));
        let in_use = staying.count() + usize::from(self.next.is_some());
        let result = self.pool.trim(FILES_AT_REST.saturating_sub(in_use));
        self.poison_on_error(result)
    }

    fn is_long(&self, segment: &Segment<D::File>) -> bool {
        segment.len > self.pool.options.segment_bytes
    }

    fn maintain_step(&mut self) -> Result<bool, LogError> {
        if self.free_oldest()? {
            return Ok(true);
        }
        if self.next.is_none()
            && self.current().end >= self.current().len / PREPARE_PART
            && self.prepare_next()?
        {
            return Ok(true);
        }
        // While a large batch is written in steps, the gap before it is reserved for small batches.
        if self.large_batch.is_some() {
            return Ok(false);
        }
        self.move_oldest()
    }

    /// One step towards the next segment; returns whether there is more to do.
    fn prepare_next(&mut self) -> Result<bool, LogError> {
        match self.pool.prepare_step() {
            Ok(next) => {
                self.disk_full &= next.is_none();
                self.next = next;
                Ok(true)
            }
            // Nothing was lost: the file is not part of the log yet, and the log has room left.
            Err(error) if disk::is_full(&error.source) => {
                self.disk_full = true;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Frees the oldest segment if nothing in it is live.
    fn free_oldest(&mut self) -> Result<bool, LogError> {
        if self.segments.len() < 2 || self.index.live(self.segments[0].sequence) > 0 {
            return Ok(false);
        }
        // The records that made this segment obsolete, and the moved copies, must be durable before it is freed.
        self.sync_current()?;
        // A large batch may not have begun the current segment yet, and a log without a begun one counts as lost.
        if self.durable_segments() < 2 {
            return Ok(false);
        }
        if let Some(Segment {
            sequence, file, len, ..
        }) = self.segments.pop_front()
        {
            self.record_bounds()?;
            self.pool.retire(sequence, file, len)?;
        }
        Ok(true)
    }

    /// Moves live records out of the oldest segment, if that is worthwhile.
    fn move_oldest(&mut self) -> Result<bool, LogError> {
        let oldest = &self.segments[0];
        let (sequence, end, name) = (oldest.sequence, oldest.end, oldest.name());
        let (pass_end, mut cursor) = match &self.pass {
            Some(pass) if pass.sequence == sequence => (pass.end, pass.cursor),
            _ if !self.is_mostly_dead() => return Ok(false),
            Some(pass) if sequence < pass.end => (pass.end, FRAMES_AT),
            _ if self.written_since_pass < self.index.live_total() => return Ok(false),
            _ => {
                self.written_since_pass = 0;
                (self.current().sequence, FRAMES_AT)
            }
        };
        // Often only the states of idle shards are left. They are in memory, so the segment need not be read.
        if cursor < end && self.index.has_entries_in(sequence) {
            self.move_entries(&mut cursor)?;
        } else {
            let mut states = self.index.states_in(sequence);
            states.truncate(STEP_STATES);
            let unlisted = self.index.unlisted_suspect_in(sequence);
            if states.is_empty() && !unlisted {
                // Live entries were not found where they should be.
                let source = io::Error::new(io::ErrorKind::InvalidData, "live records are damaged");
                return Err(LogError {
                    file: name,
                    action: "moving records",
                    source,
                });
            }
            self.move_states(&states, unlisted)?;
        }
        self.pass = Some(Pass {
            end: pass_end,
            sequence,
            cursor,
        });
        Ok(true)
    }

    /// The log is long enough, and less than half of it is live.
    fn is_mostly_dead(&self) -> bool {
        let closed: u64 = self
            .segments
            .iter()
            .rev()
            .skip(1)
            .map(|segment| segment.len)
            .sum();
        // A busy log soon frees an oversized segment anyway, without reading its large batch again.
        let is_long_at_rest = self.is_at_rest && closed > 0 && self.is_long(&self.segments[0]);
        (self.segments.len() >= MOVE_SEGMENTS_MIN || is_long_at_rest)
            && 2 * self.index.live_total() < closed + self.current().end
    }

    fn move_states(&mut self, states: &[ShardId], unlisted: bool) -> Result<(), LogError> {
        let states: Vec<_> = states
            .iter()
            .map(|shard| (*shard, self.index.state(*shard)))
            .collect();
        self.write_states(&states, unlisted)
    }

    /// Writes the full states of shards. With `unlisted`, also writes the note that shards which the log does not list
    /// may be corrupt.
    pub(super) fn write_states(
        &mut self,
        states: &[(ShardId, ShardState)],
        unlisted: bool,
    ) -> Result<(), LogError> {
        let name = self.current().name();
        // The note moves without its list of holes: their segments are freed before the one that held it.
        let note = unlisted.then_some(DamageNote {
            holes: Vec::new(),
            unlisted,
        });
        self.encoder
            .states(states, note.as_ref())
            .map_err(at(&name, "moving records"))?;
        let place = self.reserve(self.encoder.len())?;
        for &(shard, state) in states {
            self.index.set_state(shard, state, place.segment);
        }
        if unlisted {
            self.index.set_unlisted_suspect(place.segment);
        }
        self.write_frame(place)
    }

    /// Moves the live entries of the next frames.
    fn move_entries(&mut self, cursor: &mut u64) -> Result<(), LogError> {
        let stop = *cursor + STEP_READ_BYTES.min(self.segments[0].len / STEP_READ_PART);
        let mut entries = Vec::new();
        let mut runs = Vec::new();
        let mut buf = Vec::new();
        while *cursor < stop.min(self.segments[0].end) && entries.len() < STEP_WRITE_BYTES {
            let oldest = &self.segments[0];
            if let Some((_, end)) = oldest
                .holes
                .iter()
                .find(|(start, end)| (*start..*end).contains(cursor))
            {
                *cursor = *end;
                continue;
            }
            read_frame(&self.pool.disk, oldest, *cursor, &mut buf)?;
            let Parsed::Whole(frame) = frame::parse(&buf, oldest.sequence, *cursor) else {
                return Err(damaged(oldest, *cursor));
            };
            *cursor += frame.header.len();
            self.collect_live(&frame, &mut runs, &mut entries);
        }
        if runs.is_empty() {
            return Ok(());
        }
        let name = self.current().name();
        self.encoder
            .relocated(&runs, &entries)
            .map_err(at(&name, "moving records"))?;
        let place = self.reserve(self.encoder.len())?;
        for (n, run) in runs.iter().enumerate() {
            let bytes = (run.end - run.start) as u64;
            let at = RecordPosition {
                offset: place.offset + self.encoder.start_of(n),
                ..place
            };
            self.index.relocated(run.shard, run.first, run.last(), bytes, at);
        }
        self.write_frame(place)
    }

    fn collect_live(&self, frame: &Frame<'_>, runs: &mut Vec<RelocatedRun>, entries: &mut Vec<u8>) {
        let segment = self.segments[0].sequence;
        for (offset, op) in op::ops(frame).flatten() {
            let (Op::Append(run) | Op::Relocated(run)) = op else {
                continue;
            };
            for (index, raw) in run.raw() {
                if !self
                    .index
                    .is_live(run.shard, index, RecordPosition { segment, offset })
                {
                    continue;
                }
                let start = entries.len();
                entries.extend_from_slice(raw);
                let end = entries.len();
                match runs.last_mut() {
                    Some(last) if last.shard == run.shard && last.last().next() == index => {
                        last.count += 1;
                        last.end = end;
                    }
                    _ => runs.push(RelocatedRun {
                        shard: run.shard,
                        first: index,
                        count: 1,
                        start,
                        end,
                    }),
                }
            }
        }
    }
}

/// Reads the frame at `offset` into `buf`.
fn read_frame<D: Disk>(
    disk: &D,
    segment: &Segment<D::File>,
    offset: u64,
    buf: &mut Vec<u8>,
) -> Result<(), LogError> {
    let name = segment.name();
    let available = segment.end - offset;
    let read = |buf: &mut Vec<u8>, len: u64| {
        let len = usize::try_from(len)
            .ok()
            .filter(|_| len <= available)
            .ok_or_else(|| damaged(segment, offset))?;
        buf.resize(len, 0);
        disk.read_at(&segment.file, offset, buf)
            .map_err(at(&name, "reading"))
    };
    read(buf, FIXED_LEN as u64)?;
    let header_len = frame::claimed_header_len(buf).ok_or_else(|| damaged(segment, offset))?;
    read(buf, header_len)?;
    let header =
        frame::parse_header(buf, segment.sequence, offset).ok_or_else(|| damaged(segment, offset))?;
    read(buf, header.len())
}

fn damaged<F>(segment: &Segment<F>, offset: u64) -> LogError {
    let source = io::Error::new(
        io::ErrorKind::InvalidData,
        format!("no valid record at offset {offset}"),
    );
    LogError {
        file: segment.name(),
        action: "moving records",
        source,
    }
}
