//! What the clients of a simulation asked and were told, as a history that the linearizability checker can judge
//! when all is over.
//!
//! Times are nanoseconds: virtual microseconds, and within one of them the order in which things happened, which
//! is known here. A history says nothing about keys that were changed by a command which the checker's model does
//! not know.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::ForwardBody;
use quorate_raft::{Entry, Index};
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, RequestId, Target};

use super::groups::Groups;
use super::meaning::{Meaning, meaning, told};
use super::witness::Witness;
use crate::counts::GroupCounts;
use crate::linearizability::{Budget, History, OperationId, Unit, Verdict};
use crate::violation::Violation;

/// What one simulation's history may cost. Steps and bytes only: a verdict must not depend on the machine.
const BUDGET: Budget = Budget {
    steps: 5_000_000,
    bytes: 256 << 20,
    time: None,
};

/// Records while a simulation runs.
#[derive(Debug)]
pub(crate) struct Recorder {
    history: History,
    /// Those that have not ended, with what they asked.
    under_way: BTreeMap<RequestId, (OperationId, ForwardBody)>,
    /// Keys on which the model does not know everything that happened.
    beyond_the_model: BTreeSet<Bytes>,
    stale_reads: bool,
    now_ns: u64,
    witness: Witness,
    groups: Groups,
}

impl Recorder {
    /// With `stale_reads`, reads show nothing about time and are left out.
    pub(crate) fn new(stale_reads: bool) -> Self {
        Self {
            history: History::new(Unit::Nanoseconds),
            under_way: BTreeMap::new(),
            beyond_the_model: BTreeSet::new(),
            stale_reads,
            now_ns: 0,
            witness: Witness::default(),
            groups: Groups::default(),
        }
    }

    fn tick(&mut self, now_us: u64) -> u64 {
        self.now_ns = (self.now_ns + 1).max(now_us * 1000);
        self.now_ns
    }

    /// A client sends a request.
    pub(crate) fn invoked(
        &mut self,
        now_us: u64,
        client: u64,
        id: RequestId,
        target: Target,
        body: &ForwardBody,
    ) {
        let at = self.tick(now_us);
        if self.groups.invoked(at, client, id, body) {
            return;
        }
        let is_read = matches!(body, ForwardBody::Read(_));
        // Shard 0 is emptied as a whole now and then.
        if !matches!(target, Target::Slot(_)) || (is_read && self.stale_reads) {
            return;
        }
        match meaning(body) {
            Meaning::Command(key, command) => {
                let operation = self.history.invoke(client, key, command, at);
                self.under_way.insert(id, (operation, body.clone()));
            }
            Meaning::Nothing => {}
            Meaning::Beyond(keys) => self.beyond_the_model.extend(keys),
        }
    }

    /// It is answered. What is never answered has an unknown outcome.
    pub(crate) fn answered(&mut self, now_us: u64, id: RequestId, outcome: &ClientOutcome) {
        let at = self.tick(now_us);
        self.groups.answered(at, id, outcome);
        let Some((id, body)) = self.under_way.remove(&id) else {
            return;
        };
        match outcome {
            ClientOutcome::Done(answer) => self.history.done(id, at, told(&body, answer)),
            ClientOutcome::Redirect { .. } | ClientOutcome::NotApplied(_) => self.history.not_applied(id, at),
            ClientOutcome::Unknown(_) => {}
        }
    }

    /// An entry was applied for the first time by any replica.
    pub(crate) fn applied(&mut self, now_us: u64, shard: ShardId, entry: &Entry) {
        let at = self.tick(now_us);
        self.witness.applied(at, shard, entry);
    }

    /// A leader has applied this much.
    pub(crate) fn led(&mut self, now_us: u64, shard: ShardId, applied: Index) {
        let at = self.tick(now_us);
        self.witness.led(at, shard, applied);
    }

    /// A session has given the commands of a write another seed than its client.
    pub(crate) fn seed_replaced(&mut self, sent: u64, drawn: u64) {
        self.witness.seed_replaced(sent, drawn);
    }

    /// What the logs tell.
    pub(crate) fn witness(&self) -> &Witness {
        &self.witness
    }

    /// The history, without the keys that the model does not know enough about.
    pub(crate) fn history(&self) -> History {
        let mut known = History::new(self.history.unit());
        for operation in self.history.operations() {
            if !self.beyond_the_model.contains(&operation.key) {
                known.push(operation.clone());
            }
        }
        known
    }

    /// The same, for the last time.
    pub(crate) fn take(&mut self) -> History {
        if self.beyond_the_model.is_empty() {
            std::mem::take(&mut self.history)
        } else {
            self.history()
        }
    }

    /// Judges the groups of keys, which are not part of the history.
    pub(crate) fn judge_groups(&self) -> Result<GroupCounts, Violation> {
        if self.groups.is_empty() {
            return Ok(GroupCounts::default());
        }
        let ran = self.witness.ran().map_err(Violation::unreadable)?;
        self.groups.judge(&ran, self.stale_reads, &BUDGET)
    }

    /// Judges the history.
    pub(crate) fn verdict(&self) -> Verdict {
        if self.beyond_the_model.is_empty() {
            self.witness.judge(&self.history, &BUDGET)
        } else {
            self.witness.judge(&self.history(), &BUDGET)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::{Answer, Op, Query};

    fn append(value: &'static str) -> ForwardBody {
        ForwardBody::Write(Op::Append {
            key: "k".into(),
            value: value.into(),
        })
    }

    fn get() -> ForwardBody {
        ForwardBody::Read(Query::Get { key: "k".into() })
    }

    /// Requests one after the other, all in one microsecond: even so their order counts.
    fn verdict(recorder: &mut Recorder, requests: Vec<(ForwardBody, Option<Answer>)>) -> Verdict {
        for (id, (body, answer)) in (0..).zip(requests) {
            recorder.invoked(7, 1, RequestId(id), Target::Slot(0), &body);
            if let Some(answer) = answer {
                recorder.answered(7, RequestId(id), &ClientOutcome::Done(answer));
            }
        }
        recorder.verdict()
    }

    #[test]
    fn what_was_recorded_is_judged() {
        let bulk = |text: &'static str| Some(Answer::Bulk(text.into()));
        let good = vec![
            (append("a"), Some(Answer::Int(1))),
            (append("b"), None),
            (get(), bulk("ab")),
        ];
        assert_eq!(verdict(&mut Recorder::new(false), good), Verdict::Linearizable);
        let stale = || vec![(append("a"), Some(Answer::Int(1))), (get(), Some(Answer::Nil))];
        let found = verdict(&mut Recorder::new(false), stale());
        assert!(matches!(found, Verdict::NotLinearizable(_)), "{found}");
        assert_eq!(
            verdict(&mut Recorder::new(true), stale()),
            Verdict::Linearizable,
            "reads may be stale"
        );
    }

    #[test]
    fn keys_beyond_the_model_are_left_out() {
        let float = ForwardBody::Write(Op::IncrementFloat {
            key: "k".into(),
            delta: 0.5,
        });
        let mut recorder = Recorder::new(false);
        let found = verdict(
            &mut recorder,
            vec![(float, None), (get(), Some(Answer::Bulk("0.5".into())))],
        );
        assert_eq!(found, Verdict::Linearizable);
        assert!(recorder.history().operations().is_empty());
    }
}
