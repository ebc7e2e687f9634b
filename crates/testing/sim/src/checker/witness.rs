//! Uses the shards' logs to speed up the linearizability check.
//!
//! A write with an unknown outcome may take effect at any later time or never, and a search must try every possibility.
//! The simulator sees what is applied, so it can narrow each write to the interval from its first application on any
//! replica to the time when every client had to see it. If the checker accepts the narrowed history, the original is
//! linearizable. A rejection proves nothing, because entries are only matched to requests by content and answer, so the
//! original history is then checked in full.
//!
//! Every client has to see a write once a leader has applied it, once it was answered (possibly by a deposed leader),
//! or once either is true of a later entry in the shard's log.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use quorate_proto::{self as proto, Command as LogCommand, Commands, ForwardBody, MergeStep, Op, Token};
use quorate_raft::{Entry, Index, Payload};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use super::meaning::{Meaning, meaning, told};
use super::replay::State;
use crate::cluster::tag_and_replies;
use crate::linearizability::{Answer, Budget, Command, History, Operation, Outcome, Unit, Verdict, check_kv};

/// The search steps per key for the narrowed history. If it has a valid order, that order is found almost at once.
const STEPS: u64 = 100_000;

/// All writes in the order in which they were first applied. This is log order within a shard, and the writes of a
/// split's child come after the split.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    writes: Vec<Write>,
    /// For each shard, the writes that no leader has applied yet: their log index and position in `writes`.
    unled: BTreeMap<ShardId, VecDeque<(Index, usize)>>,
    /// Maps the seed that a session drew for a write to the seed that the client sent.
    sent_seeds: BTreeMap<u64, u64>,
    /// The steps of each gathered pipeline, by its tag: a client's write, or `None` for a read.
    pipelines: BTreeMap<Bytes, Vec<Option<Op>>>,
    /// The cached result of [`Witness::replayed`]. Cleared when another write is applied.
    replayed: OnceCell<Vec<Replayed>>,
}

/// An item of the log, or a write in a gathered pipeline.
#[derive(Debug)]
struct Replayed {
    /// The position in `writes`.
    at: usize,
    /// In a gathered pipeline, the write as its client has sent it.
    step: Option<LogCommand>,
    /// `None` if it does not run.
    answer: Option<proto::Answer>,
}

/// A write that ran.
pub(super) struct Ran<'a> {
    pub(super) shard: ShardId,
    /// When it was first applied.
    pub(super) applied_ns: u64,
    pub(super) op: &'a Op,
    /// The seed by which its client knows it, if it has commands.
    pub(super) seed: Option<u64>,
    pub(super) answer: &'a proto::Answer,
    pub(super) is_gathered: bool,
}

/// A write that ran, with its entry.
pub(crate) struct Logged<'a> {
    pub(crate) at: (ShardId, Index),
    /// When it was first applied.
    pub(crate) applied_us: u64,
    pub(crate) command: &'a LogCommand,
    /// The seed by which its client knows it, if it has commands.
    pub(crate) seed: Option<u64>,
    pub(crate) answer: &'a proto::Answer,
    pub(crate) is_gathered: bool,
}

#[derive(Debug)]
struct Write {
    applied_ns: u64,
    /// When a leader had applied it.
    led_ns: Option<u64>,
    shard: ShardId,
    index: Index,
    /// `None` for a membership change.
    command: Option<LogCommand>,
}

/// An operation that was matched to a log entry: its answer, and the interval in which it took effect.
struct Found {
    operation: usize,
    answer: Answer,
    from: u64,
    until: u64,
}

impl Witness {
    /// Records the first time that any replica applies an entry of a data shard.
    pub(crate) fn applied(&mut self, at_ns: u64, shard: ShardId, entry: &Entry) {
        let commands = match &entry.payload {
            Payload::ConfChange(_) => vec![None],
            Payload::Normal(data) => {
                // Ordered key spaces have their own checker.
                let is_ordered =
                    |op: &Op| op.call().is_some() || op.format() == Some(proto::Format::OrderedKeys);
                let commands = Commands::decode(data)
                    .flatten()
                    .filter(|command| !is_ordered(&command.op));
                let single_writes = commands.flat_map(|command| {
                    let ops = command.op.into_single_writes().into_iter();
                    Vec::from_iter(ops.map(|op| Some(LogCommand { op, ..command })))
                });
                single_writes.collect()
            }
        };
        self.replayed.take();
        for command in commands {
            let place = (entry.index, self.writes.len());
            self.unled.entry(shard).or_default().push_back(place);
            self.writes.push(Write {
                applied_ns: at_ns,
                led_ns: None,
                shard,
                index: entry.index,
                command,
            });
        }
    }

