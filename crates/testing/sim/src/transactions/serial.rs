//! A black-box checker for strict serializability: each command takes effect at one instant between its sending and its
//! reply, and the replies are those of a single Redis. A command with an unknown outcome takes effect at any later
//! instant, or never.
//!
//! The checker searches depth first for such an order and caches visited states, like a linearizability checker. A
//! WATCH is a separate event, and its key must not change between that event and the EXEC.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use super::commands::{Command, Key, KeySet};
use super::model::Redis;
use crate::violation::Violation;

pub(super) const SERIALIZABLE: &str = "transactions are strictly serializable";

/// The search gives up after this many states.
const STATES_MAX: usize = 1_500_000;

/// A command, as its client knows it.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) set: KeySet,
    pub(super) command: Command,
    pub(super) sent_us: u64,
    pub(super) outcome: Outcome,
    /// Each watched key, with the interval from sending its WATCH to the reply.
    pub(super) watched: Vec<(Key, Range<u64>)>,
    /// The earlier records of the same pipeline that this command must follow.
    pub(super) follows: Vec<usize>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Unknown,
    NotApplied,
    /// The time at which the client learned the outcome, and the reply if it is known.
    Done(u64, Option<String>),
}

/// Something to place in the order: a command, or one of its watches.
struct Event<'a> {
    number: usize,
    record: &'a Record,
    watches: Option<Key>,
    /// Ends at `u64::MAX` if the outcome is unknown.
    time: Range<u64>,
}

struct Search<'a> {
    /// Sorted by end time, which is the likeliest order.
    events: Vec<Event<'a>>,
    is_placed: Vec<bool>,
    seen: HashSet<u64>,
    /// How many more commands with an unknown outcome may be placed.
    unknown_left: usize,
    /// The latest event that no order got past, and a state in which it was due. For the failure message.
    farthest: (usize, Redis),
}

/// Checks the history of a set of keys. Returns false if that takes too long.
pub(super) fn check(records: &[Record], set: KeySet) -> Result<bool, Violation> {
    let mut events = Vec::new();
    for (number, record) in records.iter().enumerate() {
        let end_us = match record.outcome {
            _ if record.set != set && record.command != Command::Flush => continue,
            Outcome::Done(at_us, _) => at_us,
            Outcome::Unknown if record.command.writes() => u64::MAX,
            Outcome::Unknown | Outcome::NotApplied => continue,
        };
        let watches = record
            .watched
            .iter()
            .map(|(key, time)| (Some(*key), time.clone()));
        let moments = watches.chain([(None, record.sent_us..end_us)]);
        events.extend(moments.map(|(watches, time)| Event {
            number,
            record,
            watches,
            time,
        }));
    }
    events.sort_by_key(|event| event.time.end);
    let mut search = Search {
        is_placed: vec![false; events.len()],
        events,
        seen: HashSet::new(),
        unknown_left: 0,
        farthest: (0, Redis::default()),
    };
    // Commands with an unknown outcome have very many orders, and usually few of them are needed. So few are tried first.
    let unknown = (search.events.iter())
        .filter(|event| event.time.end == u64::MAX)
        .count();
    if (0..unknown)
        .map_while(|most| search.run(most))
        .any(|is_found| is_found)
    {
        return Ok(true);
    }
    match search.run(unknown) {
        Some(false) => Violation::err(SERIALIZABLE, search.explain()),
        found => Ok(found.is_some()),
    }
}

