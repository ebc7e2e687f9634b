//! Scatter-gather for commands that need several requests, such as MGET, DEL, SCAN and INFO.
//!
//! A [`Group`] tracks the requests (its parts) of one command and combines their answers into one reply. If parts fail,
//! the reply reports the worst failure, and never claims that nothing was written when some keys were.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Reply, Session, Token, UnknownReason};
use quorate_store::ClientOutcome;

use super::part::MakePart;
use super::reply::Shape;
use super::reply::long::{Piece, SLICE_BYTES, Unwritten};
use super::{ClientContext, Part};
use crate::commands::admin::add_replicas::AddReplicas;
use crate::commands::cluster::leader_changes::LEADERS_CHANGED;
use crate::commands::data::key_scan::{KeyScan, Next};
use crate::commands::data::validated_read::ValidatedRead;
use crate::commands::once::Statuses;
use crate::commands::scripts::NOT_BUSY;
use crate::commands::server::info::Keyspace;
use crate::failure::{self, Text};
use crate::wire::{Args, Protocol, Writer};

/// How the answers are combined.
#[derive(Debug)]
pub(crate) enum Gather {
    /// OK once all are done (MSET, FLUSHALL).
    AllOk,
    /// The sum of the answers (DEL, EXISTS).
    Sum(i64),
    /// OK if the sum is not 0 (SCRIPT KILL).
    Killed(i64),
    /// An array in the order of the parts (MGET).
    Array(Vec<Answer>),
    /// One answer with the marks of all keys, which is written in this shape (WATCH).
    Marks(Vec<Answer>, Shape),
    /// A state and an answer for each key (ONCE STATUS).
    Statuses(Statuses),
    /// A scan over the shards (SCAN, KEYS, DBSIZE).
    KeyScan(KeyScan),
    /// OK once the shard's leader has accepted the change (QUORATE REPLICA ADD, MOVE). The change waits here until the
    /// controller has answered, and is `None` afterwards.
    AddReplicas(Option<Box<AddReplicas>>),
    /// The text of INFO, with the number of keys that the shards report.
    Info(Box<Keyspace>),
}

impl Gather {
    /// Takes the answer of a part, or for a key.
    pub(crate) fn put(&mut self, at: usize, answer: Answer) {
        match (self, answer) {
            (Self::Sum(sum) | Self::Killed(sum), Answer::Int(number)) => *sum += number,
            (Self::Array(answers) | Self::Marks(answers, _), answer) => answers[at] = answer,
            _ => {}
        }
    }
}

/// Parts that were not sent yet. A command on very many keys sends them a window at a time.
#[derive(Debug)]
pub(crate) struct Unsent {
    pub(crate) args: Args,
    pub(crate) next: usize,
    pub(crate) parts: usize,
    pub(crate) make: MakePart,
}

impl Unsent {
    pub(crate) fn take(&mut self) -> Option<(usize, Part)> {
        let part = self.next;
        if part >= self.parts {
            return None;
        }
        self.next += 1;
        Some((part, (self.make)(&self.args, part)))
    }
}

/// Why a part failed. A later variant is worse, and replaces an earlier one.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PartFailure {
    /// Certainly not applied.
    Refused,
    /// Another store leads.
    Redirected,
    /// May or may not be applied.
    Unknown,
}

/// The state of a command of several requests.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) protocol: Protocol,
    /// The slot of the first key, for MOVED.
    pub(crate) slot: u16,
    pub(crate) write: bool,
    /// The session and sequence number of the whole command (S5), if it came with ONCE (the exactly-once wrapper).
    pub(crate) once: Option<Session>,
    /// If set, the time of the last leader change when the command began. Another change makes it fail.
    pub(crate) leaders_changed_ms: Option<u64>,
    /// The number of requests in flight.
    pub(crate) pending: u32,
    pub(crate) gather: Gather,
    pub(crate) unsent: Option<Unsent>,
    /// Set if the parts must be read from one consistent state.
    pub(crate) validated_read: Option<Box<ValidatedRead>>,
    /// The worst failure of a part: its kind, the reason to give if only some keys were written, and the error reply.
    failure: Option<(PartFailure, &'static str, Bytes)>,
    /// How many parts succeeded.
    done: u32,
}

