//! The input buffer: bytes that a client has sent and that have not run yet.
//!
//! While backpressure (`flow_control`) stops a connection's commands, its input is still *read ahead*, and is
//! kept apart until parsing resumes. An argument is *announced* once its length has arrived.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::output::KEPT_BYTES_MAX;
use crate::wire::{Args, Limits, Parser, ProtocolError};

/// The size of the pieces in which read-ahead input is kept.
const PIECE_BYTES: usize = 256 << 10;
/// From this length on, an argument gets its memory when it is announced.
const LARGE_ARGUMENT_BYTES: usize = 1 << 20;
/// A buffer is not replaced to free less than this.
const SHRUNK_BYTES_MIN: usize = 1 << 10;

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
    /// The greatest length that `buffer` has had, or was prepared for, since it was last replaced. That much memory stays
    /// in use after it is parsed.
    buffer_peak: usize,
    /// How many bytes have been put into `buffer` in all. Wraps around.
    fed: usize,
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

    /// The memory that the buffer and the parser take beyond [`Input::bytes`].
    #[inline]
    pub(crate) fn overhead(&self) -> usize {
        self.buffer_peak - self.buffer.len() + self.parser.table_bytes()
    }

    /// How many bytes have been parsed in all. Wraps around.
    pub(crate) fn position(&self) -> usize {
        self.fed.wrapping_sub(self.buffer.len())
    }

    fn count_fed(&mut self, bytes: usize) {
        self.fed = self.fed.wrapping_add(bytes);
        self.buffer_peak = self.buffer_peak.max(self.buffer.len());
    }

    /// If a large argument is arriving, the length of the buffer at its end.
    fn announced(&self) -> Option<usize> {
        let argument = self.parser.arriving()?;
        (argument.len() >= LARGE_ARGUMENT_BYTES).then_some(argument.end)
    }

    /// If a large argument is arriving, how much more memory it needs than is counted already.
    pub(crate) fn unreserved(&self) -> Option<usize> {
        Some(self.announced()?.saturating_sub(self.buffer_peak))
    }

    /// Allocates the memory for the large argument that is arriving, and for the input that may come with its end.
    pub(crate) fn reserve_announced(&mut self) {
        if let Some(end) = self.announced() {
            self.buffer.reserve(end + PIECE_BYTES - self.buffer.len());
            self.buffer_peak = self.buffer_peak.max(end);
        }
    }

    /// Moves the unparsed input to a buffer of its own size, if that frees at least half of the memory.
    pub(crate) fn shrink(&mut self) {
        if self.buffer_peak > 2 * self.buffer.len() + SHRUNK_BYTES_MIN && self.announced().is_none() {
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.buffer_peak = self.buffer.len();
        }
    }

    /// Whether the command that has partly arrived has this name.
    pub(crate) fn is_receiving(&self, name: &str) -> bool {
        self.parser
            .name(&self.buffer)
            .is_some_and(|own| own.eq_ignore_ascii_case(name.as_bytes()))
    }

    /// Discards the command that has partly arrived, and the rest of it. Returns false if there is none.
    pub(crate) fn refuse(&mut self, why: ProtocolError) -> bool {
        self.parser.refuse(&mut self.buffer, why)
    }

    pub(crate) fn has_ahead(&self) -> bool {
        self.ahead_bytes > 0
    }

    /// Whether there is nothing, not even a part of a command.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == 0 && !self.parser.is_inside()
    }

    /// Appends received bytes. `is_ahead` says that parsing is stopped, so that they are only kept.
    pub(crate) fn push(&mut self, bytes: &[u8], is_ahead: bool) {
        if !is_ahead && !self.has_ahead() {
            self.buffer.extend_from_slice(bytes);
            return self.count_fed(bytes.len());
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
        self.count_fed(fed);
        fed > 0
    }

    /// The next command, if all of it has arrived. See [`Parser::next_or_restore`].
    #[inline]
    pub(crate) fn next(
        &mut self,
        limits: &Limits,
        is_restore: &dyn Fn(&Args) -> bool,
    ) -> Result<Option<Args>, ProtocolError> {
        self.parser.next_or_restore(&mut self.buffer, limits, is_restore)
    }

    /// Parses a copy of the first `bytes_max` bytes, up to the first command that is incomplete or invalid.
    pub(crate) fn peek(&self, bytes_max: usize, limits: Limits) -> impl Iterator<Item = Args> + use<> {
        let mut copy = BytesMut::from(&self.buffer[..self.buffer.len().min(bytes_max)]);
        let mut parser = Parser::default();
        std::iter::from_fn(move || parser.next(&mut copy, &limits).ok()?).fuse()
    }

    /// Returns the memory of an executed command to the parser. Returns the command in RESP encoding, for the slow log.
    #[inline]
    pub(crate) fn recycle(&mut self, args: Args) -> Bytes {
        if args.wire_bytes() > KEPT_BYTES_MAX {
            // The memory of a large command is freed with the command, and not only with the connection.
            self.shrink();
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
        (self.buffer, self.buffer_peak, self.ahead, self.ahead_bytes) = Default::default();
    }
}
