//! Finds the *segments* (files) of a Raft log, and checks that none is missing or cut short (P10). Nothing here changes a file.
//!
//! Each segment's begin record links it to the previous one, forming a chain. The newest segment says how far the
//! chain must reach at both ends.
//!
//! Codes such as P10 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use super::OpenError;
use super::bounds::{Bounds, MANIFEST};
use super::frame::{self, FIXED_LEN};
use super::recover::{damaged, io_at};
use super::scan::{self, Piece};
use super::segment::{self, BEGIN_AT, BEGIN_LEN, Begin, FRAMES_AT, HEADER_LEN, Header, Kind};
use crate::Identity;
use crate::disk::Disk;

/// Whether a directory holds a log. Opening creates one, so whoever knows that there must be one has to ask first.
///
/// # Errors
/// As [`RaftLog::open`](super::RaftLog::open), in particular if only some segments are left, or only a part of one.
pub fn exists(disk: &impl Disk, identity: &Identity) -> Result<bool, OpenError> {
    Ok(!Chain::find(disk, identity)?.segments.is_empty())
}

/// A segment file or a spare as it was found.
pub(super) struct Found<F> {
    /// The sequence number in its header.
    pub(super) sequence: u64,
    pub(super) file: F,
    pub(super) len: u64,
    /// The length that it was made with, if its header has that.
    pub(super) whole_len: Option<u64>,
    begin: Option<Begin>,
    bounds: Option<Bounds>,
}

impl<F> Found<F> {
    /// Opens a file, checks its header, and reads its begin record.
    pub(super) fn open(
        disk: &impl Disk<File = F>,
        identity: &Identity,
        name: &str,
    ) -> Result<Self, OpenError> {
        let file = disk.open(name).map_err(io_at(name))?;
        let len = disk.len(&file).map_err(io_at(name))?;
        if len < FRAMES_AT {
            return Err(damaged(name, "is shorter than a segment's header"));
        }
        let (mut header, mut begin) = ([0; HEADER_LEN], [0; BEGIN_LEN]);
        disk.read_at(&file, 0, &mut header).map_err(io_at(name))?;
        disk.read_at(&file, BEGIN_AT, &mut begin).map_err(io_at(name))?;
        let Header {
            sequence,
            len: whole_len,
        } = segment::decode_header(&header, identity, name)?;
        let bounds = Bounds::of_segment(&begin, sequence);
        // A release that records the length writes the bounds with the begin record. Without them that write is torn.
        let begin =
            segment::decode_begin(&begin, sequence).filter(|_| bounds.is_some() || whole_len.is_none());
        Ok(Self {
            sequence,
            file,
            len,
            whole_len,
            begin,
            bounds,
        })
    }

    /// Checks that the file reaches to `end`. Replay would take an earlier end of the file for the end of its records.
    fn check_len(&self, end: u64) -> Result<(), OpenError> {
        if self.len >= end {
            return Ok(());
        }
        let reason = format!(
            "is cut short: it has {} bytes, and needs {end}; put a whole copy back, or see docs/repair.md",
            self.len
        );
        Err(damaged(&segment::name(self.sequence), &reason))
    }
}

/// Checks the newest segment if its header has no length, as those up to release 0.1.4 have not.
///
/// A cut has lost records only if the frames now reach the end of the file. They do so in a whole segment only if it is
/// full, and then it has the configured length, or the length of what it was made for.
pub(super) fn check_unrecorded_len(
    bytes: &[u8],
    sequence: u64,
    begin: Begin,
    segment_bytes: u64,
) -> Result<(), OpenError> {
    let len = bytes.len() as u64;
    let pieces = scan::scan(bytes, sequence, len);
    let frames = pieces.iter().map_while(|piece| match piece {
        Piece::Frame(frame) => Some((frame.offset, frame.offset + frame.header.len())),
        Piece::Hole(_) => None,
    });
    let (last_start, end) = frames.last().unwrap_or((FRAMES_AT, FRAMES_AT));
    let rest = bytes.get(end as usize..).unwrap_or_default();
    let is_oversized = len > segment_bytes
        && end == len
        && (end == begin.synced || FRAMES_AT + end - last_start > segment_bytes);
    // A frame that was written is never longer than its segment.
    let is_full =
        frame::parse_header(rest, sequence, end).is_none() && (len == segment_bytes || is_oversized);
    if is_full || !frame::may_be_cut(rest, sequence, end) {
        return Ok(());
    }
    let reason = format!(
        "is cut short: its records reach its end at {len} bytes, and segments have {segment_bytes}; put a whole copy back, \
         or see docs/repair.md; if the size of segments has changed, start once with the former"
    );
    Err(damaged(&segment::name(sequence), &reason))
}

