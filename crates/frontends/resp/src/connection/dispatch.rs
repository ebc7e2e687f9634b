//! The command loop: parses the input, decides whether each command is refused, postponed, queued for EXEC or run, and calls
//! its handler.
//!
//! A command can wait in three ways:
//!
//! - It is *postponed* before its handler runs, because it needs earlier replies or a script's source. Parsing stops meanwhile.
//! - Its request is *held* after the handler has run, until the `pipeline` lets it go to the store.
//! - It is *paused* by CLIENT PAUSE.
//!
//! Each request gets an *entry* in the reply queue (`replies`), which keeps the replies in order. An EXEC may contain
//! commands that this node runs itself, after the shards have run theirs; `remainder` has what is left of it.

use quorate_model_redis::commands::Compact;
use quorate_model_redis::commands::spec::Route;
use quorate_store::{ClientOutcome, Refusal};

use super::flow_control::accounting::{FEW_ARGUMENTS, parsed_bytes};
use super::input::Stage;
use super::pipeline::{Footprint, PipelineOrder};
use super::reply::muting::drop_reply;
use super::reply_queue::Entry;
use super::statistics::{ReplyStart, count_error_at};
use super::{ClientContext, ClientSession, CommandContext};
use crate::command_stats::Counter;
use crate::commands::admin::backup;
use crate::commands::blocking::Blocking;
use crate::commands::cluster::sentinel::{forgery, port};
use crate::commands::scripts::code;
use crate::commands::table::{self, CommandSpec};
use crate::commands::transactions::remainder::Element;
use crate::commands::{data, pubsub, transactions};
use crate::failure::{self, Handled};
use crate::wire::{Args, ProtocolError};

/// The most requests that one call of [`ClientSession::process`] makes. Between two calls the driver (the server's
/// event loop) returns the outcomes that are available at once.
pub(crate) const REQUESTS_PER_CALL: usize = 16;

/// The most commands that one call runs, so that other clients get their turn. Those that the store answers at once (the
/// fast path) make no request, so `REQUESTS_PER_CALL` does not limit them.
const COMMANDS_PER_CALL: usize = 128;

impl ClientSession {
    /// Parses and runs the commands that have arrived, as far as the limits allow.
    pub fn process(&mut self, ctx: &mut ClientContext<'_>) {
        let is_crowded = ctx.fast_path.as_ref().is_some_and(|store| store.is_crowded());
        self.flow.follow(ctx.node.config, is_crowded);
        if self
            .blocking
            .as_ref()
            .is_some_and(|(_, command)| command.is_held())
        {
            self.drive_blocked(ctx, Blocking::proceed);
            self.drain();
        }
        if self.has_slice() {
            self.write_next_slice();
        }
        self.ask_rest(ctx);
        let unparsed = self.input.buffer().len();
        self.run_input(ctx);
        if self.pipeline.unsent() > 0 && !self.has_yielded() {
            self.release_held(ctx);
        }
        self.report_growth(unparsed);
    }

    #[inline(always)]
    fn run_input(&mut self, ctx: &mut ClientContext<'_>) {
        let enough = ctx.requests.len() + REQUESTS_PER_CALL;
        for commands in 0.. {
            let must_log_in = !self.is_logged_in() && {
                self.log_in_by_default(&ctx.node.access);
                !self.needs_no_password(&ctx.node.access)
            };
            self.input.restrict(must_log_in);
            if self.must_stop(ctx.requests.len() >= enough || commands >= COMMANDS_PER_CALL) {
                self.leave_turn();
                if self.input.has_reached(Stage::HungUp) {
                    self.drive_blocked(ctx, Blocking::hang_up);
                    self.abandon_paused(ctx.node);
                }
                return;
            }
            if let Some(args) = self.order.resume() {
                self.execute(args, ctx);
                if !self.order.has_waiting() {
                    self.client.end_postponed();
                }
                continue;
            }
            // The commands of an EXEC that this node runs itself.
            if self.remainder.is_some() {
                self.continue_transaction(ctx);
                continue;
            }
            if self.ended() {
                return self.leave_turn();
            }
            let is_restore = |words: &Args| backup::is_permitted_restore(words, self.client.auth.login());
            match self.input.next(&ctx.node.config.wire, &is_restore) {
                Ok(None) if !self.input.buffer().is_empty() && self.lacks_memory_for_rest() => {
                    if self.input.is_receiving("watch") {
                        self.client.transaction.note_refused_watch();
                    }
                    if !self.input.refuse(ProtocolError::NoMemory) {
                        return;
                    }
                }
                Ok(None) => return,
                Ok(Some(args)) if self.lacks_memory_for(&args) => {
                    if args.is(0, "watch") {
                        self.client.transaction.note_refused_watch();
                    }
                    self.refuse_input(ProtocolError::NoMemory);
                }
                Ok(Some(args)) => {
                    self.replies.muting.next_command();
                    self.execute(args, ctx);
                    self.client.code.end_command();
                }
                Err(error) => self.refuse_input(error),
            }
        }
    }

