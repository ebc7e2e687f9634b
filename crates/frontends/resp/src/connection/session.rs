//! [`ClientSession`]: the state of one client connection on the server's side.
//!
//! A session has no socket. Its driver (the server's event loop, or a test) passes it the input
//! ([`ClientSession::receive`]), calls [`ClientSession::process`], hands the resulting requests to the store, returns
//! every outcome through [`ClientSession::complete`], and sends what collects in [`ClientSession::output`].
//!
//! The session's methods are in the modules that own the fields they work on.

use bytes::BytesMut;
use quorate_model_redis::commands::functions::Code;
use quorate_proto::Session;
use quorate_store::{RequestId, RouteMode};

use super::flow_control::FlowControl;
use super::identity::Identity;
use super::input::{Input, Stage};
use super::numbering::Numbering;
use super::order::Order;
use super::output::Output;
use super::pushes::Pushes;
use super::reply_queue::{Entry, ReplyQueue};
use super::routing::Routing;
use super::{PendingAction, audit, auth, pipeline, statistics};
use crate::commands::data::validated_read;
use crate::commands::scripts::function_code;
use crate::commands::transactions::Transaction;
use crate::commands::transactions::remainder::Remainder;
use crate::commands::transactions::watch::Watched;
use crate::commands::{blocking, diagnosis, pubsub, tracking};
use crate::failure::{Handled, Text};
use crate::latency::Answered;
use crate::wire::{Protocol, Writer, encoded};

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
    pub(crate) identity: Identity,
    pub(crate) protocol: Protocol,
    /// Whether the client has connected to the Sentinel port.
    pub(crate) is_sentinel: bool,
    pub(crate) routing: Routing,
    pub(crate) input: Input,
    pub(crate) order: Order,
    pub(crate) pipeline: pipeline::Pipeline,
    pub(crate) slots_to_validate: validated_read::SlotsToValidate,
    pub(crate) flow: FlowControl,
    pub(crate) replies: ReplyQueue,
    pub(crate) pushes: Pushes,
    pub(crate) output: Output,
    pub(crate) executing: Executing,
    /// Set between MULTI and EXEC.
    pub(crate) transaction: Option<Transaction>,
    /// Set from an EXEC with commands for the node until its reply is complete.
    pub(crate) remainder: Option<Box<Remainder>>,
    pub(crate) watched: Watched,
    pub(crate) function_codes: Option<Box<function_code::FunctionCodes>>,
    pub(crate) blocking: Option<Box<blocking::Blocking>>,
    pub(crate) subscriptions: pubsub::Subscriptions,
    /// Set from CLIENT TRACKING ON until tracking ends.
    pub(crate) tracking: Option<Box<tracking::Tracking>>,
    pub(crate) login_state: auth::LoginState,
    /// Work for the driver, which empties this after every call.
    pub(crate) pending_actions: Vec<PendingAction>,
    pub(crate) audits: audit::Audits,
    pub(crate) statistics: statistics::Statistics,
    pub(crate) diagnosis: diagnosis::DiagnosisState,
}

/// The context of the command that is being executed.
#[derive(Debug, Default)]
pub(crate) struct Executing {
    /// The driver's monotonic clock.
    pub(crate) now_us: u64,
    /// The command's session and sequence number, if it came with ONCE (the exactly-once wrapper).
    pub(crate) once: Option<Session>,
    /// The database of the keys that an EXEC watches, if it is not the selected one.
    pub(crate) watched_in: Option<u8>,
    /// Whether the command is part of a transaction or a script, and so must not block.
    pub(crate) is_nested: bool,
    /// The result of fetching the command's script or functions from another shard: the script's text if it exists, or
    /// the error to reply with.
    pub(crate) found_script: Option<Result<Option<Code>, Text>>,
}

impl ClientSession {
    /// A session for a connection that was just accepted. `id` becomes the upper half of every [`RequestId`] of the
    /// session, by which the driver finds the connection. It is also the answer to CLIENT ID, unless
    /// [`ClientSession::with_number`] sets another.
    #[must_use]
    pub fn new(id: u32, peer_addr: String, mode: RouteMode, created_ms: u64) -> Self {
        ClientSession {
            identity: Identity::new(id, peer_addr, created_ms),
            protocol: Protocol::Resp2,
            is_sentinel: false,
            routing: Routing::new(mode, created_ms),
            input: Input::default(),
            order: Order::default(),
            pipeline: pipeline::Pipeline::default(),
            slots_to_validate: validated_read::SlotsToValidate::default(),
            flow: FlowControl::default(),
            replies: ReplyQueue::default(),
            pushes: Pushes::default(),
            output: Output::default(),
            executing: Executing::default(),
            transaction: None,
            remainder: None,
            watched: Watched::default(),
            function_codes: None,
            blocking: None,
            subscriptions: pubsub::Subscriptions::default(),
            tracking: None,
            login_state: auth::LoginState::default(),
            pending_actions: Vec::new(),
            audits: audit::Audits::default(),
            statistics: statistics::Statistics::default(),
            diagnosis: diagnosis::DiagnosisState::default(),
        }
    }

    /// Sets the answer to CLIENT ID. It must be greater than those of all earlier connections.
    #[must_use]
    pub fn with_number(mut self, number: u64) -> Self {
        self.identity.number = number;
        self.diagnosis.seed(number);
        self
    }

    /// Sets how the connection numbers databases, and selects the one that its client calls 0.
    #[must_use]
    pub fn with_numbering(mut self, numbering: Numbering) -> Self {
        self.routing.reset(self.routing.mode, numbering);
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
        &self.identity.peer
    }

    /// How the connection numbers databases.
    #[must_use]
    pub fn numbering(&self) -> Numbering {
        self.routing.numbering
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

    /// Replies at once, or as soon as all earlier replies are in the output.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.replies.is_empty() {
            write(&mut Writer::new(self.output.tail(), self.protocol));
        } else {
            let reply = encoded(self.protocol, write);
            let bytes = reply.len();
            let number = self.replies.push(Entry::Encoded(reply));
            self.replies.add_bytes(number, bytes);
        }
    }

    /// Replies OK. Returns what a handler returns after it has replied.
    pub(crate) fn reply_ok(&mut self) -> Handled {
        self.reply(|writer| writer.ok());
        Ok(())
    }

    /// Replies with an error whose text is not fixed. Returns what a handler returns after it has replied.
    pub(crate) fn reply_error(&mut self, text: &[u8]) -> Handled {
        self.reply(|writer| writer.error(text));
        Ok(())
    }
}
