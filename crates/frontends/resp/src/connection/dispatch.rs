//! The command loop: parses the input, decides whether each command is refused, postponed, queued for EXEC or run, and calls
//! its handler.

use quorate_proto::Feature;

use super::input::Stage;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession, sending};
use crate::commands::data::Prepared;
use crate::commands::table::{self, CommandSpec};
use crate::commands::{data, once};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

/// The most requests that one call of [`ClientSession::process`] makes. Between two calls the driver (the server's
/// event loop) returns the outcomes that are available at once.
pub(crate) const REQUESTS_PER_CALL: usize = 16;

/// The most commands that one call runs, so that other clients get their turn. Commands on the fast path make no
/// request, so `REQUESTS_PER_CALL` does not limit them.
const COMMANDS_PER_CALL: usize = 128;

impl ClientSession {
    /// Parses and runs the commands that have arrived, as far as the limits allow.
    pub fn process(&mut self, ctx: &mut ClientContext<'_>) {
        self.flow.follow(ctx.node.config);
        self.resume_woken(ctx);
        if self.has_slice() {
            self.write_next_slice();
        }
        self.ask_rest(ctx);
        self.run_input(ctx);
        if self.pipeline.unsent() > 0 && !self.has_yielded() {
            self.release_held(ctx);
        }
    }

    #[inline(always)]
    fn run_input(&mut self, ctx: &mut ClientContext<'_>) {
        let enough = ctx.requests.len() + REQUESTS_PER_CALL;
        for commands in 0.. {
            let must_log_in = !self.is_logged_in() && {
                self.log_in_by_default(&ctx.node.access);
                !ctx.node.access.users.default_user().is_open()
            };
            self.input.restrict(must_log_in);
            if self.must_stop(ctx.requests.len() >= enough || commands >= COMMANDS_PER_CALL) {
                if self.input.has_reached(Stage::HungUp) {
                    self.notice_hang_up(ctx);
                    self.abandon_paused(ctx.node);
                }
                return;
            }
            if let Some(args) = self.order.resume() {
                self.execute(args, ctx);
                self.diagnosis.totals.take_if(|_| !self.order.has_waiting());
                self.login_state.hash.take_if(|_| !self.order.has_waiting());
                self.executing.found_script.take_if(|_| !self.order.has_waiting());
                continue;
            }
            if self.remainder.is_some() {
                self.continue_transaction(ctx);
                continue;
            }
            if self.ended() {
                return;
            }
            match self.input.next(&ctx.node.config.wire) {
                Ok(None) => return,
                Ok(Some(args)) => {
                    self.replies.muting.next_command();
                    self.execute(args, ctx);
                    self.executing.found_script = None;
                }
                Err(error) => {
                    self.fail_transaction();
                    self.replies.muting.next_command();
                    let reply_start = self.reply_start();
                    self.reply(|writer| writer.error(&error.to_line()));
                    self.count_error_at(reply_start.output);
                    self.mute(reply_start);
                    if error.ends() {
                        self.input.reach(Stage::EndedByServer);
                    }
                }
            }
        }
    }

    /// Executes a command of a transaction on this node.
    #[inline(never)]
    pub(crate) fn execute_nested(&mut self, args: Args, ctx: &mut ClientContext<'_>) {
        self.execute(args, ctx);
    }

    /// Attempts one command, does its bookkeeping, and passes the requests that it has made through the pipeline.
    #[inline]
    fn execute(&mut self, args: Args, ctx: &mut ClientContext<'_>) {
        let (reply_start, sent) = (self.reply_start(), ctx.requests.len());
        self.attempt(&args, ctx);
        self.count(&args, reply_start, ctx);
        self.mute(reply_start);
        self.output.end_reply();
        if ctx.requests.len() > sent {
            let has_more_input = !self.input.buffer().is_empty();
            self.pipeline.follow(self.pipeline_rules(ctx));
            self.pipeline
                .admit(&mut self.replies, ctx.requests, sent, has_more_input);
            if self.pipeline.lacks_words(reply_start.entry_id) {
                self.give_words(reply_start.entry_id, &args, ctx);
            }
        }
        let frame = self.input.recycle(args);
        self.time(reply_start.entry_id, frame);
        self.take_ended(ctx);
    }

