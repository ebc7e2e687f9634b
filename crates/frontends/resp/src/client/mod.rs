//! A client's session: it parses commands, makes requests of the store, and replies in the order of the commands.
//!
//! [`ClientSession`] holds the state of one connection, but no socket. The driver passes it the input
//! ([`ClientSession::receive`]), calls [`ClientSession::process`], hands the requests that this made to the store,
//! returns every outcome through [`ClientSession::complete`], and sends what gathers in [`ClientSession::output`].
//! `flow` limits how much is in memory.
//!
//! Commands of one connection take effect in order, slot by slot: their requests name the connection as their stream,
//! and the store keeps the order of a stream (its `ordering_queues`). A command on all keys (FLUSHALL, SCAN, DBSIZE) runs alone
//! on its connection: it waits for all commands before it, and those after it wait for it.
//!
//! `pipeline` keeps the order across slots. Commands on keys of several slots go to the coordinator, except those of `multi`.
//! Commands on all keys are walks (`walk`), which continue in [`ClientSession::complete`].
//!
//! Commands on keys are declared in the keyspace, and `data` sends them. Each other family has a file with its declarations
//! and their functions; `table` gathers all. `failure` and `docs/commands.md` say how outcomes become error replies.

mod access;
mod acl;
mod add_replicas;
mod apart;
mod audit;
mod backup;
mod backup_ordered;
mod blocking;
mod client_command;
mod client_kill;
mod cluster;
mod command_info;
mod config;
mod connection;
mod control;
mod counting;
mod data;
mod diagnosis;
mod failure;
mod fast_path;
mod flow;
mod function_codes;
mod functions;
mod gather;
mod identity;
mod input;
mod inspect;
mod leaders;
mod long_reply;
mod looks;
mod manage;
mod multi;
mod muting;
mod numbering;
mod numbers;
mod once;
mod order;
pub mod ordered;
mod output;
mod overview;
mod pipeline;
mod pubsub;
mod quorate;
mod recover;
mod reply;
mod rights;
mod ring;
mod routing;
mod scan;
mod script_calls;
mod script_texts;
mod scripts;
mod sending;
mod sentinel;
mod server_info;
mod session_ids;
mod table;
mod tracking;
mod transaction;
mod view;
mod walk;

use bytes::{Bytes, BytesMut};
use quorate_proto::{Answer, Feature, Session};
use quorate_storage::StoreId;
use quorate_store::kv::commands::spec::commands;
use quorate_store::{ClientOutcome, RequestId, RouteMode};

use crate::latency::Answered;
use crate::wire::{Args, Protocol, RespValue, Writer};
use failure::{Failure, Text};
use flow::Flow;
use identity::Identity;
use input::{Input, Stage};
use order::Order;
use reply::Shape;
use ring::{Entry, Ring};
use routing::Routing;
use table::CommandSpec;
use transaction::{Transaction, Watched};

pub use access::PendingAction;
pub use client_command::reply_about_clients;
pub use command_info::manual::{ArgumentHelp, CommandHelp, manual};
pub use diagnosis::Diagnosis;
pub use diagnosis::spikes::LatencyEvent;
pub use diagnosis::totals::Totals;
pub use inspect::{Inspected, inspect};
pub use leaders::Leaders;
pub use numbering::Numbering;
pub use output::Output;
pub use overview::write_field;
pub use pipeline::PipelineOrder;
pub use pubsub::{Message, SUBSCRIBER_BYTES_MAX, describe_audience};
pub use quorate::SUBCOMMANDS as QUORATE_SUBCOMMANDS;
pub use quorate_api::{Access, Refusal};
pub use script_calls::Caller;
pub use script_texts::ScriptTexts;
pub use sentinel::Sentinel;
pub use tracking::{Invalidation, Redirect, TrackingPendingAction};
pub use view::{ClientContext, ClientLimits, Findings, NodeCommand, NodeStats, NodeView, StoreInfo};

/// The most requests that one call of [`ClientSession::process`] makes. Answers that come at once are taken between two
/// calls.
const REQUESTS_PER_CALL: usize = 16;
/// The most commands that it runs. Those that take the fast path make no request, and other clients must get their turn.
const COMMANDS_PER_CALL: usize = 128;

