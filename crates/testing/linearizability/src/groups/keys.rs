//! The state of a key group, and a reference implementation of Redis commands on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use bytes::Bytes;

use crate::history::show_value;
use crate::run::{Reply, split};

/// The supported commands, for error messages.
pub(super) const KNOWN: &str = "copy FROM TO replace, del, flushall, flushdb, get, hdel, hgetall, hlen, hset, incr, llen, \
    lpop KEY, lrange KEY 0 -1, move, persist, pexpire, rename, rpoplpush, rpush, sadd, scard, set KEY NUMBER, smembers, srem, \
    swapdb, zadd, zcard, zpopmin KEY, zrange KEY 0 -1 withscores, zrem";

/// A key's value. As in Redis, a collection is never empty.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Value {
    /// A number.
    Number(i64),
    /// A list.
    List(VecDeque<Bytes>),
    /// A set.
    Set(BTreeSet<Bytes>),
    /// Members with their scores.
    SortedSet(BTreeMap<Bytes, i64>),
    /// Fields with their values.
    Hash(BTreeMap<Bytes, Bytes>),
}

/// A key's value, and whether it can expire.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Held {
    /// The value.
    pub value: Value,
    /// Whether the key has a deadline, so that it may expire at any moment.
    pub can_expire: bool,
}

type DatabaseKey = (u8, Bytes);

/// The keys of a group, each with its database.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct GroupState(BTreeMap<DatabaseKey, Held>);

/// A type of collection.
trait Collection: Default {
    fn of(value: &mut Value) -> Option<&mut Self>;
    fn hold(self) -> Value;
    fn is_empty(&self) -> bool;
}

macro_rules! collections {
    ($($type:ty, $variant:ident;)+) => {$(
        impl Collection for $type {
            fn of(value: &mut Value) -> Option<&mut Self> {
                match value {
                    Value::$variant(inner) => Some(inner),
                    _ => None,
                }
            }

            fn hold(self) -> Value {
                Value::$variant(self)
            }

            fn is_empty(&self) -> bool {
                self.is_empty()
            }
        }
    )+};
}

collections! {
    VecDeque<Bytes>, List;
    BTreeSet<Bytes>, Set;
    BTreeMap<Bytes, i64>, SortedSet;
    BTreeMap<Bytes, Bytes>, Hash;
}

type List = VecDeque<Bytes>;
type Set = BTreeSet<Bytes>;
type SortedSet = BTreeMap<Bytes, i64>;
type Hash = BTreeMap<Bytes, Bytes>;

impl GroupState {
    /// Runs a command and returns its reply. A command that fails changes nothing. `None` if the command is not
    /// supported.
    pub(super) fn run(&mut self, database: u8, command: &[Bytes]) -> Option<Reply> {
        let (name, arguments) = split(command)?;
        let Some((key, rest)) = arguments.split_first() else {
            return self.on_databases(database, name);
        };
        let place = (database, key.clone());
        Some(match (name, rest) {
            ("get", []) => self.number(&place, false),
            ("incr", []) => self.number(&place, true),
            ("hset", [_, _, ..]) if rest.len() % 2 == 0 => self.change(place, |hash: &mut Hash| {
                let new = |pair: &&[Bytes]| hash.insert(pair[0].clone(), pair[1].clone()).is_none();
                count(rest.chunks(2).filter(new).count())
            }),
            ("hdel", [_, ..]) => self.change(place, |hash: &mut Hash| {
                count(rest.iter().filter(|field| hash.remove(*field).is_some()).count())
            }),
            ("hgetall", []) => self.change(place, |hash: &mut Hash| {
                let pairs = hash.iter().flat_map(|(field, value)| [field, value]);
                Reply::Array(pairs.cloned().map(Reply::Text).collect())
            }),
            ("hlen", []) => self.change(place, |hash: &mut Hash| count(hash.len())),
            ("rpush", [_, ..]) => self.change(place, |list: &mut List| {
                list.extend(rest.iter().cloned());
                count(list.len())
            }),
            ("lpop", []) => self.change(place, |list: &mut List| {
                list.pop_front().map_or(Reply::Nil, Reply::Text)
            }),
            ("lrange", [from, to]) if from == "0" && to == "-1" => self.change(place, |list: &mut List| {
                Reply::Array(list.iter().cloned().map(Reply::Text).collect())
            }),
            ("rpoplpush", [to]) => self.move_last(place, (database, to.clone())),
            ("llen", []) => self.change(place, |list: &mut List| count(list.len())),
            ("sadd", [_, ..]) => self.change(place, |set: &mut Set| {
                count(rest.iter().filter(|member| set.insert((*member).clone())).count())
            }),
            ("srem", [_, ..]) => self.change(place, |set: &mut Set| {
                count(rest.iter().filter(|member| set.remove(*member)).count())
            }),
            ("smembers", []) => self.change(place, |set: &mut Set| {
                Reply::Array(set.iter().cloned().map(Reply::Text).collect())
            }),
            ("scard", []) => self.change(place, |set: &mut Set| count(set.len())),
            ("zadd", [_, _, ..]) => {
                let (pairs, []) = rest.as_chunks::<2>() else {
                    return None;
                };
                let scored = pairs.iter().map(|[score, member]| Some((number(score)?, member)));
                let scored = scored.collect::<Option<Vec<_>>>()?;
                self.change(place, |set: &mut SortedSet| {
                    let new =
                        |(score, member): &(i64, &Bytes)| set.insert((*member).clone(), *score).is_none();
                    count(scored.into_iter().filter(new).count())
                })
            }
            ("zpopmin", []) => self.change(place, |set: &mut SortedSet| {
                let first = ordered(set).into_iter().next();
                if let Some((_, member)) = &first {
                    set.remove(member);
                }
                with_scores(first)
            }),
            ("zrange", [from, to, scores]) if from == "0" && to == "-1" && scores == "withscores" => {
                self.change(place, |set: &mut SortedSet| with_scores(ordered(set)))
            }
            ("zcard", []) => self.change(place, |set: &mut SortedSet| count(set.len())),
            ("zrem", [_, ..]) => self.change(place, |set: &mut SortedSet| {
                count(rest.iter().filter(|member| set.remove(*member).is_some()).count())
            }),
            _ => return self.on_any_type(place, name, arguments),
        })
    }

