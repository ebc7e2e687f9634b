//! One transaction whose keys are in several shards, as its coordinator runs it on rows fetched from those shards: which
//! rows and locks it is known to need, how it runs, and how the client's exactly-once session recognizes a retry of it.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{
    Answer, CrossShard, Feature, Op, Outcome, PreparedAnswer, Publication, Reply, ReplyWriter, Run, Session,
    SessionRefusal, SessionWrite, WatchedKey, Work,
};
use quorate_request::{SLOTS, Unsplittable};
use quorate_storage::engine::EngineError;

use super::locks::slots_of_long_strings;
use super::need::Need;
use super::unrecorded::UnrecordedWrites;
use super::view::PartialView;
use crate::apply::apply_to;
use crate::commands;
use crate::keys::Keys;
use crate::layout::{
    DATABASES, DATABASES_SLOT, Databases, EncodingLevel, FETCHED, Generations, data_key, slot_of, unsharded,
    without_space,
};
use crate::scripts::effects::SizeLimit;
use crate::scripts::gathered::{self, Replies};
use crate::scripts::{self, Runner, ScriptCall, ScriptSite, Setting};
use crate::sessions::{AnswersPerKey, fingerprint, fingerprint_of_run};
use crate::text::integer;
use crate::txn::Txn;
pub use quorate_proto::addressing::answer_slot;

pub(crate) const TOO_MUCH: &str = "ERR what the transaction over slots writes, publishes and replies is too large; do less in each; it has changed nothing";

/// The error of a transaction that fetches or holds too much.
pub const OVER_BUDGET: &str = "ERR the transaction over shards exceeds its budget (an eighth of the smallest node's memory, and at least 96 MiB), and has changed nothing; do less in each, or give its keys one hash tag";

/// The client never sees this error: its node then sends the steps one by one.
const STEP_IS_SETTLED: &str = "ERR a step of the pipeline has an outcome already; it has changed nothing";

/// A request to the coordinator, which can be run as often as necessary.
#[derive(Debug)]
pub struct Transaction {
    work: Work,
    /// The transaction's writes in the client's exactly-once session, each with the slot that stores its answer (C10).
    /// Empty for a read. Those of a gathered pipeline's steps under ONCE follow the pipeline's own.
    writes: Vec<(u16, SessionWrite)>,
    pub(super) omits_strings: bool,
}

/// What a transaction does besides changing rows.
#[derive(Debug)]
pub(super) struct Effects {
    pub(super) outcome: Outcome,
    pub(super) publications: Vec<Publication>,
    pub(super) answers: Vec<PreparedAnswer>,
    /// See [`home_of`].
    pub(super) home: u16,
}

impl Effects {
    /// The size of the published messages and the reply.
    pub(super) fn bytes(&self) -> usize {
        let replied = if let Outcome::Done(answer) = &self.outcome {
            answer.bytes()
        } else {
            0
        };
        self.publications.iter().map(Publication::bytes).sum::<usize>() + replied
    }
}

impl From<Outcome> for Effects {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            publications: Vec::new(),
            answers: Vec::new(),
            home: DATABASES_SLOT,
        }
    }
}

impl Transaction {
    /// Creates a transaction. With a session, it takes effect at most once.
    #[must_use]
    pub fn new(work: Work, session: Option<Session>) -> Self {
        let writes = session.into_iter().flat_map(|first| {
            let positions = (0..).map(move |nth| first.position.wrapping_add(nth));
            identities(&work)
                .into_iter()
                .zip(positions)
                .map(move |((slot, fingerprint), position)| {
                    let session = Session { position, ..first };
                    (slot, SessionWrite { session, fingerprint })
                })
        });
        let writes = writes.chain(steps_under_once(&work).map(|(_, write)| write));
        let is_blind = |args: &Vec<Bytes>| {
            let spec = args.first().and_then(|name| commands::find(name));
            spec.is_some_and(|spec| spec.ignores_strings)
        };
        Self {
            writes: writes.collect(),
            omits_strings: match &work {
                Work::Run { run, .. } => run.watched.is_empty() && run.commands.iter().all(is_blind),
                Work::Each(_) | Work::Settle { .. } | Work::Moment { .. } => true,
            },
            work,
        }
    }

    /// The client's request.
    #[must_use]
    pub fn work(&self) -> &Work {
        &self.work
    }

    /// The session and sequence number of each of its writes.
    pub fn sessions(&self) -> impl Iterator<Item = Session> {
        self.writes.iter().map(|(_, write)| write.session)
    }

    /// Whether the transaction runs a script, so that SCRIPT KILL applies to it.
    #[must_use]
    pub fn has_script(&self) -> bool {
        self.first_script().is_some()
    }

