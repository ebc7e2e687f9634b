//! Checks the simulated clients' commands on key groups (keys with a common hash tag) against the linearizability checker's
//! model of Redis. `Recorder` feeds it during a run, and calls `check` at the end.
//!
//! Every write carries a unique seed for its random choices, so the Raft logs show exactly which writes ran, and in which
//! order. That order must agree with the clients' real-time order, and the model must produce every reply in it. The search
//! only has to place the reads and the moments at which keys expire. Writes with an unknown outcome therefore cost nothing,
//! and a group can be used for a whole run.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::commands::Internal;
use quorate_model_redis::{dedicated, watches};
use quorate_proto::{Answer, ForwardBody, Op, Run};
use quorate_store::{ClientOutcome, RequestId};

use super::runs::{DATABASES_GROUP, brief, on_group, replies, run_of};
use super::watches::{UNCHANGED, Watch};
use super::witness::Ran;
use super::{LINEARIZABLE, OUTCOME};
use crate::cluster::has_same_commands;
use crate::counts::GroupCounts;
use crate::linearizability::{
    self as model, Budget, Command, Explanation, Group, Operation, Outcome, Reply, Verdict, check_unshrunk,
};
use crate::violation::Violation;

const MODEL: &str = "commands answer as the model of Redis does";

/// A time in the model is the number of the group's writes that have run, followed by this many bits of nanoseconds.
const TIME_BITS: u32 = 44;

/// How many preceding operations a failure message shows.
const SHOWN_BEFORE: usize = 5;

/// The requests on all groups.
#[derive(Debug, Default)]
pub(super) struct Groups {
    requests: BTreeMap<RequestId, CheckedRun>,
    /// The write requests, by seed.
    writes: BTreeMap<u64, RequestId>,
    /// The last WATCH of each group in each database.
    watches: BTreeMap<(Bytes, u8), Watch>,
}

#[derive(Debug)]
struct CheckedRun {
    /// Times are in nanoseconds, and the key is the group's name.
    operation: Operation,
    database: u8,
    run: Run,
    is_write: bool,
    watch: Option<Watch>,
}

/// The writes of a group in the order in which they ran, each with the moment at which it was first applied.
type Writes = Vec<(u64, Operation)>;

