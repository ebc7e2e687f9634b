//! Splits long messages into pieces, so that other messages can be interleaved and do not suffer head-of-line blocking
//! (protocol version 2).
//!
//! A piece is a frame with a flag in its header. Its payload begins with the message's number and the count of its
//! remaining bytes. At most [`STREAMS_MAX`] messages are in progress at a time, which bounds the receiver's memory.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes};

use crate::Order;
use crate::frame::{FrameError, HEADER_BYTES, Header};

/// The protocol version from which on there are pieces.
pub(crate) const PIECES_FROM: u16 = 2;
/// Messages from this length on travel in pieces.
pub(crate) const LONG_BYTES_MIN: usize = 64 << 10;
/// Bytes of a message in one piece. A receiver on a connection of 1 Gbit/s has it after a millisecond.
const PIECE_BYTES: usize = 128 << 10;
/// The longest payload of a piece that is accepted. Later versions may send such pieces.
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;
/// Messages that are under way in pieces at a time.
pub(crate) const STREAMS_MAX: usize = 8;
/// The number of the message and the bytes left, each a little-endian `u32`.
const PREFIX_BYTES: usize = 8;

/// A message that is being sent.
struct Long {
    /// Its bytes, followed by those of `tail`.
    head: Vec<u8>,
    tail: Bytes,
    sent: usize,
}

impl Long {
    fn left(&self) -> usize {
        self.head.len() + self.tail.len() - self.sent
    }

    /// Appends the next `length` bytes.
    fn put_next(&mut self, length: usize, out: &mut Vec<u8>) {
        let end = self.sent + length;
        let in_head = self.sent.min(self.head.len())..end.min(self.head.len());
        let in_tail =
            self.sent.max(self.head.len()) - self.head.len()..end.max(self.head.len()) - self.head.len();
        out.extend_from_slice(&self.head[in_head]);
        out.extend_from_slice(&self.tail[in_tail]);
        self.sent = end;
    }
}

/// Messages that must be sent one after the other.
struct Stream {
    key: Option<u64>,
    /// The number of the first message.
    id: u32,
    messages: VecDeque<Long>,
}

/// The long messages being sent, and the messages that must not overtake them.
///
/// Invariants: no stream is empty, and only the first [`STREAMS_MAX`] streams have sent anything.
#[derive(Default)]
pub(crate) struct Outgoing {
    streams: Vec<Stream>,
    /// The stream that sends the next piece.
    next: usize,
    last_id: u32,
    bytes: usize,
}

impl Outgoing {
    /// The bytes not yet encoded as pieces.
    pub(crate) fn pending(&self) -> usize {
        self.bytes
    }

    /// The most bytes that a single message has left.
    pub(crate) fn longest(&self) -> usize {
        let messages = self.streams.iter().flat_map(|stream| &stream.messages);
        messages.map(Long::left).max().unwrap_or(0)
    }

    /// Whether a short message with this order must wait for a long one.
    pub(crate) fn holds_up(&self, order: Order) -> bool {
        match order {
            Order::Behind(key) => self.streams.iter().any(|stream| stream.key == Some(key)),
            _ => false,
        }
    }

    /// Adds a message; its bytes are `head` and `tail`.
    pub(crate) fn push(&mut self, order: Order, head: Vec<u8>, tail: Bytes) {
        let key = match order {
            Order::Free => None,
            Order::Before(key) | Order::Behind(key) => Some(key),
        };
        let long = Long { head, tail, sent: 0 };
        self.bytes += long.left();
        let same = |stream: &&mut Stream| key.is_some() && stream.key == key;
        if let Some(stream) = self.streams.iter_mut().find(same) {
            stream.messages.push_back(long);
            return;
        }
        let id = self.next_id();
        self.streams.push(Stream {
            key,
            id,
            messages: VecDeque::from([long]),
        });
    }