    /// Replies to input that does not become a command.
    #[cold]
    fn refuse_input(&mut self, error: ProtocolError) {
        if error == ProtocolError::NoMemory && !self.client.transaction.is_open() {
            // The command may be a write, on which later ones of its pipeline build.
            let (entry_id, outcome) = (
                self.replies.next().wrapping_sub(1),
                ClientOutcome::NotApplied(Refusal::Busy),
            );
            self.pipeline
                .note_failure(entry_id, Footprint::ANY_WRITE, &outcome);
        }
        self.client.transaction.fail();
        self.replies.muting.next_command();
        let reply_start = self.reply_start();
        self.reply(|writer| writer.error(&error.to_line()));
        count_error_at(&self.output, reply_start.output);
        self.mute(reply_start);
        if error.ends() {
            self.input.reach(Stage::EndedByServer);
        }
    }

    /// Writes the next element of the reply to an EXEC that has commands for this node. Called in place of parsing a
    /// command, once the shards have answered.
    #[cold]
    #[inline(never)]
    fn continue_transaction(&mut self, ctx: &mut ClientContext<'_>) {
        // If the transaction has not run, EXEC has its reply already: null, or an error.
        self.remainder.take_if(|remainder| !remainder.has_run());
        let Some(remainder) = &mut self.remainder else {
            return;
        };
        remainder.withhold_skip(&mut self.replies.muting);
        match remainder.next_element() {
            Some(Element::Header(elements)) => {
                let start = self.reply_start();
                self.executing.is_nested = true;
                self.reply(|writer| writer.array(elements));
                self.mute(start);
            }
            Some(Element::Replied(counters, reply)) => self.write_element(counters, reply, ctx),
            Some(Element::Command(args)) => self.execute(args, ctx),
            None if !self.replies.is_empty() => self.order.run_alone(),
            None => {
                let last = self.replies.next().wrapping_sub(1);
                remainder.finish(
                    last,
                    &mut self.replies.muting,
                    self.client.tracking.as_deref_mut(),
                );
                (self.remainder, self.executing.is_nested) = (None, false);
                self.release_pushes();
                self.release_invalidations();
                self.output.end_reply();
            }
        }
    }

    /// Attempts one command, does its bookkeeping, and passes the requests that it has made through the pipeline.
    #[inline]
    fn execute(&mut self, args: Args, ctx: &mut ClientContext<'_>) {
        let (reply_start, sent) = (self.reply_start(), ctx.requests.len());
        self.attempt(&args, ctx);
        self.count(&args, reply_start, ctx);
        self.mute(reply_start);
        self.output.end_reply();
        // A request that has a footprint has passed the pipeline already.
        if ctx.requests.len() > sent && self.replies.footprint(reply_start.entry_id).is_none() {
            let has_more_input = !self.input.buffer().is_empty();
            self.pipeline.follow(self.pipeline_rules(ctx));
            self.pipeline
                .admit_parts(&mut self.replies, ctx.requests, sent, has_more_input);
        }
        let frame = self.input.recycle(args);
        self.statistics.time(
            reply_start.entry_id,
            frame,
            self.executing.now_us,
            self.client.identity.id,
            &mut self.replies,
        );
        self.take_ended(ctx);
    }

