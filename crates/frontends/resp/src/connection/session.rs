//! [`ClientSession`]: the state of one client connection on the server's side.
//!
//! A session has no socket. Its driver (the server's event loop, or a test) passes it the input
//! ([`ClientSession::receive`]), calls [`ClientSession::process`], hands the resulting requests to the store, returns
//! every outcome through [`ClientSession::complete`], and sends what collects in [`ClientSession::output`].
//!
//! The session's fields are private to `connection`, whose modules each have the methods for one step of a command's way.
//! Handlers never see the session, but only a `CommandContext`.

use bytes::{Bytes, BytesMut};
use quorate_proto::Session;
use quorate_redis_shard::Audience;
use quorate_store::{RequestId, RouteMode};

use super::flow_control::FlowControl;
use super::identity::{Identity, Label};
use super::input::{Input, Stage};
use super::numbering::Numbering;
use super::order::Order;
use super::output::Output;
use super::pushes::Pushes;
use super::reply_queue::{Entry, ReplyQueue};
use super::slots_to_validate::SlotsToValidate;
use super::statistics::{self, ReplyStart};
use super::{Client, ClientContext, PendingAction, audit, pipeline};
use crate::commands::blocking::Blocking;
use crate::commands::client::description::{ConnectionReport, describe};
use crate::commands::pubsub;
use crate::commands::table::CommandSpec;
use crate::commands::transactions::remainder::Remainder;
use crate::failure::Failure;
use crate::latency::Answered;
use crate::wire::{Args, Protocol, Writer, encoded};

/// One client connection, without its socket.
///
/// Invariants: replies leave in the order of their commands. A request id is not reused until the ids wrap around,
/// after 2^32 requests of the connection.
///
/// Memory stays bounded if a client requests much and reads nothing: no command runs while more than `output_bytes_max`
/// wait to be sent, or while the replies in flight are expected to exceed 8 MiB, estimated from the size of earlier
/// replies.
#[derive(Debug)]
pub struct ClientSession {
    pub(super) client: Client,
    pub(super) input: Input,
    /// Makes commands wait before they are executed.
    pub(super) order: Order,
    /// Holds back requests that must follow one for another shard.
    pub(super) pipeline: pipeline::Pipeline,
    /// The slots that an MGET or EXISTS in flight may have to read again.
    pub(super) slots_to_validate: SlotsToValidate,
    pub(super) flow: FlowControl,
    /// The commands in flight, in the order of their replies.
    pub(super) replies: ReplyQueue,
    /// Pub/sub messages and the like that wait for earlier replies.
    pub(super) pushes: Pushes,
    pub(super) output: Output,
    pub(super) executing: Executing,
    /// Set from an EXEC with commands for the node until its reply is complete.
    pub(super) remainder: Option<Box<Remainder>>,
    /// The command that blocks the connection, with the id of its entry in the reply queue.
    pub(super) blocking: Option<(u32, Box<dyn Blocking>)>,
    /// Work for the driver, which empties this after every call.
    pub(super) pending_actions: Vec<PendingAction>,
    pub(super) audits: audit::Audits,
    pub(super) statistics: statistics::Statistics,
}

/// The context of the command that is being executed.
#[derive(Debug, Default)]
pub(crate) struct Executing {
    /// The driver's monotonic clock.
    pub(super) now_us: u64,
    /// The command's session and sequence number, if it came with ONCE (the exactly-once wrapper).
    pub(super) once: Option<Session>,
    /// Whether the command is part of a transaction or a script, and so must not block.
    pub(super) is_nested: bool,
}

impl ClientSession {
    /// A session for a connection that was just accepted. `id` becomes the upper half of every [`RequestId`] of the
    /// session, by which the driver finds the connection. It is also the answer to CLIENT ID, unless
    /// [`ClientSession::with_number`] sets another.
    #[must_use]
    pub fn new(id: u32, peer_addr: String, mode: RouteMode, created_ms: u64) -> Self {
        ClientSession {
            client: Client::new(Identity::new(id, peer_addr, created_ms), mode),
            input: Input::default(),
            order: Order::default(),
            pipeline: pipeline::Pipeline::default(),
            slots_to_validate: SlotsToValidate::default(),
            flow: FlowControl::default(),
            replies: ReplyQueue::default(),
            pushes: Pushes::default(),
            output: Output::default(),
            executing: Executing::default(),
            remainder: None,
            blocking: None,
            pending_actions: Vec::new(),
            audits: audit::Audits::default(),
            statistics: statistics::Statistics::default(),
        }
    }

    /// Sets the answer to CLIENT ID. It must be greater than those of all earlier connections.
    #[must_use]
    pub fn with_number(mut self, number: u64) -> Self {
        self.client.identity.number = number;
        self.client.diagnosis.seed(number);
        self
    }

    /// Sets how the connection numbers databases, and selects the one that its client calls 0.
    #[must_use]
    pub fn with_numbering(mut self, numbering: Numbering) -> Self {
        self.client.routing.reset(self.client.routing.mode, numbering);
        self
    }

    /// Sets the driver's monotonic clock, which counts as the start time of the next commands.
    #[inline]
    pub fn set_time(&mut self, now_us: u64) {
        self.executing.now_us = now_us;
    }

    /// Tells the client why it is not served, and ends the session.
    pub fn refuse(&mut self, why: &str) {
        self.reply(|writer| writer.error(why.as_bytes()));
        self.input.reach(Stage::EndedByServer);
    }