    /// The first script or function that the transaction calls.
    #[must_use]
    pub fn first_script(&self) -> Option<ScriptCall<'_>> {
        let Work::Run { run, .. } = &self.work else {
            return None;
        };
        run.commands.iter().find_map(|args| ScriptCall::of(args))
    }

    /// Whether a store with a full disk accepts the transaction, provided that its scripts add no data (H1).
    pub(super) fn frees_space(&self) -> bool {
        match &self.work {
            Work::Run { run, .. } => self.writes.is_empty() || commands::frees_space(&run.commands),
            Work::Each(pairs) => pairs.iter().all(|(_, value)| value.is_none()),
            Work::Settle { .. } | Work::Moment { .. } => true,
        }
    }

    /// The slot whose shard publishes a message. A message about a key must stay in order with that key's
    /// later changes.
    pub(super) fn publisher_of(&self, publication: &Publication, home: u16) -> u16 {
        match (publication, &self.work) {
            (
                Publication::KeyEvent { database: 0, key, .. }
                | Publication::FieldEvent { database: 0, key, .. },
                _,
            )
            | (Publication::Read { key, .. }, Work::Run { database: 0, .. }) => slot_of(key),
            (Publication::KeyEvent { .. } | Publication::FieldEvent { .. } | Publication::Read { .. }, _) => {
                home
            }
            (Publication::Message { .. } | Publication::Overdue(_), work) => answer_slot(work),
        }
    }

    /// What the transaction is known to need before it has run.
    #[must_use]
    pub fn needs(&self) -> Vec<Need> {
        let mut needs = Vec::from_iter(
            self.writes
                .iter()
                .map(|(slot, write)| Need::Session(*slot, *write)),
        );
        let row_of = |database, key: &Bytes| match database {
            0 if self.omits_strings => Need::outline(without_space(&data_key(FETCHED, key))),
            0 => Need::Row(without_space(&data_key(FETCHED, key))),
            _ => Need::Row(Bytes::from_static(&[unsharded::TABLE])),
        };
        match &self.work {
            Work::Run {
                database,
                watched_in,
                run,
            } => {
                needs.extend(run.keys.iter().map(|key| row_of(*database, key)));
                for watch in watches(*watched_in, run) {
                    let slot = slot_of_watch(&watch, DATABASES_SLOT);
                    needs.extend([row_of(*watched_in, &watch.key), Need::Watch(slot, watch)]);
                }
            }
            Work::Each(pairs) => needs.extend(pairs.iter().map(|(key, _)| row_of(0, key))),
            Work::Settle { .. } => {}
            Work::Moment { databases, .. } => {
                let own = databases
                    .iter()
                    .map(|database| Unsplittable::Database(*database).slot());
                needs.push(Need::Shards(0..SLOTS));
                needs.extend(own.map(|slot| Need::Shards(slot..slot + 1)));
            }
        }
        needs.extend(slots_of_long_strings(&self.work).into_iter().map(Need::Slot));
        needs
    }

    /// Runs the transaction on `txn`, which must be empty and layered on `earlier`, the batch's changes so
    /// far.
    pub(super) fn run(
        &self,
        (txn, earlier, view): (&mut Txn<'_>, &Txn<'_>, &PartialView<'_>),
        setting: Setting<'_>,
        runner: &mut dyn Runner,
    ) -> Result<Result<Effects, &'static str>, EngineError> {
        let mut home = DATABASES_SLOT;
        let (answer, publications) = match (&self.work, self.settled(view, 0)?) {
            (Work::Each(pairs), _) => return self.write_each(txn, view, setting, pairs).map(Ok),
            (Work::Settle { .. }, Some(Outcome::Session(SessionRefusal::NeverRuns))) => {
                return Ok(Ok(Outcome::Done(Answer::NeverRuns).into()));
            }
            (_, Some(outcome)) => return Ok(Ok(outcome.into())),
            (Work::Settle { .. }, None) => (Answer::NeverRuns, Vec::new()),
            (Work::Moment { .. }, None) => {
                let mut needs = self.needs();
                needs.retain_mut(|need| view.fetched.lacks(need));
                needs.into_iter().for_each(|need| view.note(need));
                (all_views(&view.fetched.views), Vec::new())
            }
            (
                Work::Run {
                    database,
                    watched_in,
                    run,
                },
                None,
            ) => {
                home = home_of(txn, *database)?;
                if let Some(outcome) = earlier_outcome(view, self.write_at(home))? {
                    return Ok(Ok(outcome.into()));
                }
                let mut earlier_steps = UnrecordedWrites::default();
                for (nth, step) in self.sessions().enumerate().skip(1) {
                    if earlier_steps.affect(step) || self.settled(view, nth)?.is_some() {
                        return Ok(Err(STEP_IS_SETTLED));
                    }
                    earlier_steps.add(step);
                }
                let verdicts = watch_verdicts(earlier, view, setting, *watched_in, run)?;
                let size_limit = SizeLimit::new(setting.budget, runner.bytes_max());
                let mut place = ScriptSite::cross_shard(*database, &view.clock, size_limit);
                place.copies = (setting.cluster_version >= Feature::Budgets.since()).then_some(&view.copies);
                match scripts::run_on(txn, setting, &mut place, (*watched_in, &verdicts), run, runner)? {
                    Some((reply, publications)) => (Answer::Reply(reply), publications),
                    None => return Ok(Err(place.excess.map_or(TOO_MUCH, |_| OVER_BUDGET))),
                }
            }
        };
        let at_home = self.write_at(home).map(|(slot, write)| PreparedAnswer {
            slot,
            write,
            answer: answer.clone(),
        });
        let answers = self.record(0, &answer).into_iter().chain(at_home);
        Ok(Ok(Effects {
            publications,
            home,
            answers: answers.chain(self.record_steps(&answer)).collect(),
            outcome: Outcome::Done(answer),
        }))
    }

    /// The transaction's write in the session table of a dedicated shard, if `home` is one (C10). It is kept there as
    /// well as at slot 0: a retry may go to that shard, and a question about the transaction does not name a database.
    fn write_at(&self, home: u16) -> Option<(u16, SessionWrite)> {
        let (_, write) = self.writes.first().filter(|_| home != DATABASES_SLOT)?;
        Some((home, *write))
    }

    /// The answers of a gathered pipeline's steps that have run under ONCE.
    fn record_steps(&self, answer: &Answer) -> Vec<PreparedAnswer> {
        let ran = match answer {
            Answer::Reply(reply) if self.writes.len() > 1 => Replies::of(reply),
            _ => None,
        };
        let replies = Vec::from_iter(ran.into_iter().flat_map(|ran| ran.replies));
        let recorded = steps_under_once(&self.work).filter_map(|(at, (slot, write))| {
            let answer = Answer::Reply(replies.get(at)?.clone());
            Some(PreparedAnswer { slot, write, answer })
        });
        recorded.collect()
    }

    /// The effects of failing with `error` and changing nothing. A transaction that has run before gets its
    /// earlier outcome instead.
    pub(super) fn refuse(&self, view: &PartialView<'_>, error: &str) -> Result<Effects, EngineError> {
        if let Some(outcome) = self.settled(view, 0)? {
            return Ok(outcome.into());
        }
        let answer = Answer::Reply(Reply::of(|reply| reply.error(error.as_bytes())));
        Ok(Effects {
            answers: Vec::from_iter(self.record(0, &answer)),
            ..Outcome::Done(answer).into()
        })
    }

    /// The outcome of the `nth` write, if an earlier attempt has run it.
    fn settled(&self, view: &PartialView<'_>, nth: usize) -> Result<Option<Outcome>, EngineError> {
        earlier_outcome(view, self.writes.get(nth).copied())
    }

    fn record(&self, nth: usize, answer: &Answer) -> Option<PreparedAnswer> {
        let ((slot, write), answer) = (*self.writes.get(nth)?, answer.clone());
        Some(PreparedAnswer { slot, write, answer })
    }

    /// Runs an MSET or a DEL. An earlier attempt may have written some of the keys one by one.
    fn write_each(
        &self,
        txn: &mut Txn<'_>,
        view: &PartialView<'_>,
        setting: Setting<'_>,
        pairs: &[(Bytes, Option<Bytes>)],
    ) -> Result<Effects, EngineError> {
        let known = AnswersPerKey::look_up((0..pairs.len()).map(|nth| self.settled(view, nth)))?;
        let mut generations =
            Generations::new(FETCHED).with_level(EncodingLevel::of_version(setting.cluster_version));
        let mut keys = Keys::for_write(txn, FETCHED, setting.time, &mut generations, 0);
        keys.key_events = setting.key_events;
        keys.clock = Some(&view.clock);
        keys.upkeep_left = quorate_proto::limits::current().effects_upkeep;
        let mut answers = Vec::new();
        let outcome = known.complete(|nth| {
            apply_to(&mut keys, &Op::of_each(&pairs[nth]))
                .inspect(|answer| answers.extend(self.record(nth, answer)))
        })?;
        *setting.counts.borrow_mut() += keys.counts;
        Ok(Effects {
            outcome,
            publications: keys.publications,
            answers,
            home: DATABASES_SLOT,
        })
    }
}

