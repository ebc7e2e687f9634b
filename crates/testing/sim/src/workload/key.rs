//! The keys of the simulator's key-value workload. Each key has one usage pattern, which determines the commands that
//! it gets and the checker for its answers.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{ExpireCondition, Expiry, ForwardBody, Op, Query, SetCondition, SetExpiry};
use quorate_storage::ShardId;
use quorate_store::{SLOTS, ShardRoute, Target};

use super::group::{DATABASES, Group, Role};
use super::types;
use crate::checker::{Counter, DATABASES_GROUP, GROUP, List, ProgramOrder, Register};
use crate::cluster::Asker;
use crate::rng::Rng;

/// A key's usage pattern, with the state of its checker.
pub(super) enum Use {
    /// A string that is only appended to.
    List(List),
    /// A number that is only incremented.
    Counter(Counter),
    /// A string that is set to unique values, expired and deleted.
    Register(Register),
    /// Any command on strings. Only the final linearizability check sees the answers.
    Mixed,
    /// Any command on strings and collections. The answers are not checked.
    Anything,
    /// A *key group*, which is several keys with one hash tag, for collections and transactions.
    Group(Box<Group>),
}

pub(super) struct Key {
    pub(super) name: Bytes,
    pub(super) target: Target,
    pub(super) shard: ShardId,
    pub(super) history: Use,
    pub(super) order: ProgramOrder,
}

/// An operation as the key's checker sees it. `floor` is the lowest version (length or value) that it may see, and a
/// `u32` is the unique token that it writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Append(u32),
    ReadList { floor: usize },
    Increment { floor: i64 },
    ReadCounter { floor: i64 },
    Set(u32),
    Delete,
    ReadRegister,
    Watch(Role),
    OtherRead,
    Other,
}

/// An operation in flight.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) asker: Asker,
    pub(super) key: usize,
    pub(super) kind: Kind,
    pub(super) begun_us: u64,
}

/// Creates the keys for these initial shards, ordered by shard. `each` is the number of lists, and of registers, per
/// shard.
pub(super) fn keys_of(routes: &[ShardRoute], each: u64) -> Vec<Key> {
    let mut keys = Vec::new();
    for route in routes {
        let mut number = 0;
        let mut key = |prefix: &str, history: fn(&str) -> Use| loop {
            number += 1;
            let name = format!("{prefix}{number}");
            let slot = kv::slot_of(name.as_bytes());
            if route.span.slots().contains(&slot) {
                return keys.push(Key::new(&name, Target::Slot(slot), route.shard, history(&name)));
            }
        };
        for _ in 0..each {
            key("list", |_| Use::List(List::default()));
            key("register", |_| Use::Register(Register::default()));
        }
        key("counter", |_| Use::Counter(Counter::default()));
        key("mixed", |_| Use::Mixed);
        key(GROUP, |name| Use::Group(Box::new(Group::new(name, 0))));
        // One such key is enough, because large collections are the most expensive part of a run.
        if route.span.slots().end == SLOTS {
            key("anything", |_| Use::Anything);
        }
        if route.span.first_slot() == kv::DATABASES_SLOT {
            keys.extend(DATABASES.map(|database| {
                let history = Use::Group(Box::new(Group::new(DATABASES_GROUP, database)));
                Key::new(
                    DATABASES_GROUP,
                    Target::Slot(kv::DATABASES_SLOT),
                    route.shard,
                    history,
                )
            }));
        }
    }
    // Shard 0 is the controller's, and has no keys in production. Here it has two, which take the flushes and the
    // commands that the checkers cannot follow.
    let zero = ShardId(0);
    for (name, history) in [("zero0", Use::Mixed), ("zero1", Use::Anything)] {
        keys.push(Key::new(name, Target::Shard(zero), zero, history));
    }
    keys
}

impl Key {
    fn new(name: &str, target: Target, shard: ShardId, history: Use) -> Self {
        Self {
            name: name.to_owned().into(),
            target,
            shard,
            history,
            order: ProgramOrder::default(),
        }
    }

    /// The key to name when asking whether an exactly-once write has run (ONCE STATUS). Outside database 0 that is
    /// the empty key, whose slot those databases use.
    pub(super) fn settled(&self) -> Bytes {
        match &self.history {
            Use::Group(group) if group.database > 0 => Bytes::new(),
            _ => self.name.clone(),
        }
    }

    /// `None` for a key in the controller's shard, which has no slots.
    pub(super) fn slot(&self) -> Option<u16> {
        match self.target {
            Target::Slot(slot) => Some(slot),
            Target::Slots { .. } | Target::Shard(_) | Target::Key { .. } => None,
        }
    }

