//! The simulated Redis client that tests cross-shard transactions. It sends commands in pipelines, after WATCH or
//! under ONCE, and records the outcome that each reply implies. The records are checked for strict serializability at
//! the end of the run.
//!
//! `ONCE id seq ...` makes a write exactly-once within a session, and `ONCE STATUS` asks whether it has run.
//! WATCHMARK is a WATCH that returns *marks*, which IFUNCHANGED checks inside MULTI on any connection.

use quorate_client_core::resp::Reply;
use quorate_model_redis::commands::NEEDS_UPGRADE;
use quorate_resp::PipelineOrder;

use super::commands::{Command, Key, KeySet, LISTS, TAGS, Words, text, words};
use super::harness::{Action, Harness};
use super::model::is_reply;
use super::serial::{Outcome, SERIALIZABLE};
use crate::violation::Violation;

const STATED_REASON: &str = "a transaction fails only for a stated reason";
const FROM_FUTURE: &str = "ERR the session was opened in the future";
/// Attempts to learn the outcome of a write under ONCE.
const ATTEMPTS_MAX: usize = 12;

pub(super) struct Client {
    pub(super) harness: Harness,
    is_connected: bool,
    /// The ONCE session's id and last sequence number.
    session: Option<(String, u64)>,
}

impl Client {
    pub(super) fn new(harness: &Harness) -> Self {
        Self {
            harness: harness.clone(),
            is_connected: false,
            session: None,
        }
    }

    /// Sends commands, and returns the replies that came, each with its time. After an error or a missing reply, the
    /// next call opens a new connection.
    async fn ask_within(&mut self, lines: Vec<Words>, timeout_us: Option<u64>) -> Vec<(u64, Reply)> {
        while !self.is_connected {
            self.harness.wait(Action::Connect).await;
            let lines = vec![words(if self.harness.one_in(3) {
                "readonly"
            } else {
                "readwrite"
            })];
            self.is_connected = !self.harness.wait(Action::ask(lines, None)).await.is_empty();
            if !self.is_connected {
                self.harness.think(40_000).await;
            }
        }
        let count = lines.len();
        let replies = self.harness.wait(Action::ask(lines, timeout_us)).await;
        let has_failed = replies.iter().any(|(_, reply)| matches!(reply, Reply::Error(_)));
        self.is_connected = replies.len() == count && !has_failed;
        if !self.is_connected && timeout_us.is_none() {
            self.harness.think(60_000).await;
        }
        replies
    }

    /// The reply, unless it is an error.
    pub(super) async fn ask(&mut self, line: Words) -> Option<Reply> {
        let (_, reply) = self.ask_within(vec![line], None).await.pop()?;
        (!matches!(reply, Reply::Error(_))).then_some(reply)
    }

    /// The outcome of an attempt, given its reply or the lack of one.
    fn outcome(&self, reply: Option<&(u64, Reply)>) -> Result<Outcome, Violation> {
        let error = match reply {
            None => return Ok(Outcome::Unknown),
            Some((_, Reply::Error(error))) if !is_reply(error) => error,
            Some((at_us, reply)) => return Ok(Outcome::Done(*at_us, Some(text(reply)))),
        };
        self.harness.shared().counts.errors += 1;
        match error.split(' ').next() {
            Some("UNKNOWN") => Ok(Outcome::Unknown),
            Some("NOTAPPLIED" | "CLUSTERDOWN" | "TRYAGAIN") => Ok(Outcome::NotApplied),
            _ if error.starts_with(FROM_FUTURE) || error == NEEDS_UPGRADE => Ok(Outcome::NotApplied),
            _ => Violation::err(STATED_REASON, error.clone()),
        }
    }

    /// Records a command's outcome. A null reply to EXEC or BLPOP means that nothing was applied.
    fn end(&self, number: usize, command: &Command, mut outcome: Outcome) -> Result<(), Violation> {
        if matches!(&outcome, Outcome::Done(_, Some(reply)) if reply == "nil") {
            let mut shared = self.harness.shared();
            match command {
                Command::Multi(_) if shared.records[number].watched.is_empty() => {
                    let detail = format!("{command:?} watches nothing, and gets the null reply");
                    return Violation::err(STATED_REASON, detail);
                }
                // A shard also aborts when it cannot tell whether a watched key changed.
                Command::Multi(_) => {
                    shared.counts.watches_broken += 1;
                    outcome = Outcome::NotApplied;
                }
                Command::Pop(_) => outcome = Outcome::NotApplied,
                _ => {}
            }
        }
        self.harness.end(number, outcome);
        Ok(())
    }

    /// Sends commands as a pipeline. Returns whether all completed.
    pub(super) async fn pipeline(&mut self, set: KeySet, commands: &[Command]) -> Result<bool, Violation> {
        let lines = commands.iter().map(|command| command.lines(set));
        let outcomes = self.send_pipeline(set, commands, lines.collect()).await?;
        Ok(outcomes
            .iter()
            .all(|outcome| matches!(outcome, Outcome::Done(..))))
    }