    fn next_id(&mut self) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    /// Appends the next piece as a frame, or returns false if there is none. The messages in progress are served
    /// round-robin.
    pub(crate) fn put_piece(&mut self, out: &mut Vec<u8>) -> bool {
        let under_way = self.streams.len().min(STREAMS_MAX);
        if under_way == 0 {
            return false;
        }
        let turn = self.next % under_way;
        let id = self.next_id();
        let stream = &mut self.streams[turn];
        let Some(long) = stream.messages.front_mut() else {
            unreachable!("a stream without messages is kept");
        };
        let length = long.left().min(PIECE_BYTES);
        let at = out.len();
        out.extend_from_slice(&[0; HEADER_BYTES]);
        out.extend_from_slice(&stream.id.to_le_bytes());
        out.extend_from_slice(&((long.left() - length) as u32).to_le_bytes());
        long.put_next(length, out);
        let header = Header::of_piece(&out[at + HEADER_BYTES..]).encode();
        out[at..at + HEADER_BYTES].copy_from_slice(&header);
        self.bytes -= length;
        self.next = turn + 1;
        if long.left() == 0 {
            stream.messages.pop_front();
            stream.id = id;
            if stream.messages.is_empty() {
                self.streams.remove(turn);
                self.next = turn;
            }
        }
        true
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

    /// The payload of the next piece.
    fn next(outgoing: &mut Outgoing) -> Option<Bytes> {
        let mut out = vec![];
        outgoing.put_piece(&mut out).then(|| {
            let header = Header::parse(&out, 1, true).unwrap().expect("a header");
            assert!(header.is_piece && out.len() <= HEADER_BYTES + PREFIX_BYTES + PIECE_BYTES);
            Bytes::from(out).split_off(HEADER_BYTES)
        })
    }

    fn message(seed: u8, length: usize) -> Vec<u8> {
        (0..length).map(|n| (n * 31 + n / 251) as u8 ^ seed).collect()
    }

    /// Pushes a message, split into head and tail.
    fn push(outgoing: &mut Outgoing, order: Order, bytes: &[u8]) {
        let (head, tail) = bytes.split_at(bytes.len() / 7);
        outgoing.push(order, head.to_vec(), Bytes::copy_from_slice(tail));
    }

    /// Messages come out whole; those under way at a time take turns, and those of one key keep their order.
    #[test]
    fn messages_take_turns_and_those_of_a_key_keep_their_order() {
        let (mut outgoing, mut incoming) = (Outgoing::default(), Incoming::default());
        let long = message(1, 10 * PIECE_BYTES + 5);
        let short = message(2, 3);
        let other = message(3, 2 * PIECE_BYTES);
        push(&mut outgoing, Order::Before(4), &long);
        assert!(outgoing.holds_up(Order::Behind(4)));
        assert!(!outgoing.holds_up(Order::Before(4)) && !outgoing.holds_up(Order::Behind(5)));
        push(&mut outgoing, Order::Behind(4), &short);
        push(&mut outgoing, Order::Free, &other);
        assert_eq!(outgoing.pending(), long.len() + short.len() + other.len());
        let (mut got, mut pieces) = (vec![], 0);
        while let Some(piece) = next(&mut outgoing) {
            pieces += 1;
            got.extend(
                incoming
                    .take(piece, long.len())
                    .unwrap()
                    .map(|whole| (pieces, whole)),
            );
        }
        let whole: Vec<_> = got.iter().map(|(_, whole)| &whole[..]).collect();
        assert!(
            whole == [&other[..], &long, &short],
            "{:?}",
            whole.iter().map(|w| w.len()).collect::<Vec<_>>()
        );
        assert_eq!(got[0].0, 4, "every other piece was the shorter one's");
        assert!(incoming.partials.is_empty() && outgoing.pending() == 0 && outgoing.streams.is_empty());
        assert!(!outgoing.holds_up(Order::Behind(4)));
    }

    #[test]
    fn no_more_messages_are_under_way_than_a_receiver_puts_together() {
        let (mut outgoing, mut incoming) = (Outgoing::default(), Incoming::default());
        let count = 3 * STREAMS_MAX;
        for n in 0..count {
            push(
                &mut outgoing,
                Order::Behind(n as u64),
                &message(n as u8, (2 + n % 5) * PIECE_BYTES),
            );
        }
        let mut got = 0;
        while let Some(piece) = next(&mut outgoing) {
            got += usize::from(incoming.take(piece, 1 << 30).unwrap().is_some());
            assert!(incoming.partials.len() <= STREAMS_MAX);
        }
        assert_eq!(got, count);
    }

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
