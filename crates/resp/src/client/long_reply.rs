//! Replies that come in parts. A part is asked for once the client has taken the earlier ones, so that a reply of any length
//! takes little memory.

use bytes::Bytes;
use quorate_proto::{ForwardBody, Query, Reply, Rest};
use quorate_store::Target;

use super::gather::Part;
use super::pipeline::Pipeline;
use super::ring::{Entry, Ring};
use super::{ClientContext, ClientSession, encoded};
use crate::wire::Protocol;

/// A reply of which a part is still to come.
#[derive(Debug)]
pub(super) struct LongReply {
    pub(super) protocol: Protocol,
    rest: Rest,
    /// What has come, until the replies before it are out.
    pub(super) encoded: Bytes,
    is_asked: bool,
}

impl ClientSession {
    /// Takes a part of a command's reply.
    pub(super) fn take_part(&mut self, number: u32, protocol: Protocol, tokens: &Reply, rest: Option<Rest>) {
        let encoded = encoded(protocol, |writer| writer.reply(tokens));
        if let Some(entry) = self.ring.get_mut(number) {
            *entry = match rest {
                None => Entry::Encoded(encoded),
                Some(rest) => Entry::Long(Box::new(LongReply {
                    protocol,
                    rest,
                    encoded,
                    is_asked: false,
                })),
            };
        }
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
        let is_waiting = |long: &LongReply| !long.is_asked && long.encoded.is_empty();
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
        long.is_asked = true;
        let request = Part {
            target: Target::Slot(long.rest.slot),
            body: ForwardBody::Read(Query::Rest(long.rest)),
        };
        self.send(number, request, None, ctx);
        // It reads a snapshot, so it needs no order. In the connection's stream it would wait behind deferred reads, which
        // wait for it.
        if let Some(request) = ctx.requests.last_mut() {
            request.stream |= 1 << 32;
        }
    }
}
