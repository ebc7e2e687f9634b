//! Chooses the error reply of a command of which some requests have failed.
//!
//! The reply reports the worst failure, and never claims that nothing was written when some keys were.

use quorate_proto::{Answer, Token};
use quorate_store::ClientOutcome;

use super::{FinalReply, Next};
use crate::connection::NodeView;
use crate::failure::{self, Text};

/// What has become of a command's requests so far.
#[derive(Debug)]
pub(crate) struct Outcomes {
    /// The slot that a MOVED error names.
    slot: u16,
    writes: bool,
    /// The worst failure: its kind, the reason to give if only some keys were written, and the error reply.
    worst: Option<(Severity, &'static str, Text)>,
    has_success: bool,
}

/// How a request has failed. A later variant is worse.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// It was certainly not applied.
    Refused,
    /// Another store leads its shard.
    Redirected,
    /// It may or may not be applied.
    Unknown,
}

impl Outcomes {
    /// For a command that reads. A MOVED error would name `slot`.
    pub(crate) fn of_reads(slot: u16) -> Self {
        Self {
            slot,
            writes: false,
            worst: None,
            has_success: false,
        }
    }

    /// For a command that writes. A MOVED error would name `slot`.
    pub(crate) fn of_writes(slot: u16) -> Self {
        Self {
            writes: true,
            ..Self::of_reads(slot)
        }
    }

    /// Records an outcome, and returns its answer if the request has succeeded.
    #[inline]
    pub(crate) fn record(&mut self, outcome: ClientOutcome, node: &NodeView) -> Option<Answer> {
        match outcome {
            ClientOutcome::Done(Answer::Error(error)) => {
                self.refuse("a key was refused", error.to_string().into_bytes())
            }
            ClientOutcome::Done(answer) => {
                self.has_success = true;
                return Some(answer);
            }
            ClientOutcome::Redirect { leader } => {
                let text = node.moved_error(self.slot, leader, self.writes);
                self.fail(Severity::Redirected, "another store leads the shard", text);
            }
            ClientOutcome::NotApplied(refusal) if self.writes => {
                self.refuse("a write was not applied", failure::not_applied(refusal))
            }
            ClientOutcome::Unknown(reason) if self.writes => {
                self.fail(Severity::Unknown, "", failure::unknown(reason))
            }
            ClientOutcome::NotApplied(refusal) => self.refuse("", failure::not_read(refusal)),
            ClientOutcome::Unknown(reason) => {
                self.refuse("", failure::unavailable(failure::unknown_reason(reason)))
            }
        }
        None
    }

    /// Records the outcome of a request that is to answer OK, so that an error reply of its shard is a failure too.
    pub(crate) fn record_status(&mut self, outcome: ClientOutcome, node: &NodeView) {
        if let ClientOutcome::Done(Answer::Reply(reply)) = &outcome
            && let Some(Token::Error(text)) = reply.tokens().next()
        {
            return self.refuse("a shard has refused", text.to_vec());
        }
        self.record(outcome, node);
    }

    /// Records a failure that has changed nothing. The reply is `text`, or gives `reason` if other requests have written.
    pub(crate) fn refuse(&mut self, reason: &'static str, text: Text) {
        self.fail(Severity::Refused, reason, text);
    }

    /// Keeps the first failure, unless a later one is worse.
    fn fail(&mut self, severity: Severity, reason: &'static str, text: Text) {
        if self.worst.as_ref().is_none_or(|(worst, ..)| *worst < severity) {
            self.worst = Some((severity, reason, text));
        }
    }

    /// The error reply, if a request has failed.
    pub(crate) fn error(&self) -> Option<Text> {
        let (severity, reason, text) = self.worst.as_ref()?;
        // NOTAPPLIED and MOVED tell the client that a retry is safe, which is false once some keys were written.
        let is_partial = self.writes && self.has_success && *severity != Severity::Unknown;
        Some(if is_partial {
            failure::partial(reason)
        } else {
            text.clone()
        })
    }

    /// Ends the command with `success`, unless a request has failed.
    pub(crate) fn reply(&self, success: impl Into<FinalReply>) -> Next {
        Next::Reply(self.error().map_or(success.into(), FinalReply::Error))
    }
}
