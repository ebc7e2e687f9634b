//! Splits long messages into pieces, so that other messages can be interleaved and do not suffer head-of-line blocking.
//!
//! A piece is a frame with a flag in its header. Its payload begins with the message's number and the count of its
//! remaining bytes. At most [`STREAMS_MAX`] messages are in progress at a time, which bounds the receiver's memory.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};

use crate::encoded::Encoded;
use crate::frame::{FrameError, HEADER_BYTES, Header};

/// Bytes of a message in one piece. A receiver on a connection of 1 Gbit/s has it after a millisecond.
pub(crate) const PIECE_BYTES: usize = 128 << 10;
/// Messages from this length on travel in pieces.
pub(crate) const LONG_BYTES_MIN: usize = PIECE_BYTES / 2;
/// The longest payload of a piece that is accepted. Later versions may send such pieces.
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;
/// A receiver puts this many messages together at a time.
const STREAMS_MAX: usize = 8;
/// How many of these places are open to messages of any length.
const OPEN_PLACES: usize = 4;
/// The other places are for messages that are this many times shorter than all that are under way.
const SHORTER_BY: usize = 4;
/// The number of the message and the bytes left, each a little-endian `u32`.
const PREFIX_BYTES: usize = 8;

/// Appends the next `length` bytes of the message with the number `id`, as a frame.
pub(crate) fn put(out: &mut Vec<u8>, id: u32, message: &mut Encoded, length: usize) {
    let at = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    out.extend_from_slice(&id.to_le_bytes());
    out.extend_from_slice(&((message.left() - length) as u32).to_le_bytes());
    message.put_next(length, out);
    let header = Header::of_piece(&out[at + HEADER_BYTES..]).encode();
    out[at..at + HEADER_BYTES].copy_from_slice(&header);
}

/// The sender's account of the receiver's places for partly received messages.
///
/// A message keeps its place until its last piece. If the longest messages could take all places, one of a MiB would wait
/// for one of hundreds. So some places are kept for ever shorter messages, and the last for those of a single piece.
#[derive(Default)]
pub(crate) struct UnderWay {
    places: Vec<PartialMessage>,
    last_id: u32,
}

struct PartialMessage {
    id: u32,
    length: usize,
    is_open: bool,
}

impl UnderWay {
    fn has_open_place(&self) -> bool {
        self.places.iter().filter(|place| place.is_open).count() < OPEN_PLACES
    }

    /// Whether a message of several pieces may begin.
    pub(crate) fn has_place_for(&self, length: usize) -> bool {
        let is_far_shorter = || {
            self.places
                .iter()
                .all(|place| length <= place.length / SHORTER_BY)
        };
        self.has_open_place() || self.places.len() < STREAMS_MAX - 1 && is_far_shorter()
    }

    /// Numbers a message, and gives it a place if it has several pieces.
    pub(crate) fn begin(&mut self, length: usize, piece_bytes: usize) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        if length > piece_bytes {
            self.places.push(PartialMessage {
                id: self.last_id,
                length,
                is_open: self.has_open_place(),
            });
        }
        self.last_id
    }

    /// Frees the place of a message. Returns whether it had one.
    pub(crate) fn end(&mut self, id: u32) -> bool {
        let at = self.places.iter().position(|place| place.id == id);
        at.map(|at| self.places.swap_remove(at)).is_some()
    }
}

/// A partly received message.
struct Partial {
    bytes: Vec<u8>,
    left: usize,
}

/// Reassembles messages from their pieces.
#[derive(Default)]
pub(crate) struct Incoming {
    partials: BTreeMap<u32, Partial>,
}

impl Incoming {
    /// Adds a piece's payload. Returns the message once it is complete.
    pub(crate) fn take(&mut self, mut piece: Bytes, length_max: usize) -> Result<Option<Bytes>, FrameError> {
        if piece.len() <= PREFIX_BYTES {
            return Err(FrameError::Piece("it is empty"));
        }
        let (id, left) = (piece.get_u32_le(), piece.get_u32_le() as usize);
        let length = piece.len().saturating_add(left);
        let is_first = !self.partials.contains_key(&id);
        if is_first && length > length_max {
            return Err(FrameError::TooLong {
                length,
                max: length_max,
            });
        }
        if is_first && self.partials.len() >= STREAMS_MAX {
            return Err(FrameError::Piece("too many messages are under way"));
        }
        let partial = self.partials.entry(id).or_insert_with(|| Partial {
            // The system provides this memory only as it is filled, and `length_max` bounds it.
            bytes: Vec::with_capacity(length),
            left: length,
        });
        if partial.left != length {
            return Err(FrameError::Piece("it does not continue its message"));
        }
        partial.bytes.extend_from_slice(&piece);
        partial.left = left;
        if left > 0 {
            return Ok(None);
        }
        Ok(self.partials.remove(&id).map(|partial| partial.bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_that_cannot_be_are_refused() {
        let piece = |id: u32, left: u32, length: usize| {
            let mut bytes = id.to_le_bytes().to_vec();
            bytes.extend_from_slice(&left.to_le_bytes());
            bytes.resize(PREFIX_BYTES + length, 9);
            Bytes::from(bytes)
        };
        let mut incoming = Incoming::default();
        for (bad, words) in [
            (Bytes::from_static(b"1234567"), "empty"),
            (piece(1, 5, 0), "empty"),
            (piece(1, 91, 10), "101 bytes, the limit is 100"),
            (piece(1, u32::MAX, 10), "the limit is 100"),
        ] {
            let error = incoming.take(bad, 100).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
            assert!(incoming.partials.is_empty(), "kept after: {error}");
        }
        assert_eq!(incoming.take(piece(1, 90, 10), 100), Ok(None));
        for left in [0, 79, 81, 90] {
            let error = incoming.take(piece(1, left, 10), 100).unwrap_err().to_string();
            assert!(error.contains("does not continue"), "{left}: {error}");
        }
        for id in 2..=STREAMS_MAX as u32 {
            assert_eq!(incoming.take(piece(id, 90, 10), 100), Ok(None));
        }
        let error = incoming.take(piece(99, 90, 10), 100).unwrap_err().to_string();
        assert!(error.contains("too many"), "{error}");
    }
}
