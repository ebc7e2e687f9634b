//! Checks exactly-once sessions (rules S) with *probes*: a write is deliberately resent although its outcome is known,
//! and must not run again. A well-behaved client never does this.
//!
//! Codes such as S4 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_client_core::{Command, Once};
use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Op, Run, Session, Unsplittable};
use quorate_store::{ClientOutcome, Refusal};

use crate::rng::Rng;
use crate::violation::Violation;

pub(super) const SESSION: &str = "a session's write runs once and keeps its answer";

/// One in this many answered writes is probed.
const PROBED: u64 = 6;

/// The kinds of probes, and what each expects.
#[derive(Debug)]
pub(super) enum Expected {
    /// The same write. If it is answered, it must get this answer.
    Same(Answer),
    /// A different write with the same identity. It must not run.
    Other,
    /// The same write, acknowledging its own answer. It must not run.
    Acknowledged,
    /// The same write, after a status query said that it never runs. It must not run.
    Settled,
}

impl Expected {
    /// Decides whether and how an answered write is probed.
    pub(super) fn draw(rng: &mut Rng, answer: &Answer, body: &ForwardBody, once: Once) -> Option<Self> {
        if !rng.one_in(PROBED) {
            return None;
        }
        // Acknowledging this write also acknowledges all earlier ones, so none of those may still be in flight.
        let is_lowest = once.lowest == once.write.seq;
        Some(match rng.below(4) {
            0 if has_slot(body) => Self::Other,
            1 if is_lowest => Self::Acknowledged,
            _ => Self::Same(answer.clone()),
        })
    }

    /// The probe's request and its lowest unacknowledged sequence number. `neighbour` is the key for a different write.
    pub(super) fn request(&self, body: &ForwardBody, seq: u64, neighbour: Bytes) -> (ForwardBody, u64) {
        match self {
            Self::Same(_) | Self::Settled => (body.clone(), 0),
            Self::Acknowledged => (body.clone(), seq + 1),
            Self::Other => {
                let value = Bytes::from_static(b"never");
                let other = match database_of(body) {
                    None => ForwardBody::Write(Op::Append {
                        key: neighbour,
                        value,
                    }),
                    Some(database) => {
                        let (keys, commands) = (
                            vec![neighbour.clone()],
                            vec![vec!["append".into(), neighbour, value]],
                        );
                        Run {
                            keys,
                            commands,
                            ..Run::default()
                        }
                        .into_body(database, true)
                    }
                };
                (other, 0)
            }
        }
    }

    fn fits(&self, outcome: &ClientOutcome) -> bool {
        match (self, outcome) {
            (Self::Same(first), ClientOutcome::Done(answer)) => first == answer,
            (Self::Other | Self::Acknowledged | Self::Settled, ClientOutcome::Done(_))
            | (Self::Same(_), ClientOutcome::NotApplied(Refusal::OtherCommand)) => false,
            (Self::Settled, ClientOutcome::NotApplied(Refusal::NeverRuns)) => true,
            (_, ClientOutcome::NotApplied(Refusal::NeverRuns)) => false,
            _ => true,
        }
    }
}

/// Whether a write has a key. Any shard takes one that has none. After a split, that may be the half that has not heard of its
/// identity, neither from its first attempt nor from a status query (S4). Clients send such writes only to slot 0, which no
/// split gives away.
pub(super) fn has_slot(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(op) if kv::slot_of_op(op).is_some())
}

/// The database whose shard keeps the answer of a write, which may be a dedicated shard. `None` in database 0.
pub(super) fn database_of(body: &ForwardBody) -> Option<u8> {
    let ForwardBody::Write(op) = body else { return None };
    Unsplittable::database_at(kv::dedicated::database_of_op(op)?.slot())
}

/// A write that is about to be resent.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) key: usize,
    pub(super) session: Session,
    pub(super) body: ForwardBody,
    pub(super) expected: Expected,
    pub(super) command: Option<Command>,
}

impl Probe {
    /// Checks the probe's outcome.
    pub(super) fn check(&self, outcome: &ClientOutcome) -> Result<(), Violation> {
        if self.expected.fits(outcome) {
            return Ok(());
        }
        let detail = format!(
            "session {:032x} seq {}, {:?}: {:?} ends with {outcome:?}",
            self.session.client, self.session.seq, self.expected, self.body
        );
        Violation::err(SESSION, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_request::Identity;

    /// Found by seed 900285 of the profile `everything`: a Noop's answer stayed with the left half of a split, where it
    /// had run, and another write in its name went to the right half, where the number was new and it ran.
    #[test]
    fn a_write_on_no_key_is_not_probed_with_another() {
        let mut rng = Rng::new(1);
        let write = Identity { session: 1, seq: 1 };
        let once = Once { write, lowest: 1 };
        let mut others = |op: Op| {
            let body = ForwardBody::Write(op);
            let drawn = (0..1000).filter_map(|_| Expected::draw(&mut rng, &Answer::Ok, &body, once));
            drawn
                .filter(|expected| matches!(expected, Expected::Other))
                .count()
        };
        assert_eq!(others(Op::Noop), 0);
        let key = Bytes::from_static(b"k");
        assert_ne!(others(Op::Persist { key }), 0);
    }

    #[test]
    fn a_write_that_runs_again_is_told_from_one_that_keeps_its_answer() {
        let done = |n| ClientOutcome::Done(Answer::Int(n));
        assert!(Expected::Same(Answer::Int(1)).fits(&done(1)));
        assert!(!Expected::Same(Answer::Int(1)).fits(&done(2)));
        for never in [Expected::Other, Expected::Acknowledged, Expected::Settled] {
            assert!(!never.fits(&done(1)), "{never:?}");
            assert!(never.fits(&ClientOutcome::NotApplied(Refusal::Busy)), "{never:?}");
        }
    }
}
