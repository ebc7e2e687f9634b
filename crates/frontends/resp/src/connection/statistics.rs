//! Per-command statistics for INFO and the latency metrics.
//!
//! Each command is counted once: as rejected, or as a call, which may fail. The reply that the client gets decides
//! which. Commands in a transaction are counted when the reply to EXEC arrives.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, Token};
use quorate_store::ClientOutcome;

use super::output::Output;
use super::reply::long::SLICE_BYTES;
use super::reply_queue::ReplyQueue;
use crate::command_stats::{CommandCounters, Counter, count_error};
use crate::latency::{Begun, Call, Class};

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
    /// Commands executed since the last `ClientSession::take_commands`.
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

    /// The counters of the command that was just executed. `None` if it has not run.
    #[inline]
    pub(crate) fn take_current(&mut self) -> Option<CommandCounters> {
        self.current.take()
    }

    #[inline]
    pub(crate) fn take_commands(&mut self) -> u64 {
        std::mem::take(&mut self.commands)
    }

    /// Times the command that was just dispatched, until its entry leaves the reply queue.
    #[inline]
    pub(crate) fn time(
        &mut self,
        entry_id: u32,
        frame: Bytes,
        at_us: u64,
        connection: u32,
        replies: &mut ReplyQueue,
    ) {
        if let Some((class, counters)) = self.timed.take() {
            let begun = Begun {
                class,
                counters,
                at_us,
            };
            let call = Call {
                begun,
                connection,
                frame,
            };
            replies.time(entry_id, call);
        }
    }

    /// Counts a command that was dispatched.
    #[inline]
    pub(crate) fn count_call(
        &mut self,
        counters: CommandCounters,
        reply_start: ReplyStart,
        replies: &mut ReplyQueue,
        output: &Output,
    ) {
        self.commands += 1;
        let is_answered = !replies.count(reply_start.entry_id, counters);
        counters.ran(is_answered && count_error_at(output, reply_start.output));
    }

    /// Counts the commands of a transaction, if this is the outcome of one. For a long reply `Failures` does that.
    #[inline]
    pub(crate) fn count_transaction(&mut self, entry_id: u32, outcome: &ClientOutcome) {
        if !self.sent.is_empty()
            && !matches!(outcome, ClientOutcome::Done(Answer::Reply(reply)) if reply.as_bytes().len() > SLICE_BYTES)
            && let Some(commands) = self.sent.remove(&entry_id)
            && let ClientOutcome::Done(Answer::Reply(reply)) = outcome
        {
            for (counters, has_failed) in commands.into_iter().zip(reply.errors()) {
                self.commands += 1;
                counters.ran(has_failed);
            }
            for token in reply.tokens().skip(1) {
                if let Token::Error(text) = token {
                    count_error(&text);
                }
            }
        }
    }
}

/// Where the next reply will begin: in the reply queue if it has to wait, and otherwise in the output.
#[derive(Clone, Copy)]
pub(crate) struct ReplyStart {
    pub(crate) entry_id: u32,
    pub(crate) output: usize,
}

/// Counts the reply that was written from `start` on, if it is an error. Returns whether it is.
#[inline]
pub(crate) fn count_error_at(output: &Output, start: usize) -> bool {
    let [b'-', text @ ..] = output.since(start) else {
        return false;
    };
    count_error(text);
    true
}