impl Search<'_> {
    /// Searches for an order in which at most `unknown` commands with an unknown outcome take effect.
    fn run(&mut self, unknown: usize) -> Option<bool> {
        self.is_placed.fill(false);
        self.seen.clear();
        self.unknown_left = unknown;
        self.search_from(&Redis::default())
    }

    /// Whether the remaining events can be ordered. `None` if the search gives up.
    fn search_from(&mut self, redis: &Redis) -> Option<bool> {
        let first = self.is_placed.iter().position(|is_placed| !is_placed);
        let Some(due) = first.filter(|at| self.events[*at].time.end < u64::MAX) else {
            return Some(true);
        };
        if !self
            .seen
            .insert(BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.is_placed, redis)))
        {
            return Some(false);
        }
        if self.seen.len() > STATES_MAX {
            return None;
        }
        if due > self.farthest.0 {
            self.farthest = (due, redis.clone());
        }
        // A read that fits now loses nothing by being placed now, so no other choice needs to be tried.
        for reads in [true, false] {
            for at in due..self.events.len() {
                let Event { record, watches, .. } = self.events[at];
                if self.may_be_next(at, due)
                    && reads == (watches.is_none() && !record.command.writes())
                    && let Some(next) = self.events[at].after(redis)
                {
                    let unknown = usize::from(self.events[at].time.end == u64::MAX);
                    self.is_placed[at] = true;
                    self.unknown_left -= unknown;
                    let is_found = self.search_from(&next)?;
                    self.unknown_left += unknown;
                    self.is_placed[at] = false;
                    if is_found || reads {
                        return Some(is_found);
                    }
                }
            }
        }
        redis
            .expired()
            .map_or(Some(false), |later| self.search_from(&later))
    }

    fn may_be_next(&self, at: usize, due: usize) -> bool {
        let Event { record, time, .. } = &self.events[at];
        let precedes = |other: usize| {
            let Event { number, time, .. } = &self.events[other];
            !self.is_placed[other] && time.end < u64::MAX && record.follows.contains(number)
        };
        !self.is_placed[at]
            && time.start <= self.events[due].time.end
            && match time.end {
                u64::MAX => self.unknown_left > 0,
                _ => !(due..at).any(precedes),
            }
    }

    fn explain(&self) -> String {
        let (due, redis) = &self.farthest;
        let Event {
            number, record, time, ..
        } = &self.events[*due];
        let mut text = format!(
            "no order gets past command {number} on {:?}; one ends in {redis:?}",
            record.set
        );
        let near = self.events[due.saturating_sub(16)..].iter();
        for event in near.filter(|event| event.time.start <= time.end && event.watches.is_none()) {
            let Record {
                command,
                sent_us,
                outcome,
                watched,
                follows,
                ..
            } = event.record;
            text += &format!(
                "\n    {} at {sent_us}: {command:?}, watches {watched:?}, follows {follows:?}: {outcome:?}",
                event.number
            );
        }
        text
    }
}