/// The outcome of a write in the session table of a slot. A reconnaissance pass assumes that there is none.
fn earlier_outcome(
    view: &PartialView<'_>,
    write: Option<(u16, SessionWrite)>,
) -> Result<Option<Outcome>, EngineError> {
    let Some((slot, write)) = write.filter(|_| view.recent.is_none()) else {
        return Ok(None);
    };
    let earlier_outcome = view.fetched.earlier_outcome(slot, &write).cloned();
    earlier_outcome.ok_or_else(|| view.miss(Need::Session(slot, write)))
}

/// The slot of a database's dedicated shard, or slot 0 if it has none.
fn home_of(txn: &Txn<'_>, database: u8) -> Result<u16, EngineError> {
    match database {
        0 => Ok(DATABASES_SLOT),
        _ => Ok(Databases::of_home(txn, FETCHED, database)?.slot()),
    }
}

fn slot_of_watch(watch: &WatchedKey, home: u16) -> u16 {
    if watch.database == 0 {
        slot_of(&watch.key)
    } else {
        home
    }
}

/// The positions and identities of a gathered pipeline's steps under ONCE.
fn steps_under_once(work: &Work) -> impl Iterator<Item = (usize, (u16, SessionWrite))> {
    let run = if let Work::Run { run, .. } = work {
        Some(run)
    } else {
        None
    };
    let steps = run.into_iter().flat_map(gathered::steps).enumerate();
    steps.filter_map(|(at, (step, _))| Some((at, step.once?)))
}

