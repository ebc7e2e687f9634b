//! The wire frame: a 12-byte header, followed by encoded messages.
//!
//! The payload has a checksum because TCP's misses some errors of faulty switches and network cards, and such bytes
//! would end up in the log. The header has its own, because with a wrong length the receiver would take the following
//! frames for part of this one.

use quorate_proto::DecodeError;

use crate::pieces::PIECE_BYTES_MAX;

/// Length, the payload's checksum, the checksum of those two; each a `u32`, little-endian.
pub(crate) const HEADER_BYTES: usize = 12;

/// A flag in the length field: the frame is a piece of a long message. No frame is that long.
const PIECE: u32 = 1 << 31;

/// A decoded frame header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    /// The payload's length; zero is a ping.
    pub(crate) length: usize,
    /// CRC32C of the payload.
    pub(crate) crc: u32,
    /// The payload is a piece of a long message.
    pub(crate) is_piece: bool,
}

/// What is wrong with a frame. The connection must be closed after any of these.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each variant has its text")]
pub enum FrameError {
    #[error("checksum of the frame header is wrong")]
    HeaderChecksum,
    #[error("frame of {length} bytes, the limit is {max}")]
    TooLong { length: usize, max: usize },
    #[error("checksum of the frame is wrong")]
    Checksum,
    #[error("piece of a message is wrong: {0}")]
    Piece(&'static str),
    #[error("message cannot be decoded: {0}")]
    Message(#[from] DecodeError),
}

impl Header {
    /// The header of a frame with this payload.
    pub(crate) fn of(payload: &[u8]) -> Header {
        Header {
            length: payload.len(),
            crc: crc32c::crc32c(payload),
            is_piece: false,
        }
    }

    /// The header of a frame whose payload is a piece.
    pub(crate) fn of_piece(payload: &[u8]) -> Header {
        Header {
            is_piece: true,
            ..Header::of(payload)
        }
    }

    /// Encodes the header. The length must fit into 32 bits, which [`Peers::bind`](crate::Peers::bind) ensures.
    pub(crate) fn encode(self) -> [u8; HEADER_BYTES] {
        debug_assert!(
            u32::try_from(self.length).is_ok(),
            "frame of {} bytes",
            self.length
        );
        let mut bytes = [0; HEADER_BYTES];
        let mark = if self.is_piece { PIECE } else { 0 };
        bytes[..4].copy_from_slice(&(self.length as u32 | mark).to_le_bytes());
        bytes[4..8].copy_from_slice(&self.crc.to_le_bytes());
        let own = crc32c::crc32c(&bytes[..8]);
        bytes[8..].copy_from_slice(&own.to_le_bytes());
        bytes
    }

    /// Reads the header at the beginning of `data`, or returns `None` if not all of it has arrived.
    pub(crate) fn parse(data: &[u8], length_max: usize) -> Result<Option<Header>, FrameError> {
        let Some(&[a, b, c, d, e, f, g, h, i, j, k, l]) = data.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        if crc32c::crc32c(&[a, b, c, d, e, f, g, h]) != u32::from_le_bytes([i, j, k, l]) {
            return Err(FrameError::HeaderChecksum);
        }
        let length = u32::from_le_bytes([a, b, c, d]);
        let is_piece = length & PIECE != 0;
        let (length, max) = if is_piece {
            ((length & !PIECE) as usize, PIECE_BYTES_MAX)
        } else {
            (length as usize, length_max)
        };
        if length > max {
            return Err(FrameError::TooLong { length, max });
        }
        Ok(Some(Header {
            length,
            crc: u32::from_le_bytes([e, f, g, h]),
            is_piece,
        }))
    }

    /// Verifies the payload that followed this header.
    pub(crate) fn check(self, payload: &[u8]) -> Result<(), FrameError> {
        if payload.len() == self.length && crc32c::crc32c(payload) == self.crc {
            Ok(())
        } else {
            Err(FrameError::Checksum)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_of_a_header_is_found() {
        let header = Header::of(b"payload");
        let bytes = header.encode();
        assert_eq!(Header::parse(&bytes, 7), Ok(Some(header)));
        assert_eq!(Header::parse(&bytes[..11], 7), Ok(None));
        assert_eq!(
            Header::parse(&bytes, 6),
            Err(FrameError::TooLong { length: 7, max: 6 })
        );
        for bit in 0..HEADER_BYTES * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                Header::parse(&flipped, usize::MAX),
                Err(FrameError::HeaderChecksum),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn zeros_are_not_a_ping() {
        assert_eq!(
            Header::parse(&[0; HEADER_BYTES], usize::MAX),
            Err(FrameError::HeaderChecksum)
        );
    }

    #[test]
    fn a_flipped_bit_of_a_payload_is_found() {
        let header = Header::of(b"payload");
        assert_eq!(header.check(b"payload"), Ok(()));
        assert_eq!(header.check(b"paymoad"), Err(FrameError::Checksum));
    }
}
