//! Splits a *segment* (one file of the Raft log) into valid *frames* (checksummed batches of writes) and the *holes* between
//! them. Crash recovery then decides whether a hole is corruption or a torn tail.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use super::frame::{self, ALIGN, Frame, Parsed};
use super::segment::{self, BEGIN_AT, FRAMES_AT};
use crate::ShardId;

/// A part of a segment. The pieces are contiguous and in order.
#[derive(Debug)]
pub(super) enum Piece<'a> {
    Frame(Frame<'a>),
    Hole(Hole),
}

/// Bytes that are not a valid frame: corruption, a torn tail or unused space.
#[derive(Debug)]
pub(super) struct Hole {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The shards whose records it held, if their list can still be read.
    pub(super) shards: Option<Vec<ShardId>>,
}

/// Splits a segment into pieces, up to `end`. It continues past holes, because a later frame may prove that a hole had
/// been synced (P3).
pub(super) fn scan(segment: &[u8], sequence: u64, end: u64) -> Vec<Piece<'_>> {
    let bytes = usize::try_from(end)
        .ok()
        .and_then(|end| segment.get(..end))
        .unwrap_or(segment);
    let end = bytes.len() as u64;
    let mut pieces = Vec::new();
    let mut at = FRAMES_AT;
    let mut hole_start = None;
    while at < end {
        // In range: at < bytes.len().
        let parsed = frame::parse(&bytes[at as usize..], sequence, at);
        if let (Parsed::Whole(_) | Parsed::BodyDamaged { .. }, Some(start)) = (&parsed, hole_start) {
            pieces.push(Piece::Hole(Hole {
                start,
                end: at,
                shards: None,
            }));
            hole_start = None;
        }
        match parsed {
            Parsed::Whole(frame) => {
                at += frame.header.len();
                pieces.push(Piece::Frame(frame));
            }
            Parsed::BodyDamaged { len, shards } => {
                pieces.push(Piece::Hole(Hole {
                    start: at,
                    end: at + len,
                    shards: Some(shards),
                }));
                at += len;
            }
            Parsed::Nothing => {
                hole_start.get_or_insert(at);
                at += ALIGN;
            }
        }
    }
    if let Some(start) = hole_start {
        pieces.push(Piece::Hole(Hole {
            start,
            end,
            shards: None,
        }));
    }
    pieces
}

/// The byte range of a segment file that its own records prove to be synced. Corruption there is never mistaken for a
/// torn tail (P3). Empty unless the file is a begun segment.
#[must_use]
pub fn vouched(file: &[u8]) -> Range<u64> {
    let begin = BEGIN_AT as usize..FRAMES_AT as usize;
    let sequence = frame::u64_at(file, segment::SEQUENCE_AT);
    let begin = sequence.and_then(|sequence| segment::decode_begin(file.get(begin)?, sequence));
    let (Some(sequence), Some(begin)) = (sequence, begin) else {
        return 0..0;
    };
    let pieces = scan(file, sequence, file.len() as u64);
    FRAMES_AT..synced(&pieces).max(begin.synced).max(FRAMES_AT)
}

/// Where a frame lies in its segment file.
#[derive(Clone, Debug)]
pub struct VouchedFrame {
    /// The bytes of its header and its table of shards.
    pub header: Range<u64>,
    /// The bytes of its operations.
    pub body: Range<u64>,
    /// The shards that it has records of.
    pub shards: Vec<ShardId>,
}

/// The valid frames in the [`vouched`] range of a segment file, for tests that aim corruption at certain records.
#[must_use]
pub fn vouched_frames(file: &[u8]) -> Vec<VouchedFrame> {
    let sequence = frame::u64_at(file, segment::SEQUENCE_AT).unwrap_or_default();
    let place = |piece| {
        let Piece::Frame(frame) = piece else { return None };
        let body = frame.offset + frame.header.body_start();
        Some(VouchedFrame {
            header: frame.offset..body,
            body: body..body + frame.body.len() as u64,
            shards: frame::shards(frame.table).collect(),
        })
    };
    let pieces = scan(file, sequence, vouched(file).end);
    pieces.into_iter().filter_map(place).collect()
}

/// The highest synced offset that any frame records; zero if none does.
pub(super) fn synced(pieces: &[Piece<'_>]) -> u64 {
    let known = pieces.iter().map(|piece| match piece {
        Piece::Frame(frame) => frame.header.synced,
        Piece::Hole(_) => 0,
    });
    known.max().unwrap_or_default()
}
