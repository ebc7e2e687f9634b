//! The commands of a transaction that run on the client's node, such as CLIENT, CONFIG, INFO or SUBSCRIBE.
//!
//! They must not run if a WATCH aborts the transaction, so they follow the commands that the shards run. When those
//! have their replies, the session (a connection's state) writes the reply to EXEC element by element: either the next
//! reply of the shards, or that of a command which it executes as if it had just arrived. So every handler works in a
//! transaction, and HELLO or CLIENT REPLY affect the elements after them, as in Redis.
//!
//! Messages and invalidations that arrive meanwhile wait for the end of the reply.

use std::collections::VecDeque;

use quorate_proto::{Answer, Elements, Reply};
use quorate_store::ClientOutcome;

use super::Queued;
use crate::command_stats::CommandCounters;
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::wire::Args;

/// What is left to do for an EXEC. No later command of the connection runs before that.
#[derive(Debug)]
pub(crate) struct Remainder {
    steps: VecDeque<Step>,
    /// The shards' replies that are not written yet. `None` until they arrive, and if the transaction has not run.
    replies: Option<Elements>,
    has_header: bool,
    /// A CLIENT REPLY SKIP has run, which applies to the command after EXEC.
    skips_next: bool,
    /// The shards have run commands that follow a CLIENT TRACKING, so their keys may not be tracked.
    has_untracked_reads: bool,
}

/// One element of the reply to EXEC.
#[derive(Debug)]
enum Step {
    /// Write the shards' next reply, and count it as a call of its command.
    Write(CommandCounters),
    /// Execute a command.
    Execute(Args),
}

impl Remainder {
    pub(super) fn new(all: &[Queued]) -> Self {
        let step = |queued: &Queued| match queued.prepared {
            Some(_) => Step::Write(queued.spec.counters()),
            None => Step::Execute(queued.args()),
        };
        let mut after_tracking = all
            .iter()
            .skip_while(|queued| queued.spec.name != "client|tracking");
        Self {
            steps: all.iter().map(step).collect(),
            replies: None,
            has_header: false,
            skips_next: false,
            has_untracked_reads: after_tracking.any(|queued| queued.prepared.is_some()),
        }
    }

    /// For a transaction that needs no shard.
    pub(super) fn without_request(mut self) -> Self {
        self.replies = Some(Elements::default());
        self
    }
}

impl ClientSession {
    /// Takes the answer to an EXEC with [`Shape::Transaction`]. Returns false if that answer is the whole reply.
    #[cold]
    pub(crate) fn take_transaction(&mut self, entry_id: u32, database: u8, answer: &Answer) -> bool {
        let Answer::Reply(reply) = answer else {
            return false;
        };
        let Some(elements) = reply.elements() else {
            return false;
        };
        self.routing.database = database;
        let (Some(remainder), Some(entry)) = (&mut self.remainder, self.replies.get_mut(entry_id)) else {
            return false;
        };
        (remainder.replies, *entry) = (Some(elements), Entry::Vacant);
        true
    }

    /// Whether the reply to EXEC is being written, so that messages must wait for its end.
    pub(crate) fn is_replying_to_exec(&self) -> bool {
        self.remainder
            .as_ref()
            .is_some_and(|remainder| remainder.replies.is_some())
    }

    /// Does the next step of the remainder. Called in place of parsing a command, once the shards have answered.
    #[cold]
    pub(crate) fn continue_transaction(&mut self, ctx: &mut ClientContext<'_>) {
        let Some(remainder) = &mut self.remainder else {
            return;
        };
        let Some(replies) = &mut remainder.replies else {
            // EXEC has its reply already: null, or an error.
            self.remainder = None;
            return;
        };
        remainder.skips_next |= self.replies.muting.take_skip();
        if !std::mem::replace(&mut remainder.has_header, true) {
            let (elements, start) = (remainder.steps.len(), self.reply_start());
            self.executing.is_nested = true;
            self.reply(|writer| writer.array(elements));
            return self.mute(start);
        }
        match remainder.steps.pop_front() {
            Some(Step::Write(counters)) => {
                let missing = || Reply::of(|reply| reply.error(b"ERR internal error: a reply is missing"));
                let reply = replies.next().unwrap_or_else(missing);
                self.write_element(counters, reply, ctx);
            }
            Some(Step::Execute(args)) => self.execute_nested(args, ctx),
            None if self.replies.is_empty() => self.finish_transaction(),
            None => self.order.run_alone(),
        }
    }

    /// Passes a shard's reply through the reply queue, like the answer to a command of its own.
    fn write_element(&mut self, counters: CommandCounters, reply: Reply, ctx: &ClientContext<'_>) {
        let (start, shape, protocol, slot, write) =
            (self.reply_start(), Shape::Plain, self.protocol, 0, false);
        let entry_id = self.replies.push(Entry::Single {
            shape,
            protocol,
            slot,
            write,
        });
        self.replies.add_bytes(entry_id, reply.as_bytes().len());
        self.count_call(counters, start);
        self.mute(start);
        let outcome = ClientOutcome::Done(Answer::Reply(reply));
        self.complete_single(entry_id, (shape, protocol, slot, write), outcome, ctx);
        self.drain();
    }

    fn finish_transaction(&mut self) {
        let Some(remainder) = self.remainder.take() else {
            return;
        };
        self.executing.is_nested = false;
        if remainder.skips_next {
            self.replies.muting.skip_next();
        }
        self.release_pushes();
        self.track_after_exec(remainder.has_untracked_reads);
        self.output.end_reply();
    }
}
