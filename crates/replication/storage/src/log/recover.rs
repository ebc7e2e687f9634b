//! Crash recovery: opens the log, replays its segments, and tells a torn tail from corruption.
//!
//! Each frame records how much of its segment was synced when it was written. Invalid bytes below such an offset are
//! corruption, and quarantine the affected shards (P3). Above it they are a torn tail, which was never acknowledged.
//!
//! Every open begins a new segment. The newest segment's frames above the last offset known to be synced are copied
//! there, and synced before the new segment joins the chain (P1, P2). Reading them back only proves that they are in
//! the page cache, and after a failed sync, syncing the old file again would prove nothing. If the newest segment is
//! mostly empty, or none of it is known to be synced, it is copied whole and leaves the chain, so that a crash loop
//! does not pile up segments.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::io;

use super::bounds::{self, Bounds};
use super::chain::{Chain, Found, check_unrecorded_len};
use super::encoder::Encoder;
use super::frame::{self, Frame};
use super::index::{LogIndex, ShardState};
use super::pool::{Pool, SEGMENT_BYTES_MIN, Spare};
use super::raft_log::RaftLog;
use super::replay::Replay;
use super::scan::{self, Piece};
use super::segment::{self, BEGIN_AT, Begin, FRAMES_AT, HEADER_LEN, Kind, Link, Segment};
use super::{LogError, LogOptions, OpenError, Recovered};
use crate::disk::Disk;
use crate::{Identity, ShardId};

/// The newest segment is copied whole if at most this fraction (1/n) of it is used.
const COPIED_WHOLE_PART: u64 = 4;

/// See [`RaftLog::open`].
pub(super) fn open<D: Disk>(
    disk: D,
    identity: Identity,
    mut options: LogOptions,
) -> Result<(RaftLog<D>, Recovered), OpenError> {
    options.segment_bytes = options
        .segment_bytes
        .max(SEGMENT_BYTES_MIN)
        .next_multiple_of(HEADER_LEN as u64);
    let Chain {
        segments: chain,
        unused,
        last_sequence,
    } = Chain::find(&disk, &identity)?;
    let mut pool = Pool {
        disk,
        identity,
        options,
        spares: Vec::new(),
        filling: None,
        next_sequence: last_sequence.saturating_add(1),
    };
    collect_spares(&mut pool)?;
    // Spares are overwritten, so the renames that made them spares have to be durable first.
    pool.disk.sync_dir().map_err(io_at("the directory"))?;

    let mut replay = Replay::default();
    let mut segments = VecDeque::new();
    let mut newest = None;
    let mut chain = chain.into_iter().peekable();
    let mut bytes = Vec::new();
    while let Some((found, begin)) = chain.next() {
        read_all(&pool.disk, &found, &mut bytes)?;
        let end = chain.peek().map(|(_, begin)| begin.link.end);
        if end.is_none() && found.whole_len.is_none() {
            check_unrecorded_len(&bytes, found.sequence, begin, pool.options.segment_bytes)?;
        }
        let Found {
            sequence, file, len, ..
        } = found;
        let mut segment = Segment {
            sequence,
            file,
            len,
            end: FRAMES_AT,
            link: begin.link,
            holes: Vec::new(),
        };
        match end {
            Some(end) => {
                segment.end = end;
                replay_closed(&mut replay, &mut segment, &bytes)?;
                segments.push_back(segment);
            }
            None => newest = Some(replay_newest(&mut replay, segment, begin, &bytes, &pool)?),
        }
    }

    let newest = newest.unwrap_or_default();
    let mut content = newest.content;
    let sequence = pool.next_sequence;
    replay.check_gaps(sequence);
    if replay.has_new_damage() {
        account_for_damage(&mut replay, &mut content, sequence)?;
    }
    segments.extend(newest.kept);
    let oldest = segments.front().map_or(sequence, |oldest| oldest.sequence);
    let segment = begin_segment(&mut pool, &content, newest.link, oldest)?;
    let synced = segment.end;
    segments.push_back(segment);
    let (index, recovered) = replay.finish();
    let mut log = RaftLog {
        pool,
        // The bounds that the older segments show may be in the page cache only, so all of them are written again (P1).
        bounds: Bounds { oldest, newest: 0 },
        index,
        segments,
        next: None,
        synced,
        encoder: Encoder::default(),
        large_batch: None,
        pass: None,
        // Allows one garbage collection pass right away, for what earlier processes wrote.
        written_since_pass: u64::MAX,
        is_at_rest: false,
        failed: None,
        disk_full: false,
    };
    log.record_bounds().map_err(open_error)?;
    bounds::remove_manifest(&log.pool.disk).map_err(open_error)?;

    // The new segment is durable and has everything needed from the dropped segments, so they can be retired.
    let pool = &mut log.pool;
    let unused = unused
        .into_iter()
        .map(|found| (found.sequence, found.file, found.len));
    for (sequence, file, len) in newest.dropped.into_iter().chain(unused) {
        pool.retire(sequence, file, len).map_err(open_error)?;
    }
    pool.trim(pool.options.recycled_segments_max)
        .map_err(open_error)?;
    Ok((log, recovered))
}