    /// Refuses a command, postpones it, queues it for EXEC, or dispatches it.
    #[inline(always)]
    fn attempt(&mut self, args: &Args, ctx: &mut ClientContext<'_>) {
        if self.client.subscriptions.is_confirming() && !self.can_share_confirmation(args) {
            return self.order.postpone(args);
        }
        if self.client.is_sentinel && self.attempt_as_sentinel(args, ctx) {
            return;
        }
        let spec = table::resolve(args).map_err(|text| self.client.transaction.malformed(args, text));
        self.statistics
            .note(spec.as_ref().map_or("NULL", |spec| spec.name), ctx.wall_ms);
        // Checks the login and the permissions.
        if let Ok(spec) = spec
            && !self.admit(spec, args, ctx)
        {
            return;
        }
        if let Ok(spec) = spec
            && (self.client.is_in_subscriber_mode() && self.refuse_in_subscriber_mode(spec)
                || !self.slots_to_validate.is_empty() && self.awaits_validation(spec, args, ctx)
                || spec.may_be_put_off
                    && (self.refuse_forgery(spec, args) || self.awaits_code(spec, args, ctx)))
        {
            return;
        }
        if self.client.transaction.queues(spec.as_ref().copied(), args) {
            return transactions::queue(&mut CommandContext::new(self, ctx), spec.as_ref().copied(), args);
        }
        // Such a command runs only when all earlier ones have their replies.
        if spec.as_ref().is_ok_and(|spec| spec.alone) && !self.client.subscriptions.is_confirming() {
            if !self.replies.is_empty() {
                self.order.postpone(args);
                return;
            }
            self.order.run_alone();
        }
        let entry_id = self.replies.next();
        let outcome = match spec {
            Ok(spec) => self
                .dispatch(spec, args, ctx)
                .map_err(|failure| failure.to_string().into_bytes()),
            Err(text) => Err(text),
        };
        self.replies.add_bytes(entry_id, args.wire_bytes());
        if args.len() > FEW_ARGUMENTS {
            self.replies.add_parsed(entry_id, parsed_bytes(args));
        }
        if let Err(text) = outcome {
            self.reply(|writer| writer.error(&text));
        }
        self.audits.executed(&self.replies, &self.output);
    }

    /// Handles a command in which the Sentinel port differs from the client port. Returns false for any other.
    #[cold]
    fn attempt_as_sentinel(&mut self, args: &Args, ctx: &mut ClientContext<'_>) -> bool {
        if !port::knows(args) {
            let text = failure::unknown_command(args.get(0), args.iter().skip(1));
            self.reply(|writer| writer.error(&text));
            return true;
        }
        let Ok(spec) = table::resolve(args) else {
            return false;
        };
        let Some(handler) = port::handler(&CommandContext::new(self, ctx), spec) else {
            return false;
        };
        self.statistics.note(spec.name, ctx.wall_ms);
        if self.admit(spec, args, ctx)
            && !(self.client.is_in_subscriber_mode() && self.refuse_in_subscriber_mode(spec))
        {
            self.statistics.begin(spec.counters(), spec.class());
            if let Err(failure) = handler(&mut CommandContext::new(self, ctx), args) {
                self.reply(|writer| writer.error(failure.to_string().as_bytes()));
            }
        }
        true
    }

    /// Refuses a command that is not allowed in subscriber mode. Returns whether it was refused.
    fn refuse_in_subscriber_mode(&mut self, spec: &CommandSpec) -> bool {
        let is_refused = !spec.while_subscribed && !self.executing.is_nested;
        if is_refused {
            self.reply(|writer| writer.error(pubsub::refusal_while_subscribed(spec).as_bytes()));
        }
        is_refused
    }

    /// Refuses a command that would forge one of Sentinel's events. Returns whether it was refused.
    fn refuse_forgery(&mut self, spec: &CommandSpec, args: &Args) -> bool {
        let is_refused = forgery::is_forgery(spec, args);
        if is_refused {
            self.client.transaction.fail();
            self.reply(|writer| writer.error(forgery::FORGERY.as_bytes()));
        }
        is_refused
    }

