//! Streams long replies, so that they neither take much memory nor stall other clients.
//!
//! The store returns a very long answer in parts, and the session (a connection's state) requests the next part only
//! when the client has read the earlier ones. Each part, like a long answer that arrives whole, is encoded in slices,
//! between which the driver (the server's event loop) serves other clients.

use std::iter::{Peekable, once};

use bytes::Bytes;
use quorate_proto::ordered::{Found, OrderedAnswer};
use quorate_proto::{Answer, ForwardBody, Query, Reply, ReplyCursor, Rest, Token};

use super::{Shape, ordered};
use crate::connection::output::Output;
use crate::connection::pipeline::Pipeline;
use crate::connection::reply_queue::{Entry, ReplyQueue};
use crate::connection::statistics::Failures;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure;
use crate::wire::{Protocol, Writer, encoded};

/// How many bytes of an answer are encoded at a time. For short members with scores this takes about a millisecond.
pub(crate) const SLICE_BYTES: usize = 32 << 10;

/// A reply of which a part has yet to arrive or to be encoded.
pub(crate) struct LongReply {
    pub(crate) protocol: Protocol,
    /// How to request the next part; `None` after the last.
    rest: Option<Rest>,
    /// The part that has arrived, until all of it is in the output.
    unwritten: Option<Unwritten>,
    has_begun: bool,
    /// Whether the next part has been requested.
    is_asked: bool,
}

pub(crate) enum Unwritten {
    /// A shard's reply, the position reached in it, and for a transaction the counter of its errors.
    Tokens(Reply, ReplyCursor, Option<Failures>),
    Pieces(Peekable<Box<dyn Iterator<Item = Piece> + Send + Sync>>),
}

/// An element of a long reply, which is encoded in one step.
pub(crate) enum Piece {
    Array(usize),
    Encoded(Bytes),
    Answer(Answer),
    Found(Found),
}

impl Unwritten {
    pub(crate) fn of(first: Piece, rest: impl Iterator<Item = Piece> + Send + Sync + 'static) -> Self {
        let pieces: Box<dyn Iterator<Item = Piece> + Send + Sync> = Box::new(once(first).chain(rest));
        Self::Pieces(pieces.peekable())
    }

    pub(crate) fn into_entry(self, protocol: Protocol, rest: Option<Rest>) -> Entry {
        Entry::Long(Box::new(LongReply {
            protocol,
            rest,
            unwritten: Some(self),
            has_begun: false,
            is_asked: false,
        }))
    }

    /// Encodes one slice, without copying large strings. Returns whether it was the last.
    pub(super) fn write(&mut self, protocol: Protocol, output: &mut Output) -> bool {
        match self {
            Self::Tokens(reply, cursor, failures) => {
                let (mut large, mut error) = (None, None);
                let is_last = cursor.write(
                    reply,
                    protocol.into(),
                    SLICE_BYTES,
                    output.tail(),
                    |token, depth| {
                        if let Some(failures) = failures {
                            failures.note(token, depth);
                        }
                        if let Token::Bulk(value) = token
                            && Output::shares(value.len())
                        {
                            large = Some(value.clone());
                        }
                        error = failure::reworded(token);
                        large.is_some() || error.is_some()
                    },
                );
                if let Some(value) = large {
                    output.bulk(value);
                } else if let Some(text) = error {
                    Writer::new(output.tail(), protocol).error(&text);
                }
                is_last
            }
            Self::Pieces(pieces) => {
                let end = output.len() + SLICE_BYTES;
                while let Some(piece) = pieces.next_if(|_| output.len() < end) {
                    match piece {
                        Piece::Array(len) => Writer::new(output.tail(), protocol).array(len),
                        Piece::Encoded(bytes) => output.tail().extend_from_slice(&bytes),
                        Piece::Answer(answer) => Shape::Plain.put(answer, protocol, output),
                        Piece::Found(Found::Value(value)) => {
                            Shape::Plain.put(Answer::Bulk(value), protocol, output)
                        }
                        Piece::Found(found) => {
                            ordered::found(&found, &mut Writer::new(output.tail(), protocol))
                        }
                    }
                }
                pieces.peek().is_none()
            }
        }
    }
}

impl std::fmt::Debug for LongReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LongReply({:?})", self.rest)
    }
}

impl ClientSession {
    /// Takes one part of a reply. `rest` says how to request the next.
    pub(crate) fn take_part(&mut self, entry_id: u32, protocol: Protocol, tokens: Reply, rest: Option<Rest>) {
        if let Some(entry) = self.replies.get_mut(entry_id) {
            *entry = Unwritten::Tokens(tokens, ReplyCursor::default(), None).into_entry(protocol, rest);
        }
    }