/// Keeps the usable spares, and removes the others.
fn collect_spares<D: Disk>(pool: &mut Pool<D>) -> Result<(), OpenError> {
    let names = pool.disk.list().map_err(io_at("the directory"))?;
    for name in names
        .into_iter()
        .filter(|name| segment::kind(name) == Kind::Spare)
    {
        match Found::open(&pool.disk, &pool.identity, &name) {
            Ok(Found {
                sequence, file, len, ..
            }) if len == pool.options.segment_bytes => {
                pool.next_sequence = pool.next_sequence.max(sequence.saturating_add(1));
                pool.spares.push(Spare { name, file });
            }
            // A spare without a valid header was never finished, or was torn while it got a new header. Its contents
            // are unknown, so it is not reused.
            unusable @ (Ok(_) | Err(OpenError::Damaged { .. })) => {
                drop(unusable);
                pool.disk.remove(&name).map_err(io_at(&name))?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Replays a segment that was synced whole before the next was begun: any hole is damage (P3).
fn replay_closed<F>(replay: &mut Replay, segment: &mut Segment<F>, bytes: &[u8]) -> Result<(), OpenError> {
    for piece in scan::scan(bytes, segment.sequence, segment.end) {
        match piece {
            Piece::Frame(frame) => replay.frame(&frame, segment.sequence, frame.offset)?,
            Piece::Hole(hole) => {
                replay.damage(&hole, segment.sequence);
                segment.holes.push((hole.start, hole.end));
            }
        }
    }
    Ok(())
}

/// What becomes of the newest segment.
struct Newest<F> {
    /// The segment, if it stays in the chain.
    kept: Option<Segment<F>>,
    /// Its number, file and length, if it was copied whole and leaves the chain.
    dropped: Option<(u64, F, u64)>,
    /// The new segment's link to its predecessor.
    link: Link,
    /// Frames for the new segment.
    content: Vec<u8>,
}

impl<F> Default for Newest<F> {
    fn default() -> Self {
        Self {
            kept: None,
            dropped: None,
            link: Link::default(),
            content: Vec::new(),
        }
    }
}

/// Replays the newest segment. Frames known to be synced stay in place; the others are copied for the new segment.
fn replay_newest<D: Disk>(
    replay: &mut Replay,
    mut segment: Segment<D::File>,
    begin: Begin,
    bytes: &[u8],
    pool: &Pool<D>,
) -> Result<Newest<D::File>, OpenError> {
    let name = segment.name();
    let pieces = scan::scan(bytes, segment.sequence, segment.len);
    let synced = scan::synced(&pieces);
    let vouched = synced.max(begin.synced);
    let frames = |piece: &Piece<'_>| match piece {
        Piece::Frame(frame) => Some(frame.offset + frame.header.len()),
        Piece::Hole(hole) => (hole.start < vouched).then_some(hole.end.min(segment.len)),
    };
    // The torn tail begins at the first hole that is not known to have been synced.
    let end = pieces.iter().map_while(frames).last().unwrap_or(FRAMES_AT);
    let copy_whole = synced == 0 || end - FRAMES_AT <= pool.options.segment_bytes / COPIED_WHOLE_PART;
    let copied_from = if copy_whole { FRAMES_AT } else { synced };
    let mut content = Vec::new();
    let mut discarded = 0;
    for piece in pieces {
        match piece {
            Piece::Frame(frame) if frame.offset >= end => discarded += 1,
            Piece::Frame(frame) if frame.offset < copied_from => {
                replay.frame(&frame, segment.sequence, frame.offset)?;
            }
            Piece::Frame(frame) => copy_frame(replay, &mut content, &frame, pool.next_sequence)?,
            Piece::Hole(mut hole) if hole.start < vouched => {
                if hole.start < synced {
                    // The next open sees the segment only up to `synced`, and must recognize the same hole.
                    hole.end = hole.end.min(synced);
                }
                replay.damage(&hole, segment.sequence);
                segment.holes.push((hole.start, hole.end));
            }
            // A hole with a valid header was a frame. Any other may just be unused space.
            Piece::Hole(hole) => discarded += u32::from(hole.shards.is_some()),
        }
    }
    if discarded > 0 {
        let note = format!(
            "{name}: torn tail: {discarded} frames from offset {end} on were not synced and are discarded"
        );
        replay.notes.push(note);
    }
    if copy_whole {
        let link = segment.link;
        let dropped = Some((segment.sequence, segment.file, segment.len));
        return Ok(Newest {
            kept: None,
            dropped,
            link,
            content,
        });
    }
    segment.end = synced;
    let link = Link {
        sequence: segment.sequence,
        end: synced,
    };
    Ok(Newest {
        kept: Some(segment),
        dropped: None,
        link,
        content,
    })
}

fn copy_frame(
    replay: &mut Replay,
    content: &mut Vec<u8>,
    frame: &Frame<'_>,
    sequence: u64,
) -> Result<(), OpenError> {
    let offset = FRAMES_AT + content.len() as u64;
    replay.frame(frame, sequence, offset)?;
    frame::copy(content, frame, sequence, offset)
        .ok_or_else(|| damaged(&segment::name(sequence), "a frame is too long to be copied"))
}

/// Adds a frame that records which shards are suspect. The corrupt segments can then be freed, and shards created later
/// are not suspected.
fn account_for_damage(replay: &mut Replay, content: &mut Vec<u8>, sequence: u64) -> Result<(), OpenError> {
    let note = replay.damage_note();
    let states = |index: &LogIndex| -> Vec<(ShardId, ShardState)> {
        let states = index.shards().map(|shard| (shard, index.state(shard)));
        states
            .filter(|(_, state)| state.suspect_entries || state.suspect_hard_state)
            .collect()
    };
    let offset = FRAMES_AT + content.len() as u64;
    let name = segment::name(sequence);
    let mut encoder = Encoder::default();
    encoder
        .states(&states(&replay.index), Some(&note))
        .map_err(io_at(&name))?;
    let bytes = encoder.finish(sequence, offset, 0).map_err(io_at(&name))?;
    let frame::Parsed::Whole(frame) = frame::parse(bytes, sequence, offset) else {
        return Err(damaged(&name, "a frame just made is not valid"));
    };
    replay.frame(&frame, sequence, offset)?;
    content.extend_from_slice(bytes);
    Ok(())
}

/// Creates the new segment. Its frames are synced first, and then its begin record. Until that is durable, the old
/// chain remains valid.
fn begin_segment<D: Disk>(
    pool: &mut Pool<D>,
    content: &[u8],
    link: Link,
    oldest: u64,
) -> Result<Segment<D::File>, OpenError> {
    let end = FRAMES_AT + content.len() as u64;
    let prepared = pool
        .prepare(pool.options.segment_bytes.max(end))
        .map_err(open_error)?;
    let (sequence, file, len) = (prepared.sequence, prepared.file, prepared.len);
    let name = segment::name(sequence);
    if !content.is_empty() {
        pool.disk
            .write_at(&file, FRAMES_AT, content)
            .map_err(io_at(&name))?;
        pool.disk.sync(&file).map_err(io_at(&name))?;
    }
    let begin = segment::encode_begin(&Begin { link, synced: end }, sequence, oldest);
    pool.disk
        .write_at(&file, BEGIN_AT, &begin)
        .map_err(io_at(&name))?;
    pool.disk.sync(&file).map_err(io_at(&name))?;
    Ok(Segment {
        sequence,
        file,
        len,
        end,
        link,
        holes: Vec::new(),
    })
}

fn read_all<D: Disk>(disk: &D, found: &Found<D::File>, bytes: &mut Vec<u8>) -> Result<(), OpenError> {
    let name = segment::name(found.sequence);
    let len = usize::try_from(found.len).map_err(|_| damaged(&name, "is too long for this machine"))?;
    bytes.resize(len, 0);
    disk.read_at(&found.file, 0, bytes).map_err(io_at(&name))
}

pub(super) fn damaged(file: &str, reason: &str) -> OpenError {
    OpenError::Damaged {
        file: file.into(),
        reason: reason.into(),
    }
}

pub(super) fn io_at(file: &str) -> impl FnOnce(io::Error) -> OpenError + '_ {
    move |source| OpenError::Io {
        file: file.into(),
        source,
    }
}

/// Converts a write error, keeping its action in the message.
pub(super) fn open_error(error: LogError) -> OpenError {
    let LogError { file, action, source } = error;
    OpenError::Io {
        file,
        source: io::Error::new(source.kind(), format!("{action} failed: {source}")),
    }
}