/// One client connection, without its socket.
///
/// Invariants: replies leave in the order of their commands. A request id is not used again until the numbers wrap
/// around, after 2^32 requests of the connection.
///
/// Memory stays bounded if a client requests much and reads nothing: no command runs while more than `output_bytes_max`
/// wait to be sent, or while the replies under way are expected to exceed 8 MiB, judged by the size of earlier replies.
#[derive(Debug)]
pub struct ClientSession {
    identity: Identity,
    protocol: Protocol,
    routing: Routing,
    input: Input,
    order: Order,
    pipeline: pipeline::Pipeline,
    looked_at: looks::LookedAt,
    flow: Flow,
    ring: Ring,
    output: Output,
    executing: Executing,
    /// Between MULTI and EXEC.
    transaction: Option<Transaction>,
    watched: Watched,
    function_codes: Option<Box<function_codes::FunctionCodes>>,
    blocking: Option<Box<blocking::Blocking>>,
    subscriptions: pubsub::Subscriptions,
    /// From CLIENT TRACKING ON on.
    tracking: Option<Box<tracking::Tracking>>,
    visitor: access::Visitor,
    audits: audit::Audits,
    counting: counting::Counting,
    diagnosing: diagnosis::Diagnosing,
}

/// What the command that is being executed has beside its arguments.
#[derive(Debug, Default)]
struct Executing {
    /// The driver's monotonic clock.
    now_us: u64,
    /// Its identity, if it came with ONCE.
    once: Option<Session>,
    /// The database of the keys that an EXEC watches, unless it is the selected one.
    watched_in: Option<u8>,
    /// In database 0, the text of its script if there is one, or why that or the code of its functions is not known.
    found_script: Option<Result<Option<Bytes>, Text>>,
}

impl ClientSession {
    /// A session for a connection that was just accepted. `id` is the upper half of every [`RequestId`] of the session,
    /// by which the driver finds the connection. It is also the answer to CLIENT ID, unless the session gets a
    /// [number](ClientSession::with_number).
    #[must_use]
    pub fn new(id: u32, peer_addr: String, mode: RouteMode, created_ms: u64) -> Self {
        ClientSession {
            identity: Identity::new(id, peer_addr, created_ms),
            protocol: Protocol::Resp2,
            routing: Routing::new(mode, created_ms),
            input: Input::default(),
            order: Order::default(),
            pipeline: pipeline::Pipeline::default(),
            looked_at: looks::LookedAt::default(),
            flow: Flow::default(),
            ring: Ring::default(),
            output: Output::default(),
            executing: Executing::default(),
            transaction: None,
            watched: Watched::default(),
            function_codes: None,
            blocking: None,
            subscriptions: pubsub::Subscriptions::default(),
            tracking: None,
            visitor: access::Visitor::default(),
            audits: audit::Audits::default(),
            counting: counting::Counting::default(),
            diagnosing: diagnosis::Diagnosing::default(),
        }
    }

    /// Sets the answer to CLIENT ID. It must be greater than those of all earlier connections.
    #[must_use]
    pub fn with_number(mut self, number: u64) -> Self {
        self.identity.renumber(number);
        self.diagnosing.seed(number);
        self
    }

    /// Sets how the connection counts databases, and selects the first one.
    #[must_use]
    pub fn with_numbering(mut self, numbering: Numbering) -> Self {
        self.routing.reset(self.routing.mode(), numbering);
        self
    }

