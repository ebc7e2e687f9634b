//! Executes an MSET or a DEL that a client has sent under its own session, on keys of one shard.
//!
//! Each key has its own position and answer in the session, as when the keys are written one by one or by the
//! coordinator. So a retry finds the earlier answers whichever way it takes, even after a split between the keys (S5).
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::sessions::OpenSession;
use quorate_proto::{Answer, Command, Op, Outcome, Session, SessionWrite};
use quorate_storage::engine::EngineError;

use super::execute::Run;
use crate::model;

impl Run<'_> {
    /// Writes all keys that have no answer yet, or none if the session refuses one.
    #[inline(never)]
    pub(super) fn each(
        &mut self,
        command: &Command,
        pairs: &[(Bytes, Option<Bytes>)],
    ) -> Result<Outcome, EngineError> {
        self.close_session();
        let (space, stamp_ms) = (self.descriptor.sessions, self.applied.stamp_ms);
        let get = |key: &[u8]| self.state.txn.get(key);
        let first = command.session.map(|write| write.session);
        let load = |first: Session| OpenSession::load(get, space, first.client);
        let mut table = first.map(load).transpose()?;
        let (mut answers, mut new) = (Vec::new(), Vec::new());
        for (nth, op) in (0..).zip(pairs.iter().map(Op::of_each)) {
            let session = first.map(|first| SessionWrite {
                session: Session {
                    position: first.position.wrapping_add(nth),
                    ..first
                },
                fingerprint: model::fingerprint(&op),
            });
            let known = (table.as_ref().zip(session))
                .map(|(table, write)| table.outcome(get, space, &self.sessions, stamp_ms, &write, &op));
            match known.transpose()?.flatten() {
                None => new.push(Command {
                    op,
                    session,
                    ..*command
                }),
                Some(Outcome::Done(answer @ (Answer::Ok | Answer::Int(_)))) => answers.push(answer),
                Some(refusal) => return Ok(refusal),
            }
        }
        for single in new {
            let answer = self.op(&single)?;
            if let Some((table, write)) = table.as_mut().zip(single.session) {
                let (txn, address) = (&mut self.state.txn, model::address_of_op(&single.op));
                table.add(txn, space, &mut self.sessions, &write, address, &answer);
            }
            answers.push(answer);
        }
        self.session = table;
        let deleted = answers.iter().map(|answer| match answer {
            Answer::Int(count) => Some(*count),
            _ => None,
        });
        Ok(Outcome::Done(
            deleted.sum::<Option<i64>>().map_or(Answer::Ok, Answer::Int),
        ))
    }
}