    /// Postpones a command that may use a slot of an MGET or EXISTS that has yet to validate what it has read. Returns
    /// whether the command waits.
    fn awaits_validation(&mut self, spec: &CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> bool {
        let order = self.pipeline_order(ctx);
        let waits = self
            .slots_to_validate
            .holds_back(spec, args, &self.replies, order);
        if waits {
            self.order.postpone(args);
        }
        waits
    }

    /// Postpones a script or function until its code is fetched from another shard. Returns whether the command waits.
    fn awaits_code(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &mut ClientContext<'_>) -> bool {
        let waits = code::fetch_missing(&mut CommandContext::new(self, ctx), spec, args);
        if waits {
            self.order.postpone(args);
        }
        waits
    }

    /// Runs a command that has passed all checks.
    #[inline(always)]
    pub(crate) fn dispatch(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        self.statistics.begin(spec.counters(), spec.class());
        self.expect_reply_of(spec, args);
        if spec.is_audited {
            self.audits.begin(&self.client, args, self.reply_start());
        } else if self.audits.is_queued {
            self.audits
                .end_transaction(&self.client, spec.name, self.reply_start());
        }
        if self.client.tracking.is_some() {
            return self.run_tracked(spec, args, ctx);
        }
        self.run_handler(spec, args, ctx)
    }

    #[inline(always)]
    pub(crate) fn run_handler(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        match (spec.handler, &spec.route) {
            (Some(handler), _) => handler(&mut CommandContext::new(self, ctx), args),
            // `Short` commands have a parser for their *compact form*: for SET, `parse_set` in the Redis model's
            // `commands/string.rs`, which yields an `Op::Set`. The store may pack plain ones (`BlindWrite`) into an `Op::Sets`.
            // They need no handler, so they do not pay for building its context.
            (None, Route::Short(parse)) if self.client.routing.database == 0 => {
                match parse(args, ctx.wall_ms) {
                    Ok(Compact::Read(query)) => self.read(ctx, spec, args, query),
                    Ok(Compact::Write(op)) if !data::needs_checks(&op) => self.write(ctx, spec, args, op),
                    parsed => data::send_compact(&mut CommandContext::new(self, ctx), spec, args, parsed),
                }
            }
            (None, _) => data::send(&mut CommandContext::new(self, ctx), spec, args),
        }
    }

    /// Counts the command that was just executed.
    #[inline]
    fn count(&mut self, args: &Args, reply_start: ReplyStart, ctx: &ClientContext<'_>) {
        match self.statistics.take_current() {
            // A postponed command, such as a login that waits for its hash, is counted when it is dispatched again.
            Some(_) if self.order.has_waiting() => {}
            Some(counters) => {
                self.statistics
                    .count_call(counters, reply_start, &mut self.replies, &self.output);
                let is_ordered = self.client.diagnosis.will_sample()
                    && self.pipeline_order(ctx) == PipelineOrder::Full
                    && (reply_start.output > 0 || self.replies.has(reply_start.entry_id.wrapping_sub(1)));
                self.client.observe(args, is_ordered, ctx);
            }
            None => self.count_not_run(args, reply_start, ctx),
        }
    }

    /// Counts a command that has not run: it was refused or queued, or is tried again later.
    fn count_not_run(&mut self, args: &Args, reply_start: ReplyStart, ctx: &ClientContext<'_>) {
        let is_refused = match self.replies.get_mut(reply_start.entry_id) {
            Some(entry) => matches!(entry, Entry::Encoded(reply) if reply.starts_with(b"-")),
            None => count_error_at(&self.output, reply_start.output),
        };
        let Ok(spec) = table::look_up(args) else { return };
        if is_refused {
            spec.counters().add(Counter::Rejected, 1);
        } else if !self.order.has_waiting() && self.client.transaction.has_queued_for_shard() {
            self.client.observe(args, false, ctx);
        }
    }

    /// If replies are off, drops the reply to the command that was just executed, now or when it arrives.
    #[inline]
    pub(super) fn mute(&mut self, start: ReplyStart) {
        if self.replies.muting.is_muted() {
            drop_reply(start, &mut self.replies, &mut self.output, &self.statistics);
        }
    }
}
