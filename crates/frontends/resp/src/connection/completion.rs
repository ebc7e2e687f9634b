//! Turns the store's outcomes into replies.
//!
//! Outcomes arrive in any order. Each is stored in its request's entry of the reply queue, and finished entries move from the
//! head of the queue to the output, so that replies leave in the order of their commands.
//!
//! An *outcome* is a shard's *answer*, or a failure. A `Shape` says how an answer becomes the client's reply. The
//! `pipeline` holds requests that must follow earlier ones, and may have *gathered* several into one, whose outcome then
//! stands for all.

use bytes::Bytes;
use quorate_proto::{Answer, Reply};
use quorate_store::{ClientOutcome, Refusal, RequestId};

use super::pipeline::{Completed, Footprint};
use super::reply::long::{self, Piece, Unwritten};
use super::reply::{Shape, write_array};
use super::reply_queue::Entry;
use super::statistics::count_error_at;
use super::{ClientContext, ClientSession, WaitContext};
use crate::command_stats::{CommandCounters, Counter};
use crate::commands::blocking::{Blocking, Progress};
use crate::commands::multi_step::FinalReply;
use crate::failure;
use crate::wire::{Protocol, Writer, encoded};

impl ClientSession {
    /// Takes the outcome of a request, and ignores it if the request is unknown. Resumes parsing if that had stopped
    /// because too much was in flight.
    pub fn complete(&mut self, id: RequestId, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        match self.pipeline.complete(&mut self.replies, id.0 as u32, &outcome) {
            Completed::Final => {
                self.pipeline.release(&mut self.replies, ctx.requests);
                self.take_outcome(id, outcome, ctx);
            }
            Completed::Rerouted => self.invalidate_own_write(id, ctx),
            Completed::Gathered(changed) => {
                self.flow.forget_deferred(id);
                self.invalidate_own_keys(changed.as_deref(), ctx);
            }
        }
        self.release_held(ctx);
        self.advance(ctx);
    }

    /// Sends the held requests that have nothing left to wait for.
    #[inline]
    pub(crate) fn release_held(&mut self, ctx: &mut ClientContext<'_>) {
        self.pipeline.release(&mut self.replies, ctx.requests);
        self.take_ended(ctx);
    }

    /// Completes the requests that the pipeline has refused, or has sent as steps of a gathered pipeline.
    #[inline(always)]
    pub(crate) fn take_ended(&mut self, ctx: &mut ClientContext<'_>) {
        while self.pipeline.has_ended() {
            self.take_next_ended(ctx);
        }
    }

    /// Not inlined, because most commands have no such outcome.
    #[inline(never)]
    fn take_next_ended(&mut self, ctx: &mut ClientContext<'_>) {
        if let Some((id, outcome)) = self.pipeline.next_ended() {
            self.take_outcome(id, outcome, ctx);
            self.drain();
        }
    }

    /// Hands a final outcome to whatever waits for it in the reply queue.
    #[inline(always)]
    fn take_outcome(&mut self, id: RequestId, outcome: ClientOutcome, ctx: &mut ClientContext<'_>) {
        let entry_id = id.0 as u32;
        self.statistics.count_transaction(entry_id, &outcome);
        let bytes = self.flow.learn_reply_size(&outcome);
        self.flow.forget_deferred(id);
        if self.replies.reserved() > 0 {
            self.replies.set_reserved(entry_id, 0);
        }
        match self.replies.get_mut(entry_id) {
            Some(&mut Entry::Single {
                shape,
                protocol,
                slot,
                write,
            }) => {
                match outcome {
                    ClientOutcome::Done(Answer::Part { tokens, rest }) => {
                        self.take_part(entry_id, protocol, tokens, rest);
                    }
                    outcome => self.complete_single(entry_id, (shape, protocol, slot, write), outcome, ctx),
                }
                self.replies.add_bytes(entry_id, bytes);
            }
            Some(Entry::Long(long)) => {
                let protocol = long.protocol;
                match outcome {
                    ClientOutcome::Done(Answer::Part { tokens, rest }) => {
                        self.take_part(entry_id, protocol, tokens, rest);
                    }
                    _ => self.abort_reply(),
                }
            }
            Some(Entry::MultiStep(_)) => {
                self.replies.add_bytes(entry_id, bytes);
                self.complete_part(entry_id, 0, outcome, ctx);
            }
            Some(&mut Entry::Part { command_id, index }) => {
                self.replies.replace(entry_id, Entry::Vacant);
                self.replies.add_bytes(command_id, bytes);
                self.complete_part(command_id, index as usize, outcome, ctx);
            }
            // Only a blocked command makes requests that have no entry.
            Some(Entry::Blocked(_)) | None => {
                self.drive_blocked(ctx, |blocking, ctx| blocking.take(entry_id, outcome, ctx))
            }
            Some(Entry::Node(_)) => self.complete_confirmation(id, ctx),
            Some(Entry::Answered { .. } | Entry::Array(..) | Entry::Encoded(_) | Entry::Vacant) => {}
        }
    }