    pub(super) fn seed_replaced(&mut self, sent: u64, drawn: u64) {
        self.sent_seeds.insert(drawn, sent);
    }

    pub(super) fn gathered(&mut self, tag: Bytes, steps: Vec<Option<Op>>) {
        self.pipelines.insert(tag, steps);
    }

    fn sent_seed(&self, command: &LogCommand) -> Option<u64> {
        let (_, run) = command.op.commands()?;
        Some(self.sent_seeds.get(&run.seed).copied().unwrap_or(run.seed))
    }

    /// Records a leader's applied index.
    pub(crate) fn led(&mut self, at_ns: u64, shard: ShardId, applied: Index) {
        let Some(unled) = self.unled.get_mut(&shard) else {
            return;
        };
        while let Some((_, at)) = unled.front().filter(|(index, _)| *index <= applied) {
            self.writes[*at].led_ns = Some(at_ns);
            unled.pop_front();
        }
    }

    /// Replays the logs from the start. A gathered pipeline is replaced by its writes.
    fn replayed(&self) -> Result<&[Replayed], EngineError> {
        if let Some(replayed) = self.replayed.get() {
            return Ok(replayed);
        }
        let (mut state, mut replayed) = (State::new()?, Vec::new());
        for (at, write) in self.writes.iter().enumerate() {
            let answer = match &write.command {
                Some(command) => state.apply(write.shard, command)?,
                None => {
                    state.members_changed(write.shard);
                    None
                }
            };
            match answer.as_ref().and_then(|answer| self.steps_of(at, answer)) {
                Some(steps) => replayed.extend(steps),
                None => replayed.push(Replayed {
                    at,
                    step: None,
                    answer,
                }),
            }
        }
        Ok(self.replayed.get_or_init(|| replayed))
    }

    /// The writes that have run in a gathered pipeline. `None` if the item of the log is something else.
    fn steps_of(&self, at: usize, answer: &proto::Answer) -> Option<Vec<Replayed>> {
        let command = self.writes[at]
            .command
            .as_ref()
            .filter(|command| matches!(command.op, Op::Ran(_)))?;
        let (tag, replies) = tag_and_replies(answer)?;
        let steps = self
            .pipelines
            .get(&tag)?
            .iter()
            .zip(replies)
            .filter_map(|(op, reply)| {
                let op = op.clone()?;
                Some(Replayed {
                    at,
                    answer: Some(answer_of_step(&op, reply)),
                    step: Some(LogCommand { op, ..*command }),
                })
            });
        Some(steps.collect())
    }

