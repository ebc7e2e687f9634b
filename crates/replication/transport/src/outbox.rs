//! The sending side of a connection. While the socket takes what it is given, messages are encoded straight into a frame.
//! Otherwise they wait in a [`Backlog`], where urgent ones can still go first.
//!
//! It uses no socket and no clock, so the simulator runs it too.

use std::io::{self, Write};

use quorate_proto::Unsent;
use quorate_storage::StoreId;

use crate::PeerCodec;
use crate::backlog::{Backlog, QueueLimits};
use crate::frame_buffer::FrameBuffer;

/// A frame takes no further messages once it has the bytes of this many pieces. So the receiver can process one frame
/// while the next is in transit, and the bytes of a checksum fit into the CPU cache.
const FRAME_PIECES: usize = 2;
/// After writing the bytes of this many pieces, the event loop moves on to other work.
const WRITE_PIECES_MAX: usize = 8;

/// The messages and bytes that wait for one socket.
pub struct Outbox {
    frames: FrameBuffer,
    /// Its next messages are framed only when the socket has taken everything before them.
    backlog: Backlog,
    blocked: bool,
    /// Whether the socket has taken bytes since [`Outbox::take_unsent`].
    has_moved: bool,
}

/// What became of a message that was given to an [`Outbox`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pushed {
    /// It goes with the next write.
    Framed,
    /// It waits for its turn.
    Queued,
    /// It repeats one that still waits, or too many wait. See [`Class`](crate::Class) for which may be dropped.
    Dropped,
    /// It is too long for any frame, with this many bytes.
    TooLong(usize),
}

impl Outbox {
    /// Creates an empty outbox for messages of at most `frame_bytes_max`.
    #[must_use]
    pub fn new(frame_bytes_max: usize, limits: QueueLimits) -> Self {
        Self {
            frames: FrameBuffer::new(frame_bytes_max),
            backlog: Backlog::new(limits),
            blocked: false,
            has_moved: false,
        }
    }

    /// Bytes that wait for the socket.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.frames.pending() + self.backlog.pending()
    }

    pub(crate) fn is_full_for_circuits(&self) -> bool {
        self.backlog.is_full_for_circuits()
    }

    /// Whether the last write stopped to let other work go on, although the socket may take more.
    pub(crate) fn unfinished(&self) -> bool {
        !self.blocked && self.backlog.pending() > 0
    }

    /// Whether the socket is full. It reports when it takes bytes again.
    pub(crate) fn blocked(&self) -> bool {
        self.blocked
    }

    /// Notes that the socket is writable again.
    pub fn unblock(&mut self) {
        self.blocked = false;
    }

    /// Appends bytes that are not a frame (the handshake's). No message may wait.
    pub(crate) fn push_raw(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.frames.put_raw(write);
    }

    /// Appends a frame without payload.
    pub(crate) fn push_ping(&mut self) {
        self.frames.put_ping();
    }

    /// Takes a message.
    pub fn push(&mut self, message: &impl PeerCodec) -> Pushed {
        let limits = self.backlog.limits();
        let is_idle = !self.blocked
            && self.backlog.pending() == 0
            && self.frames.pending() < FRAME_PIECES * limits.piece_bytes;
        let bytes_below = if is_idle { limits.long_bytes_min() } else { 0 };
        let Some(bytes) = self.frames.try_put(message, bytes_below) else {
            return Pushed::Framed;
        };
        if bytes.left() > self.frames.length_max() {
            Pushed::TooLong(bytes.left())
        } else if self.backlog.push(message.handling(), bytes) {
            Pushed::Queued
        } else {
            Pushed::Dropped
        }
    }

    /// Writes as much as the socket takes and other work allows. Returns how many bytes that was.
    ///
    /// # Errors
    /// Those of `sink`, except that it would block. The connection must be closed.
    pub fn write_to(&mut self, sink: &mut impl Write) -> io::Result<usize> {
        let mut total = 0;
        let bytes_max = WRITE_PIECES_MAX * self.backlog.limits().piece_bytes;
        while !self.blocked && total < bytes_max && self.pending() > 0 {
            if self.frames.pending() == 0 {
                self.backlog.fill(&mut self.frames);
            }
            total += self.frames.write_to(sink)?;
            self.blocked = self.frames.pending() > 0;
        }
        self.has_moved |= total > 0;
        Ok(total)
    }

    /// If the socket has taken bytes since the last call, lists this store's messages that still wait or are partly
    /// framed, each with the store that it is for. `peer` is the store at the other end of the connection.
    pub fn take_unsent(&mut self, peer: StoreId, out: &mut Vec<(StoreId, Unsent)>) {
        if !std::mem::take(&mut self.has_moved) {
            return;
        }
        for handling in self.backlog.waiting() {
            // A circuit that ends at the peer is one that this store only relays.
            if let Some(unsent) = handling.unsent
                && handling.circuit_end != Some(peer)
            {
                let item = (handling.circuit_end.unwrap_or(peer), unsent);
                if out.last() != Some(&item) {
                    out.push(item);
                }
            }
        }
    }

    /// Frees the memory that is not needed now.
    pub(crate) fn free_buffer(&mut self) {
        self.frames.free();
        self.backlog.free();
    }

    /// Frames completed since the last call.
    pub(crate) fn take_frames(&mut self) -> u64 {
        self.frames.take_frames()
    }
}