    /// Generates a command that this key's checker understands. `token` must be unique. With `may_be_stale`, a read's
    /// content is checked but not its recency. Some values have up to `large_bytes`.
    pub(super) fn command(
        &mut self,
        rng: &mut Rng,
        reads: bool,
        may_be_stale: bool,
        large_bytes: u64,
        token: u32,
    ) -> (Kind, ForwardBody) {
        let name = self.name.clone();
        if reads {
            let kind = match &self.history {
                Use::List(_) if may_be_stale => Kind::ReadList { floor: 0 },
                Use::List(list) => Kind::ReadList { floor: list.floor() },
                Use::Counter(_) if may_be_stale => Kind::ReadCounter { floor: 0 },
                Use::Counter(counter) => Kind::ReadCounter {
                    floor: counter.floor(),
                },
                Use::Register(_) if !may_be_stale => Kind::ReadRegister,
                Use::Register(_) | Use::Mixed | Use::Anything => Kind::OtherRead,
                Use::Group(group) => {
                    let (watched, query) = group.read(rng);
                    return (
                        watched.map_or(Kind::OtherRead, Kind::Watch),
                        ForwardBody::Read(query),
                    );
                }
            };
            return (kind, ForwardBody::Read(Query::Get { key: name }));
        }
        let value = Bytes::copy_from_slice(&token.to_be_bytes());
        let (kind, op) = match &mut self.history {
            Use::List(list) => {
                list.begin_append(token);
                (Kind::Append(token), Op::Append { key: name, value })
            }
            Use::Counter(counter) => {
                counter.begin_increment();
                (
                    Kind::Increment {
                        floor: counter.floor(),
                    },
                    Op::Increment { key: name, delta: 1 },
                )
            }
            Use::Register(_) => match rng.below(8) {
                0 => (Kind::Delete, Op::Delete { key: name }),
                1 => {
                    let expiry = Expiry::In(rng.range(1, 2000) as i64);
                    (
                        Kind::Other,
                        Op::Expire {
                            key: name,
                            expiry,
                            condition: ExpireCondition::Always,
                        },
                    )
                }
                2 => (Kind::Other, Op::Persist { key: name }),
                n => {
                    let expiry = match n {
                        3..=5 => SetExpiry::Set(Expiry::In(rng.range(1, 1000) as i64)),
                        6 => SetExpiry::Keep,
                        _ => SetExpiry::Clear,
                    };
                    let condition = SetCondition::Always;
                    (
                        Kind::Set(token),
                        Op::Set {
                            key: name,
                            value,
                            expiry,
                            condition,
                            get: false,
                        },
                    )
                }
            },
            Use::Group(group) => (Kind::Other, group.write(rng, token)),
            Use::Anything if !rng.one_in(3) => (Kind::Other, types::write(rng, &name)),
            Use::Mixed | Use::Anything => (Kind::Other, mixed(rng, name, value, self.shard, large_bytes)),
        };
        (kind, ForwardBody::Write(op))
    }
}

fn mixed(rng: &mut Rng, key: Bytes, value: Bytes, shard: ShardId, large_bytes: u64) -> Op {
    let filler_bytes = if large_bytes > 0 && rng.one_in(8) {
        rng.range_log(large_bytes / 20, large_bytes)
    } else {
        rng.range_log(1, 2000)
    };
    let filler = vec![b'x'; filler_bytes as usize].into();
    match rng.below(13) {
        0 => Op::Delete { key },
        1 => Op::Increment { key, delta: 7 },
        2 => Op::SetRange {
            key,
            offset: match rng.below(100) {
                // Write across a chunk boundary.
                95.. => (64 << 10) - 1,
                offset => offset,
            },
            value,
        },
        3 => Op::GetDelete { key },
        4 => Op::Noop,
        5 if shard == ShardId(0) => Op::Flush,
        6 if shard == ShardId(0) => Op::IncrementFloat { key, delta: 0.5 },
        6 => Op::Increment { key, delta: -3 },
        7 => Op::SetAllIfAbsent {
            pairs: vec![(key, value)],
        },
        8 => Op::GetExpire {
            key,
            expiry: Some(Expiry::In(rng.below(500) as i64)),
        },
        // Expect values that are likely to be there: the results of increments and of earlier swaps.
        9 => Op::CompareAndSet {
            key,
            expected: rng.pick(&["7", "-3", "4", "14", "swapped"]).as_bytes().into(),
            value: rng.pick(&["7", "4", "swapped"]).as_bytes().into(),
            expiry: *rng.pick(&[SetExpiry::Clear, SetExpiry::Keep, SetExpiry::Set(Expiry::In(900))]),
        },
        _ => Op::Set {
            key,
            value: filler,
            expiry: SetExpiry::Set(Expiry::In(rng.below(3000) as i64)),
            condition: *rng.pick(&[
                SetCondition::Always,
                SetCondition::IfAbsent,
                SetCondition::IfPresent,
            ]),
            get: rng.one_in(2),
        },
    }
}