    /// Sends a pipeline whose writes are under ONCE. Then it resends those that have run, which must get the same
    /// replies.
    pub(super) async fn pipeline_once(&mut self, set: KeySet, commands: &[Command]) -> Result<(), Violation> {
        let Some(id) = self.ask(words("once open")).await.map(|id| text(&id)) else {
            return Ok(());
        };
        let is_once = |command: &Command| command.writes() && !command.keys().is_empty();
        let mut all = Vec::from_iter(commands.iter().map(|command| command.lines(set)));
        for ((command, lines), seq) in commands.iter().zip(&mut all).zip(1..) {
            if let Some(last) = lines.last_mut().filter(|_| is_once(command)) {
                last.splice(..0, words(&format!("once {id} {seq}")));
            }
        }
        let outcomes = self.send_pipeline(set, commands, all.clone()).await?;
        let (mut lines, mut firsts) = (Vec::new(), Vec::new());
        for ((command, own), outcome) in commands.iter().zip(all).zip(outcomes) {
            if let Outcome::Done(_, first @ Some(_)) = outcome
                && is_once(command)
                && !matches!(command, Command::Pop(_))
            {
                lines.extend(own);
                firsts.push((command, lines.len() - 1, first));
            }
        }
        if firsts.is_empty() {
            return Ok(());
        }
        let replies = self.ask_within(lines, None).await;
        for (command, line, first) in firsts {
            if let Outcome::Done(_, again) = self.outcome(replies.get(line))?
                && again != first
            {
                let detail = format!("{command:?} on {set:?} has got {first:?}, and then {again:?}");
                return Violation::err("a repeat gets the first reply", detail);
            }
        }
        Ok(())
    }

    /// Sends the lines of each command, and records the commands with their outcomes.
    async fn send_pipeline(
        &mut self,
        set: KeySet,
        commands: &[Command],
        all: Vec<Vec<Words>>,
    ) -> Result<Vec<Outcome>, Violation> {
        let (mut lines, mut sent) = (Vec::new(), Vec::<(usize, &Command, usize)>::new());
        let order = self.harness.plan.limits.pipeline_order;
        for (command, own) in commands.iter().zip(all) {
            let number = self.harness.begin(set, command);
            let earlier = sent
                .iter()
                .filter(|(_, earlier, _)| keeps_order(order, earlier, command));
            self.harness.shared().records[number].follows = earlier.map(|(number, ..)| *number).collect();
            lines.extend(own);
            sent.push((number, command, lines.len() - 1));
        }
        let (replies, mut failed) = (self.ask_within(lines, None).await, Vec::new());
        let mut outcomes = Vec::new();
        for (number, command, line) in sent {
            let outcome = self.outcome(replies.get(line))?;
            if !matches!(outcome, Outcome::Done(..)) {
                // A blocking pop that fails while waiting has attempted no write, and fails like a read.
                if !replies
                    .get(line)
                    .is_some_and(|(_, reply)| text(reply).starts_with("CLUSTERDOWN"))
                {
                    failed.push(command);
                }
            } else if let Some(lost) = failed
                .iter()
                .find(|lost| announces(command, lost) && !share_a_slot(command, lost))
                && order != PipelineOrder::Slot
            {
                let detail = format!("{command:?} on {set:?} has run behind {lost:?}");
                return Violation::err("no work is announced after a write that has failed", detail);
            }
            outcomes.push(outcome.clone());
            self.end(number, command, outcome)?;
        }
        Ok(outcomes)
    }

    /// Watches keys, and soon runs a transaction.
    pub(super) async fn watch(
        &mut self,
        set: KeySet,
        keys: &[Key],
        command: &Command,
    ) -> Result<(), Violation> {
        self.open_session().await;
        let (began_us, name) = (
            self.harness.now_us(),
            if self.harness.one_in(2) {
                "watch"
            } else {
                "watchmark"
            },
        );
        let Some(reply) = self.ask(set.words(name, keys, "")).await else {
            return Ok(());
        };
        let time = began_us..self.harness.now_us();
        self.harness.think(self.harness.plan.think_us_max / 8).await;
        let (number, mut lines) = (self.harness.begin(set, command), command.lines(set));
        self.harness.shared().records[number].watched = keys.iter().map(|key| (*key, time.clone())).collect();
        if let Reply::Array(marks) = &reply {
            let pairs = keys
                .iter()
                .zip(marks)
                .flat_map(|(key, mark)| [set.name(*key), text(mark)]);
            lines.insert(1, words("ifunchanged").into_iter().chain(pairs).collect());
        }
        // A plain WATCH ends with its connection.
        let outcome = self.settle(set, command, lines, name == "watchmark").await?;
        self.end(number, command, outcome)
    }

