//! Turns the store's outcomes into replies.
//!
//! Outcomes arrive in any order. Each is stored in its request's entry of the reply queue, and finished entries move from the
//! head of the queue to the output, so that replies leave in the order of their commands.

use quorate_proto::Answer;
use quorate_store::{ClientOutcome, RequestId};

use super::pipeline::Completed;
use super::reply::{Shape, long};
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};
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
        self.count_transaction(entry_id, &outcome);
        let bytes = self.flow.learn_reply_size(&outcome);
        self.flow.forget_deferred(id);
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
            Some(Entry::Group(_)) => {
                self.replies.add_bytes(entry_id, bytes);
                self.complete_part(entry_id, 0, outcome, ctx);
            }
            Some(&mut Entry::Member { group, part }) => {
                if let Some(entry) = self.replies.get_mut(entry_id) {
                    *entry = Entry::Vacant;
                }
                self.replies.add_bytes(group, bytes);
                self.complete_part(group, part as usize, outcome, ctx);
            }
            Some(Entry::Blocked(_)) => self.complete_blocked(outcome, ctx),
            Some(Entry::FunctionCodes) => self.complete_function_codes(entry_id, outcome),
            Some(Entry::Fetch(_)) => self.complete_fetch(entry_id, outcome, ctx),
            Some(Entry::Node(_)) => self.complete_confirmation(id, ctx),
            None => self.complete_wait(entry_id, outcome, ctx),
            Some(Entry::Answered { .. } | Entry::Encoded(_) | Entry::Vacant) => {}
        }
    }

    /// Moves finished replies to the output, and resumes parsing if that has freed enough capacity.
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
                    Shape::Watched => self.watched.answered(&answer),
                    Shape::Transaction(database) if self.take_transaction(entry_id, database, &answer) => {
                        return;
                    }
                    Shape::FunctionStats => self.add_running_function(&mut answer),
                    _ => {}
                }
                let answer = shape.resolve_time(answer, ctx.wall_ms);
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
}