impl Group {
    pub(crate) fn new(protocol: Protocol, slot: u16, write: bool, gather: Gather) -> Self {
        Group {
            protocol,
            slot,
            write,
            once: None,
            leaders_changed_ms: None,
            pending: 0,
            gather,
            unsent: None,
            validated_read: None,
            failure: None,
            done: 0,
        }
    }

    /// The ONCE identity of a part: that of the command, plus the part's index (S5).
    pub(crate) fn identity_of_part(&self, part: usize) -> Option<Session> {
        self.once.map(|session| Session {
            position: part as u32,
            ..session
        })
    }

    pub(crate) fn finished(&self) -> bool {
        self.pending == 0
            && self
                .unsent
                .as_ref()
                .is_none_or(|unsent| unsent.next >= unsent.parts)
    }

    /// Whether its requests read the values of keys.
    pub(crate) fn reads_keys(&self) -> bool {
        matches!(self.gather, Gather::Array(_) | Gather::Sum(_))
            && self
                .validated_read
                .as_deref()
                .is_none_or(ValidatedRead::is_reading)
    }

    fn has_succeeded(&self) -> bool {
        self.finished() && self.failure.is_none()
    }

    /// The requests that a validated read or a scan makes next, once all its requests so far have succeeded.
    pub(crate) fn follow_up_requests(&mut self, ctx: &ClientContext<'_>) -> Vec<Part> {
        if !self.has_succeeded() {
            return Vec::new();
        }
        match (&mut self.gather, &mut self.validated_read) {
            (Gather::KeyScan(key_scan), _) => match key_scan.go_on(ctx) {
                Next::Requests(parts) => return parts,
                Next::Done => {}
                Next::Failed(text) => self.fail(PartFailure::Refused, "", text),
            },
            (_, Some(validated_read)) => return validated_read.next(ctx.node),
            _ => {}
        }
        Vec::new()
    }

    /// The answer, if the group has finished and is to be replied like a single request: the marks of a WATCH, or the
    /// answer of a read that fell back to a transaction.
    pub(crate) fn whole_answer(&mut self) -> Option<(Shape, Answer)> {
        match &self.gather {
            _ if !self.has_succeeded() => None,
            Gather::Marks(answers, shape) => {
                let marks = Reply::of(|marks| {
                    for answer in answers {
                        if let Answer::Reply(mark) = answer {
                            marks.reply(mark);
                        }
                    }
                });
                Some((*shape, Answer::Reply(marks)))
            }
            _ => Some((Shape::Plain, self.validated_read.as_mut()?.answer.take()?)),
        }
    }

