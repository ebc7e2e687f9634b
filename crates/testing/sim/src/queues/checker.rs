//! The final check of the simulator's `queues` workload, which tests Lua scripts, blocking commands and streams. A
//! *job* is one client operation on a *key group* (keys with one hash tag). Its *parts* are plain commands or
//! scripts.
//!
//! The Raft logs show which jobs ran and in which order, so no search is needed. The model must produce every reply
//! in that order, and the order must agree with the clients' answers and their times. A script is logged as its
//! effects (`Op::Ran`), so its job is recognized by the unique token that it publishes first. Other jobs are
//! recognized by their seed.

use std::collections::BTreeMap;

use quorate_proto::{Answer, Op};

use super::clients::Job;
use super::jobs::{self, End, KeyGroup, LOOKS, Part, SCRIPT, SEEDS, Step};
use super::messages::{Committed, Publisher, tokens};
use super::model::{Entry, Model, NIL, flatten_reply};
use crate::checker::{LINEARIZABLE, Logged, OUTCOME};
use crate::cluster::CUT_OFF;
use crate::counts::QueueCounts;
use crate::violation::Violation;

const MODEL: &str = "scripts and pops answer as if they ran one at a time";
const NOTHING: &str = "a script that is cut off leaves nothing";
const ONCE: &str = "a job runs at most once";
const ORDER: &str = "a connection's requests take effect in order";

/// The state of a key group after an entry.
struct Version {
    applied_us: u64,
    /// The time from which every read must see this version, because a client was told of it or of a later one.
    due_us: u64,
    /// What the workload's read-only job, a *look*, replies in this state.
    look: [String; LOOKS],
}

/// Where a job took effect.
struct Effect {
    version: usize,
    applied_us: u64,
    reply: Vec<String>,
    is_gathered: bool,
}

struct Replay<'a> {
    groups: &'a [KeyGroup],
    jobs: &'a [Job],
    /// By key group.
    models: Vec<Model>,
    versions: Vec<Vec<Version>>,
    effects: BTreeMap<usize, Effect>,
    committed: Committed,
}

fn wrong<T>(property: &'static str, job: &Job, what: &str) -> Result<T, Violation> {
    Violation::err(property, format!("{job:?} {what}"))
}

/// Whether this is a script that loops forever or takes too much memory, so that the interpreter aborts it.
fn is_cut_off(part: &Part) -> bool {
    matches!(part, Part::Script(_, End::Loop | End::Grow))
}

/// The token of the message that a job publishes first.
fn first_message(job: &Job) -> Option<u64> {
    let step = match job.parts.first()? {
        Part::Plain(step) => step,
        Part::Script(steps, _) => steps.first()?,
    };
    match step {
        Step::Publish(token) => Some(*token),
        _ => None,
    }
}