    /// Tells the pipeline the command behind a compact operation that it holds, so that the command can be gathered.
    #[inline(never)]
    fn give_words(&mut self, entry_id: u32, args: &Args, ctx: &ClientContext<'_>) {
        let inner = args.is(0, "once").then(|| once::inner(args)).flatten();
        let args = inner.as_ref().map_or(args, |(_, args)| args);
        if matches!(self.replies.get_mut(entry_id), Some(Entry::Single { .. }))
            && self.routing.database == 0
            && let Ok(spec) = table::look_up(args)
            && spec.handler.is_none()
            && !spec.alone
            && data::is_known(spec, ctx)
        {
            let run = self.run_of(ctx, vec![Prepared::new(spec, args)], None);
            self.pipeline.give_words(run);
        }
    }

    /// Refuses a command, postpones it, queues it for EXEC, or dispatches it.
    fn attempt(&mut self, args: &Args, ctx: &mut ClientContext<'_>) {
        if self.is_sentinel && self.attempt_as_sentinel(args, ctx) {
            return;
        }
        let spec = table::resolve(args).map_err(|text| self.malformed(args, text));
        self.statistics
            .note(spec.as_ref().map_or("NULL", |spec| spec.name), ctx.wall_ms);
        if let Ok(spec) = spec
            && !self.admit(spec, args, ctx)
        {
            return;
        }
        if let Ok(spec) = spec
            && (self.is_in_subscriber_mode() && self.refuse_in_subscriber_mode(spec)
                || !self.slots_to_validate.is_empty() && self.awaits_validation(spec, args, ctx)
                || spec.may_be_put_off && (self.refuse_forgery(spec, args) || self.postpone(spec, args, ctx)))
        {
            return;
        }
        if self.queue(spec.as_ref().copied(), args, ctx) {
            return;
        }
        if spec.as_ref().is_ok_and(|spec| spec.alone) {
            if !self.replies.is_empty() {
                self.order.postpone(args);
                return;
            }
            self.order.run_alone();
        }
        let (entry_id, sent) = (self.replies.next(), ctx.requests.len());
        let bytes = args.wire_bytes() + self.queued_bytes();
        let outcome = match spec {
            Ok(spec) => self
                .dispatch(spec, args, ctx)
                .map_err(|failure| ctx.node.error_text(failure)),
            Err(text) => Err(text),
        };
        sending::allow_time(&mut ctx.requests[sent..], bytes);
        self.replies.add_bytes(entry_id, args.wire_bytes());
        if let Err(text) = outcome {
            self.reply(|writer| writer.error(&text));
        }
        self.audit_executed();
    }

    /// Postpones a script or function until its code is fetched from another shard. Returns whether the command waits.
    fn postpone(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &mut ClientContext<'_>) -> bool {
        if self.is_in_script_shard(ctx.node)
            || !ctx.node.has_queues()
            || self.executing.found_script.is_some()
        {
            return false;
        }
        let inner = (spec.name == "once").then(|| once::inner(args)).flatten();
        let (spec, command) = inner.as_ref().map_or((spec, args), |(spec, args)| (*spec, args));
        let waits = match spec.name {
            "fcall" | "fcall_ro" if self.transaction.is_none() => {
                self.fetch_functions([command.bytes(1)].into(), ctx)
            }
            "exec" => self.fetch_functions(self.queued_functions(), ctx),
            name => name.starts_with("eval") && self.fetch_script(spec, command, ctx),
        };
        if waits {
            self.order.postpone(args);
        }
        waits
    }

    /// Runs a command that has passed all checks.
    pub(crate) fn dispatch(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        self.statistics.begin(spec.counters(), spec.class());
        self.expect_reply_of(spec, args);
        if spec.is_audited {
            self.audit(args);
        } else if self.audits.is_queued {
            self.audit_transaction(spec.name);
        }
        if self.routing.database > 0 && !ctx.node.knows(Feature::Databases) && !spec.has_flag("loading") {
            return Err(Failure::Fixed(
                "LOADING the cluster does not have this database yet; retry in a moment if the cluster is new, and \
                 otherwise upgrade all nodes",
            ));
        }
        if self.tracking.is_some() {
            return self.run_tracked(spec, args, ctx);
        }
        self.run_handler(spec, args, ctx)
    }

    #[inline]
    pub(crate) fn run_handler(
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
}
