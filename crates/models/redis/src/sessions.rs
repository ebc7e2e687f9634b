//! Exactly-once writes: the session table of a shard, and the fingerprint by which a retried write is recognized. A
//! client numbers its writes within a *session*. The shard stores their answers in that table, and answers a retry from
//! there. The table's code is re-exported from the common crate, and this file adds what is specific to Redis.

pub use quorate_model_common::sessions::*;
use quorate_proto::{Answer, Op, Outcome, Run, RunIn};
use quorate_storage::engine::EngineError;

use crate::request::wire::as_sent;

/// A hash of a write as the client sent it. Retries have the same hash, because their deadlines are still
/// relative.
#[must_use]
pub fn fingerprint(op: &Op) -> u64 {
    match op {
        Op::Run(run) => fingerprint_of_run(None, run),
        Op::RunIn(run_in) => fingerprint_of_run(Some(run_in.database), &run_in.run),
        op => quorate_model_common::sessions::fingerprint(op),
    }
}

/// The [`fingerprint`] of these commands as an [`Op::RunIn`] with a database, and otherwise as an [`Op::Run`].
pub(crate) fn fingerprint_of_run(database: Option<u8>, run: &Run) -> u64 {
    let run = as_sent(run);
    quorate_model_common::sessions::fingerprint(&match database {
        None => Op::Run(run.into()),
        Some(database) => Op::RunIn(RunIn { database, run }.into()),
    })
}

/// What a session knows of an MSET or a DEL.
///
/// Each key has its own position and answer in the session, whether the keys are written one by one, by one shard, or by
/// the coordinator. So a retry finds the earlier answers whichever route it takes, even after a split between the keys.
#[derive(Debug)]
pub enum AnswersPerKey {
    /// The answer of each key, if an earlier attempt has written it.
    Known(Vec<Option<Answer>>),
    /// The session refuses one of the keys with this outcome, so none may be written.
    Refused(Outcome),
}

impl AnswersPerKey {
    /// Collects the recorded outcome of each key.
    ///
    /// # Errors
    ///
    /// Returns the first error of `recorded`.
    pub fn look_up(
        recorded: impl Iterator<Item = Result<Option<Outcome>, EngineError>>,
    ) -> Result<Self, EngineError> {
        let mut known = Vec::new();
        for outcome in recorded {
            known.push(match outcome? {
                None => None,
                Some(Outcome::Done(answer @ (Answer::Ok | Answer::Int(_)))) => Some(answer),
                Some(refusal) => return Ok(Self::Refused(refusal)),
            });
        }
        Ok(Self::Known(known))
    }

    /// Calls `write` with the index of each key that has no answer yet. Returns the outcome of the whole command.
    ///
    /// # Errors
    ///
    /// Returns the first error of `write`.
    pub fn complete(
        self,
        mut write: impl FnMut(usize) -> Result<Answer, EngineError>,
    ) -> Result<Outcome, EngineError> {
        let known = match self {
            Self::Known(known) => known,
            Self::Refused(refusal) => return Ok(refusal),
        };
        let mut total = Answer::Int(0);
        for (nth, answer) in known.into_iter().enumerate() {
            total = match (total, answer.map_or_else(|| write(nth), Ok)?) {
                (Answer::Int(deleted), Answer::Int(count)) => Answer::Int(deleted + count),
                _ => Answer::Ok,
            };
        }
        Ok(Outcome::Done(total))
    }
}
