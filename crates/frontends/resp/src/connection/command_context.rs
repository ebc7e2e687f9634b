//! [`CommandContext`]: all that a command's handler can see and do.
//!
//! A handler reads the node's view and its client's state. It then fails, replies, makes one request, starts a multi-step
//! command, blocks, or leaves its reply to the driver (the server's event loop). It cannot reach the connection's input, flow
//! control, pipeline or reply queue, which keep requests and replies in order on its behalf.
//!
//! A [`ClientSession`] is a connection's state, whereas a [`Session`] identifies an exactly-once write. A shard gives an
//! *answer*, and a [`Shape`] says how that becomes the client's *reply*. The *compact form* of a command such as GET or SET
//! is an operation that this node has parsed; other commands are sent as their arguments.

use quorate_acl::Change;
use quorate_model_redis::request::{Access, Request, Work};
use quorate_proto::{Answer, ClientsQuery, Destination, ForwardBody, Op, Query, Session};
use quorate_store::{RequestId, Target};

use super::auth::Success;
use super::context::NodeCommand;
use super::part::MakePart;
use super::pipeline::PipelineOrder;
use super::reply::Shape;
use super::reply::muting::Muting;
use super::reply_queue::Entry;
use super::routing::Routing;
use super::sending::Unsent;
use super::{Client, ClientContext, ClientSession, NodeView, Part, PendingAction};
use crate::command_stats::CommandCounters;
use crate::commands::blocking::Blocking;
use crate::commands::multi_step::MultiStep;
use crate::commands::table::CommandSpec;
use crate::commands::transactions::remainder::Remainder;
use crate::failure::{Failure, Handled, Text};
use crate::wire::{Args, Writer};

/// The environment of one command while its handler runs.
pub(crate) struct CommandContext<'a> {
    /// The node's view of itself and of the cluster.
    pub(crate) node: &'a NodeView,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub(crate) wall_ms: u64,
    /// The id of the command's first entry in the reply queue, if it gets one.
    entry_id: u32,
    session: &'a mut ClientSession,
    driver: ClientContext<'a>,
}

/// The client, and the circumstances of its command.
impl<'a> CommandContext<'a> {
    #[inline]
    pub(super) fn new(session: &'a mut ClientSession, driver: &'a mut ClientContext<'_>) -> Self {
        Self {
            node: driver.node,
            wall_ms: driver.wall_ms,
            entry_id: session.replies.next(),
            session,
            driver: driver.reborrow(),
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.session.client
    }

    pub(crate) fn client_mut(&mut self) -> &mut Client {
        &mut self.session.client
    }

    /// The client's database and mode.
    pub(crate) fn routing(&self) -> &Routing {
        &self.client().routing
    }

    /// Whether the command may use keys of several slots.
    pub(crate) fn allows_cross_shard(&self) -> bool {
        self.routing().allows_cross_shard()
    }

    /// The setting of CLIENT REPLY.
    pub(crate) fn muting(&mut self) -> &mut Muting {
        &mut self.session.replies.muting
    }

    /// The client's line in CLIENT LIST, while it executes this command.
    pub(crate) fn describe_client(&self, args: &Args) -> String {
        self.session.describe(Some(args), &self.driver)
    }

    /// The driver's monotonic clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.session.executing.now_us
    }

    /// The command's session and sequence number, if it came with ONCE (the exactly-once wrapper).
    pub(crate) fn once(&self) -> Option<Session> {
        self.session.executing.once
    }

    /// Whether the command is part of a transaction or a script, and so must not block.
    pub(crate) fn is_nested(&self) -> bool {
        self.session.executing.is_nested
    }

    /// The id under which the store keeps this client's requests in order.
    pub(crate) fn stream(&self) -> u64 {
        self.session.stream()
    }

    /// A counter that advances with each request of the connection, and each reply that has to wait. It wraps around.
    pub(crate) fn position(&self) -> u32 {
        self.session.replies.next()
    }

    /// How many bytes the client has sent up to the end of this command. Wraps around.
    pub(crate) fn parsed_bytes(&self) -> usize {
        self.session.input.position()
    }

    /// Whether the client has already sent something after this command.
    pub(crate) fn has_more_input(&self) -> bool {
        self.session.has_unrun_input()
    }

    /// The next commands of the pipeline, as far as they have arrived and fit into `bytes_max`.
    pub(crate) fn peek(&self, bytes_max: usize) -> impl Iterator<Item = Args> + use<> {
        self.session.input.peek(bytes_max, self.node.config.wire)
    }

    /// Whether an earlier command is in flight, or has failed and the client may not know that yet.
    pub(crate) fn follows_others(&self) -> bool {
        !self.session.replies.is_empty() || self.session.pipeline.has_failure()
    }

    /// Whether all commands of the connection take effect in their order.
    pub(crate) fn keeps_full_order(&self) -> bool {
        self.session.pipeline_order(&self.driver) == PipelineOrder::Full
    }

    /// Makes later commands wait for those in flight, before a change of mode. The store does not order one mode's requests
    /// with the other's.
    pub(crate) fn finish_pipeline(&mut self) {
        if !self.session.replies.is_empty() {
            self.run_alone();
        }
    }

