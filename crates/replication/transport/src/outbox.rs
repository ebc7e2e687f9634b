//! The send buffer of a connection. It batches short messages into frames, and interleaves the pieces of long ones.

use std::io::{self, ErrorKind, Write};

use bytes::Bytes;

use crate::Order;
use crate::frame::{HEADER_BYTES, Header};
use crate::pieces::{LONG_BYTES_MIN, Outgoing};

/// A frame is sealed once it has this many bytes. So the receiver can process one frame while the next is in transit,
/// and the bytes of a checksum fit into the CPU cache.
const FRAME_BYTES_GOOD: usize = 256 << 10;
/// An empty buffer with more capacity than this is freed.
const CAPACITY_KEPT: usize = 1 << 20;
/// After writing this many bytes of long messages, the event loop moves on to other work.
const PIECES_BYTES_MAX: usize = 1 << 20;

/// Bytes to be sent.
///
/// Invariant: `start <= buffer.len()`, and `open`, if any, is where the last frame's header will be, with
/// `start <= open` and `open + HEADER_BYTES <= buffer.len()`. Nothing of an open frame has been written.
#[derive(Default)]
pub(crate) struct Outbox {
    buffer: Vec<u8>,
    start: usize,
    open: Option<usize>,
    blocked: bool,
    frames: u64,
    /// Long messages. The next piece is encoded only when the socket has taken everything before it, so a short message
    /// waits for one piece at most.
    long: Outgoing,
}

/// The message is too long for any frame; it has this many bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MessageTooLong(pub(crate) usize);

impl Outbox {
    /// Bytes that wait for the socket.
    pub(crate) fn pending(&self) -> usize {
        self.buffer.len() - self.start + self.long.pending()
    }

    /// Whether more than `bytes_max` wait besides the longest message, which may exceed that limit by itself.
    pub(crate) fn exceeds(&self, bytes_max: usize) -> bool {
        self.pending() > bytes_max && self.pending() - self.long.longest() > bytes_max
    }

    /// Whether the last write stopped to let other work go on, although the socket may take more.
    pub(crate) fn unfinished(&self) -> bool {
        !self.blocked && self.long.pending() > 0
    }

    /// Whether the socket is full. It reports when it takes bytes again.
    pub(crate) fn blocked(&self) -> bool {
        self.blocked
    }

    /// Notes that the socket is writable again.
    pub(crate) fn unblock(&mut self) {
        self.blocked = false;
    }

    /// Appends bytes that are not a frame (the handshake's). No frame may be open.
    pub(crate) fn push_raw(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        debug_assert!(self.open.is_none(), "handshake inside a frame");
        write(&mut self.buffer);
    }

    /// Appends a frame without payload.
    pub(crate) fn push_ping(&mut self) {
        self.seal();
        self.buffer.extend_from_slice(&Header::of(&[]).encode());
        self.frames += 1;
    }

    /// Appends one message to the open frame, or queues it to be sent in pieces. `pieces` is the message's order if the
    /// peer supports pieces; `encode` may then return the message's tail instead of appending it.
    pub(crate) fn push_message(
        &mut self,
        length_max: usize,
        pieces: Option<Order>,
        encode: impl FnOnce(&mut Vec<u8>) -> Bytes,
    ) -> Result<(), MessageTooLong> {
        if self
            .open
            .is_some_and(|open| self.buffer.len() - open >= HEADER_BYTES + FRAME_BYTES_GOOD)
        {
            self.seal();
        }
        let begun = self.buffer.len();
        let open = *self.open.get_or_insert(begun);
        if open == begun {
            self.buffer.extend_from_slice(&[0; HEADER_BYTES]);
        }
        let at = self.buffer.len();
        let tail = encode(&mut self.buffer);
        let length = self.buffer.len() - at + tail.len();
        let in_pieces = pieces.filter(|order| length >= LONG_BYTES_MIN || self.long.holds_up(*order));
        if length > length_max || in_pieces.is_some() {
            let head = self.buffer.split_off(at);
            self.buffer.truncate(begun);
            if open == begun {
                self.open = None;
            }
            return match in_pieces {
                Some(order) if length <= length_max => {
                    self.long.push(order, head, tail);
                    Ok(())
                }
                _ => Err(MessageTooLong(length)),
            };
        }
        debug_assert!(tail.is_empty(), "a short message in parts");
        if self.buffer.len() - open - HEADER_BYTES > length_max {
            // The message fits into a frame, but not into this one. Its length is known only after encoding, so it is
            // moved to make room for a header. That is rare, since messages are much shorter than frames.
            self.buffer.splice(at..at, [0; HEADER_BYTES]);
            self.seal_until(at);
            self.open = Some(at);
        }
        Ok(())
    }

    /// Writes the frames, then pieces of long messages, as much as the socket takes and other work allows. Returns how
    /// many bytes it wrote.
    pub(crate) fn write_to(&mut self, sink: &mut impl Write) -> io::Result<usize> {
        self.seal();
        let mut total = 0;
        while !self.blocked && total < PIECES_BYTES_MAX {
            if self.start == self.buffer.len() {
                if !self.long.put_piece(&mut self.buffer) {
                    break;
                }
                self.frames += 1;
            }
            total += self.write_buffer(sink)?;
        }
        Ok(total)
    }

