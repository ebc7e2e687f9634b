//! Handles the answers to the simulator's key-value workload: checks that each request is answered once, and passes
//! the answer to its key's checker and to the `recorder` of the whole history.
//!
//! A request comes from a plain client, from the client library with its retries, or is a *probe*: a deliberate
//! resend of an exactly-once write. A read's `floor` is the oldest version of its key that it may see.

use bytes::Bytes;
use quorate_proto::{Answer, Op};
use quorate_raft::{Entry, Index};
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, RequestId};

use super::key::{Kind, Operation, Use};
use super::{Action, Sender, Workload};
use crate::checker::{LINEARIZABLE, OUTCOME, Seen, Witness};
use crate::cluster::{Asker, node_of};
use crate::counts::GroupCounts;
use crate::linearizability::{History, Verdict};
use crate::violation::Violation;

impl Workload {
    /// Handles a node's answer to a request.
    pub(crate) fn answered(
        &mut self,
        now_us: u64,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let Some(pending) = self.pending.remove(&id).filter(|pending| pending.node == node) else {
            let detail = format!(
                "node {} answers request {} again, or one that it never got",
                node + 1,
                id.0
            );
            return Violation::err("every request is answered once", detail);
        };
        match pending.sender {
            Sender::Plain { operation, stream } => {
                self.plain_answered(now_us, id, &operation, stream, outcome)
            }
            Sender::Library { command } => {
                self.answer_arrives(command, id, Some(outcome));
                Ok(())
            }
            Sender::Probe { client, probe } => self.probe_ended(client, *probe, Some(outcome)),
        }
    }

    fn plain_answered(
        &mut self,
        now_us: u64,
        id: RequestId,
        operation: &Operation,
        stream: u64,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let asker = operation.asker;
        if let (Asker::Client(client) | Asker::Burst { client, .. }, ClientOutcome::Redirect { leader }) =
            (asker, outcome)
        {
            self.clients[client].node = node_of(*leader);
        }
        self.recorder.answered(now_us, id, outcome);
        let ok = self.check(now_us, operation, outcome)?;
        if let ClientOutcome::Done(answer) = outcome
            && let Some(seen) = seen(operation.kind, answer).filter(|seen| seen.made || !self.stale_reads)
        {
            let order = &mut self.keys[operation.key].order;
            let fits = order.answered(stream, id, seen);
            fits.map_err(|violation| self.about(operation, violation))?;
        }
        self.actions.push(Action::Ended { asker, ok });
        Ok(())
    }

    fn about(&self, operation: &Operation, violation: Violation) -> Violation {
        let key = &self.keys[operation.key];
        let name = String::from_utf8_lossy(&key.name);
        let detail = format!(
            "key {name} of shard {}, {:?} by {:?}: {}",
            key.shard, operation.kind, operation.asker, violation.detail
        );
        Violation::new(violation.property, detail)
    }

    /// Counts and checks an operation's outcome. Returns whether it completed.
    pub(super) fn check(
        &mut self,
        now_us: u64,
        operation: &Operation,
        outcome: &ClientOutcome,
    ) -> Result<bool, Violation> {
        let is_write = !matches!(
            operation.kind,
            Kind::ReadList { .. }
                | Kind::ReadCounter { .. }
                | Kind::ReadRegister
                | Kind::OtherRead
                | Kind::Watch(_)
        );
        let checked = match outcome {
            ClientOutcome::Done(answer) => {
                *(if is_write {
                    &mut self.outcomes.writes_done
                } else {
                    &mut self.outcomes.reads_done
                }) += 1;
                self.done(now_us, operation, answer)
            }
            ClientOutcome::Redirect { .. } => {
                self.outcomes.redirected += 1;
                self.refused(operation)
            }
            ClientOutcome::NotApplied(_) => {
                self.outcomes.refused += 1;
                self.refused(operation)
            }
            ClientOutcome::Unknown(_) => {
                self.outcomes.unknown += 1;
                Ok(())
            }
        };
        checked.map_err(|violation| self.about(operation, violation))?;
        Ok(matches!(outcome, ClientOutcome::Done(_)))
    }

    fn done(&mut self, now_us: u64, operation: &Operation, answer: &Answer) -> Result<(), Violation> {
        let begun_us = operation.begun_us;
        match (&mut self.keys[operation.key].history, operation.kind, answer) {
            (Use::List(list), Kind::Append(token), Answer::Int(bytes)) => list.appended(token, *bytes),
            (Use::List(list), Kind::ReadList { floor }, Answer::Bulk(content)) => list.read(floor, content),
            (Use::List(list), Kind::ReadList { floor }, Answer::Nil) => list.read(floor, &[]),
            (Use::Counter(counter), Kind::Increment { floor }, Answer::Int(value)) => {
                counter.incremented(floor, *value)
            }
            (Use::Counter(counter), Kind::ReadCounter { floor }, Answer::Bulk(digits)) => {
                let value = std::str::from_utf8(digits)
                    .ok()
                    .and_then(|text| text.parse().ok());
                counter.read(floor, value.unwrap_or(i64::MAX))
            }
            (Use::Counter(counter), Kind::ReadCounter { floor }, Answer::Nil) => counter.read(floor, 0),
            (Use::Register(register), Kind::Set(value), Answer::Ok) => {
                register.set(begun_us, now_us, value);
                Ok(())
            }
            (Use::Register(register), Kind::Delete, Answer::Int(_)) => {
                register.deleted(begun_us, now_us);
                Ok(())
            }
            (Use::Register(register), Kind::ReadRegister, Answer::Nil) => {
                register.read(begun_us, now_us, None)
            }
            (Use::Register(register), Kind::ReadRegister, Answer::Bulk(value)) => {
                let value = value
                    .as_ref()
                    .try_into()
                    .map(u32::from_be_bytes)
                    .unwrap_or(u32::MAX);
                register.read(begun_us, now_us, Some(value))
            }
            (Use::Group(group), kind, answer) => {
                group.is_served = true;
                if let Kind::Watch(role) = kind {
                    group.watch(role, answer);
                }
                Ok(())
            }
            (_, Kind::Other | Kind::OtherRead, _) => Ok(()),
            (_, _, answer) => Violation::err(LINEARIZABLE, format!("such an answer cannot be: {answer:?}")),
        }
    }