    /// Takes a whole answer of more than [`SLICE_BYTES`].
    #[cold]
    pub(crate) fn take_long(&mut self, entry_id: u32, shape: Shape, protocol: Protocol, answer: Answer) {
        let failures = self.statistics.take_transaction(entry_id);
        let Some(entry) = self.replies.get_mut(entry_id) else {
            return;
        };
        let at_once = |answer| Entry::Answered {
            shape,
            protocol,
            answer,
        };
        *entry = match (answer, shape) {
            (Answer::Reply(reply), Shape::Plain | Shape::Transaction(_)) => {
                Unwritten::Tokens(reply, ReplyCursor::default(), failures).into_entry(protocol, None)
            }
            (Answer::Ordered(answer), Shape::Plain | Shape::Descending) => match *answer {
                OrderedAnswer::Values(mut values) if values.len() == 1 => {
                    Unwritten::of(Piece::Found(values.remove(0)), std::iter::empty())
                        .into_entry(protocol, None)
                }
                OrderedAnswer::Page(page) => {
                    let head = encoded(protocol, |writer| ordered::begin_page(&page, shape, writer));
                    let pair = |(key, found)| {
                        [
                            Piece::Array(2),
                            Piece::Answer(Answer::Bulk(key)),
                            Piece::Found(found),
                        ]
                    };
                    Unwritten::of(Piece::Encoded(head), page.pairs.into_iter().flat_map(pair))
                        .into_entry(protocol, None)
                }
                answer => at_once(answer.into()),
            },
            (answer, _) => at_once(answer),
        };
    }

    /// Whether a further slice of a long reply can be written.
    #[must_use]
    #[inline]
    pub fn has_slice(&self) -> bool {
        matches!(self.replies.head(), Some(Entry::Long(long)) if long.unwritten.is_some())
            && self.output.len() <= self.limits().output_bytes_max
    }

    /// Encodes the first slice of the reply at the head of the queue. Returns whether that has completed the reply.
    pub(crate) fn begin_slices(&mut self) -> bool {
        matches!(self.replies.head(), Some(Entry::Long(long)) if !long.has_begun) && self.write_slice()
    }

    /// Encodes the next slice of the reply at the head of the queue.
    #[cold]
    pub(crate) fn write_next_slice(&mut self) {
        if self.write_slice() {
            self.pop_replied(self.output.len());
            self.drain();
        }
        self.output.end_reply();
    }

    fn write_slice(&mut self) -> bool {
        let is_muted = self.replies.muting.covers(self.replies.first());
        let Some(Entry::Long(long)) = self.replies.head_mut() else {
            return false;
        };
        let (start, protocol) = (self.output.len(), long.protocol);
        long.has_begun = true;
        long.unwritten
            .take_if(|unwritten| unwritten.write(protocol, &mut self.output));
        if is_muted {
            self.output.truncate(start);
        }
        long.unwritten.is_none() && long.rest.is_none()
    }

    /// Ends the session because the rest of a partly sent reply is unavailable. RESP has no other way to report that.
    pub(crate) fn abort_reply(&mut self) {
        self.replies = ReplyQueue::default();
        self.pipeline = Pipeline::default();
        self.flow.forget_all_deferred();
        self.order.drop_waiting();
        self.blocking = None;
        self.remainder = None;
        self.end();
    }

    /// Whether the next part of a reply can be requested.
    pub(crate) fn can_ask_rest(&self) -> bool {
        let is_waiting = |long: &LongReply| !long.is_asked && long.unwritten.is_none();
        matches!(self.replies.head(), Some(Entry::Long(long)) if is_waiting(long))
            && self.output.len() <= self.limits().output_bytes_max
    }

    /// Requests the next part of the reply at the head of the queue, if it is due.
    pub(crate) fn ask_rest(&mut self, ctx: &mut ClientContext<'_>) {
        if !self.can_ask_rest() {
            return;
        }
        let entry_id = self.replies.first();
        let Some(Entry::Long(long)) = self.replies.get_mut(entry_id) else {
            return;
        };
        let Some(rest) = long.rest else { return };
        long.is_asked = true;
        let request = Part::to_slot(rest.slot, ForwardBody::Read(Query::Rest(rest)));
        self.send(entry_id, request, None, ctx);
        // The request reads a snapshot, so it needs no ordering. The store keeps the requests of one stream in order, and
        // there it would deadlock with later reads that wait for this reply. The extra bit makes a stream of its own.
        if let Some(request) = ctx.requests.last_mut() {
            request.stream |= 1 << 62;
        }
    }
}