impl Event<'_> {
    /// The state after this event, if it can happen in this state.
    fn after(&self, redis: &Redis) -> Option<Redis> {
        let (mut next, record) = (redis.clone(), self.record);
        if let Some(key) = self.watches {
            next.watch(self.number, key);
            return Some(next);
        }
        if next.unwatch(self.number) < record.watched.len() {
            return None;
        }
        let reply = next.run(&record.command, record.set);
        (!matches!(&record.outcome, Outcome::Done(_, Some(told)) if *told != reply)).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::super::commands::Command::{
        Add, Del, Exists, Flush, MGet, MSet, Multi, Read, Set, SetExpiring,
    };
    use super::super::commands::EXPIRING;
    use super::*;

    fn record(time: Range<u64>, command: Command, reply: &str) -> Record {
        let outcome = match reply {
            "UNKNOWN" => Outcome::Unknown,
            "NOTAPPLIED" => Outcome::NotApplied,
            _ => Outcome::Done(time.end, Some(reply.into())),
        };
        Record {
            set: KeySet::default(),
            command,
            sent_us: time.start,
            outcome,
            watched: Vec::new(),
            follows: Vec::new(),
        }
    }

    /// The history is accepted with each good reply, and with no bad one.
    #[track_caller]
    fn assert_verdicts<const N: usize>(good: &[&str], bad: &[&str], history: impl Fn(&str) -> [Record; N]) {
        for reply in good.iter().chain(bad) {
            let verdict = check(&history(reply), KeySet::default()).ok();
            assert_eq!(verdict, good.contains(reply).then_some(true), "{reply}");
        }
    }

    #[test]
    fn half_a_write_is_rejected() {
        for outcome in ["OK", "UNKNOWN"] {
            assert_verdicts(&["0", "2"], &["1"], |reply| {
                [
                    record(0..9, MSet(vec![0, 1], 1), outcome),
                    record(1..2, Exists(vec![0, 1]), reply),
                ]
            });
        }
    }

    #[test]
    fn a_stale_read_is_rejected() {
        assert_verdicts(&["00001,"], &["nil"], |reply| {
            [
                record(0..9, MSet(vec![0, 1], 1), "OK"),
                record(1..2, Read(0), "00001,"),
                record(3..4, Read(1), reply),
            ]
        });
    }

    #[test]
    fn write_skew_is_rejected() {
        assert_verdicts(&["[00001, OK]"], &["[nil OK]"], |reply| {
            [
                record(0..9, Multi(vec![Read(0), Set(1, 1)]), "[nil OK]"),
                record(0..9, Multi(vec![Read(1), Set(0, 2)]), reply),
            ]
        });
    }

    #[test]
    fn readers_agree_on_the_order_of_writes() {
        assert_verdicts(&["[nil nil]", "[00001, 00002,]"], &["[nil 00002,]"], |reply| {
            [
                record(0..9, Set(0, 1), "OK"),
                record(0..9, Set(1, 2), "OK"),
                record(0..9, MGet(vec![0, 1]), "[00001, nil]"),
                record(0..9, MGet(vec![0, 1]), reply),
            ]
        });
    }

    #[test]
    fn a_write_runs_at_most_once_and_never_if_refused() {
        let history = |outcome: &str, reply: &str| {
            [
                record(0..1, Add(0, 1), outcome),
                record(2..3, Read(0), "nil"),
                record(4..5, Read(0), reply),
            ]
        };
        assert_verdicts(&["nil", "00001,"], &["00001,00001,"], |reply| {
            history("UNKNOWN", reply)
        });
        assert_verdicts(&["nil"], &["00001,"], |reply| history("NOTAPPLIED", reply));
    }

    #[test]
    fn a_key_that_came_and_went_breaks_a_watch() {
        assert_verdicts(&["NOTAPPLIED"], &["[OK 1]"], |reply| {
            [
                record(2..3, Multi(vec![Set(0, 1), Del(vec![0])]), reply),
                Record {
                    watched: vec![(0, 0..1)],
                    ..record(4..5, Multi(vec![Set(1, 2)]), "[OK]")
                },
            ]
        });
    }

    #[test]
    fn a_push_does_not_overtake_in_a_pipeline() {
        assert_verdicts(&["[1 1]", "[1 0]"], &["[0 1]"], |reply| {
            [
                record(0..9, Set(1, 1), "OK"),
                Record {
                    follows: vec![0],
                    ..record(0..9, Add(5, 2), "1")
                },
                record(1..2, Multi(vec![Exists(vec![1]), Exists(vec![5])]), reply),
            ]
        });
    }

    #[test]
    fn an_expired_key_does_not_come_back() {
        assert_verdicts(&["nil"], &["00001,"], |reply| {
            [
                record(0..1, SetExpiring(1, 5), "OK"),
                record(2..3, Read(EXPIRING), "nil"),
                record(4..5, Read(EXPIRING), reply),
            ]
        });
    }

    #[test]
    fn a_flush_empties_every_set_at_once() {
        let set = KeySet {
            first_tag: 0,
            number: 1,
        };
        assert_verdicts(&["0", "2"], &["1"], |reply| {
            [
                record(0..1, MSet(vec![0, 1], 1), "OK"),
                Record {
                    set,
                    ..record(2..9, Flush, "OK")
                },
                record(3..4, Exists(vec![0, 1]), reply),
            ]
        });
    }
}