    fn refused(&mut self, operation: &Operation) -> Result<(), Violation> {
        match (&mut self.keys[operation.key].history, operation.kind) {
            (Use::List(list), Kind::Append(token)) => list.refused(token),
            (Use::Counter(counter), Kind::Increment { .. }) => counter.refused(),
            (Use::Register(register), Kind::Set(value)) => register.refused(value),
            _ => Ok(()),
        }
    }

    /// Ends the requests of a node that died, with unknown outcomes.
    pub(crate) fn lost(&mut self, node: usize) -> Result<(), Violation> {
        let there = self.pending.iter().filter(|(_, pending)| pending.node == node);
        let lost: Vec<RequestId> = there.map(|(id, _)| *id).collect();
        for id in lost {
            match self.pending.remove(&id).map(|pending| pending.sender) {
                Some(Sender::Plain { operation, .. }) => {
                    self.outcomes.unknown += 1;
                    let asker = operation.asker;
                    self.actions.push(Action::Ended { asker, ok: false });
                }
                Some(Sender::Library { command }) => self.answer_arrives(command, id, None),
                Some(Sender::Probe { client, probe }) => self.probe_ended(client, *probe, None)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Requests and commands that have not ended.
    pub(crate) fn under_way(&self) -> usize {
        self.pending.len() + self.running.len()
    }

    /// Records the first time that any replica applies an entry.
    pub(crate) fn applied(&mut self, now_us: u64, shard: ShardId, entry: &Entry) {
        self.recorder.applied(now_us, shard, entry);
    }

    /// Records a leader's applied index.
    pub(crate) fn led(&mut self, now_us: u64, shard: ShardId, applied: Index) {
        self.recorder.led(now_us, shard, applied);
    }

    /// A write is found in the log by its random seed. Records that the server has replaced the client's seed with
    /// its own.
    pub(crate) fn seed_replaced(&mut self, sent: u64, drawn: u64) {
        self.recorder.seed_replaced(sent, drawn);
    }

    /// Records the writes of the *gathered pipeline* with this tag: commands that the server sends to their shard as
    /// one request.
    pub(crate) fn gathered(&mut self, tag: Bytes, steps: Vec<Option<Op>>) {
        self.recorder.gathered(tag, steps);
    }

    pub(crate) fn witness(&self) -> &Witness {
        self.recorder.witness()
    }

    /// Moves the recorded history out.
    pub(crate) fn take_history(&mut self) -> History {
        self.recorder.take()
    }

    /// Runs the final checks on every key's complete history.
    pub(crate) fn end(&mut self) -> Result<GroupCounts, Violation> {
        for key in &self.keys {
            let result = match &key.history {
                Use::List(list) => list.end(),
                Use::Counter(counter) => counter.end(),
                Use::Register(_) | Use::Mixed | Use::Anything | Use::Group(_) => Ok(()),
            };
            result.map_err(|violation| {
                let name = String::from_utf8_lossy(&key.name);
                Violation::new(
                    violation.property,
                    format!("key {name} of shard {}: {}", key.shard, violation.detail),
                )
            })?;
        }
        if self.under_way() > 0 {
            return Violation::err(OUTCOME, "requests are left".into());
        }
        let groups = self.recorder.check_groups()?;
        match self.recorder.verdict() {
            Verdict::Linearizable => self.outcomes.unjudged += groups.unjudged.min(1),
            Verdict::NotLinearizable(explanation) => {
                return Violation::err(LINEARIZABLE, explanation.to_string());
            }
            Verdict::Unknown(_) => self.outcomes.unjudged += 1,
        }
        Ok(groups)
    }
}

/// The version of its key that an operation saw or made, if the kind of key has versions.
fn seen(kind: Kind, answer: &Answer) -> Option<Seen> {
    let (version, made) = match (kind, answer) {
        (Kind::Append(_) | Kind::Increment { .. }, Answer::Int(version)) => (*version, true),
        (Kind::ReadList { .. }, Answer::Bulk(content)) => (content.len() as i64, false),
        (Kind::ReadCounter { .. }, Answer::Bulk(digits)) => {
            (std::str::from_utf8(digits).ok()?.parse().ok()?, false)
        }
        (Kind::ReadList { .. } | Kind::ReadCounter { .. }, Answer::Nil) => (0, false),
        _ => return None,
    };
    Some(Seen { version, made })
}