    fn write_buffer(&mut self, sink: &mut impl Write) -> io::Result<usize> {
        let written = loop {
            match sink.write(&self.buffer[self.start..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(n) => break n,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => break 0,
                Err(e) => return Err(e),
            }
        };
        self.start += written;
        if self.start == self.buffer.len() {
            self.start = 0;
            self.buffer.clear();
            self.buffer.shrink_to(CAPACITY_KEPT);
        } else {
            self.blocked = true;
            // The rest is moved to the front once it is shorter than what was written, so each byte is moved less than
            // once on average.
            if self.start > self.buffer.len() / 2 {
                self.buffer.drain(..self.start);
                self.start = 0;
            }
        }
        Ok(written)
    }

    /// Frees the buffer if it is empty.
    pub(crate) fn free_buffer(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
    }

    /// Frames completed since the last call.
    pub(crate) fn take_frames(&mut self) -> u64 {
        std::mem::take(&mut self.frames)
    }

    fn seal(&mut self) {
        self.seal_until(self.buffer.len());
    }

    fn seal_until(&mut self, end: usize) {
        if let Some(open) = self.open.take() {
            let payload = open + HEADER_BYTES;
            let header = Header::of(&self.buffer[payload..end]).encode();
            self.buffer[open..payload].copy_from_slice(&header);
            self.frames += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbox::Inbox;

    /// A writer that accepts a limited number of bytes, and then blocks until it is allowed more.
    struct Narrow(Vec<u8>, usize);

    impl Write for Narrow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let n = self.1.min(bytes.len());
            if n == 0 {
                return Err(ErrorKind::WouldBlock.into());
            }
            self.0.extend_from_slice(&bytes[..n]);
            Ok(n)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn frames(bytes: &[u8], length_max: usize) -> Vec<usize> {
        let (mut inbox, mut source, mut lengths) = (Inbox::default(), bytes, vec![]);
        while !source.is_empty() {
            inbox.read_from(&mut source, bytes.len()).unwrap();
        }
        while let Some((frame, _)) = inbox.take_frame(length_max, true).unwrap() {
            lengths.push(frame.len());
        }
        assert!(inbox.data().is_empty(), "bytes of no frame");
        lengths
    }

    fn push(outbox: &mut Outbox, length_max: usize, length: usize) -> Result<(), MessageTooLong> {
        outbox.push_message(length_max, None, |out| {
            out.resize(out.len() + length, 7);
            Bytes::new()
        })
    }

    #[test]
    fn messages_of_a_turn_are_one_frame_and_one_write() {
        let (mut outbox, mut sink) = (Outbox::default(), Narrow(vec![], usize::MAX));
        for _ in 0..100 {
            push(&mut outbox, 1 << 20, 50).unwrap();
        }
        assert_eq!(outbox.write_to(&mut sink).unwrap(), 5000 + HEADER_BYTES);
        push(&mut outbox, 1 << 20, 3).unwrap();
        outbox.push_ping();
        outbox.write_to(&mut sink).unwrap();
        assert_eq!(frames(&sink.0, 1 << 20), [5000, 3, 0]);
        assert_eq!(
            (outbox.take_frames(), outbox.pending(), outbox.blocked()),
            (3, 0, false)
        );
    }

    #[test]
    fn a_message_that_no_longer_fits_starts_a_frame_and_one_that_never_fits_is_refused() {
        let (mut outbox, mut sink) = (Outbox::default(), Narrow(vec![], usize::MAX));
        assert_eq!(push(&mut outbox, 100, 101), Err(MessageTooLong(101)));
        assert_eq!(outbox.pending(), 0);
        for (length, fits) in [
            (60, true),
            (40, true),
            (1, true),
            (101, false),
            (99, true),
            (100, true),
        ] {
            assert_eq!(push(&mut outbox, 100, length).is_ok(), fits);
        }
        outbox.write_to(&mut sink).unwrap();
        assert_eq!(frames(&sink.0, 100), [100, 100, 100]);
    }

    #[test]
    fn a_long_burst_is_cut_into_frames() {
        let (mut outbox, mut sink) = (Outbox::default(), Narrow(vec![], usize::MAX));
        for _ in 0..1000 {
            push(&mut outbox, 1 << 30, 1000).unwrap();
        }
        outbox.free_buffer();
        outbox.write_to(&mut sink).unwrap();
        let lengths = frames(&sink.0, 1 << 30);
        assert_eq!((lengths.len(), lengths.iter().sum::<usize>()), (4, 1_000_000));
        assert!(outbox.buffer.capacity() <= CAPACITY_KEPT);
        outbox.free_buffer();
        assert_eq!(outbox.buffer.capacity(), 0);
    }

    #[test]
    fn partial_writes_lose_and_repeat_nothing() {
        let (mut outbox, mut sink) = (Outbox::default(), Narrow(vec![], 0));
        let mut rounds = 0;
        for round in 0usize.. {
            if round < 50 {
                push(&mut outbox, 1 << 20, round + 1).unwrap();
            }
            sink.1 = (round * 7) % 30;
            outbox.write_to(&mut sink).unwrap();
            assert_eq!(outbox.blocked(), outbox.pending() > 0);
            outbox.unblock();
            rounds = round;
            if round >= 50 && outbox.pending() == 0 {
                break;
            }
        }
        assert!(rounds > 50, "never behind");
        assert_eq!(frames(&sink.0, 1 << 20).iter().sum::<usize>(), 50 * 51 / 2);
    }
}