    /// Takes the outcome of a part. Returns the next request to send, if any, with its index.
    pub(crate) fn take(
        &mut self,
        part: usize,
        outcome: ClientOutcome,
        ctx: &ClientContext<'_>,
    ) -> Option<(usize, Part)> {
        self.pending -= 1;
        if self
            .leaders_changed_ms
            .is_some_and(|ms| ms != ctx.node.leaders.changed_ms)
        {
            self.fail(
                PartFailure::Refused,
                "the leaders of shards have changed",
                LEADERS_CHANGED.to_string().into_bytes(),
            );
            if !self.write {
                return None;
            }
        }
        if let Gather::KeyScan(key_scan) = &mut self.gather {
            key_scan.take(part, outcome);
            return None;
        }
        if let Gather::Info(info) = &mut self.gather {
            return info.take(part, outcome);
        }
        if let Gather::AddReplicas(change) = &mut self.gather
            && let Some(change) = change.take()
        {
            return match change.into_request(&outcome) {
                Ok(part) => Some((0, part)),
                Err(text) => {
                    self.fail(PartFailure::Refused, "", text);
                    None
                }
            };
        }
        if let Gather::Statuses(statuses) = &mut self.gather
            && let ClientOutcome::Done(_) | ClientOutcome::Unknown(UnknownReason::Forgotten) = &outcome
        {
            let further = statuses.take(part, outcome);
            return further.or_else(|| self.unsent.as_mut()?.take());
        }
        let outcome = match (&mut self.validated_read, outcome) {
            (Some(validated_read), ClientOutcome::Done(answer)) => {
                match validated_read.take(part, answer, &mut self.gather) {
                    Some(error) => ClientOutcome::Done(error),
                    None => return self.unsent.as_mut().and_then(Unsent::take),
                }
            }
            (_, outcome) => outcome,
        };
        match outcome {
            // MGET replies null for a key of another type.
            ClientOutcome::Done(Answer::Error(CommandError::WrongType))
                if matches!(self.gather, Gather::Array(_)) =>
            {
                self.done += 1;
            }
            ClientOutcome::Done(Answer::Reply(reply)) if matches!(self.gather, Gather::AllOk) => {
                match reply.tokens().next() {
                    Some(Token::Error(text)) => {
                        self.fail(PartFailure::Refused, "a shard has refused", text.to_vec())
                    }
                    _ => self.done += 1,
                }
            }
            ClientOutcome::Done(Answer::Error(error)) => {
                self.fail(
                    PartFailure::Refused,
                    "a key was refused",
                    error.to_string().into_bytes(),
                );
            }
            ClientOutcome::Done(answer) => {
                self.done += 1;
                self.gather.put(part, answer);
            }
            ClientOutcome::Redirect { leader } => {
                let text = ctx.node.moved_error(self.slot, leader, self.write);
                self.fail(PartFailure::Redirected, "another store leads the shard", text);
            }
            ClientOutcome::NotApplied(refusal) if self.write => {
                self.fail(
                    PartFailure::Refused,
                    "a write was not applied",
                    failure::not_applied(refusal),
                );
            }
            ClientOutcome::Unknown(reason) if self.write => {
                self.fail(PartFailure::Unknown, "", failure::unknown(reason));
            }
            ClientOutcome::NotApplied(refusal) => {
                self.fail(PartFailure::Refused, "", failure::not_read(refusal))
            }
            ClientOutcome::Unknown(reason) => {
                self.fail(
                    PartFailure::Refused,
                    "",
                    failure::unavailable(failure::unknown_reason(reason)),
                );
            }
        }
        self.unsent.as_mut().and_then(Unsent::take)
    }

    /// Keeps the first failure, unless a later one is worse.
    fn fail(&mut self, kind: PartFailure, reason: &'static str, text: Text) {
        if self.failure.as_ref().is_none_or(|(known, ..)| *known < kind) {
            self.failure = Some((kind, reason, Bytes::from(text)));
        }
    }

    /// Takes the reply out if it is so long that it must be encoded in slices.
    pub(crate) fn take_long(&mut self) -> Option<Unwritten> {
        match &mut self.gather {
            _ if self.failure.is_some() => None,
            Gather::Array(answers)
                if answers.len() > SLICE_BYTES / 8
                    || answers.iter().map(Answer::bytes).sum::<usize>() > SLICE_BYTES =>
            {
                let array = Piece::Array(answers.len());
                Some(Unwritten::of(
                    array,
                    std::mem::take(answers).into_iter().map(Piece::Answer),
                ))
            }
            Gather::KeyScan(key_scan) => key_scan.take_long(),
            _ => None,
        }
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        if let Some((kind, reason, text)) = &self.failure {
            // NOTAPPLIED and MOVED tell the client that a retry is safe, which is false once some keys were written.
            if self.write && self.done > 0 && *kind != PartFailure::Unknown {
                writer.error(&failure::partial(reason));
            } else {
                writer.error(text);
            }
            return;
        }
        match &self.gather {
            Gather::Killed(0) => writer.error(NOT_BUSY.as_bytes()),
            Gather::AllOk | Gather::AddReplicas(_) | Gather::Killed(_) => writer.ok(),
            Gather::Sum(sum) => writer.int(*sum),
            Gather::Array(answers) => {
                writer.array(answers.len());
                for answer in answers {
                    Shape::Plain.write(answer, writer);
                }
            }
            Gather::Marks(..) => unreachable!("marks become a whole answer"),
            Gather::Statuses(statuses) => statuses.write(writer),
            Gather::KeyScan(key_scan) => key_scan.write(writer),
            Gather::Info(info) => info.write(writer),
        }
    }
}
