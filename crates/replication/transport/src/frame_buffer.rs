//! The send buffer of a connection to another node: *frames* (a checksummed header, and messages) that go to the socket
//! next. No urgent message can overtake what is in here, so the buffer is kept short.

use std::io::{self, ErrorKind, Write};

use crate::encoded::Encoded;
use crate::frame::{HEADER_BYTES, Header};
use crate::{PeerCodec, pieces};

/// An empty buffer with more capacity than this is freed.
const CAPACITY_KEPT: usize = 1 << 20;

/// Frames, of which the last may still be open for further messages.
///
/// Invariant: `start <= buffer.len()`, and `open`, if any, is where the last frame's header will be, with
/// `start <= open` and `open + HEADER_BYTES <= buffer.len()`. Nothing of an open frame has been written.
pub(crate) struct FrameBuffer {
    buffer: Vec<u8>,
    start: usize,
    open: Option<usize>,
    /// The limit on a frame's payload.
    length_max: usize,
    frames: u64,
}

impl FrameBuffer {
    pub(crate) fn new(length_max: usize) -> Self {
        Self {
            buffer: Vec::new(),
            start: 0,
            open: None,
            length_max,
            frames: 0,
        }
    }

    pub(crate) fn length_max(&self) -> usize {
        self.length_max
    }

    /// Bytes that wait for the socket.
    pub(crate) fn pending(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Appends bytes that are not a frame (the handshake's). No frame may be open.
    pub(crate) fn put_raw(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        debug_assert!(self.open.is_none(), "handshake inside a frame");
        write(&mut self.buffer);
    }

    /// Appends a frame without payload.
    pub(crate) fn put_ping(&mut self) {
        self.seal();
        self.buffer.extend_from_slice(&Header::of(&[]).encode());
        self.frames += 1;
    }

    /// Encodes a message into the open frame if it fits and has less than `bytes_below`. Otherwise returns its bytes.
    #[inline]
    pub(crate) fn try_put(&mut self, message: &impl PeerCodec, bytes_below: usize) -> Option<Encoded> {
        let before = (self.buffer.len(), self.open);
        let payload = self.open_frame() + HEADER_BYTES;
        let at = self.buffer.len();
        let left_out = message.encode_sharing(&mut self.buffer, at + bytes_below);
        let end = self.buffer.len();
        if left_out.is_empty() && end - at < bytes_below && end - payload <= self.length_max {
            return None;
        }
        let encoded = Encoded::split_off(&mut self.buffer, at, left_out);
        self.buffer.truncate(before.0);
        self.open = before.1;
        Some(encoded)
    }

    /// Appends a whole message, to the open frame if it fits.
    pub(crate) fn put_whole(&mut self, message: &mut Encoded) {
        let is_too_long = |open| self.buffer.len() - open - HEADER_BYTES + message.left() > self.length_max;
        if self.open.is_some_and(is_too_long) {
            self.seal();
        }
        self.open_frame();
        message.put_next(message.left(), &mut self.buffer);
    }

    /// Appends the next `length` bytes of the message with the number `id`, as a piece.
    pub(crate) fn put_piece(&mut self, id: u32, message: &mut Encoded, length: usize) {
        self.seal();
        pieces::put(&mut self.buffer, id, message, length);
        self.frames += 1;
    }

    /// Writes once, and returns how many bytes `sink` took.
    pub(crate) fn write_to(&mut self, sink: &mut impl Write) -> io::Result<usize> {
        self.seal();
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
        }
        Ok(written)
    }

    /// Frees the memory if the buffer is empty.
    pub(crate) fn free(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
    }

    /// Frames completed since the last call.
    pub(crate) fn take_frames(&mut self) -> u64 {
        std::mem::take(&mut self.frames)
    }

    /// Returns where the open frame begins, after opening one if need be.
    #[inline]
    fn open_frame(&mut self) -> usize {
        *self.open.get_or_insert_with(|| {
            self.buffer.extend_from_slice(&[0; HEADER_BYTES]);
            self.buffer.len() - HEADER_BYTES
        })
    }

    fn seal(&mut self) {
        if let Some(open) = self.open.take() {
            let payload = open + HEADER_BYTES;
            let header = Header::of(&self.buffer[payload..]).encode();
            self.buffer[open..payload].copy_from_slice(&header);
            self.frames += 1;
        }
    }
}
