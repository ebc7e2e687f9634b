//! The input buffer: bytes that a client has sent and that have not run yet.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::output::KEPT_BYTES_MAX;
use crate::wire::{Args, Limits, Parser, ProtocolError};

/// The size of the pieces in which read-ahead input is kept.
const PIECE_BYTES: usize = 256 << 10;

/// How far a connection is from being closed. The stage only advances.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Open,
    /// The client sends no more. What has arrived still runs.
    HungUp,
    /// Nothing more runs, as after QUIT.
    Ended,
    /// Nothing more runs, because of a refusal or a protocol error. The client may still be sending.
    EndedByServer,
}

#[derive(Debug, Default)]
pub(crate) struct Input {
    parser: Parser,
    buffer: BytesMut,
    /// Input that was read ahead while parsing was stopped. It follows `buffer`, and is kept in pieces because one
    /// growing buffer would be copied again and again.
    ahead: VecDeque<BytesMut>,
    ahead_bytes: usize,
    stage: Stage,
}

impl Input {
    /// The bytes that are parsed next.
    pub(crate) fn buffer(&self) -> &BytesMut {
        &self.buffer
    }

    pub(crate) fn bytes(&self) -> usize {
        self.buffer.len() + self.ahead_bytes
    }

    pub(crate) fn has_ahead(&self) -> bool {
        self.ahead_bytes > 0
    }

    /// Whether there is nothing, not even a part of a command.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == 0 && !self.parser.is_inside()
    }

    pub(crate) fn push(&mut self, bytes: &[u8], is_ahead: bool) {
        if !is_ahead && !self.has_ahead() {
            return self.buffer.extend_from_slice(bytes);
        }
        self.ahead_bytes += bytes.len();
        match self.ahead.back_mut() {
            Some(last) if last.len() + bytes.len() <= PIECE_BYTES => last.extend_from_slice(bytes),
            _ => self.ahead.push_back(BytesMut::from(bytes)),
        }
    }

    /// Passes about `bytes_max` of what was read ahead on to the parser. Returns whether there was any.
    pub(crate) fn release(&mut self, bytes_max: usize) -> bool {
        let mut fed = 0;
        while fed < bytes_max
            && let Some(piece) = self.ahead.pop_front()
        {
            fed += piece.len();
            if self.buffer.is_empty() {
                self.buffer = piece;
            } else {
                self.buffer.extend_from_slice(&piece);
            }
        }
        self.ahead_bytes -= fed;
        fed > 0
    }

    /// The next command, if all of it has arrived.
    #[inline]
    pub(crate) fn next(&mut self, limits: &Limits) -> Result<Option<Args>, ProtocolError> {
        self.parser.next(&mut self.buffer, limits)
    }

    /// Returns the memory of an executed command to the parser. Returns the command in RESP encoding, for the slow log.
    #[inline]
    pub(crate) fn recycle(&mut self, args: Args) -> Bytes {
        if args.wire_bytes() > KEPT_BYTES_MAX && self.buffer.is_empty() {
            // The memory of a large command is freed with the command, and not only with the connection.
            self.buffer = BytesMut::new();
        }
        self.parser.recycle(args)
    }

    /// Whether the client has yet to log in, so that only short commands are accepted.
    pub(crate) fn is_restricted(&self) -> bool {
        self.parser.is_unauthenticated
    }

    pub(crate) fn restrict(&mut self, is_restricted: bool) {
        self.parser.is_unauthenticated = is_restricted;
    }

    pub(crate) fn has_reached(&self, stage: Stage) -> bool {
        self.stage >= stage
    }

    pub(crate) fn reach(&mut self, stage: Stage) {
        self.stage = self.stage.max(stage);
        if stage >= Stage::Ended {
            self.free_buffers();
        }
    }

    pub(crate) fn free_buffers(&mut self) {
        (self.buffer, self.ahead, self.ahead_bytes) = Default::default();
    }
}