    /// Sends a command under ONCE, if it is a write with keys.
    pub(super) async fn once(&mut self, set: KeySet, command: &Command) -> Result<(), Violation> {
        self.open_session().await;
        let number = self.harness.begin(set, command);
        let outcome = self.settle(set, command, command.lines(set), true).await?;
        self.end(number, command, outcome)
    }

    async fn open_session(&mut self) {
        if self.session.is_none() {
            self.session = self.ask(words("once open")).await.map(|id| (text(&id), 0));
        }
    }

    async fn attempt(&mut self, lines: &[Words], timeout_us: Option<u64>) -> Result<Outcome, Violation> {
        let replies = self.ask_within(lines.to_vec(), timeout_us).await;
        self.outcome(replies.get(lines.len() - 1))
    }

    /// Sends a write under ONCE until its outcome is known, by retrying or querying its status, often while the first
    /// attempt is still in flight.
    async fn settle(
        &mut self,
        set: KeySet,
        command: &Command,
        mut lines: Vec<Words>,
        may_repeat: bool,
    ) -> Result<Outcome, Violation> {
        let mut keys = command.keys();
        let Some((id, last)) = self.session.take_if(|_| command.writes() && !keys.is_empty()) else {
            return self.attempt(&lines, None).await;
        };
        if !matches!(command, Command::MSet(..) | Command::Del(_)) {
            keys.truncate(1);
        }
        let (seq, at) = (last + 1, lines.len() - 1);
        lines[at].splice(..0, words(&format!("once {id} {seq} ack {seq}")));
        let timeout_us = self
            .harness
            .draw(|draw| draw.rng.one_in(3).then(|| draw.rng.range_log(100, 50_000)));
        let mut outcome = self.attempt(&lines, timeout_us).await?;
        let repeats = if may_repeat && self.harness.one_in(2) {
            2
        } else {
            0
        };
        for attempt in 0..ATTEMPTS_MAX {
            if outcome != Outcome::Unknown {
                break;
            } else if attempt >= repeats {
                let status = self
                    .ask(set.words(&format!("once status {id} {seq}"), &keys, ""))
                    .await;
                if let Some(Reply::Array(status)) = status {
                    outcome = self.read_status(&status)?;
                    break;
                }
            } else if let done @ Outcome::Done(..) = self.attempt(&lines, None).await? {
                self.harness.shared().counts.repeats += 1;
                outcome = done;
            }
        }
        if let Outcome::Done(_, first) = &outcome {
            if may_repeat
                && first.is_some()
                && self.harness.one_in(8)
                && let Outcome::Done(_, again) = self.attempt(&lines, None).await?
                && again != *first
            {
                let detail = format!("{command:?} on {set:?} has got {first:?}, and then {again:?}");
                return Violation::err("a repeat gets the first reply", detail);
            }
            self.session = Some((id, seq));
        }
        Ok(outcome)
    }

    fn read_status(&self, status: &[Reply]) -> Result<Outcome, Violation> {
        self.harness.shared().counts.statuses += 1;
        let says = |word| status.iter().step_by(2).any(|state| text(state) == word);
        match (says("ran"), says("never")) {
            (true, true) => Violation::err(SERIALIZABLE, format!("a part of a write has run: {status:?}")),
            (true, false) => Ok(Outcome::Done(
                self.harness.now_us(),
                (status.len() == 2).then(|| text(&status[1])),
            )),
            (false, true) => Ok(Outcome::NotApplied),
            (false, false) => Ok(Outcome::Unknown),
        }
    }
}

/// Whether two commands of a pipeline are guaranteed to take effect in order.
fn keeps_order(order: PipelineOrder, earlier: &Command, later: &Command) -> bool {
    // Every key that an earlier script might use counts, because its actual keys are unknown when the later command
    // arrives.
    have_a_common_slot(&earlier.possible_keys(), &later.used_keys())
        || match order {
            PipelineOrder::Slot => false,
            PipelineOrder::Work => announces(later, earlier),
            PipelineOrder::Full => true,
        }
}

fn share_a_slot(one: &Command, other: &Command) -> bool {
    have_a_common_slot(&one.keys(), &other.keys())
}

fn have_a_common_slot(one: &[Key], other: &[Key]) -> bool {
    one.iter().any(|a| other.iter().any(|b| a % TAGS == b % TAGS))
}

/// Whether `later` may tell a consumer about what `earlier` wrote, like a push to a job queue after a SET.
fn announces(later: &Command, earlier: &Command) -> bool {
    let name = |command: &Command| command.words(KeySet::default()).swap_remove(0);
    earlier.writes()
        && match later {
            Command::Add(key, _) => *key >= LISTS.start && name(later) != name(earlier),
            Command::Copy(..) | Command::Rename(..) | Command::Move(..) | Command::Unite(..) => {
                name(later) != name(earlier)
            }
            Command::Follow(..) | Command::Script(..) | Command::Multi(_) => later.writes(),
            _ => false,
        }
}