    /// Whether all earlier commands in flight are validated reads of other slots: an MGET or EXISTS that reads without
    /// locks, and then checks that its keys have not changed.
    pub(crate) fn follows_only_validated_reads(&self) -> bool {
        self.session
            .slots_to_validate
            .are_all_in_flight(&self.session.replies)
    }

    /// A pseudo-random number that differs for each command.
    pub(crate) fn random(&self) -> u64 {
        self.session.random(&self.driver)
    }

    /// A new pseudo-random number, which cannot be guessed without the node's secret.
    pub(crate) fn unguessable(&mut self) -> u128 {
        self.session.client.identity.next_random(self.node.secret)
    }
}

/// Replies.
impl CommandContext<'_> {
    /// Replies at once, or as soon as all earlier commands have.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        self.session.reply(write);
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

    /// Replies to a HELP subcommand in Redis's format.
    pub(crate) fn reply_help(&mut self, container: &str, subcommands: &[(&str, &str)]) {
        self.reply(|writer| {
            writer.array(2 * subcommands.len() + 3);
            writer.simple(&format!(
                "{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
            ));
            for (usage, meaning) in subcommands {
                writer.simple(usage);
                writer.simple(&format!("    {meaning}"));
            }
            writer.simple("HELP");
            writer.simple("    Prints this help.");
        });
    }

    /// Has the reply to EXEC written element by element, with the commands that run on this node.
    pub(crate) fn reply_in_elements(&mut self, remainder: Remainder) {
        self.session.remainder = Some(Box::new(remainder));
    }

    /// Closes the connection after the replies so far.
    pub(crate) fn close(&mut self) {
        self.session.end();
    }
}

/// Requests to the store.
impl CommandContext<'_> {
    /// Requests work in the selected database. The answer becomes the reply, in this shape.
    pub(crate) fn submit(&mut self, work: Work, shape: Shape) -> Handled {
        self.submit_in(self.routing().database, work, shape)
    }

    /// Like [`Self::submit`], in any database.
    pub(crate) fn submit_in(&mut self, database: u8, work: Work, shape: Shape) -> Handled {
        self.session.submit_in(&mut self.driver, database, work, shape)
    }

    /// Builds and addresses a request without sending it. Fails with CROSSSLOT.
    pub(crate) fn address(&self, database: u8, work: Work) -> Result<(Destination, Request), Failure> {
        let request = self.session.request(&self.driver, database, work);
        Ok((self.session.destination_of(&self.driver, &request)?, request))
    }

    /// Sends the compact form of a command that reads its first key.
    pub(crate) fn read(&mut self, spec: &CommandSpec, args: &Args, query: Query) -> Handled {
        self.session.read(&mut self.driver, spec, args, query)
    }

    /// The answers to reads of strings in these slots, as of one moment, if the fast path has them without a request.
    pub(crate) fn try_fast_reads(&mut self, reads: &[(u16, Query)]) -> Option<Vec<Answer>> {
        self.session.try_fast_reads(&mut self.driver, reads)
    }

    /// Sends the compact form of a command that writes the slot of its first key.
    pub(crate) fn write(&mut self, spec: &CommandSpec, args: &Args, op: Op) -> Handled {
        self.session.write(&mut self.driver, spec, args, op)
    }

    /// Sends a request that is already addressed and encoded. The answer becomes the reply, in this shape.
    pub(crate) fn send(&mut self, request: Part, shape: Shape) {
        // A request for another target is always forwarded, so no MOVED error names its slot.
        let slot = if let Target::Slot(slot) = request.target {
            slot
        } else {
            0
        };
        let access = Access::of(!matches!(request.body, ForwardBody::Read(_)));
        let (entry_id, once) = (self.session.await_answer(slot, access, shape), self.once());
        self.session.send(entry_id, request, once, &mut self.driver);
    }

    /// Whether the command has made its one request, and has not replied instead.
    pub(crate) fn awaits_answer(&mut self) -> bool {
        matches!(
            self.session.replies.get_mut(self.entry_id),
            Some(Entry::Single { .. })
        )
    }

    /// Starts a multi-step command with its first round of requests, which must not be empty.
    pub(crate) fn start(&mut self, command: impl MultiStep, parts: Vec<Part>) {
        self.session
            .start(command, parts.into_iter(), None, &mut self.driver);
    }

    /// Starts a multi-step command whose first round has a request for each key. They are made as the window allows.
    pub(crate) fn start_per_key(
        &mut self,
        command: impl MultiStep,
        args: &Args,
        keys: usize,
        make: MakePart,
    ) {
        let window = keys.min(self.window());
        let unsent = (window < keys).then(|| Unsent {
            args: args.clone(),
            indexes: window..keys,
            make,
        });
        let parts = (0..window).map(|index| make(args, index));
        self.session.start(command, parts, unsent, &mut self.driver);
    }

    /// The most requests that a command should have in flight.
    pub(crate) fn window(&self) -> usize {
        self.session.flow.window()
    }

    /// Blocks the connection until this command ends.
    pub(crate) fn block(&mut self, command: impl Blocking) {
        self.session.block(Box::new(command), &mut self.driver);
    }

    /// Makes later commands wait until this one has ended.
    pub(crate) fn run_alone(&mut self) {
        self.session.order.run_alone();
    }

    /// Lets the next command be parsed although this one has begun to run alone.
    pub(crate) fn allow_next(&mut self) {
        self.session.order.allow_next();
    }

    /// Gives the requests that `send` makes the identity of an exactly-once write.
    pub(crate) fn under_once<T>(&mut self, identity: Session, send: impl FnOnce(&mut Self) -> T) -> T {
        self.session.executing.once = Some(identity);
        let result = send(self);
        self.session.executing.once = None;
        result
    }

    /// Runs the command that this one wraps. Its permissions must have been checked.
    pub(crate) fn dispatch(&mut self, spec: &'static CommandSpec, args: &Args) -> Handled {
        self.session.dispatch(spec, args, &mut self.driver)
    }
}

