//! The reference model for the simulator's `queues` workload, which tests scripts, blocking commands and streams. It has the
//! state of one *key group* (keys with a common hash tag), and gives the expected replies of each *job* (one client
//! operation). It shares no code with the store.
//!
//! Codes such as X3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeSet, VecDeque};

use quorate_proto::{Answer, Token, double};

use super::jobs::{ENTRIES_MAX, End, KeyGroup, LISTS, LOOKS, Part, Source, Step};
use crate::checker::PADDING;
use crate::cluster::CUT_OFF;

pub(super) const NIL: &str = "nil";

/// Flattens a reply into its values. An error is reduced to its code, and a long element to its token.
pub(super) fn flatten_reply(answer: &Answer) -> Vec<String> {
    let Answer::Reply(reply) = answer else {
        return vec![format!("{answer:?}")];
    };
    let before = |text: &[u8], end: u8| {
        String::from_utf8_lossy(text.split(|byte| *byte == end).next().unwrap_or_default()).into_owned()
    };
    let leaf = |token| match token {
        Token::Status(text) | Token::Bulk(text) | Token::Number(text) => Some(before(&text, PADDING)),
        Token::Error(text) => Some(before(&text, b' ')),
        Token::Int(number) => Some(number.to_string()),
        Token::Bool(_) | Token::BigNumber(_) | Token::Verbatim(_) | Token::Versioned(_) => {
            Some(format!("{token:?}"))
        }
        Token::Double(number) => Some(double(number).to_string()),
        Token::Nil | Token::NilArray => Some(NIL.into()),
        Token::Array(_) | Token::Set(_) | Token::Map(_) | Token::Pairs(_) | Token::Keyed(_) => None,
    };
    reply.tokens().filter_map(leaf).collect()
}

/// The id of a stream's entry.
type Id = (u64, u64);

fn id_of(text: &str) -> Option<Id> {
    let (ms, number) = text.split_once('-')?;
    Some((ms.parse().ok()?, number.parse().ok()?))
}

#[derive(Clone, Default, Debug)]
pub(super) struct Model {
    counter: u64,
    lists: [VecDeque<u64>; LISTS],
    ranked: BTreeSet<u64>,
    entries: VecDeque<(Id, u64)>,
    last_id: Id,
    /// The last entry delivered to the consumer group, if there is one.
    last_delivered: Option<Id>,
    pending: BTreeSet<Id>,
    /// The expiring keys that were not deleted. They may have expired.
    leases: BTreeSet<u64>,
}

/// What a job does besides changing the keys.
#[derive(Default, Debug)]
pub(super) struct Effects {
    pub(super) reply: Vec<String>,
    pub(super) messages: Vec<u64>,
    pub(super) leased: Vec<u64>,
    /// The expiring keys that the job deleted before they expired.
    pub(super) released: Vec<u64>,
}

/// A job's log entry.
pub(super) struct Entry<'a> {
    pub(super) group: &'a KeyGroup,
    pub(super) wall_ms: u64,
    /// The actual reply. The model takes from it what it cannot predict: stream ids, receiver counts, and whether a key
    /// had expired.
    pub(super) reply: &'a [String],
}

impl Model {
    /// The reply of [`super::jobs::look`].
    pub(super) fn look(&self) -> [String; LOOKS] {
        [
            self.lists[0].len().to_string(),
            self.lists[1].len().to_string(),
            self.ranked.len().to_string(),
            self.entries.len().to_string(),
            Some(self.counter)
                .filter(|count| *count > 0)
                .map_or(NIL.into(), |count| count.to_string()),
        ]
    }

