//! Counts each command once: as rejected, or as a call, which may fail. What decides is the reply that the client gets.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, Token};
use quorate_store::ClientOutcome;

use super::long_reply::SLICE_BYTES;
use super::ring::Entry;
use super::{ClientContext, ClientSession, table};
use crate::command_stats::{CommandCounters, Figure, count_error};
use crate::latency::{Begun, Call, Class};
use crate::wire::Args;

/// A session's part in this.
#[derive(Debug, Default)]
pub(super) struct Counting {
    /// The name of the last command, and the wall clock when it came.
    last: Option<(&'static str, u64)>,
    /// Of the command that is being executed. Those of ONCE are those of its write.
    current: Option<CommandCounters>,
    /// Where its duration is counted, if it is.
    timed: Option<(Class, CommandCounters)>,
    /// Commands since [`ClientSession::take_commands`].
    commands: u64,
    /// Of the commands since MULTI. They count when they have run.
    queued: Vec<CommandCounters>,
    /// The same of the transactions under way, by their places.
    sent: BTreeMap<u32, Vec<CommandCounters>>,
}

/// Counts the errors in a transaction's long reply while that is written. It has the commands whose replies are still to come.
pub(super) struct Failures(std::vec::IntoIter<CommandCounters>);

impl Failures {
    pub(super) fn note(&mut self, token: &Token, depth: usize) {
        let command = if depth == 1 { self.0.next() } else { None };
        if let (Token::Error(text), 1..) = (token, depth) {
            count_error(text);
            if let Some(counters) = command {
                counters.add(Figure::Failed, 1);
            }
        }
    }
}

impl Counting {
    /// Counts the commands of the transaction at this place, if there is one. Its reply is long.
    pub(super) fn take_transaction(&mut self, place: u32) -> Option<Failures> {
        let commands = self.sent.remove(&place)?;
        self.commands += commands.len() as u64;
        commands.iter().for_each(|counters| counters.ran(false));
        Some(Failures(commands.into_iter()))
    }

    /// A command has come, whether it runs or not.
    pub(super) fn note(&mut self, name: &'static str, wall_ms: u64) {
        self.last = Some((name, wall_ms));
    }

    pub(super) fn last(&self) -> Option<(&'static str, u64)> {
        self.last
    }

    /// A command runs.
    pub(super) fn begin(&mut self, counters: CommandCounters, class: Option<Class>) {
        (self.current, self.timed) = (Some(counters), class.zip(Some(counters)));
    }

    pub(super) fn leave_untimed(&mut self) {
        self.timed = None;
    }

    /// How many commands there are since MULTI.
    pub(super) fn queued(&self) -> usize {
        self.queued.len()
    }
}

/// Where the next reply begins.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) place: u32,
    pub(super) output: usize,
}

impl ClientSession {
    #[inline]
    pub(super) fn mark(&self) -> Mark {
        Mark {
            place: self.ring.next(),
            output: self.output.len(),
        }
    }

    /// How many commands were executed since the last call, for the node's counters.
    #[inline]
    pub fn take_commands(&mut self) -> u64 {
        std::mem::take(&mut self.counting.commands)
    }

    /// Times the command that was just dispatched, until its place is gone.
    #[inline]
    pub(super) fn time(&mut self, place: u32, frame: Bytes) {
        if let Some((class, counters)) = self.counting.timed.take() {
            let begun = Begun {
                class,
                counters,
                at_us: self.executing.now_us,
            };
            self.ring.time(
                place,
                Call {
                    begun,
                    connection: self.identity.id(),
                    frame,
                },
            );
        }
    }

    /// Counts the reply that was written from `start` on, if it is an error. Returns whether it is.
    #[inline]
    pub(super) fn count_error_at(&self, start: usize) -> bool {
        let [b'-', text @ ..] = self.output.since(start) else {
            return false;
        };
        count_error(text);
        true
    }

    /// Counts the command that was just executed.
    #[inline]
    pub(super) fn count(&mut self, args: &Args, mark: Mark, ctx: &ClientContext<'_>) {
        match self.counting.current.take() {
            // A login, for example, is dispatched again when its password is hashed.
            Some(_) if self.order.has_waiting() => {}
            Some(counters) => {
                self.count_call(counters, mark);
                self.observe(args, ctx);
            }
            None => self.count_not_run(args, mark, ctx),
        }
        self.follow_transaction(mark);
    }

    /// Counts a command that has not run: it was refused or queued, or is tried again later.
    fn count_not_run(&mut self, args: &Args, mark: Mark, ctx: &ClientContext<'_>) {
        let is_refused = match self.ring.get_mut(mark.place) {
            Some(entry) => matches!(entry, Entry::Encoded(reply) if reply.starts_with(b"-")),
            None => self.count_error_at(mark.output),
        };
        let Ok(spec) = table::look_up(args) else { return };
        if is_refused {
            spec.counters().add(Figure::Rejected, 1);
        } else if !self.order.has_waiting() && self.keeps_commands() {
            self.counting.queued.push(spec.counters());
            self.observe(args, ctx);
        }
    }

    /// Counts a command that was dispatched.
    #[inline]
    fn count_call(&mut self, counters: CommandCounters, mark: Mark) {
        self.counting.commands += 1;
        let is_answered = !self.ring.count(mark.place, counters);
        counters.ran(is_answered && self.count_error_at(mark.output));
    }

    /// Keeps the commands of a transaction that has just been sent, and forgets those of one that has ended otherwise.
    #[inline]
    fn follow_transaction(&mut self, mark: Mark) {
        if !self.counting.queued.is_empty() && self.transaction.is_none() {
            let queued = std::mem::take(&mut self.counting.queued);
            if matches!(self.ring.get_mut(mark.place), Some(Entry::Single { .. })) {
                self.counting.sent.insert(mark.place, queued);
            }
        }
    }

    /// Counts the commands of a transaction, if this is the outcome of one and is short.
    #[inline]
    pub(super) fn count_transaction(&mut self, place: u32, outcome: &ClientOutcome) {
        if !self.counting.sent.is_empty()
            && !matches!(outcome, ClientOutcome::Done(Answer::Reply(reply)) if reply.as_bytes().len() > SLICE_BYTES)
            && let Some(commands) = self.counting.sent.remove(&place)
            && let ClientOutcome::Done(Answer::Reply(reply)) = outcome
        {
            for (counters, has_failed) in commands.into_iter().zip(reply.errors()) {
                self.counting.commands += 1;
                counters.ran(has_failed);
            }
            for token in reply.tokens().skip(1) {
                if let Token::Error(text) = token {
                    count_error(&text);
                }
            }
        }
    }

    /// Frees the oldest place, whose reply was written from `start` on.
    #[inline]
    pub(super) fn pop_replied(&mut self, start: usize) {
        self.audit_replied(start);
        let has_failed = self.count_error_at(start);
        if self.ring.muting.take(self.ring.first()) {
            self.output.truncate(start);
        }
        if let Some(counters) = self.ring.pop()
            && has_failed
        {
            counters.add(Figure::Failed, 1);
        }
        if self.tracking.is_some() {
            self.release_invalidations();
        }
        self.output.end_reply();
    }
}