    /// The entry, the command and the answer of a write, if it ran.
    fn result_of<'a>(
        &'a self,
        replayed: &'a Replayed,
    ) -> Option<(&'a Write, &'a LogCommand, &'a proto::Answer)> {
        let write = &self.writes[replayed.at];
        let command = replayed.step.as_ref().or(write.command.as_ref())?;
        Some((write, command, replayed.answer.as_ref()?))
    }

    /// The writes that ran, in their order.
    pub(super) fn ran(&self) -> Result<Vec<Ran<'_>>, EngineError> {
        let ran = self.replayed()?.iter().filter_map(|replayed| {
            let (write, command, answer) = self.result_of(replayed)?;
            Some(Ran {
                shard: write.shard,
                applied_ns: write.applied_ns,
                op: &command.op,
                seed: self.sent_seed(command),
                answer,
                is_gathered: replayed.step.is_some(),
            })
        });
        Ok(ran.collect())
    }

    /// The writes that ran, with their log positions.
    pub(crate) fn logged(&self) -> Result<Vec<Logged<'_>>, EngineError> {
        let logged = self.replayed()?.iter().filter_map(|replayed| {
            let (write, command, answer) = self.result_of(replayed)?;
            Some(Logged {
                at: (write.shard, write.index),
                applied_us: write.applied_ns / 1000,
                command,
                seed: self.sent_seed(command),
                answer,
                is_gathered: replayed.step.is_some(),
            })
        });
        Ok(logged.collect())
    }

    /// Narrows a history: each write that matches a log entry gets that entry's interval and answer. Writes that still
    /// have an unknown outcome are dropped: they have no entry, or no client can have seen it.
    fn settled(&self, history: &History) -> Result<History, EngineError> {
        let mut operations = history.operations().to_vec();
        for found in self.found(history)? {
            if found.until < u64::MAX {
                let operation = &mut operations[found.operation];
                operation.invoked = found.from;
                operation.outcome = Outcome::Done {
                    at: found.until,
                    answer: found.answer,
                };
            }
        }
        let mut settled = History::new(history.unit());
        for operation in operations {
            if operation.outcome != Outcome::Unknown {
                settled.push(operation);
            }
        }
        Ok(settled)
    }

    /// Matches operations to log entries by content and answer.
    fn found(&self, history: &History) -> Result<Vec<Found>, EngineError> {
        let operations = history.operations();
        let mut open: HashMap<(Bytes, Command), Vec<usize>> = HashMap::new();
        for (at, operation) in operations.iter().enumerate() {
            if !operation.command.is_read() && !matches!(operation.outcome, Outcome::NotApplied { .. }) {
                let like = (operation.key.clone(), operation.command.clone());
                open.entry(like).or_default().push(at);
            }
        }
        let in_unit = |at_ns: u64| match history.unit() {
            Unit::Nanoseconds => at_ns,
            Unit::Microseconds | Unit::Events => at_ns / 1000,
        };
        let mut by_write = Vec::with_capacity(self.writes.len());
        for replayed in self.replayed()? {
            let Some((write, command, answer)) = self.result_of(replayed) else {
                by_write.push(None);
                continue;
            };
            let body = ForwardBody::Write(command.op.clone());
            let found = match meaning(&body) {
                Meaning::Command(key, command) => {
                    let (answer, from) = (told(&body, answer), in_unit(write.applied_ns));
                    let candidates = open.get_mut(&(key, command));
                    let operation = candidates.and_then(|among| take(among, operations, from, &answer));
                    operation.map(|operation| Found {
                        operation,
                        answer,
                        from,
                        until: u64::MAX,
                    })
                }
                _ => None,
            };
            by_write.push(found);
        }
        // For each shard, the time by which its next entry had to be visible.
        let mut seen: BTreeMap<ShardId, u64> = BTreeMap::new();
        for (replayed, found) in self.replayed()?.iter().zip(&mut by_write).rev() {
            let write = &self.writes[replayed.at];
            let led = write.led_ns.map_or(u64::MAX, in_unit);
            let answered = found
                .as_ref()
                .and_then(|found| operations[found.operation].ended())
                .unwrap_or(u64::MAX);
            let child = match write.command.as_ref().map(|command| &command.op) {
                Some(Op::Split(split)) => seen.get(&split.child).copied().unwrap_or(u64::MAX),
                Some(Op::Merge(MergeStep::Commit(merged))) => seen.get(merged).copied().unwrap_or(u64::MAX),
                _ => u64::MAX,
            };
            let until = seen.entry(write.shard).or_insert(u64::MAX);
            *until = led.min(answered).min(child).min(*until);
            if let Some(found) = found {
                found.until = *until;
            }
        }
        Ok(by_write.into_iter().flatten().collect())
    }

    /// Checks the narrowed history, which is fast, and falls back to the original history if that is not accepted.
    pub(crate) fn check(&self, history: &History, budget: &Budget) -> Verdict {
        let brief = Budget {
            steps: budget.steps.min(STEPS),
            ..*budget
        };
        let as_told = self.settled(history).map(|settled| check_kv(&settled, &brief));
        if as_told.is_ok_and(|verdict| verdict == Verdict::Linearizable) {
            return Verdict::Linearizable;
        }
        check_kv(history, budget)
    }
}

/// The answer that a step of a gathered pipeline would have had as a request of its own.
fn answer_of_step(op: &Op, reply: proto::Reply) -> proto::Answer {
    let compact = reply.tokens().next().filter(|_| op.commands().is_none());
    match compact {
        Some(Token::Status(_)) => proto::Answer::Ok,
        Some(Token::Nil) => proto::Answer::Nil,
        Some(Token::Int(number)) => proto::Answer::Int(number),
        Some(Token::Bulk(bytes)) => proto::Answer::Bulk(bytes),
        Some(Token::Error(text)) if text == proto::CommandError::NotAnInteger.to_string() => {
            proto::Answer::Error(proto::CommandError::NotAnInteger)
        }
        _ => proto::Answer::Reply(reply),
    }
}