    pub(super) fn run(&mut self, parts: &[Part], entry: &Entry<'_>) -> Effects {
        let mut effects = Effects::default();
        for part in parts {
            match part {
                Part::Plain(step) => self.step(step, entry, &mut effects),
                Part::Script(_, End::Loop | End::Grow) => effects.reply.push(CUT_OFF.into()),
                Part::Script(steps, end) => {
                    let before = effects.reply.len();
                    steps.iter().for_each(|step| self.step(step, entry, &mut effects));
                    if *end == End::Raise {
                        effects.reply.truncate(before);
                        effects.reply.push("ERR".into());
                    }
                }
            }
        }
        effects
    }

    fn step(&mut self, step: &Step, entry: &Entry<'_>, effects: &mut Effects) {
        let seen = entry.reply.get(effects.reply.len()).map_or("", String::as_str);
        let flag = |is_so: bool| u8::from(is_so).to_string();
        let reply = match step {
            Step::Publish(token) => {
                effects.messages.push(*token);
                seen.parse::<u32>().unwrap_or(0).to_string()
            }
            Step::Count => {
                self.counter += 1;
                self.counter.to_string()
            }
            Step::Push { list, token, .. } => {
                self.lists[*list].push_back(*token);
                self.lists[*list].len().to_string()
            }
            Step::Pop(list) => self.lists[*list]
                .pop_front()
                .map_or(NIL.into(), |token| token.to_string()),
            Step::Clear(list) => flag(!std::mem::take(&mut self.lists[*list]).is_empty()),
            Step::Rank(token) => flag(self.ranked.insert(*token)),
            Step::Add(token) => match id_of(seen).filter(|id| *id > self.last_id) {
                Some(id) => {
                    self.last_id = id;
                    self.entries.push_back((id, *token));
                    self.entries
                        .drain(..self.entries.len().saturating_sub(ENTRIES_MAX));
                    seen.into()
                }
                None => format!("an id behind {:?}", self.last_id),
            },
            Step::MakeGroup if self.last_delivered.is_some() => "BUSYGROUP".into(),
            Step::MakeGroup => {
                self.last_delivered = Some((0, 0));
                "OK".into()
            }
            Step::Acknowledge(id) => flag(id_of(id).is_some_and(|id| self.pending.remove(&id))),
            Step::Lease(token, _) => {
                self.leases.insert(*token);
                effects.leased.push(*token);
                "OK".into()
            }
            // A script sees the wall time of its entry (X3).
            Step::Deadline(_, ms) => (entry.wall_ms + ms).to_string(),
            Step::Release(token) => {
                let was_there = self.leases.remove(token) && seen == "1";
                effects.released.extend(was_there.then_some(token));
                flag(was_there)
            }
            Step::Look(which) => self.look()[*which].clone(),
            Step::Await(source, _) => {
                let taken = self.take(*source, &entry.group.tag);
                return effects.reply.extend(taken.unwrap_or_else(|| vec![NIL.into()]));
            }
        };
        effects.reply.push(reply);
    }

    fn take(&mut self, source: Source, tag: &str) -> Option<Vec<String>> {
        let mut pop = |list: usize| {
            let token = self.lists[list].pop_front()?;
            Some(vec![format!("{{{tag}}}{list}"), token.to_string()])
        };
        match source {
            Source::Either => pop(0).or_else(|| pop(1)),
            Source::Last => pop(2),
            Source::Move => {
                let token = self.lists[0].pop_front()?;
                self.lists[1].push_back(token);
                Some(vec![token.to_string()])
            }
            Source::Ranked => {
                let token = self.ranked.pop_first()?.to_string();
                Some(vec![format!("{{{tag}}}z"), token.clone(), token])
            }
            Source::Stream => {
                let Some(given) = &mut self.last_delivered else {
                    return Some(vec!["NOGROUP".into()]);
                };
                let (id, token) = *self.entries.iter().find(|(id, _)| id > given)?;
                *given = id;
                self.pending.insert(id);
                let (key, id) = (format!("{{{tag}}}s"), format!("{}-{}", id.0, id.1));
                Some(vec![key, id, "job".into(), token.to_string()])
            }
        }
    }
}