impl Groups {
    /// Records a request if it is on a key group. Returns whether it is.
    pub(super) fn invoked(&mut self, at_ns: u64, client: u64, id: RequestId, body: &ForwardBody) -> bool {
        let Some((group, database, run)) = on_group(body) else {
            return false;
        };
        let watch = self.watches.get(&(group.clone(), database));
        let watch = watch
            .filter(|watch| run.watched.contains(&(watch.key.clone(), watch.mark)))
            .cloned();
        let command = model::Run {
            database,
            commands: run
                .commands
                .iter()
                .map(|words| words.iter().map(brief).collect())
                .collect(),
            only_if: Vec::new(),
        };
        let is_write = matches!(body, ForwardBody::Write(_));
        if is_write {
            self.writes.insert(run.seed, id);
        }
        let request = CheckedRun {
            operation: Operation {
                client,
                key: group,
                command: Command::Run(Box::new(command)),
                invoked: at_ns,
                outcome: Outcome::Unknown,
            },
            database,
            run: run.clone(),
            is_write,
            watch,
        };
        self.requests.insert(id, request);
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Records an answer. Requests that are not on a key group are ignored.
    pub(super) fn answered(&mut self, at: u64, id: RequestId, outcome: &ClientOutcome) {
        let Some(CheckedRun {
            operation,
            run,
            database,
            is_write,
            ..
        }) = self.requests.get_mut(&id)
        else {
            return;
        };
        let group = (operation.key.clone(), *database);
        // WATCH reaches the shard as this internal command. Its answer is the key's *mark*, which the later EXEC carries.
        if let (ClientOutcome::Done(told), Some([name, key])) =
            (outcome, run.commands.first().map(Vec::as_slice))
            && name == Internal::Fingerprint.name()
        {
            let watch = Watch {
                database: *database,
                key: key.clone(),
                mark: watches::numbers(told)[0],
                answered_ns: at,
                reads: Vec::new(),
            };
            self.watches.insert(group, watch);
            return;
        }
        operation.outcome = match outcome {
            ClientOutcome::Done(told) => Outcome::Done {
                at,
                answer: replies(run, told),
            },
            ClientOutcome::Redirect { .. } | ClientOutcome::NotApplied(_) => Outcome::NotApplied { at },
            ClientOutcome::Unknown(_) => Outcome::Unknown,
        };
        if !*is_write && let Some(watch) = self.watches.get_mut(&group) {
            watch.note_read(operation);
        }
    }

    /// Checks all groups. With `stale_reads`, reads need not be linearizable and are left out.
    pub(super) fn check(
        &self,
        ran: &[Ran<'_>],
        stale_reads: bool,
        budget: &Budget,
    ) -> Result<GroupCounts, Violation> {
        let mut counts = GroupCounts::default();
        let mut groups: BTreeMap<Bytes, (Writes, Vec<&Operation>)> = BTreeMap::new();
        for (applied_ns, write) in self.in_order(ran, stale_reads, &mut counts)? {
            groups
                .entry(write.key.clone())
                .or_default()
                .0
                .push((applied_ns, write));
        }
        for CheckedRun {
            operation, is_write, ..
        } in self.requests.values()
        {
            if !is_write && !stale_reads && operation.answer().is_some() {
                groups.entry(operation.key.clone()).or_default().1.push(operation);
            }
        }
        let moved_ns = first_write_after_a_move(ran);
        for (group, (writes, reads)) in groups {
            let operations = by_position(writes, &reads, moved_ns);
            match check_unshrunk(&Group, &operations, budget) {
                Verdict::Linearizable => operations
                    .iter()
                    .for_each(|operation| count(&mut counts, operation)),
                Verdict::NotLinearizable(why) => return Err(impossible(&group, &why)),
                Verdict::Unknown(_) => counts.unjudged += 1,
            }
        }
        Ok(counts)
    }

    /// The writes that ran, in log order. A write that was never answered gets the reply computed from the log, at the
    /// end of time.
    fn in_order(
        &self,
        ran: &[Ran<'_>],
        stale_reads: bool,
        counts: &mut GroupCounts,
    ) -> Result<Writes, Violation> {
        let mut left = self.writes.clone();
        let mut writes = Vec::new();
        for entry in ran {
            // A shard that has given a database away refuses the flush.
            if matches!((entry.op, entry.answer), (Op::FlushDatabases, Answer::Ok)) {
                writes.push((entry.applied_ns, flush_all()));
            }
            let (Some((database, run)), Some(seed)) = (run_of(entry.op), entry.seed) else {
                continue;
            };
            let Some(id) = self.writes.get(&seed) else {
                continue;
            };
            let request = &self.requests[id];
            if left.remove(&seed).is_none() {
                return Err(request.violates(LINEARIZABLE, "ran twice"));
            }
            if database != request.database || !is_as_sent(run, &request.run) {
                return Err(request.violates("a write runs as it was sent", "is another one in the log"));
            }
            let mut write = request.ran(entry.applied_ns, entry.answer)?;
            counts.gathered += u64::from(entry.is_gathered);
            // A shard also aborts when it cannot tell whether a watched key changed, so an abort is always accepted.
            // Scripted tests check that there are no needless aborts.
            if !run.watched.is_empty() && write.answer() == Some(&model::Answer::Refused) {
                counts.watches_broken += 1;
                continue;
            }
            if let Some(watch) = &request.watch {
                if let Some(other) = watch.broken_by(&writes) {
                    let key = watch.key.escape_ascii();
                    return Err(
                        request.violates(UNCHANGED, &format!("has watched {key} since before {other}"))
                    );
                }
                counts.watches_held += 1;
                if !stale_reads && let Command::Run(run) = &mut write.command {
                    run.only_if.clone_from(&watch.reads);
                }
            }
            writes.push((entry.applied_ns, write));
        }
        let mut never = left.values().map(|id| &self.requests[id]);
        match never.find(|request| request.operation.answer().is_some()) {
            Some(request) => Err(request.violates(OUTCOME, "never ran")),
            None => Ok(writes),
        }
    }
}

impl CheckedRun {
    /// Checks the client's outcome against the answer computed from the log, and returns the completed operation.
    fn ran(&self, applied_ns: u64, answer: &Answer) -> Result<Operation, Violation> {
        let answer = replies(&self.run, answer);
        match &self.operation.outcome {
            Outcome::NotApplied { .. } => Err(self.violates(OUTCOME, "has run")),
            Outcome::Done { at, .. } if *at < applied_ns => {
                Err(self.violates(OUTCOME, "ran after its answer"))
            }
            Outcome::Done { answer: told, .. } if *told != answer => {
                let what = format!("has the answer {answer:?} if the log is applied from its start");
                Err(self.violates("answers follow from the log alone", &what))
            }
            Outcome::Done { .. } => Ok(self.operation.clone()),
            Outcome::Unknown => Ok(Operation {
                outcome: Outcome::Done { at: u64::MAX, answer },
                ..self.operation.clone()
            }),
        }
    }

    fn violates(&self, property: &'static str, what: &str) -> Violation {
        let (operation, at_us) = (&self.operation, self.operation.invoked / 1000);
        Violation::new(property, format!("{operation}, sent at {at_us} us, {what}"))
    }
}

/// Whether the logged commands are the ones sent. The marks of watched keys are not compared, because the leader replaces
/// each with a hash of the key's value, or with a sign that the key has changed.
fn is_as_sent(logged: &Run, sent: &Run) -> bool {
    let watched = |run: &Run| Vec::from_iter(run.watched.iter().map(|(key, _)| key.clone()));
    has_same_commands(logged, sent)
        && logged.is_transaction == sent.is_transaction
        && watched(logged) == watched(sent)
}

/// The operation for a flush of the databases. A flush has no seed that identifies its client, so only the log says
/// when it ran.
fn flush_all() -> Operation {
    let run = model::Run {
        database: 1,
        commands: vec![vec!["flushall".into()]],
        only_if: Vec::new(),
    };
    Operation {
        client: 0,
        key: DATABASES_GROUP.into(),
        command: Command::Run(Box::new(run)),
        invoked: 0,
        outcome: Outcome::Done {
            at: u64::MAX,
            answer: model::Answer::Done,
        },
    }
}

/// When a second shard first applied a write in one of the databases 1 to 15, or else the end of time.
fn first_write_after_a_move(ran: &[Ran<'_>]) -> u64 {
    let mut writes = ran.iter().filter(|write| matches!(write.op, Op::RunIn(_)));
    let first = writes.next().map(|write| write.shard);
    writes
        .find(|write| Some(write.shard) != first)
        .map_or(u64::MAX, |write| write.applied_ns)
}

fn database_of(operation: &Operation) -> u8 {
    match &operation.command {
        Command::Run(run) => run.database,
        _ => 0,
    }
}

/// Whether an operation has selected a database, or names it in a MOVE, COPY or SWAPDB.
fn uses_database(operation: &Operation, database: u8) -> bool {
    let Command::Run(run) = &operation.command else {
        return false;
    };
    let sent = Run {
        commands: run.commands.clone(),
        ..Run::default()
    };
    run.database == database || dedicated::pairs_of(run.database, &sent).any(|pair| pair.contains(&database))
}

/// Converts the operations to the model's time. A read comes after all writes that were answered before it was sent,
/// and before all writes that were applied after it was answered.
///
/// From `moved_ns` on the databases are in different logs, and the order of two logs' writes is only that of the simulator's
/// clock. So a read then follows only the answered writes that use its database. That is all that clients are promised: no
/// write here spans two logs, and a history is linearizable if that of each log is.
fn by_position(writes: Writes, reads: &[&Operation], moved_ns: u64) -> Vec<Operation> {
    let due_in = |database| {
        let mut due = vec![u64::MAX; writes.len() + 1];
        for (at, (applied_ns, write)) in writes.iter().enumerate().rev() {
            let counts = *applied_ns < moved_ns || uses_database(write, database);
            due[at] = due[at + 1].min(write.ended().filter(|_| counts).unwrap_or(u64::MAX));
        }
        due
    };
    let mut dues = BTreeMap::new();
    let time = |position: usize, at_ns: u64| (position as u64) << TIME_BITS | at_ns;
    let between = |mut operation: Operation, from, until| {
        operation.invoked = from;
        if let Outcome::Done { at, .. } = &mut operation.outcome {
            *at = until;
        }
        operation
    };
    let mut operations = Vec::with_capacity(writes.len() + reads.len());
    for read in reads {
        let (sent, answered) = (read.invoked, read.ended().unwrap_or(read.invoked));
        let due = dues
            .entry(database_of(read))
            .or_insert_with_key(|database| due_in(*database));
        let least = due.partition_point(|due| *due < sent);
        let most = writes.partition_point(|(applied, _)| *applied < answered);
        operations.push(between((*read).clone(), time(least, sent), time(most, answered)));
    }
    for (position, (_, write)) in (1..).zip(writes) {
        operations.push(between(write, time(position, 0), time(position, 0)));
    }
    operations
}

fn count(counts: &mut GroupCounts, operation: &Operation) {
    let Command::Run(run) = &operation.command else {
        return;
    };
    counts.judged += 1;
    counts.in_databases += u64::from(run.database > 0);
    if let Some(model::Answer::Replies(replies)) = operation.answer() {
        let fails = replies.iter().any(|reply| matches!(reply, Reply::Error(_)));
        counts.partly_failed += u64::from(fails && replies.len() > 1);
    }
}

fn impossible(group: &[u8], why: &Explanation) -> Violation {
    let lines = |places: &[usize]| {
        let lines = places.iter().map(|at| format!("\n    {}", why.operations[*at].0));
        lines.collect::<Vec<_>>().concat()
    };
    let detail = format!(
        "{}: after {} operations, which end with{}\n  it holds {}\n  and none of these can be next:{}",
        group.escape_ascii(),
        why.order.len(),
        lines(&why.order[why.order.len().saturating_sub(SHOWN_BEFORE)..]),
        why.then_holds,
        lines(&why.stuck)
    );
    Violation::new(MODEL, detail)
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Query, ReplyWriter};
    use quorate_storage::ShardId;
    use quorate_store::Refusal;

    use super::*;

    fn run(words: &[&'static str], seed: u64) -> Run {
        Run {
            keys: vec![words[1].into()],
            commands: vec![words.iter().copied().map(Bytes::from).collect()],
            is_transaction: false,
            watched: Vec::new(),
            seed,
        }
    }

    fn int(number: i64) -> Answer {
        let mut reply = ReplyWriter::default();
        reply.int(number);
        Answer::Reply(reply.finish())
    }

    /// A push from 10 to 20 that is applied at these moments, and a read of the length from 30 to 40.
    fn broken(push: Option<ClientOutcome>, applied: &[u64], length: i64) -> Option<&'static str> {
        let op = Op::Run(run(&["rpush", "{group1}l", "a"], 1).into());
        let read = ForwardBody::Read(Query::Run(run(&["llen", "{group1}l"], 0)));
        let mut groups = Groups::default();
        assert!(groups.invoked(10, 1, RequestId(1), &ForwardBody::Write(op.clone())));
        if let Some(outcome) = push {
            groups.answered(20, RequestId(1), &outcome);
        }
        assert!(groups.invoked(30, 2, RequestId(2), &read));
        groups.answered(40, RequestId(2), &ClientOutcome::Done(int(length)));
        let (op, answer) = (&op, &int(1));
        let ran: Vec<_> = applied
            .iter()
            .map(|&applied_ns| Ran {
                shard: ShardId(1),
                applied_ns,
                op,
                seed: Some(1),
                is_gathered: false,
                answer,
            })
            .collect();
        let checked = groups.check(&ran, false, &Budget::default());
        checked.err().map(|violation| violation.property)
    }

    #[test]
    fn a_read_shows_what_was_answered_and_nothing_that_ran_later() {
        let done = || Some(ClientOutcome::Done(int(1)));
        assert_eq!(broken(done(), &[15], 1), None);
        assert_eq!(broken(done(), &[15], 0), Some(MODEL));
        assert_eq!(broken(None, &[35], 0), None);
        assert_eq!(broken(None, &[35], 1), None);
        assert_eq!(broken(None, &[45], 1), Some(MODEL));
        assert_eq!(broken(None, &[], 1), Some(MODEL));
    }

    #[test]
    fn after_a_move_a_read_follows_the_answered_writes_that_use_its_database() {
        let operation = |database, words: &[&'static str], invoked: u64| Operation {
            command: Command::Run(Box::new(model::Run {
                database,
                commands: run(words, 0).commands,
                only_if: Vec::new(),
            })),
            invoked,
            outcome: Outcome::Done {
                at: invoked + 10,
                answer: model::Answer::Done,
            },
            ..flush_all()
        };
        let read = operation(2, &["get", "k"], 30);
        for (database, words, position) in [
            (2, &["incr", "k"][..], 1),
            (3, &["move", "k", "2"], 1),
            (1, &["swapdb", "2", "3"], 1),
            (3, &["incr", "k"], 0),
            (3, &["move", "k", "4"], 0),
        ] {
            let writes = vec![(15, operation(database, words, 10))];
            let earliest = by_position(writes, &[&read], 0)[0].invoked >> TIME_BITS;
            assert_eq!(earliest, position, "{words:?} in {database}");
        }
    }

    #[test]
    fn an_outcome_that_the_log_contradicts_is_seen() {
        let done = |length| Some(ClientOutcome::Done(int(length)));
        let refused = Some(ClientOutcome::NotApplied(Refusal::Busy));
        assert_eq!(broken(done(1), &[], 0), Some(OUTCOME));
        assert_eq!(broken(done(1), &[25], 1), Some(OUTCOME));
        assert_eq!(broken(refused, &[15], 1), Some(OUTCOME));
        assert_eq!(broken(None, &[15, 16], 2), Some(LINEARIZABLE));
        assert_eq!(
            broken(done(2), &[15], 1),
            Some("answers follow from the log alone")
        );
    }
}
