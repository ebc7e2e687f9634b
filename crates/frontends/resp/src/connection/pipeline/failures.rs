//! Remembers that writes of a pipeline have failed, so that the commands which build on them do not run (Q1).
//!
//! This concerns only commands that the client has sent before it could have seen the error.
//!
//! A request *builds on* an earlier write to another slot if it may make that write's data known, as an LPUSH of a job's
//! name does. Its *footprint* has what is needed to tell. An *entry* is a request's place in the connection's reply queue.
//!
//! Codes such as Q1 name rules in `docs/internals/rules.md`.

use quorate_store::{ClientOutcome, Refusal};

use super::{Footprint, PipelineOrder, is_before};
use crate::connection::reply_queue::ReplyQueue;

#[derive(Debug, Default)]
pub(super) struct Failures(Option<Failed>);

#[derive(Clone, Copy, Debug)]
struct Failed {
    /// A footprint that stands for all failed writes.
    footprint: Footprint,
    /// The entry of the earliest.
    entry_id: u32,
    /// The first entry id that is not affected: the next one at the time when more input arrived. `None` until it has.
    until: Option<u32>,
}

impl Failures {
    /// Whether a write has failed, and the client may not know that yet.
    pub(super) fn has_any(&self) -> bool {
        self.0.is_some()
    }

    /// Called when more input arrives. The client may have seen all errors so far, so they do not affect that input.
    #[inline]
    pub(super) fn input_arrived(&mut self, replies: &ReplyQueue) {
        if let Some(failed) = &mut self.0
            && !is_before(replies.first(), *failed.until.get_or_insert(replies.next()))
        {
            self.0 = None;
        }
    }

    /// Records a write that has ended with another outcome than an answer.
    pub(super) fn add(&mut self, mut entry_id: u32, mut footprint: Footprint, outcome: &ClientOutcome) {
        // As in Redis, a pipeline continues after an error that the client itself has caused. A session from the future is
        // no such error: a node's wrong clock causes it, and other shards may accept the session.
        if let ClientOutcome::NotApplied(Refusal::KeyTooLong | Refusal::OtherCommand) = outcome {
            return;
        }
        if let Some(other) = self.0 {
            if is_before(other.entry_id, entry_id) {
                entry_id = other.entry_id;
            }
            if footprint != other.footprint {
                footprint = Footprint::ANY_WRITE;
            }
        }
        self.0 = Some(Failed {
            footprint,
            entry_id,
            until: None,
        });
    }

    /// Whether a request must be refused.
    pub(super) fn affect(&self, entry_id: u32, footprint: Footprint, order: PipelineOrder) -> bool {
        self.0.is_some_and(|failed| {
            is_before(failed.entry_id, entry_id)
                && failed.until.is_none_or(|until| is_before(entry_id, until))
                && footprint.builds_on(failed.footprint, order)
        })
    }

    /// Records that a request was refused, so that those which build on it are refused too. That does not make the
    /// failure last longer, or a connection that is never idle would be refused forever.
    pub(super) fn add_refused(&mut self) {
        if let Some(failed) = &mut self.0 {
            failed.footprint = Footprint::ANY_WRITE;
        }
    }
}
