//! Replies that come in parts. A part is asked for once the client has taken the earlier ones, so that a reply of any length
//! takes little memory. It is encoded in slices, between which the driver serves other clients; so is a long reply that
//! comes whole.

use quorate_proto::{ForwardBody, Query, Reply, ReplyCursor, Resp, Rest};
use quorate_store::Target;

use super::gather::Part;
use super::pipeline::Pipeline;
use super::ring::{Entry, Ring};
use super::{ClientContext, ClientSession};
use crate::wire::Protocol;

/// Bytes of tokens that are encoded at a time. Short members with scores take about a millisecond.
pub(super) const SLICE_BYTES: usize = 32 << 10;

/// A reply of which a part is still to come, or to be encoded.
#[derive(Debug)]
pub(super) struct LongReply {
    pub(super) protocol: Protocol,
    rest: Option<Rest>,
    /// What has come, until it is in the output.
    unwritten: Option<(Reply, ReplyCursor)>,
    is_asked: bool,
}

impl ClientSession {
    /// Takes a part of a command's reply.
    pub(super) fn take_part(&mut self, number: u32, protocol: Protocol, tokens: Reply, rest: Option<Rest>) {
        if let Some(entry) = self.ring.get_mut(number) {
            *entry = Entry::Long(Box::new(LongReply {
                protocol,
                rest,
                unwritten: Some((tokens, ReplyCursor::default())),
                is_asked: false,
            }));
        }
    }

    /// Whether a further slice can be written.
    #[inline]
    pub(super) fn has_slice(&self) -> bool {
        matches!(self.ring.head(), Some(Entry::Long(long)) if long.unwritten.is_some())
            && self.output.len() <= self.limits().output_bytes_max
    }

    /// Writes the first slice of the oldest reply. Returns whether that has ended it.
    pub(super) fn begin_slices(&mut self) -> bool {
        let is_new = |long: &LongReply| {
            long.unwritten
                .as_ref()
                .is_some_and(|(_, cursor)| !cursor.has_begun())
        };
        matches!(self.ring.head(), Some(Entry::Long(long)) if is_new(long)) && self.write_slice()
    }

    /// Writes a further one.
    #[cold]
    pub(super) fn go_on_with_slices(&mut self) {
        if self.write_slice() {
            self.pop_replied(self.output.len());
            self.drain();
        }
        self.output.end_reply();
    }

    fn write_slice(&mut self) -> bool {
        let is_muted = self.ring.muting.covers(self.ring.first());
        let Some(Entry::Long(long)) = self.ring.head_mut() else {
            return false;
        };
        let version = match long.protocol {
            Protocol::Resp2 => Resp::Two,
            Protocol::Resp3 => Resp::Three,
        };
        let out = self.output.tail();
        long.unwritten
            .take_if(|(reply, cursor)| is_muted || cursor.write(reply, version, SLICE_BYTES, out));
        long.unwritten.is_none() && long.rest.is_none()
    }

    /// The rest of a reply cannot be had, of which the client has the beginning. Nothing but the end of the connection tells
    /// it that.
    pub(super) fn break_off(&mut self) {
        self.ring = Ring::default();
        self.pipeline = Pipeline::default();
        self.flow.forget_all_deferred();
        self.order.drop_waiting();
        self.blocking = None;
        self.end();
    }

    /// Whether the next part of a reply can be asked for.
    pub(super) fn can_ask_rest(&self) -> bool {
        let is_waiting = |long: &LongReply| !long.is_asked && long.unwritten.is_none();
        matches!(self.ring.head(), Some(Entry::Long(long)) if is_waiting(long))
            && self.output.len() <= self.limits().output_bytes_max
    }

    /// Asks for it.
    pub(super) fn ask_rest(&mut self, ctx: &mut ClientContext<'_>) {
        if !self.can_ask_rest() {
            return;
        }
        let number = self.ring.first();
        let Some(Entry::Long(long)) = self.ring.get_mut(number) else {
            return;
        };
        let Some(rest) = long.rest else { return };
        long.is_asked = true;
        let request = Part {
            target: Target::Slot(rest.slot),
            body: ForwardBody::Read(Query::Rest(rest)),
        };
        self.send(number, request, None, ctx);
        // It reads a snapshot, so it needs no order. In the connection's stream it would wait behind deferred reads, which
        // wait for it.
        if let Some(request) = ctx.requests.last_mut() {
            request.stream |= 1 << 32;
        }
    }
}