/// Work for the driver.
impl CommandContext<'_> {
    /// Leaves the command's reply to the driver. No later command runs before that reply.
    pub(crate) fn send_pending_action(&mut self, action: impl FnOnce(RequestId) -> PendingAction) {
        self.session.send_pending_action(action);
    }

    /// Gives the driver an action that has no reply.
    pub(crate) fn notify(&mut self, action: PendingAction) {
        self.session.notify(action);
    }

    /// Has the driver put a query to the sessions of this node, or of all nodes, and reply with the result.
    pub(crate) fn ask_clients(&mut self, query: ClientsQuery, is_for_all_nodes: bool) {
        self.send_pending_action(|id| PendingAction::Clients {
            id,
            query,
            is_for_all_nodes,
        });
    }

    /// Leaves a QUORATE subcommand to the driver.
    pub(crate) fn send_to_node(&mut self, args: &Args) {
        let entry_id = self
            .session
            .replies
            .push(Entry::Node(self.session.client.protocol));
        self.driver.node_commands.push(NodeCommand {
            id: self.session.request_id(entry_id),
            args: args.bytes_from(0).collect(),
        });
    }

    /// Has the command executed again when its pending action has ended. Only that execution is counted and timed.
    pub(crate) fn run_again(&mut self, args: &Args) {
        self.session.order.postpone(args);
        self.session.statistics.leave_untimed();
    }

    /// Has the driver change the users, and reply.
    pub(crate) fn send_change(&mut self, change: Change, success: Success) {
        self.session.send_change(change, success);
    }

    /// Has the driver change the users, and then runs the command again.
    pub(crate) fn change_first(&mut self, change: Change, args: &Args) {
        self.session.change_first(change, args);
    }

    /// Returns true if the login has succeeded. Otherwise the command has been answered with an error, or is run again
    /// when the password is hashed.
    pub(crate) fn log_in(&mut self, name: &[u8], password: &[u8], args: &Args) -> bool {
        self.session.log_in(name, password, args, &self.driver)
    }
}

/// Permissions and bookkeeping.
impl CommandContext<'_> {
    /// Checks that the client's user may run a command of its transaction. The error is the text of the reply.
    pub(crate) fn check_permissions(&mut self, spec: &'static CommandSpec, args: &Args) -> Result<(), Text> {
        self.session.check_permissions(spec, args, true, &self.driver)
    }

    /// Checks that the client's user has the grant for a command on ordered keys. The error is the text of the reply.
    pub(crate) fn check_reach(&mut self, reach: quorate_api::Reach, args: &Args) -> Result<(), Text> {
        self.session.check_reach(reach, args, &self.driver)
    }

    /// Records the command and its outcome in the audit log. `args` must contain no secret.
    pub(crate) fn audit(&mut self, args: &Args) {
        let start = self.session.reply_start();
        self.session.audits.begin(&self.session.client, args, start);
    }

    /// Audits a read of a shard's log, if it is the connection's first.
    pub(crate) fn audit_log_read(&mut self, args: &Args) {
        if self.session.audits.is_first_log_read() {
            self.audit(args);
        }
    }

    /// Has the commands of a transaction counted when the answer to this EXEC arrives.
    pub(crate) fn count_with_answer(&mut self, commands: Vec<CommandCounters>) {
        self.session
            .statistics
            .expect_transaction(self.entry_id, commands);
    }

    /// Whether a command or transaction that holds `held` bytes, and needs `more`, must be refused.
    pub(crate) fn lacks_memory(&mut self, held: usize, more: usize) -> bool {
        self.session.lacks_memory(held, more)
    }

    /// Accounts for bytes that the node has added to the command's request, until the reply.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) {
        self.session.replies.add_bytes(self.entry_id, bytes);
    }

    /// Accounts for other memory that the command holds until its reply.
    pub(crate) fn charge_memory(&mut self, bytes: usize) {
        match &mut self.session.remainder {
            Some(remainder) if !self.session.executing.is_nested => remainder.add_memory(bytes),
            _ => self.session.replies.add_parsed(self.entry_id, bytes),
        }
    }
}
