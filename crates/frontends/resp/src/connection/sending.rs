//! Sends requests that are already addressed and encoded, and drives the [`MultiStep`] commands, which make several.
//! `submit` has the way of all other commands.
//!
//! A multi-step command decides what is asked and replied. The connection gives its requests their ids, limits how many are in
//! flight, and keeps them in order with those of other commands.
//!
//! A `Part` is one request, and a *round* those that a command has sent together before it decides how to go on. Each gets
//! an *entry* in the reply queue. The *window* is the most that one command may have in flight.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use quorate_proto::Session;
use quorate_store::{ClientOutcome, ReadFrom, RequestId};

use super::envelope::Envelope;
use super::part::MakePart;
use super::pipeline::{PipelineOrder, Rules};
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession, Part};
use crate::commands::multi_step::{MultiStep, Next};
use crate::wire::{Args, Protocol};

/// A multi-step command in the reply queue. Its entry is also that of its first request.
#[derive(Debug)]
pub(crate) struct Running<C: ?Sized = dyn MultiStep> {
    /// The protocol when the command arrived.
    protocol: Protocol,
    /// The session and sequence number of the whole command, if it came with ONCE (the exactly-once wrapper).
    once: Option<Session>,
    /// The number of requests without an outcome.
    in_flight: usize,
    unsent: Option<Unsent>,
    pub(super) command: C,
}

/// The requests of a command on very many keys that do not fit into the window yet. Each outcome makes room for one.
#[derive(Debug)]
pub(super) struct Unsent {
    pub(super) args: Args,
    pub(super) indexes: Range<usize>,
    pub(super) make: MakePart,
}

impl Unsent {
    fn take_next(&mut self) -> Option<(usize, Part)> {
        let index = self.indexes.next()?;
        Some((index, (self.make)(&self.args, index)))
    }
}

impl ClientSession {
    #[inline]
    pub(crate) fn pipeline_order(&self, ctx: &ClientContext<'_>) -> PipelineOrder {
        self.client.routing.pipeline_order(ctx.node)
    }

    /// What the connection's pipeline goes by.
    #[inline]
    pub(crate) fn pipeline_rules(&self, ctx: &ClientContext<'_>) -> Rules {
        Rules {
            order: self.pipeline_order(ctx),
            allows_cross_shard: self.client.routing.allows_cross_shard(),
            keeps_order_in_shards: ctx.node.knows(quorate_proto::Feature::OrderInShards),
            is_tracking: self.client.tracking.is_some(),
        }
    }

    /// The id under which the store keeps this connection's requests in order. It is that of CLIENT ID, so that a saturated
    /// shard can name its clients.
    pub(crate) fn stream(&self) -> u64 {
        self.client.identity.number
    }

    /// Appends a request for the store. Its entry in the reply queue, if it has one, must exist already.
    pub(crate) fn send(
        &self,
        entry_id: u32,
        request: Part,
        session: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        let envelope = self.envelope(entry_id, session, ctx);
        ctx.requests.push(request.into_request(envelope));
    }

    /// The envelope of a request under the connection's present settings.
    #[inline]
    pub(crate) fn envelope(
        &self,
        entry_id: u32,
        session: Option<Session>,
        ctx: &ClientContext<'_>,
    ) -> Envelope {
        Envelope {
            id: self.request_id(entry_id),
            stream: self.stream(),
            session,
            mode: self.client.routing.mode,
            read_from: match self.client.routing.read_from {
                // A value that is older than its invalidation would stay in the client's cache forever.
                ReadFrom::Stale if self.client.tracks() => ReadFrom::Follower,
                // EXEC would not notice a change that came before WATCH but that a stale read has missed.
                ReadFrom::Stale if self.client.transaction.watched_keys() > 0 => ReadFrom::Follower,
                chosen => chosen,
            },
            timeout_ms: ctx.node.config.request_timeout_ms,
            limit_ms: None,
        }
    }

