//! Runs a command that reads a search index at the client's node: a state machine that asks the shards, and merges
//! their answers. It does no I/O; its caller carries the messages.
//!
//! A single shard runs the whole command at once. Several shards first take snapshots at one moment, and are then
//! asked in up to three *rounds*: for their statistics (`Describe`), for their best rows (`Select`), and for the
//! documents of the reply (`Load`). If a shard loses its snapshot, the command starts again with new ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_request::{SLOTS, slot_of};

use crate::aggregate::{Memory, Row};
use crate::command::Command;
use crate::error::{Refusal, refuse};
use crate::hits::Hits;
use crate::info;
use crate::plan::{KEY, Plan, Shape};
use crate::rounds::{Output, Request, Round, Summary, Told, decode, encode};
use crate::schema::Schema;

/// How often the snapshots are taken for one command.
const ATTEMPTS: u32 = 8;

/// One command, from its first messages to its output.
#[derive(Debug)]
pub struct Gather {
    request: Request,
    timeout_ms: Option<u32>,
    state: State,
    attempts: u32,
    /// The slots to which the last messages went.
    asked: Vec<u16>,
}

/// What the caller of [`Gather::advance`] does next.
#[derive(Debug)]
pub enum Step {
    /// Have all shards take new snapshots at one moment, and call again without answers.
    TakeSnapshots,
    /// Send each message to the shard of its slot, and call again with the answers in the same order.
    Ask {
        /// Whether they are answered from those snapshots, or from the shards as they are.
        from_snapshots: bool,
        /// The slots and the messages.
        messages: Vec<(u16, Bytes)>,
    },
    /// The command has ended.
    Done(Output),
}

#[derive(Debug)]
enum State {
    New,
    /// Shards were asked without snapshots.
    Direct,
    /// The shards are taking their snapshots.
    Opening,
    /// Round 1, with the summaries so far by the first slots of their shards.
    Describing(BTreeMap<u16, Summary>),
    /// Round 2, with the plan and the name of the index.
    Selecting(Box<(Plan, Shape)>, Bytes),
    /// Round 3, with the layout of the reply, the number of matches, and the rows to return.
    Loading(Box<Hits>, u64, Vec<Row>),
}

impl Gather {
    /// # Errors
    ///
    /// If the arguments are malformed, as far as that is known without the index.
    pub fn new(request: Request) -> Result<Self, Refusal> {
        Ok(Self {
            timeout_ms: Command::parse(&request.words)?.0.timeout_ms(),
            request,
            state: State::New,
            attempts: 0,
            asked: Vec::new(),
        })
    }

    /// The command.
    #[must_use]
    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Its TIMEOUT.
    #[must_use]
    pub fn timeout_ms(&self) -> Option<u32> {
        self.timeout_ms
    }

    /// Takes the [messages](crate::Served::Message) of the last step, with `None` where a shard has lost its snapshot. The
    /// first call has none. `shards` are the first slots of the shards as the node knows them, which may be out of date.
    pub fn advance(&mut self, answers: Vec<Option<Bytes>>, shards: &[u16]) -> Step {
        let answers = answers.into_iter().map(|answer| decode(&answer?).ok()).collect();
        self.take(answers, shards)
            .unwrap_or_else(|refusal| Step::Done(Output::Reply(refusal.into())))
    }

    /// The message that makes a shard drop its snapshot, if the command ends early or takes new ones.
    #[must_use]
    pub fn closing() -> Bytes {
        encode(&(Request::new(Vec::new(), false, Vec::new()), Round::Close))
    }

    fn take(&mut self, answers: Vec<Option<Told>>, shards: &[u16]) -> Result<Step, Refusal> {
        match std::mem::replace(&mut self.state, State::Direct) {
            State::New if shards.len() <= 1 => Ok(self.ask(vec![0], |_| Round::Whole)),
            State::New | State::Direct => match answers.into_iter().next() {
                Some(Some(Told::Page(page))) => Ok(Step::Done(Output::Page(page))),
                _ => self.begin_again(),
            },
            State::Opening => self.describe(
                BTreeMap::new(),
                Vec::from_iter([0].iter().chain(shards.iter().skip(1)).copied()),
            ),
            State::Describing(summaries) => self.take_summaries(summaries, answers),
            State::Selecting(planned, index) => {
                let collected = answers.into_iter().map(|answer| match answer? {
                    Told::Collected(collected) => Some(collected),
                    _ => None,
                });
                let Some(collected) = collected.collect() else {
                    return self.begin_again();
                };
                let memory = Memory::whole();
                let (total, rows) = planned.0.finish(collected, &memory)?;
                Ok(match planned.1 {
                    Shape::Table(table) => {
                        Step::Done(table.output(&index, (total, &rows), self.request.is_resp3, &memory)?)
                    }
                    Shape::Hits(hits) if hits.reads_documents() => self.load(hits, total, rows),
                    Shape::Hits(hits) => Step::Done(Output::Reply(hits.reply(
                        total,
                        &rows,
                        &[],
                        self.request.is_resp3,
                    ))),
                })
            }
            State::Loading(hits, total, rows) => {
                let mut parts = Vec::from_iter(answers.into_iter().map(|answer| match answer {
                    Some(Told::Contents(contents)) => contents.into_iter(),
                    _ => Vec::new().into_iter(),
                }));
                let contents = rows
                    .iter()
                    .map(|row| parts.get_mut(self.shard_of(&row[KEY].as_text()?))?.next());
                match contents.collect::<Option<Vec<_>>>() {
                    Some(contents) => Ok(Step::Done(Output::Reply(hits.reply(
                        total,
                        &rows,
                        &contents,
                        self.request.is_resp3,
                    )))),
                    None => self.begin_again(),
                }
            }
        }
    }

