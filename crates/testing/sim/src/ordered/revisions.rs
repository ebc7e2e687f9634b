//! Checks etcd's key space against the history of its events.
//!
//! One client records all events. They must form a history without gaps, in which each follows from the state before it.
//! Every response, and every page that another watcher has got, must then agree with that history at its revision. A
//! response must also have at least the revision that any client had seen before the request, which makes the calls
//! linearizable. Each put has a value of its own, so one that has run twice, or despite a refusal, shows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_etcd::Keys;
use quorate_model_etcd::messages::etcd::{Event, EventType, KeyValue, RangeRequest, RangeResponse};

use crate::violation::Violation;

type Pairs = BTreeMap<Bytes, KeyValue>;

/// What a client was told.
#[derive(Debug)]
pub(super) enum Claim {
    /// A range at this revision.
    Range(i64, RangeRequest, RangeResponse),
    /// The put of this value has made this revision. It may have required that its key was last changed at another.
    Put {
        revision: i64,
        value: Bytes,
        required: Option<i64>,
    },
    /// The put of this value was refused.
    NoPut(Bytes),
    /// A watch on the keys from this one on has got these events, and no others, for these revisions.
    Events(Bytes, std::ops::Range<i64>, Vec<Event>),
}

#[derive(Default)]
pub(super) struct Revisions {
    /// The highest revision in any response.
    pub(super) seen: i64,
    /// The highest revision that a client has tried to compact.
    pub(super) compacted: i64,
    /// The events of each revision from 2 on.
    history: Vec<Vec<Event>>,
    pub(super) claims: Vec<Claim>,
}

pub(super) fn pair_of(event: &Event) -> &KeyValue {
    event.kv.as_ref().expect("an event has a pair")
}

fn require(holds: bool, property: &'static str, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Violation::err(property, detail())
    }
}

impl Revisions {
    /// The last revision whose events are recorded.
    pub(super) fn recorded(&self) -> i64 {
        self.history.len() as i64 + 1
    }

    /// Takes the revision of a response to a request that was sent after `floor` was seen.
    pub(super) fn see(&mut self, floor: i64, revision: i64) -> Result<(), Violation> {
        self.seen = self.seen.max(revision);
        require(revision >= floor, "etcd's revision never falls", || {
            format!("{revision} after {floor}")
        })
    }

    /// Takes the next events, which are whole revisions.
    pub(super) fn record(&mut self, events: &[Event]) -> Result<(), Violation> {
        for together in events.chunk_by(|one, next| pair_of(one).mod_revision == pair_of(next).mod_revision) {
            let (revision, due) = (pair_of(&together[0]).mod_revision, self.recorded() + 1);
            require(
                revision == due,
                "a watch gets every revision once, in order",
                || format!("{revision} in place of {due}"),
            )?;
            self.history.push(together.to_vec());
        }
        Ok(())
    }

    fn events_of(&self, revision: i64) -> &[Event] {
        let events = usize::try_from(revision - 2)
            .ok()
            .and_then(|at| self.history.get(at));
        events.map_or(&[], |events| events)
    }

    /// The pairs at each revision from 1 on.
    fn states(&self) -> Result<Vec<Pairs>, Violation> {
        let mut states = vec![Pairs::new()];
        for (revision, events) in (2..).zip(&self.history) {
            let mut pairs = states.last().cloned().unwrap_or_default();
            for event in events {
                let pair = pair_of(event);
                let old = pairs.remove(&pair.key);
                let follows = if event.r#type == EventType::DELETE {
                    old.is_some()
                } else {
                    pairs.insert(pair.key.clone(), pair.clone());
                    (pair.create_revision, pair.version)
                        == old
                            .as_ref()
                            .map_or((revision, 1), |old| (old.create_revision, old.version + 1))
                };
                require(
                    follows && event.prev_kv == old,
                    "each event follows from the one before",
                    || format!("{event:?} after {old:?}"),
                )?;
            }
            states.push(pairs);
        }
        Ok(states)
    }

    /// Checks all claims. The history must be complete.
    pub(super) fn check(&self) -> Result<(), Violation> {
        let (states, mut values) = (self.states()?, BTreeSet::new());
        for pair in self
            .history
            .iter()
            .flatten()
            .map(pair_of)
            .filter(|pair| !pair.value.is_empty())
        {
            require(values.insert(&pair.value), "a put runs once", || {
                format!("{pair:?}")
            })?;
        }
        require(
            self.seen <= self.recorded(),
            "etcd's revision never falls",
            || format!("{} is gone", self.seen),
        )?;
        for claim in &self.claims {
            let (holds, property) = match claim {
                Claim::Range(revision, request, response) => {
                    let keys = Keys::of(&request.key, &request.range_end);
                    let all = Vec::from_iter(
                        states[*revision as usize - 1]
                            .values()
                            .filter(|pair| keys.contains(&pair.key)),
                    );
                    let due = &all[..all.len().min(request.limit as usize)];
                    let is_whole =
                        (response.count, response.more) == (all.len() as i64, due.len() < all.len());
                    (
                        is_whole && response.kvs.iter().eq(due.iter().copied()),
                        "a range shows the keys of its revision",
                    )
                }
                Claim::Put {
                    revision,
                    value,
                    required,
                } => {
                    let event = self
                        .events_of(*revision)
                        .iter()
                        .find(|event| pair_of(event).value == *value);
                    let before =
                        event.map(|event| event.prev_kv.as_ref().map_or(0, |pair| pair.mod_revision));
                    (
                        event.is_some() && required.is_none_or(|required| before == Some(required)),
                        "a put has the revision of its response",
                    )
                }
                Claim::NoPut(value) => (!values.contains(value), "a refused put has no effect"),
                Claim::Events(start, revisions, events) => {
                    let due = revisions.clone().flat_map(|revision| self.events_of(revision));
                    let due = due
                        .filter(|event| pair_of(event).key >= *start)
                        .map(|event| (event.r#type, &event.kv));
                    (
                        due.eq(events.iter().map(|event| (event.r#type, &event.kv))),
                        "all watches get the same events",
                    )
                }
            };
            require(holds, property, || format!("{claim:?}"))?;
        }
        Ok(())
    }
}