    pub(crate) fn request_id(&self, entry_id: u32) -> RequestId {
        RequestId(u64::from(self.client.identity.id) << 32 | u64::from(entry_id))
    }

    /// Starts a multi-step command with at least one request. No later command is parsed while some are `unsent`.
    pub(super) fn start(
        &mut self,
        command: impl MultiStep,
        parts: impl ExactSizeIterator<Item = Part>,
        unsent: Option<Unsent>,
        ctx: &mut ClientContext<'_>,
    ) {
        let (command_id, once, in_flight) = (self.replies.next(), self.executing.once, parts.len());
        debug_assert!(in_flight > 0, "{command:?} would never end");
        if unsent.is_some() {
            self.order.begin_sending(command_id);
        }
        if let slots @ [_, ..] = command.slots_to_reread() {
            self.slots_to_validate
                .add(command_id..command_id.wrapping_add(in_flight as u32), slots);
        }
        self.replies.push(Entry::MultiStep(Box::new(Running {
            protocol: self.client.protocol,
            once,
            in_flight,
            unsent,
            command,
        })));
        for (index, part) in parts.enumerate() {
            let entry_id = match index {
                0 => command_id,
                _ => self.replies.push_part(command_id, index),
            };
            self.send_part(entry_id, index, part, once, ctx);
        }
    }

    /// Passes an outcome to its multi-step command, and does what follows from it.
    pub(super) fn complete_part(
        &mut self,
        command_id: u32,
        index: usize,
        outcome: ClientOutcome,
        ctx: &mut ClientContext<'_>,
    ) {
        let Some(Entry::MultiStep(running)) = self.replies.get_mut(command_id) else {
            debug_assert!(false, "a command stays as long as it has requests in flight");
            return;
        };
        let further = running.command.take(index, outcome, ctx.node);
        let further = further.or_else(|| running.unsent.as_mut()?.take_next());
        if running
            .unsent
            .take_if(|unsent| unsent.indexes.is_empty())
            .is_some()
        {
            self.order.end_sending(command_id);
        }
        let (once, protocol) = (running.once, running.protocol);
        if let Some((index, part)) = further {
            let (entry_id, sent) = (self.replies.push_part(command_id, index), ctx.requests.len());
            self.send_part(entry_id, index, part, once, ctx);
            return self
                .pipeline
                .admit_parts(&mut self.replies, ctx.requests, sent, false);
        }
        running.in_flight -= 1;
        if running.in_flight > 0 {
            return;
        }
        // A further round bypasses the pipeline, where it could wait for the commands that follow its own.
        match running.command.advance(ctx.node, ctx.wall_ms) {
            Next::Round(parts) => {
                debug_assert!(!parts.is_empty(), "{running:?} would never end");
                running.in_flight = parts.len();
                let (rereads, first) = (!running.command.slots_to_reread().is_empty(), self.replies.next());
                for (index, part) in parts.into_iter().enumerate() {
                    let entry_id = self.replies.push_part(command_id, index);
                    self.send_part(entry_id, index, part, once, ctx);
                }
                if rereads {
                    self.slots_to_validate.add_entries(first..self.replies.next());
                }
            }
            Next::Retry(part) => {
                running.in_flight = 1;
                self.send_part(command_id, 0, part, once, ctx);
            }
            Next::Reply(reply) => self.complete_multi_step(command_id, protocol, reply, ctx),
            Next::Resume(fetched) => {
                self.client.code.receive(fetched);
                self.replies.replace(command_id, Entry::Vacant);
            }
        }
    }

    /// Sends a request of a multi-step command. Under ONCE its identity is that of the command, plus its index (S5).
    fn send_part(
        &self,
        entry_id: u32,
        index: usize,
        mut part: Part,
        once: Option<Session>,
        ctx: &mut ClientContext<'_>,
    ) {
        // The parts may have different leaders, so one redirect would not help.
        if self.client.routing.is_direct {
            part = part.forwarded();
        }
        let position = index as u32;
        self.send(entry_id, part, once.map(|once| Session { position, ..once }), ctx);
    }
}