/// Removes and returns the operation that best matches an entry applied at `from` with this answer: the candidate that
/// ended first, or else the oldest with an unknown outcome.
fn take(among: &mut Vec<usize>, operations: &[Operation], from: u64, answer: &Answer) -> Option<usize> {
    let until = |operation: &Operation| operation.ended().unwrap_or(u64::MAX);
    let may_be = |operation: &Operation| {
        let answered = operation.answer().is_none_or(|told| told == answer);
        answered && operation.invoked <= from && from <= until(operation)
    };
    let place = (0..among.len())
        .filter(|place| may_be(&operations[among[*place]]))
        .min_by_key(|place| until(&operations[among[*place]]))?;
    Some(among.remove(place))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::{Session, SessionWrite};
    use quorate_raft::{Index, Term};

    fn append(index: u64, value: &'static str, session: Option<SessionWrite>) -> Entry {
        let mut data = Vec::new();
        let op = Op::Append {
            key: "k".into(),
            value: value.into(),
        };
        LogCommand::new(0, session, op).encode(&mut data);
        Entry {
            index: Index(index),
            term: Term(1),
            payload: Payload::Normal(data.into()),
        }
    }

    const SHARD: ShardId = ShardId(1);
    const BUDGET: Budget = Budget {
        steps: 1_000_000,
        bytes: 1 << 20,
        time: None,
    };

    /// Appends of unknown outcome, then a read.
    fn history(unknown: u64, read: Option<&'static str>) -> History {
        let mut history = History::new(Unit::Nanoseconds);
        for client in 0..unknown {
            history.invoke(client, "k", Command::append("x"), client);
        }
        let id = history.invoke(unknown, "k", Command::Get, 1000);
        history.done(id, 2000, Answer::Value(read.map(Bytes::from)));
        history
    }

    #[test]
    fn what_was_applied_has_a_moment_and_the_rest_never_was() {
        let mut witness = Witness::default();
        for (at, index, value) in [(500, 1, "x"), (600, 2, "another's"), (700, 3, "x")] {
            witness.applied(at - 50, SHARD, &append(index, value, None));
            witness.led(at, SHARD, Index(index));
        }
        witness.applied(800, SHARD, &append(4, "x", None));
        let settled = witness.settled(&history(40, Some("xx"))).expect("in memory");
        let moments: Vec<_> = settled
            .operations()
            .iter()
            .map(|operation| (operation.invoked, operation.ended()))
            .collect();
        assert_eq!(moments, [(450, Some(500)), (650, Some(700)), (1000, Some(2000))]);
        assert_eq!(
            witness.check(&history(40, Some("xx")), &BUDGET),
            Verdict::Linearizable
        );
    }

    #[test]
    fn a_history_that_the_log_does_not_explain_is_checked_in_full() {
        let nothing = Witness::default();
        assert_eq!(
            nothing.check(&history(2, Some("x")), &BUDGET),
            Verdict::Linearizable
        );
        let impossible = nothing.check(&history(1, Some("xx")), &BUDGET);
        assert!(matches!(impossible, Verdict::NotLinearizable(_)), "{impossible}");
        // A later read misses an acknowledged write. That is a stale read, even if the write was only applied
        // afterwards.
        for applied in [5, 5000] {
            let mut witness = Witness::default();
            witness.applied(applied, SHARD, &append(1, "y", None));
            witness.led(applied, SHARD, Index(1));
            let mut stale = history(0, None);
            let id = stale.invoke(9, "k", Command::append("y"), 1);
            stale.done(id, 10, Answer::Int(1));
            let found = witness.check(&stale, &BUDGET);
            assert!(matches!(found, Verdict::NotLinearizable(_)), "{found}");
        }
    }

    #[test]
    fn a_repeat_under_one_identity_took_effect_once() {
        let mut witness = Witness::default();
        let session = Session {
            client: quorate_request::session_id(1, 0),
            seq: 1,
            lowest: 1,
            position: 0,
        };
        let identity = SessionWrite {
            session,
            fingerprint: 0,
        };
        for index in 1..=2 {
            witness.applied(500, SHARD, &append(index, "x", Some(identity)));
        }
        witness.led(500, SHARD, Index(2));
        let settled = witness.settled(&history(2, Some("x"))).expect("in memory");
        assert_eq!(settled.operations().len(), 2);
    }
}