    fn on_any_type(&mut self, place: DatabaseKey, name: &str, arguments: &[Bytes]) -> Option<Reply> {
        let (database, (key, rest)) = (place.0, arguments.split_first()?);
        Some(match (name, rest) {
            ("set", [text]) => {
                let value = Value::Number(number(text).filter(|number| *text == number.to_string())?);
                self.0.insert(
                    place,
                    Held {
                        value,
                        can_expire: false,
                    },
                );
                Reply::text("OK")
            }
            ("persist", []) => {
                let held = self.0.get_mut(&place);
                count(
                    held.is_some_and(|held| std::mem::take(&mut held.can_expire))
                        .into(),
                )
            }
            ("copy", [to, replace]) if replace == "replace" => match self.0.get(&place).cloned() {
                _ if to == key => Reply::Error("ERR".into()),
                Some(held) => {
                    self.0.insert((database, to.clone()), held);
                    count(1)
                }
                None => count(0),
            },
            ("del", _) => {
                let there = |key: &&Bytes| self.0.remove(&(database, (*key).clone())).is_some();
                count(arguments.iter().filter(there).count())
            }
            ("pexpire", [milliseconds]) => {
                let is_over = number(milliseconds)? <= 0;
                let held = self.0.get_mut(&place);
                let reply = count(held.is_some().into());
                match held {
                    Some(_) if is_over => drop(self.0.remove(&place)),
                    Some(held) => held.can_expire = true,
                    None => {}
                }
                reply
            }
            ("rename", [to]) => match self.0.remove(&place) {
                Some(held) => {
                    self.0.insert((database, to.clone()), held);
                    Reply::text("OK")
                }
                None => Reply::Error("ERR".into()),
            },
            ("move", [to]) => {
                let to = (u8::try_from(number(to)?).ok()?, key.clone());
                let moves = !self.0.contains_key(&to);
                let held = if moves { self.0.remove(&place) } else { None };
                let reply = count(held.is_some().into());
                self.0.extend(held.map(|held| (to, held)));
                reply
            }
            ("swapdb", [other]) => {
                let (one, other) = (
                    u8::try_from(number(key)?).ok()?,
                    u8::try_from(number(other)?).ok()?,
                );
                let swapped = std::mem::take(&mut self.0)
                    .into_iter()
                    .map(|((database, key), held)| {
                        let database = match database {
                            database if database == one => other,
                            database if database == other => one,
                            database => database,
                        };
                        ((database, key), held)
                    });
                self.0 = swapped.collect();
                Reply::text("OK")
            }
            _ => return None,
        })
    }

    /// RPOPLPUSH. It pushes before it pops, so that rotating a one-element list does not delete the key and its
    /// deadline.
    fn move_last(&mut self, from: DatabaseKey, to: DatabaseKey) -> Reply {
        let last = |list: &mut List| list.back().cloned().map_or(Reply::Nil, Reply::Text);
        let element = match self.change(from.clone(), last) {
            Reply::Text(element) => element,
            other => return other,
        };
        let pushed = self.change(to, |list: &mut List| {
            list.push_front(element);
            Reply::Nil
        });
        match pushed {
            Reply::Nil => self.change(from, |list: &mut List| {
                list.pop_back().map_or(Reply::Nil, Reply::Text)
            }),
            error => error,
        }
    }