    /// The address of the client.
    #[must_use]
    pub fn peer(&self) -> &str {
        &self.client.identity.peer
    }

    /// How the connection numbers databases.
    #[must_use]
    pub fn numbering(&self) -> Numbering {
        self.client.routing.numbering
    }

    /// The id of the connection that made a request.
    #[must_use]
    pub fn connection_of(id: RequestId) -> u32 {
        (id.0 >> 32) as u32
    }

    /// The input that is parsed next.
    #[must_use]
    pub fn input(&self) -> &BytesMut {
        self.input.buffer()
    }

    /// Encoded replies. The driver removes from the front what it has sent. If that makes [`ClientSession::can_run`]
    /// true again, it calls [`ClientSession::process`].
    pub fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    /// Whether the connection is to be closed as soon as the output is sent.
    #[must_use]
    pub fn closing(&self) -> bool {
        self.ended() && self.replies.is_empty()
    }

    /// Whether the server has ended the session, so that the client may not know yet that its input is ignored.
    #[must_use]
    pub fn ended_by_server(&self) -> bool {
        self.input.has_reached(Stage::EndedByServer)
    }

    /// Whether nothing is in flight and nothing waits to be run or sent.
    #[must_use]
    pub fn idle(&self) -> bool {
        self.replies.is_empty() && self.output.is_empty() && !self.stopped() && !self.can_release_ahead()
    }

    /// Whether every command that has arrived, even in part, has its reply in the output.
    #[must_use]
    pub fn has_answered(&self) -> bool {
        self.replies.is_empty()
            && !self.order.has_waiting()
            && self.remainder.is_none()
            && !self.has_unrun_input()
    }

    /// The commands whose replies have become ready, for the node's latency metrics.
    #[inline]
    pub fn answered(&mut self) -> &mut Answered {
        &mut self.replies.answered
    }

    /// Makes this a connection of the Sentinel port.
    pub fn serve_as_sentinel(&mut self) {
        self.client.is_sentinel = true;
    }

    /// Whether this is a connection of the Sentinel port.
    #[must_use]
    pub fn is_sentinel(&self) -> bool {
        self.client.is_sentinel
    }

    /// Whether a command blocks the connection.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocking.is_some()
    }

    /// Tells the session (a connection's state) that nobody would read what a blocked command takes: the client has
    /// closed the connection, or the node is stopping. A command that blocks then ends the session. The driver (the
    /// server's event loop) calls [`ClientSession::process`] afterwards.
    pub fn hang_up(&mut self) {
        self.input.reach(Stage::HungUp);
    }

    #[inline]
    pub(crate) fn reply_start(&self) -> ReplyStart {
        ReplyStart {
            entry_id: self.replies.next(),
            output: self.output.len(),
        }
    }

    /// How many commands were executed since the last call, for the node's counters.
    #[inline]
    pub fn take_commands(&mut self) -> u64 {
        self.statistics.take_commands()
    }

    /// The name that the client has given itself.
    pub(crate) fn name(&self) -> &[u8] {
        self.client.identity.label(Label::Name)
    }

    /// The connection's line in CLIENT LIST. `args` is the command that it is executing.
    pub(super) fn describe(&self, args: Option<&Args>, ctx: &ClientContext<'_>) -> String {
        let (input_capacity, output_capacity) = (self.input().capacity(), self.output.capacity());
        let report = ConnectionReport {
            last_command: self.statistics.last(),
            is_monitor: self.is_monitor(),
            // `blocking` is empty while the blocked command itself runs, which may make an entry in the ACL log.
            is_blocked: self.is_blocked() || args.is_some() && self.replies.has_blocked(),
            input_bytes: self.input().len(),
            input_capacity,
            output_bytes: self.output.len(),
            output_capacity,
            queued_replies: self.replies.len(),
            queued_bytes: self.replies.bytes(),
            transaction_bytes: self.transaction_memory(),
            total_bytes: size_of::<Self>() + self.held().max(input_capacity + output_capacity),
        };
        describe(&self.client, &report, args, ctx.node, ctx.wall_ms)
    }

    /// Runs a script's call of a command on a temporary session, and returns the reply in RESP3. `None` if the command would
    /// have to wait for a shard or for the driver.
    pub(crate) fn run_detached(
        spec: &'static CommandSpec,
        args: &Args,
        audience: &Audience,
        ctx: &mut ClientContext<'_>,
    ) -> Result<Option<Bytes>, Failure> {
        let mut session = Self::new(0, String::new(), ctx.node.mode_default, ctx.wall_ms);
        (session.client.protocol, session.executing.is_nested) = (Protocol::Resp3, true);
        session.run_handler(spec, args, ctx)?;
        if let Some(PendingAction::Audience { id, args }) = session.pending_actions.pop() {
            session.complete_pending_action(id, |writer| pubsub::describe_audience(audience, &args, writer));
        }
        Ok(session
            .replies
            .is_empty()
            .then(|| session.output.split().freeze()))
    }

    /// Replies at once, or as soon as all earlier replies are in the output.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.replies.is_empty() {
            write(&mut Writer::new(self.output.tail(), self.client.protocol));
        } else {
            let reply = encoded(self.client.protocol, write);
            let bytes = reply.len();
            let number = self.replies.push(Entry::Encoded(reply));
            self.replies.add_bytes(number, bytes);
        }
    }
}