/// Replays the log against the model. With `stale_reads`, reads need not be linearizable and are left out.
pub(super) fn check(
    groups: &[KeyGroup],
    jobs: &[Job],
    log: &[Logged<'_>],
    stale_reads: bool,
) -> Result<(QueueCounts, Committed), Violation> {
    let mut replay = Replay {
        groups,
        jobs,
        models: vec![Model::default(); groups.len()],
        versions: groups.iter().map(|_| Vec::new()).collect(),
        effects: BTreeMap::new(),
        committed: Committed::default(),
    };
    (0..groups.len()).for_each(|group| _ = replay.changed(group, 0));
    let messages = jobs.iter().enumerate();
    let by_message: BTreeMap<_, _> = messages
        .filter_map(|(at, job)| Some((first_message(job)?, at)))
        .collect();
    let digest = String::from_utf8_lossy(&quorate_lua::digest(SCRIPT.as_bytes())).into_owned();
    for entry in log {
        let job = match &entry.command.op {
            Op::FlushDatabases if *entry.answer == Answer::Ok => {
                for group in (0..groups.len()).filter(|group| groups[*group].database > 0) {
                    replay.models[group] = Model::default();
                    replay.changed(group, entry.applied_us);
                }
                None
            }
            // This entry only stores the script's source.
            Op::Ran(_) if flatten_reply(entry.answer).iter().eq([&digest]) => None,
            Op::Ran(ran) => {
                let job = tokens(&ran.publications)
                    .next()
                    .and_then(|token| by_message.get(&token));
                if job.is_none() && !ran.changes.is_empty() {
                    return Violation::err(NOTHING, format!("{ran:?}"));
                }
                job.copied()
            }
            _ => entry
                .seed
                .and_then(|seed| Some(seed.checked_sub(SEEDS)? as usize)),
        };
        if let Some(job) = job.filter(|job| *job < jobs.len()) {
            replay.run(job, entry)?;
        }
    }
    let counts = replay.check_outcomes()?;
    replay.check_order(stale_reads)?;
    Ok((counts, replay.committed))
}

impl Replay<'_> {
    /// A lone PUBLISH in database 0 names no key, so it does not go through its key group's log. It waits for the
    /// earlier commands on its connection, but later ones do not wait for it.
    fn is_in_other_log(&self, job: &Job) -> bool {
        self.groups[job.group].database == 0 && matches!(job.parts[..], [Part::Plain(Step::Publish(_))])
    }

    /// Records a new version of a key group, and returns its number.
    fn changed(&mut self, group: usize, applied_us: u64) -> usize {
        self.versions[group].push(Version {
            applied_us,
            due_us: u64::MAX,
            look: self.models[group].look(),
        });
        self.versions[group].len() - 1
    }

    fn run(&mut self, at: usize, logged: &Logged<'_>) -> Result<(), Violation> {
        let (job, reply) = (&self.jobs[at], flatten_reply(logged.answer));
        let entry = Entry {
            group: &self.groups[job.group],
            wall_ms: logged.command.wall_ms().unwrap_or(logged.command.stamp_ms),
            reply: &reply,
        };
        if job.parts.iter().all(is_cut_off) {
            // An aborted script may be in the log if it shares a request (a *gathered* pipeline) with other jobs. Any
            // effect of it would show in later replies and messages.
            if logged.is_gathered && reply == [CUT_OFF] {
                return Ok(());
            }
            return wrong(NOTHING, job, "has published");
        }
        let effects = self.models[job.group].run(&job.parts, &entry);
        if effects.reply != reply {
            let what = format!(
                "replies {reply:?} by {:?}, and the model {:?}",
                logged.at, effects.reply
            );
            return wrong(MODEL, job, &what);
        }
        if job.blocks() && reply == [NIL] {
            // Another client took the element first, so this one blocks again.
            return Ok(());
        }
        for (nth, token) in effects.messages.iter().enumerate() {
            let publisher = Publisher {
                sent_us: job.sent_us,
                answered_us: job.answer.as_ref().map_or(u64::MAX, |(at_us, _)| *at_us),
                group: (!self.is_in_other_log(job)).then_some(job.group),
                order: (self.versions[job.group].len(), nth),
            };
            self.committed.publishers.insert(*token, publisher);
        }
        if !effects.messages.is_empty() {
            // Several writes may share the entry.
            let of_entry = self.committed.messages.entry(logged.at);
            let (_, messages) = of_entry.or_insert((logged.applied_us, Vec::new()));
            messages.extend(effects.messages);
        }
        self.committed.leases.extend(effects.leased);
        effects
            .released
            .iter()
            .for_each(|lease| _ = self.committed.leases.remove(lease));
        let effect = Effect {
            version: self.changed(job.group, logged.applied_us),
            applied_us: logged.applied_us,
            reply,
            is_gathered: logged.is_gathered,
        };
        match self.effects.insert(at, effect) {
            Some(first) => wrong(
                ONCE,
                job,
                &format!("ran at {} us, and again by {:?}", first.applied_us, logged.at),
            ),
            None => Ok(()),
        }
    }

    /// Checks that each client's outcome agrees with the log.
    fn check_outcomes(&mut self) -> Result<QueueCounts, Violation> {
        let (mut counts, look) = (QueueCounts::default(), jobs::look());
        for (at, job) in self.jobs.iter().enumerate() {
            let told = job
                .answer
                .as_ref()
                .map(|(at_us, answer)| (*at_us, flatten_reply(answer)));
            let effect = self.effects.get(&at);
            match (&told, effect) {
                (Some((at_us, told)), Some(effect)) => {
                    if *told != effect.reply || *at_us < effect.applied_us {
                        let what = format!("replied {:?} at {} us", effect.reply, effect.applied_us);
                        return wrong(OUTCOME, job, &what);
                    }
                    if !self.is_in_other_log(job) {
                        self.versions[job.group][effect.version].due_us = *at_us;
                    }
                }
                (Some((_, told)), None) => {
                    let is_read = job.parts.iter().all(|part| look.contains(part));
                    let is_empty = job.blocks() && *told == [NIL];
                    if !(is_read || is_empty || job.parts.iter().all(is_cut_off) && *told == [CUT_OFF]) {
                        return wrong(OUTCOME, job, "never ran");
                    }
                }
                (None, Some(_)) if !job.is_in_doubt => {
                    return wrong(OUTCOME, job, "was refused, and has run");
                }
                (None, _) => {}
            }
            let (has_run, is_told) = (effect.is_some(), told.is_some());
            let has_script = job.parts.iter().any(|part| matches!(part, Part::Script(..)));
            counts.scripts += u64::from(has_run && has_script);
            counts.gathered += u64::from(effect.is_some_and(|effect| effect.is_gathered));
            counts.cut_off += u64::from(is_told && job.parts.iter().any(is_cut_off));
            counts.pops += u64::from(has_run && job.blocks());
            counts.repeated += u64::from(has_run && is_told && job.is_in_doubt);
        }
        for versions in &mut self.versions {
            for at in (1..versions.len()).rev() {
                versions[at - 1].due_us = versions[at - 1].due_us.min(versions[at].due_us);
            }
        }
        Ok(counts)
    }

    /// Checks that each read saw a version that was current during the read, and that versions never decrease on a
    /// connection.
    fn check_order(&self, stale_reads: bool) -> Result<(), Violation> {
        let mut newest: BTreeMap<u64, usize> = BTreeMap::new();
        let look = jobs::look();
        for (at, job) in self.jobs.iter().enumerate() {
            let Some((answered_us, answer)) = &job.answer else {
                continue;
            };
            // A retry may get the answer of an attempt on an earlier connection.
            let mut alone = 0;
            let newest = if job.attempts == 1 {
                newest.entry(job.connection).or_default()
            } else {
                &mut alone
            };
            if let Some(effect) = self.effects.get(&at) {
                if effect.version <= *newest {
                    return wrong(ORDER, job, "ran before what an earlier job has seen");
                }
                if !self.is_in_other_log(job) {
                    *newest = effect.version;
                }
            } else if job.parts == look && !stale_reads {
                let (versions, shown) = (&self.versions[job.group], flatten_reply(answer));
                let least = versions
                    .partition_point(|version| version.due_us < job.sent_us)
                    .saturating_sub(1);
                let end = versions.partition_point(|version| version.applied_us <= *answered_us);
                let first = |from: usize| (from..end).find(|version| versions[*version].look == shown[..]);
                if first(least).is_none() {
                    return wrong(
                        LINEARIZABLE,
                        job,
                        &format!("shows none of the versions {least}..{end}"),
                    );
                }
                let Some(version) = first(least.max(*newest)) else {
                    return wrong(ORDER, job, "does not show what an earlier job has");
                };
                *newest = version;
            }
        }
        Ok(())
    }
}