    /// Moves finished replies to the output, and resumes parsing if that has freed enough capacity.
    #[inline]
    pub(crate) fn advance(&mut self, ctx: &mut ClientContext<'_>) {
        self.drain();
        self.ask_rest(ctx);
        if self.can_resume_parsing() {
            self.process(ctx);
        }
    }

    /// Moves the finished replies at the head of the reply queue to the output.
    pub(crate) fn drain(&mut self) {
        while let Some(head) = self.replies.head_mut() {
            let start = self.output.len();
            match head {
                Entry::Single { .. }
                | Entry::Node(_)
                | Entry::MultiStep(_)
                | Entry::Part { .. }
                | Entry::Blocked(_) => return,
                Entry::Long(_) => {
                    if !self.begin_slices() {
                        return;
                    }
                }
                Entry::Array(protocol, answers) => {
                    write_array(answers, &mut Writer::new(self.output.tail(), *protocol))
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

    /// Removes the head of the reply queue, whose reply was written to the output from `start` on. Audits and counts
    /// that reply, drops it if it is muted, and sends the messages and invalidations that waited for it.
    #[inline]
    pub(crate) fn pop_replied(&mut self, start: usize) {
        self.audits.replied(&self.replies, &self.output, start);
        let has_failed = count_error_at(&self.output, start);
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
        if self.client.tracking.is_some() {
            self.release_invalidations();
        }
        self.output.end_reply();
    }

    /// Turns the outcome of a command's only request into its reply, which goes straight to the output if it is next.
    #[inline(always)]
    pub(crate) fn complete_single(
        &mut self,
        entry_id: u32,
        (shape, protocol, slot, write): (Shape, Protocol, u16, bool),
        outcome: ClientOutcome,
        ctx: &ClientContext<'_>,
    ) {
        let text = match outcome {
            ClientOutcome::Done(mut answer) => {
                match shape {
                    Shape::Watched => self.client.transaction.take_marks(&answer),
                    Shape::Transaction(database) if self.take_transaction(entry_id, database, &answer) => {
                        return;
                    }
                    Shape::FunctionStats => self.client.diagnosis.add_running_function(&mut answer),
                    _ => {}
                }
                if matches!(answer, Answer::Reply(_) | Answer::Ordered(_))
                    && answer.bytes() > long::SLICE_BYTES
                {
                    self.take_long(entry_id, shape, protocol, answer);
                } else if self.replies.is_head(entry_id) {
                    let start = self.output.len();
                    shape.put(answer, protocol, &mut self.output);
                    self.pop_replied(start);
                } else if let Some(entry) = self.replies.get_mut(entry_id) {
                    *entry = Entry::Answered {
                        shape,
                        protocol,
                        answer,
                    };
                }
                return;
            }
            ClientOutcome::Redirect { leader } => ctx.node.moved_error(slot, leader, write),
            ClientOutcome::NotApplied(refusal) if write => failure::not_applied(refusal),
            ClientOutcome::NotApplied(refusal) => failure::not_read(refusal),
            ClientOutcome::Unknown(reason) if write => failure::unknown(reason),
            ClientOutcome::Unknown(reason) => failure::unavailable(failure::unknown_reason(reason)),
        };
        if let Some(entry) = self.replies.get_mut(entry_id) {
            *entry = Entry::Encoded(encoded(protocol, |writer| writer.error(&text)));
        }
    }

    /// Puts the reply of a multi-step command into its entry. A long one will be encoded in slices.
    pub(super) fn complete_multi_step(
        &mut self,
        entry_id: u32,
        protocol: Protocol,
        reply: FinalReply,
        ctx: &ClientContext<'_>,
    ) {
        let entry = match reply {
            FinalReply::Answer(shape, answer) => {
                return self.complete_single(
                    entry_id,
                    (shape, protocol, 0, false),
                    ClientOutcome::Done(answer),
                    ctx,
                );
            }
            FinalReply::Array(answers)
                if answers.len() > long::SLICE_BYTES / 8
                    || answers.iter().map(Answer::bytes).sum::<usize>() > long::SLICE_BYTES =>
            {
                Unwritten::of(
                    Piece::Array(answers.len()),
                    answers.into_iter().map(Piece::Answer),
                )
                .into_entry(protocol, None)
            }
            FinalReply::EncodedArray(length, pieces)
                if pieces.iter().map(Bytes::len).sum::<usize>() > long::SLICE_BYTES =>
            {
                Unwritten::of(Piece::Array(length), pieces.into_iter().map(Piece::Encoded))
                    .into_entry(protocol, None)
            }
            FinalReply::Array(answers) => Entry::Array(protocol, answers),
            reply => Entry::Encoded(encoded(protocol, |writer| reply.write(writer))),
        };
        self.replies.replace(entry_id, entry);
    }

    /// Starts a command that blocks the connection.
    pub(super) fn block(&mut self, command: Box<dyn Blocking>, ctx: &mut ClientContext<'_>) {
        self.blocking = Some((self.replies.push(Entry::Blocked(self.client.protocol)), command));
        self.order.run_alone();
        // The time for which a client chooses to wait is not latency.
        self.statistics.leave_untimed();
        self.drive_blocked(ctx, Blocking::proceed);
    }

    /// Passes an event to the blocked command, if there is one, and replies if the command ends with it.
    #[inline(never)]
    pub(super) fn drive_blocked(
        &mut self,
        ctx: &mut ClientContext<'_>,
        event: impl FnOnce(&mut dyn Blocking, &mut WaitContext<'_>) -> Progress,
    ) {
        let Some((entry_id, mut command)) = self.blocking.take() else {
            return;
        };
        match event(&mut *command, &mut WaitContext::new(self, entry_id, ctx)) {
            Progress::Waits => self.blocking = Some((entry_id, command)),
            Progress::AwaitsUsers => (self.blocking, self.order.is_held) = (Some((entry_id, command)), true),
            Progress::Abandoned => {
                self.replies.replace(entry_id, Entry::Vacant);
                self.end();
                self.drain();
            }
            Progress::Ended {
                outcome,
                slot,
                is_write,
            } => {
                let Some(&mut Entry::Blocked(protocol)) = self.replies.get_mut(entry_id) else {
                    return;
                };
                // The pipeline refuses the wait on behalf of the write that would follow it.
                let is_refused_write = outcome == ClientOutcome::NotApplied(Refusal::EarlierFailed);
                // The write of a woken command bypasses the pipeline, so its failure must be reported there.
                if is_write && !is_refused_write && !matches!(outcome, ClientOutcome::Done(_)) {
                    self.pipeline
                        .note_failure(entry_id, Footprint::ANY_WRITE, &outcome);
                }
                let entry = (Shape::Plain, protocol, slot, is_write || is_refused_write);
                self.complete_single(entry_id, entry, outcome, ctx);
            }
        }
    }

    /// Takes the answer to an EXEC with [`Shape::Transaction`]. Returns false if that answer is the whole reply.
    #[cold]
    pub(crate) fn take_transaction(&mut self, entry_id: u32, database: u8, answer: &Answer) -> bool {
        let Answer::Reply(reply) = answer else {
            return false;
        };
        let Some(elements) = reply.elements() else {
            return false;
        };
        self.client.routing.database = database;
        let (Some(remainder), Some(entry)) = (&mut self.remainder, self.replies.get_mut(entry_id)) else {
            return false;
        };
        remainder.take_replies(elements, answer.bytes());
        *entry = Entry::Vacant;
        true
    }

    /// Whether the reply to EXEC is being written, so that messages must wait for its end.
    pub(crate) fn is_replying_to_exec(&self) -> bool {
        self.remainder
            .as_ref()
            .is_some_and(|remainder| remainder.has_run())
    }

    /// Passes a shard's reply through the reply queue, like the answer to a command of its own.
    pub(super) fn write_element(&mut self, counters: CommandCounters, reply: Reply, ctx: &ClientContext<'_>) {
        let (start, shape, protocol, slot, write) =
            (self.reply_start(), Shape::Plain, self.client.protocol, 0, false);
        let entry_id = self.replies.push(Entry::Single {
            shape,
            protocol,
            slot,
            write,
        });
        self.replies.add_bytes(entry_id, reply.as_bytes().len());
        self.statistics
            .count_call(counters, start, &mut self.replies, &self.output);
        self.mute(start);
        let outcome = ClientOutcome::Done(Answer::Reply(reply));
        self.complete_single(entry_id, (shape, protocol, slot, write), outcome, ctx);
        self.drain();
    }
}