    /// Sets the driver's monotonic clock, at which the next commands begin.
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
        self.identity.peer()
    }

    /// How it counts databases.
    #[must_use]
    pub fn numbering(&self) -> Numbering {
        self.routing.numbering()
    }

    /// The connection that made a request.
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

    /// Parses and runs the commands that have arrived, as far as the limits allow.
    pub fn process(&mut self, ctx: &mut ClientContext<'_>) {
        self.flow.follow(ctx.node.config);
        self.resume_woken(ctx);
        if self.has_slice() {
            self.go_on_with_slices();
        }
        self.ask_rest(ctx);
        let enough = ctx.requests.len() + REQUESTS_PER_CALL;
        for commands in 0.. {
            let must_log_in = !self.is_logged_in() && {
                self.greet(&ctx.node.access);
                !ctx.node.access.users.default_user().is_open()
            };
            self.input.restrict(must_log_in);
            if self.must_stop(ctx.requests.len() >= enough || commands >= COMMANDS_PER_CALL) {
                if self.input.has_reached(Stage::HungUp) {
                    self.notice_hang_up(ctx);
                }
                return;
            }
            if let Some(args) = self.order.go_on() {
                self.execute(args, ctx);
                self.diagnosing.totals.take_if(|_| !self.order.has_waiting());
                self.visitor.hash.take_if(|_| !self.order.has_waiting());
                self.executing.found_script.take_if(|_| !self.order.has_waiting());
                continue;
            }
            if self.ended() {
                return;
            }
            match self.input.next(&ctx.node.config.wire) {
                Ok(None) => return,
                Ok(Some(args)) => {
                    self.ring.muting.next_command();
                    self.execute(args, ctx);
                    self.executing.found_script = None;
                }
                Err(error) => {
                    self.void_transaction();
                    self.ring.muting.next_command();
                    let mark = self.mark();
                    self.reply(|writer| writer.error(&error.to_line()));
                    self.count_error_at(mark.output);
                    self.mute(mark);
                    if error.ends() {
                        self.input.reach(Stage::EndedByServer);
                    }
                }
            }
        }
    }

    /// Takes the outcome of a request; one of an unknown request is ignored. Continues to parse if that had stopped
    /// because too much was under way.
    pub fn complete(&mut self, id: RequestId, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        if self
            .pipeline
            .complete(&mut self.ring, id.0 as u32, &outcome, ctx.requests)
        {
            self.take_outcome(id, outcome, ctx);
        } else {
            self.invalidate_own_write(id, ctx);
        }
        self.take_refusals(ctx);
        self.advance(ctx);
    }

    /// Ends the requests that the pipeline does not let go.
    #[inline]
    fn take_refusals(&mut self, ctx: &mut ClientContext<'_>) {
        while let Some((id, refusal)) = self.pipeline.next_refused() {
            self.take_outcome(id, ClientOutcome::NotApplied(refusal), ctx);
            self.drain();
        }
    }

    #[inline(always)]
    fn take_outcome(&mut self, id: RequestId, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        let number = id.0 as u32;
        self.count_transaction(number, &outcome);
        let bytes = self.flow.learn_reply_size(&outcome);
        self.flow.forget_deferred(id);
        match self.ring.get_mut(number) {
            Some(&mut Entry::Single {
                shape,
                protocol,
                slot,
                write,
            }) => {
                match outcome {
                    ClientOutcome::Done(Answer::Part { tokens, rest }) => {
                        self.take_part(number, protocol, tokens, rest);
                    }
                    outcome => self.complete_single(number, (shape, protocol, slot, write), outcome, ctx),
                }
                self.ring.add_bytes(number, bytes);
            }
            Some(Entry::Long(long)) => {
                let protocol = long.protocol;
                match outcome {
                    ClientOutcome::Done(Answer::Part { tokens, rest }) => {
                        self.take_part(number, protocol, tokens, rest);
                    }
                    _ => self.break_off(),
                }
            }
            Some(Entry::Group(_)) => {
                self.ring.add_bytes(number, bytes);
                self.complete_part(number, 0, outcome, ctx);
            }
            Some(&mut Entry::Member { group, part }) => {
                if let Some(entry) = self.ring.get_mut(number) {
                    *entry = Entry::Vacant;
                }
                self.ring.add_bytes(group, bytes);
                self.complete_part(group, part as usize, outcome, ctx);
            }
            Some(Entry::Blocked(_)) => self.complete_blocked(outcome, ctx),
            Some(Entry::FunctionCodes) => self.complete_function_codes(number, outcome),
            Some(Entry::Fetch(_)) => self.complete_fetch(number, outcome, ctx),
            Some(Entry::Node(_)) => self.complete_confirmation(id, ctx),
            None => self.complete_wait(number, outcome, ctx),
            Some(Entry::Answered { .. } | Entry::Encoded(_) | Entry::Vacant) => {}
        }
    }

    /// Takes the node's reply to a [`NodeCommand`]. The driver calls [`ClientSession::process`] afterwards, because
    /// later commands may have waited for this one.
    pub fn complete_node_command(&mut self, id: RequestId, value: RespValue) {
        self.complete_pending_action(id, |writer| value.write(writer));
    }

    /// Whether the connection is to be closed as soon as the output is sent.
    #[must_use]
    pub fn closing(&self) -> bool {
        self.ended() && self.ring.is_empty()
    }

    /// Whether the server has ended the session, so that the client may not know yet that its input is ignored.
    #[must_use]
    pub fn ended_by_server(&self) -> bool {
        self.input.has_reached(Stage::EndedByServer)
    }

    /// Whether nothing is under way and nothing waits to be run or sent.
    #[must_use]
    pub fn idle(&self) -> bool {
        self.ring.is_empty() && self.output.is_empty() && !self.stopped() && !self.can_release_ahead()
    }

    /// Whether every command that has arrived, even in part, has its reply in the output.
    #[must_use]
    pub fn has_answered(&self) -> bool {
        self.ring.is_empty() && !self.order.has_waiting() && !self.has_unrun_input()
    }

    /// The commands whose replies have become ready, for the node's latencies.
    #[inline]
    pub fn answered(&mut self) -> &mut Answered {
        &mut self.ring.answered
    }

    #[inline]
    fn execute(&mut self, args: Args, ctx: &mut ClientContext<'_>) {
        let (mark, sent) = (self.mark(), ctx.requests.len());
        self.attempt(&args, ctx);
        self.count(&args, mark, ctx);
        self.mute(mark);
        self.output.end_reply();
        let frame = self.input.recycle(args);
        self.time(mark.place, frame);
        if ctx.requests.len() > sent {
            self.pipeline.follow(self.pipeline_order(ctx), self.crosses(ctx));
            self.pipeline.admit(&mut self.ring, ctx.requests, sent);
        }
        self.take_refusals(ctx);
    }

    /// Refuses a command, lets it wait, queues it or dispatches it.
    fn attempt(&mut self, args: &Args, ctx: &mut ClientContext<'_>) {
        let spec = table::resolve(args).map_err(|text| self.malformed(args, text));
        self.counting
            .note(spec.as_ref().map_or("NULL", |spec| spec.name), ctx.wall_ms);
        if let Ok(spec) = spec
            && !self.admit(spec, args, ctx)
        {
            return;
        }
        if let Ok(spec) = spec
            && (self.only_listens() && self.refuses_listener(spec)
                || !self.looked_at.is_empty() && self.awaits_looks(spec, args, ctx)
                || spec.may_be_put_off && self.put_off(spec, args, ctx))
        {
            return;
        }
        if self.queue(spec.as_ref().copied(), args, ctx) {
            return;
        }
        if spec.as_ref().is_ok_and(|spec| spec.alone) {
            if !self.ring.is_empty() {
                self.order.put_off(args);
                return;
            }
            self.order.run_alone();
        }
        let (place, sent) = (self.ring.next(), ctx.requests.len());
        let bytes = args.wire_bytes() + self.queued_bytes();
        let outcome = match spec {
            Ok(spec) => self
                .dispatch(spec, args, ctx)
                .map_err(|failure| failure.text(ctx.node)),
            Err(text) => Err(text),
        };
        sending::allow_time(&mut ctx.requests[sent..], bytes);
        self.ring.add_bytes(place, args.wire_bytes());
        if let Err(text) = outcome {
            self.reply(|writer| writer.error(&text));
        }
        self.audit_executed();
    }

    /// Lets a command wait for what another shard must do first. Returns whether it waits.
    fn put_off(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &mut ClientContext<'_>) -> bool {
        if self.lies_with_texts(ctx.node) || !ctx.node.has_queues() || self.executing.found_script.is_some() {
            return false;
        }
        let inner = (spec.name == "once").then(|| once::inner(args)).flatten();
        let (spec, command) = inner.as_ref().map_or((spec, args), |(spec, args)| (*spec, args));
        let waits = match spec.name {
            "publish" | "spublish" if self.transaction.is_none() => {
                self.order.publish_waits(self.ring.next(), self.ring.is_empty())
            }
            "fcall" | "fcall_ro" if self.transaction.is_none() => {
                self.fetch_functions([command.bytes(1)].into(), ctx)
            }
            "exec" => self.fetch_functions(self.queued_functions(), ctx),
            name => name.starts_with("eval") && self.fetch_script(spec, command, ctx),
        };
        if waits {
            self.order.put_off(args);
        }
        waits
    }

    /// Runs a command.
    fn dispatch(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
        self.counting.begin(spec.counters(), spec.class());
        self.expect_reply_of(spec, args, ctx.wall_ms);
        if spec.is_audited {
            self.audit(args);
        } else if self.audits.is_queued {
            self.audit_transaction(spec.name);
        }
        if self.routing.database() > 0 && !ctx.node.knows(Feature::Databases) && !spec.has_flag("loading") {
            return Err(Failure::Fixed(
                "LOADING the cluster does not have this database yet: a new one gets it in a moment, and an older one when \
                 all nodes are upgraded",
            ));
        }
        if self.tracking.is_some() {
            return self.run_tracked(spec, args, ctx);
        }
        self.run_handler(spec, args, ctx)
    }

    #[inline]
    fn run_handler(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        match spec.handler {
            Some(handler) => handler(self, args, ctx),
            None => data::send(self, spec, args, ctx),
        }
    }

    /// Moves finished replies to the output, and continues to parse if that has made room.
    fn advance(&mut self, ctx: &mut ClientContext<'_>) {
        self.drain();
        self.ask_rest(ctx);
        if self.has_room_again() {
            self.process(ctx);
        }
    }

    /// Moves the finished replies at the head of the ring to the output.
    fn drain(&mut self) {
        while let Some(head) = self.ring.head_mut() {
            let start = self.output.len();
            match head {
                Entry::Single { .. }
                | Entry::Node(_)
                | Entry::Member { .. }
                | Entry::Blocked(_)
                | Entry::FunctionCodes
                | Entry::Fetch(_) => return,
                Entry::Group(group) if !group.finished() => return,
                Entry::Long(_) => {
                    if !self.begin_slices() {
                        return;
                    }
                }
                Entry::Group(group) => {
                    if let Some(unwritten) = group.take_long() {
                        *head = unwritten.into_entry(group.protocol, None);
                        continue;
                    }
                    group.write(&mut Writer::new(self.output.tail(), group.protocol));
                }
                Entry::Answered {
                    shape,
                    protocol,
                    answer,
                } => {
                    let answer = std::mem::replace(answer, Answer::Nil);
                    shape.put(answer, *protocol, &mut self.output);
                }
                Entry::Encoded(reply) => self.output.tail().extend_from_slice(reply),
                Entry::Vacant => {}
            }
            self.pop_replied(start);
        }
    }

    #[inline(always)]
    fn complete_single(
        &mut self,
        number: u32,
        (shape, protocol, slot, write): (Shape, Protocol, u16, bool),
        outcome: ClientOutcome,
        ctx: &ClientContext<'_>,
    ) {
        let text = match outcome {
            ClientOutcome::Done(answer) => {
                match shape {
                    Shape::Watched => self.watched.answered(&answer),
                    Shape::Selecting(database) if transaction::has_run(&answer) => {
                        self.routing.select(database)
                    }
                    _ => {}
                }
                let answer = shape.resolve_time(answer, ctx.wall_ms);
                if matches!(answer, Answer::Reply(_) | Answer::Ordered(_))
                    && answer.bytes() > long_reply::SLICE_BYTES
                {
                    self.take_long(number, shape, protocol, answer);
                } else if self.ring.is_head(number) {
                    let start = self.output.len();
                    shape.put(answer, protocol, &mut self.output);
                    self.pop_replied(start);
                } else if let Some(entry) = self.ring.get_mut(number) {
                    *entry = Entry::Answered {
                        shape,
                        protocol,
                        answer,
                    };
                }
                return;
            }
            ClientOutcome::Redirect { leader } => redirect(ctx.node, slot, leader, write),
            ClientOutcome::NotApplied(refusal) if write => failure::not_applied(refusal),
            ClientOutcome::NotApplied(refusal) => failure::not_read(refusal),
            ClientOutcome::Unknown(reason) if write => failure::unknown(reason),
            ClientOutcome::Unknown(reason) => failure::unavailable(failure::unknown_reason(reason)),
        };
        if let Some(entry) = self.ring.get_mut(number) {
            *entry = Entry::Encoded(encoded(protocol, |writer| writer.error(&text)));
        }
    }

    /// Replies at once, or as soon as the replies before it are out.
    fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.ring.is_empty() {
            write(&mut Writer::new(self.output.tail(), self.protocol));
        } else {
            let reply = encoded(self.protocol, write);
            let bytes = reply.len();
            let number = self.ring.push(Entry::Encoded(reply));
            self.ring.add_bytes(number, bytes);
        }
    }
}

/// What a command's handler returns. On success it has replied, or a request will. An error is the reply.
type Handled = Result<(), Failure>;

/// A command's handler.
type Handler = fn(&mut ClientSession, &Args, &mut ClientContext<'_>) -> Handled;

fn encoded(protocol: Protocol, write: impl FnOnce(&mut Writer<'_>)) -> Bytes {
    let mut reply = BytesMut::new();
    write(&mut Writer::new(&mut reply, protocol));
    reply.freeze()
}

/// The error `MOVED`, if the leader's address is known.
fn redirect(node: &NodeView, slot: u16, leader: StoreId, write: bool) -> Text {
    match node.store_info(leader) {
        Some(store) => format!("MOVED {slot} {}:{}", store.client_host, store.client_port).into_bytes(),
        None if write => {
            format!("NOTAPPLIED the address of store {leader} is not known; the write was not applied")
                .into_bytes()
        }
        None => failure::unavailable(format_args!("the address of store {leader} is not known")),
    }
}