    fn begin_again(&mut self) -> Result<Step, Refusal> {
        self.attempts += 1;
        if self.attempts > ATTEMPTS {
            refuse!("TRYAGAIN shards keep splitting or changing their leaders");
        }
        self.state = State::Opening;
        Ok(Step::TakeSnapshots)
    }

    fn describe(&mut self, summaries: BTreeMap<u16, Summary>, slots: Vec<u16>) -> Result<Step, Refusal> {
        self.state = State::Describing(summaries);
        Ok(self.ask(slots, |_| Round::Describe))
    }

    /// The answers tell which slots the shards had at their snapshots. Shards that the node has not heard of are asked now.
    fn take_summaries(
        &mut self,
        mut summaries: BTreeMap<u16, Summary>,
        answers: Vec<Option<Told>>,
    ) -> Result<Step, Refusal> {
        let mut behind = Vec::new();
        for (slot, answer) in self.asked.iter().zip(answers) {
            match answer {
                Some(Told::Summary(summary)) => _ = summaries.insert(summary.slots.start, *summary),
                Some(Told::Behind) => behind.push(*slot),
                _ => {}
            }
        }
        if !behind.is_empty() {
            return Ok(self.ask(behind, |_| Round::Wait));
        }
        let is_covered = |slot: &u16| {
            summaries
                .range(..=slot)
                .next_back()
                .is_some_and(|(_, own)| own.slots.contains(slot))
        };
        if !self.asked.iter().all(is_covered) {
            return self.begin_again();
        }
        let ends = summaries.values().map(|summary| summary.slots.end);
        let gaps = Vec::from_iter(ends.filter(|end| *end < SLOTS && !is_covered(end)));
        if !gaps.is_empty() {
            return self.describe(summaries, gaps);
        }

        let slots = Vec::from_iter(summaries.keys().copied());
        let mut summaries = summaries.into_values();
        let mut summary = summaries.next().unwrap_or_default();
        summaries.for_each(|next| summary.merge(next));
        let (command, _) = Command::parse(&self.request.words)?;
        let schema = summary
            .definition
            .as_ref()
            .map(|definition| Schema::parse(&definition.arguments))
            .transpose()?;
        let Some(planned) = Plan::new(&command, &schema.unwrap_or_default(), self.request.resume)? else {
            return Ok(Step::Done(Output::Reply(info::reply(
                &command,
                &summary,
                self.request.is_resp3,
            )?)));
        };
        let index = summary.definition.map(|definition| definition.name);
        self.state = State::Selecting(Box::new(planned), index.unwrap_or_default());
        Ok(self.ask(slots, |_| Round::Select {
            statistics: summary.statistics.clone(),
        }))
    }

    /// Asks every shard, so that those without a document drop their snapshots too.
    fn load(&mut self, hits: Hits, total: u64, rows: Vec<Row>) -> Step {
        let mut keys = vec![Vec::new(); self.asked.len()];
        for key in rows.iter().filter_map(|row| row[KEY].as_text()) {
            keys[self.shard_of(&key)].push(key);
        }
        let count = rows.len();
        self.state = State::Loading(Box::new(hits), total, rows);
        self.ask(self.asked.clone(), |at| Round::Load {
            keys: std::mem::take(&mut keys[at]),
            total: count,
        })
    }

    /// The place of a key's shard among those that were asked last, if that was all of them.
    fn shard_of(&self, key: &[u8]) -> usize {
        self.asked
            .partition_point(|first| *first <= slot_of(key))
            .saturating_sub(1)
    }

    fn ask(&mut self, slots: Vec<u16>, mut round: impl FnMut(usize) -> Round) -> Step {
        self.asked = slots;
        let message = |(at, slot): (usize, &u16)| (*slot, encode(&(&self.request, round(at))));
        Step::Ask {
            from_snapshots: !matches!(self.state, State::Direct),
            messages: self.asked.iter().enumerate().map(message).collect(),
        }
    }
}
