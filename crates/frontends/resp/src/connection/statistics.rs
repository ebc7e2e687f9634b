//! Per-command statistics for INFO and the latency metrics.
//!
//! Each command is counted once: as rejected, or as a call, which may fail. The reply that the client gets decides
//! which. Commands in a transaction are counted when the reply to EXEC arrives.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, Token};
use quorate_store::ClientOutcome;

use super::reply::long::SLICE_BYTES;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};
use crate::command_stats::{CommandCounters, Counter, count_error};
use crate::commands::table;
use crate::commands::transactions::Transaction;
use crate::latency::{Begun, Call, Class};
use crate::wire::Args;

/// What a connection needs to remember for the statistics.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    /// The name of the last command, and the wall clock when it arrived.
    last: Option<(&'static str, u64)>,
    /// The counters of the command that is being executed. For ONCE (the exactly-once wrapper), those of the wrapped
    /// write.
    current: Option<CommandCounters>,
    /// Where the duration of the current command is recorded. `None` if it is not timed.
    timed: Option<(Class, CommandCounters)>,
    /// Commands executed since the last [`ClientSession::take_commands`].
    commands: u64,
    /// The counters of the commands of each transaction in flight, by its entry in the reply queue.
    sent: BTreeMap<u32, Vec<CommandCounters>>,
}

/// Counts the errors in a transaction's long reply while that is encoded. Holds the counters of the commands whose
/// replies are still to come.
pub(crate) struct Failures(std::vec::IntoIter<CommandCounters>);

impl Failures {
    pub(crate) fn note(&mut self, token: &Token, depth: usize) {
        let command = if depth == 1 { self.0.next() } else { None };
        if let (Token::Error(text), 1..) = (token, depth) {
            count_error(text);
            if let Some(counters) = command {
                counters.add(Counter::Failed, 1);
            }
        }
    }
}

impl Statistics {
    /// If this entry is a transaction, counts its commands as calls, and returns what will count the errors in its long
    /// reply.
    pub(crate) fn take_transaction(&mut self, entry_id: u32) -> Option<Failures> {
        let commands = self.sent.remove(&entry_id)?;
        self.commands += commands.len() as u64;
        commands.iter().for_each(|counters| counters.ran(false));
        Some(Failures(commands.into_iter()))
    }

    /// Records that a command has arrived, whether it runs or not.
    pub(crate) fn note(&mut self, name: &'static str, wall_ms: u64) {
        self.last = Some((name, wall_ms));
    }

    pub(crate) fn last(&self) -> Option<(&'static str, u64)> {
        self.last
    }

    /// Records that a command starts to run.
    pub(crate) fn begin(&mut self, counters: CommandCounters, class: Option<Class>) {
        (self.current, self.timed) = (Some(counters), class.zip(Some(counters)));
    }

    pub(crate) fn leave_untimed(&mut self) {
        self.timed = None;
    }

    /// Keeps the counters of a transaction's commands until its reply arrives.
    pub(crate) fn expect_transaction(&mut self, entry_id: u32, commands: Vec<CommandCounters>) {
        self.sent.insert(entry_id, commands);
    }
}

/// Where the next reply will begin: in the reply queue if it has to wait, and otherwise in the output.
#[derive(Clone, Copy)]
pub(crate) struct ReplyStart {
    pub(crate) entry_id: u32,
    pub(crate) output: usize,
}

impl ClientSession {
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
        std::mem::take(&mut self.statistics.commands)
    }

    /// Times the command that was just dispatched, until its entry leaves the reply queue.
    #[inline]
    pub(crate) fn time(&mut self, entry_id: u32, frame: Bytes) {
        if let Some((class, counters)) = self.statistics.timed.take() {
            let begun = Begun {
                class,
                counters,
                at_us: self.executing.now_us,
            };
            let call = Call {
                begun,
                connection: self.identity.id,
                frame,
            };
            self.replies.time(entry_id, call);
        }
    }

    /// Counts the reply that was written from `start` on, if it is an error. Returns whether it is.
    #[inline]
    pub(crate) fn count_error_at(&self, start: usize) -> bool {
        let [b'-', text @ ..] = self.output.since(start) else {
            return false;
        };
        count_error(text);
        true
    }

    /// Counts the command that was just executed.
    #[inline]
    pub(crate) fn count(&mut self, args: &Args, reply_start: ReplyStart, ctx: &ClientContext<'_>) {
        match self.statistics.current.take() {
            // A postponed command, such as a login that waits for its hash, is counted when it is dispatched again.
            Some(_) if self.order.has_waiting() => {}
            Some(counters) => {
                self.count_call(counters, reply_start);
                self.observe(args, ctx);
            }
            None => self.count_not_run(args, reply_start, ctx),
        }
    }

    /// Counts a command that has not run: it was refused or queued, or is tried again later.
    fn count_not_run(&mut self, args: &Args, reply_start: ReplyStart, ctx: &ClientContext<'_>) {
        let is_refused = match self.replies.get_mut(reply_start.entry_id) {
            Some(entry) => matches!(entry, Entry::Encoded(reply) if reply.starts_with(b"-")),
            None => self.count_error_at(reply_start.output),
        };
        let Ok(spec) = table::look_up(args) else { return };
        if is_refused {
            spec.counters().add(Counter::Rejected, 1);
        } else if !self.order.has_waiting()
            && self
                .transaction
                .as_ref()
                .is_some_and(Transaction::has_queued_for_shard)
        {
            self.observe(args, ctx);
        }
    }

    /// Counts a command that was dispatched.
    #[inline]
    pub(crate) fn count_call(&mut self, counters: CommandCounters, reply_start: ReplyStart) {
        self.statistics.commands += 1;
        let is_answered = !self.replies.count(reply_start.entry_id, counters);
        counters.ran(is_answered && self.count_error_at(reply_start.output));
    }

    /// Counts the commands of a transaction, if this is the outcome of one. For a long reply `Failures` does that.
    #[inline]
    pub(crate) fn count_transaction(&mut self, entry_id: u32, outcome: &ClientOutcome) {
        if !self.statistics.sent.is_empty()
            && !matches!(outcome, ClientOutcome::Done(Answer::Reply(reply)) if reply.as_bytes().len() > SLICE_BYTES)
            && let Some(commands) = self.statistics.sent.remove(&entry_id)
            && let ClientOutcome::Done(Answer::Reply(reply)) = outcome
        {
            for (counters, has_failed) in commands.into_iter().zip(reply.errors()) {
                self.statistics.commands += 1;
                counters.ran(has_failed);
            }
            for token in reply.tokens().skip(1) {
                if let Token::Error(text) = token {
                    count_error(&text);
                }
            }
        }
    }

    /// Removes the head of the reply queue, whose reply was written to the output from `start` on. Audits and counts
    /// that reply, drops it if it is muted, and sends the messages and invalidations that waited for it.
    #[inline]
    pub(crate) fn pop_replied(&mut self, start: usize) {
        self.audit_replied(start);
        let has_failed = self.count_error_at(start);
        if self.replies.muting.take(self.replies.first()) {
            self.output.truncate(start);
        }
        if let Some(counters) = self.replies.pop()
            && has_failed
        {
            counters.add(Counter::Failed, 1);
        }
        if !self.pushes.is_empty() {
            self.release_pushes();
        }
        if self.tracking.is_some() {
            self.release_invalidations();
        }
        self.output.end_reply();
    }
}