/// The log's segments in order, and the other segment files in the directory.
pub(super) struct Chain<F> {
    pub(super) segments: VecDeque<(Found<F>, Begin)>,
    /// Never begun, or copied whole into another.
    pub(super) unused: Vec<Found<F>>,
    /// The highest sequence number that a segment is known to have had; zero if none.
    pub(super) last_sequence: u64,
}

impl<F> Chain<F> {
    /// Follows the begin records from the newest begun segment backwards; the rest is unused.
    pub(super) fn find(disk: &impl Disk<File = F>, identity: &Identity) -> Result<Self, OpenError> {
        let mut found = open_segments(disk, identity)?;
        let mut bounds = Bounds::of_manifest(disk).map_err(io_at(MANIFEST))?;
        let known = found.keys().copied().chain(bounds.map(|bounds| bounds.newest));
        let last_sequence = known.max().unwrap_or(0);
        let mut segments = VecDeque::new();
        let mut unused = Vec::new();
        while let Some((sequence, segment)) = found.pop_last() {
            if let Some(begin) = segment.begin {
                bounds = bounds.or(segment.bounds);
                if let Some(bounds) = bounds.filter(|bounds| sequence < bounds.newest) {
                    return Err(missing(bounds.newest, sequence));
                }
                segment.check_len(segment.whole_len.unwrap_or(begin.synced))?;
                segments.push_front((segment, begin));
                break;
            }
            let was_begun =
                segment.bounds.is_some() || bounds.is_some_and(|bounds| bounds.newest == sequence);
            if was_begun || frames_know_begin(disk, &segment)? {
                return Err(damaged_begin(sequence));
            }
            unused.push(segment);
        }
        while let Some((front, begin)) = segments.front() {
            let before = begin.link.sequence;
            let Some(segment) = found.remove(&before) else {
                // Segments are freed oldest first, so an older one proves the loss even without bounds.
                if let Some((older, _)) = found.range(..before).next_back() {
                    return Err(missing(before, *older));
                }
                if bounds.is_some_and(|bounds| bounds.oldest <= before) {
                    return Err(missing(before, front.sequence));
                }
                break;
            };
            debug_assert!(before < front.sequence);
            segment.check_len(begin.link.end)?;
            let begin = segment.begin.ok_or_else(|| damaged_begin(before))?;
            segments.push_front((segment, begin));
        }
        unused.extend(found.into_values());
        Ok(Self {
            segments,
            unused,
            last_sequence,
        })
    }
}

fn open_segments<D: Disk>(disk: &D, identity: &Identity) -> Result<BTreeMap<u64, Found<D::File>>, OpenError> {
    let mut segments = BTreeMap::new();
    for name in disk.list().map_err(io_at("the directory"))? {
        let Kind::Segment(sequence) = segment::kind(&name) else {
            continue;
        };
        let found = Found::open(disk, identity, &name)?;
        if found.sequence != sequence {
            let reason = format!("the header says that this is segment {:016x}", found.sequence);
            return Err(damaged(&name, &reason));
        }
        segments.insert(sequence, found);
    }
    Ok(segments)
}

/// Whether a segment without a valid begin record has frames which prove that one was synced.
fn frames_know_begin<D: Disk>(disk: &D, segment: &Found<D::File>) -> Result<bool, OpenError> {
    let name = segment::name(segment.sequence);
    let mut offset = FRAMES_AT;
    let mut buf = vec![0; FIXED_LEN];
    while offset + FIXED_LEN as u64 <= segment.len {
        buf.resize(FIXED_LEN, 0);
        disk.read_at(&segment.file, offset, &mut buf)
            .map_err(io_at(&name))?;
        let Some(len) = frame::claimed_header_len(&buf) else {
            break;
        };
        let Some(end) = offset.checked_add(len).filter(|end| *end <= segment.len) else {
            break;
        };
        buf.resize((end - offset) as usize, 0);
        disk.read_at(&segment.file, offset, &mut buf)
            .map_err(io_at(&name))?;
        let Some(header) = frame::parse_header(&buf, segment.sequence, offset) else {
            break;
        };
        if header.synced > 0 {
            return Ok(true);
        }
        offset += header.len();
    }
    Ok(false)
}

fn missing(lost: u64, present: u64) -> OpenError {
    let reason = format!(
        "is missing, although {} is there; put it back, or see docs/repair.md",
        segment::name(present)
    );
    damaged(&segment::name(lost), &reason)
}

fn damaged_begin(sequence: u64) -> OpenError {
    damaged(&segment::name(sequence), "the segment's begin record is damaged")
}