    fn on_databases(&mut self, database: u8, name: &str) -> Option<Reply> {
        match name {
            "flushall" => self.0.clear(),
            "flushdb" => self.0.retain(|(of, _), _| *of != database),
            _ => return None,
        }
        Some(Reply::text("OK"))
    }

    /// Changes or reads a collection, an empty one if there is no such key.
    fn change<T: Collection>(&mut self, place: DatabaseKey, change: impl FnOnce(&mut T) -> Reply) -> Reply {
        let Some(held) = self.0.get_mut(&place) else {
            let mut new = T::default();
            let reply = change(&mut new);
            if !new.is_empty() {
                let value = new.hold();
                self.0.insert(
                    place,
                    Held {
                        value,
                        can_expire: false,
                    },
                );
            }
            return reply;
        };
        let Some(there) = T::of(&mut held.value) else {
            return wrong_type();
        };
        let reply = change(there);
        if there.is_empty() {
            self.0.remove(&place);
        }
        reply
    }

    fn number(&mut self, place: &DatabaseKey, increment: bool) -> Reply {
        match self.0.get_mut(place).map(|held| &mut held.value) {
            Some(Value::Number(i64::MAX)) if increment => Reply::Error("ERR".into()),
            Some(Value::Number(number)) if increment => {
                *number += 1;
                Reply::Int(*number)
            }
            Some(Value::Number(number)) => Reply::text(number.to_string()),
            Some(_) => wrong_type(),
            None if increment => {
                let value = Value::Number(1);
                self.0.insert(
                    place.clone(),
                    Held {
                        value,
                        can_expire: false,
                    },
                );
                Reply::Int(1)
            }
            None => Reply::Nil,
        }
    }

    /// Adds this state to `next`, with every combination of expired keys.
    pub(super) fn vanish(self, next: &mut Vec<Self>) {
        let can_expire: Vec<DatabaseKey> = self
            .0
            .iter()
            .filter(|(_, held)| held.can_expire)
            .map(|(place, _)| place.clone())
            .collect();
        let first = next.len();
        next.push(self);
        for place in can_expire {
            for at in first..next.len() {
                let mut without = next[at].clone();
                without.0.remove(&place);
                next.push(without);
            }
        }
    }

    /// The approximate size in bytes.
    pub(super) fn size(&self) -> usize {
        const ELEMENT: usize = 64;
        let elements = |held: &Held| match &held.value {
            Value::Number(_) => 0,
            Value::List(list) => list.len(),
            Value::Set(set) => set.len(),
            Value::SortedSet(set) => set.len(),
            Value::Hash(hash) => 2 * hash.len(),
        };
        self.0.values().map(|held| (2 + elements(held)) * ELEMENT).sum()
    }
}

fn wrong_type() -> Reply {
    Reply::Error("WRONGTYPE".into())
}

fn count(count: usize) -> Reply {
    Reply::Int(count as i64)
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// By score, and by member where scores are equal.
fn ordered(set: &SortedSet) -> Vec<(i64, Bytes)> {
    let mut all: Vec<_> = set
        .iter()
        .map(|(member, score)| (*score, member.clone()))
        .collect();
    all.sort_unstable();
    all
}

fn with_scores(members: impl IntoIterator<Item = (i64, Bytes)>) -> Reply {
    let pairs = members.into_iter();
    let texts = pairs.flat_map(|(score, member)| [Reply::Text(member), Reply::text(score.to_string())]);
    Reply::Array(texts.collect())
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return write!(f, "nothing");
        }
        for (at, ((database, key), held)) in self.0.iter().enumerate() {
            write!(f, "{}", if at > 0 { ", " } else { "" })?;
            if *database > 0 {
                write!(f, "{database}:")?;
            }
            write!(f, "{} = ", key.escape_ascii())?;
            let show = |values: Vec<&Bytes>| {
                let shown: Vec<_> = values.into_iter().map(|value| show_value(value)).collect();
                shown.join(" ")
            };
            match &held.value {
                Value::Number(number) => write!(f, "{number}")?,
                Value::List(list) => write!(f, "list [{}]", show(list.iter().collect()))?,
                Value::Set(set) => write!(f, "set {{{}}}", show(set.iter().collect()))?,
                Value::SortedSet(set) => write!(f, "sorted set {}", with_scores(ordered(set)))?,
                Value::Hash(hash) => {
                    let pairs = hash.iter().flat_map(|(field, value)| [field, value]);
                    write!(f, "hash {{{}}}", show(pairs.collect()))?;
                }
            }
            if held.can_expire {
                write!(f, " until its deadline")?;
            }
        }
        Ok(())
    }
}