/// An array of the shards' replies, or the first refusal.
fn all_views(views: &[Answer]) -> Answer {
    let mut all = ReplyWriter::default();
    all.array(views.len());
    for view in views {
        match view {
            Answer::Reply(reply) => all.reply(reply),
            refusal => return refusal.clone(),
        }
    }
    Answer::Reply(all.finish())
}

/// The database that a command selects.
#[must_use]
pub fn selected_by(args: &[Bytes]) -> Option<u8> {
    match args {
        [name, number] if name.eq_ignore_ascii_case(b"select") => u8::try_from(integer::parse(number)?)
            .ok()
            .filter(|database| *database < DATABASES),
        _ => None,
    }
}

fn watches(database: u8, run: &Run) -> impl Iterator<Item = WatchedKey> {
    let watched = run.watched.iter().cloned();
    watched.map(move |(key, mark)| WatchedKey { database, key, mark })
}

/// The verdicts on the watched keys. The shards do not know the batch's earlier transactions, so those are
/// checked here (V2).
fn watch_verdicts(
    earlier: &Txn<'_>,
    view: &PartialView<'_>,
    setting: Setting<'_>,
    database: u8,
    run: &Run,
) -> Result<Vec<(Bytes, u128)>, EngineError> {
    let table = || Databases::of_home(earlier, FETCHED, database);
    let is_broken = crate::watches::are_written(earlier, setting.spaces, (database, table), &run.watched)?;
    let verdict = |watch: WatchedKey| {
        let slot = slot_of_watch(&watch, home_of(earlier, database)?);
        match view.fetched.verdict(slot, &watch) {
            _ if is_broken => Ok((watch.key, crate::watches::BROKEN)),
            Some(verdict) => Ok((watch.key, verdict)),
            None => Err(view.miss(Need::Watch(slot, watch))),
        }
    };
    // All are tried before one fails, so that one pass finds every miss.
    Vec::from_iter(watches(database, run).map(verdict))
        .into_iter()
        .collect()
}

/// The slot and fingerprint of each write. They are the same as without the coordinator, so a retry may take
/// either route.
fn identities(work: &Work) -> Vec<(u16, u64)> {
    match work {
        Work::Run { database, run, .. } => {
            let database = Some(*database).filter(|database| *database > 0);
            vec![(answer_slot(work), fingerprint_of_run(database, run))]
        }
        Work::Each(pairs) => Vec::from_iter(
            pairs
                .iter()
                .map(|pair| (slot_of(&pair.0), fingerprint(&Op::of_each(pair)))),
        ),
        Work::Settle { slot, fingerprint } => vec![(*slot, *fingerprint)],
        Work::Moment { .. } => Vec::new(),
    }
}

/// The slot that stores a transaction's answer, and its fingerprint. `None` unless it is a single write.
#[must_use]
pub fn only_write(work: &Work) -> Option<(u16, u64)> {
    let [only] = identities(work)[..] else { return None };
    Some(only)
}

/// The request that asks whether this transaction has run, and keeps it from ever running if not. `None`
/// unless it is a single write.
#[must_use]
pub fn question_about(request: &CrossShard) -> Option<Op> {
    let (slot, fingerprint) = only_write(&request.work)?;
    Some(crate::request::wire::status_query(request, slot, fingerprint))
}
