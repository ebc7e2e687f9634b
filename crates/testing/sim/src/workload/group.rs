//! Generates commands on a key group (five keys with one hash tag): collections, transactions, WATCH and databases, as
//! far as the checker's Redis model covers them.
//!
//! Collections have few elements, to keep runs cheap. One long element forces a collection into the multi-row encoding,
//! which it keeps until it is empty.

use bytes::Bytes;
use quorate_model_redis::commands::Internal;
use quorate_model_redis::watches;
use quorate_proto::{Answer, Op, Query, Run, RunIn};

use crate::checker::PADDING;
use crate::cluster::is_logged_whole;
use crate::rng::Rng;

/// The databases other than 0 that are used. All their keys form one group.
pub(super) const DATABASES: [u8; 2] = [1, 2];

/// The size of an element that forces the multi-row encoding.
const SPREADING_BYTES: usize = 4200;
/// Bytes of a member that is too long for the key of its row.
const LONG_BYTES: usize = 520;
/// Slightly more than the number of removals that triggers an incremental rehash.
const REHASH_MEMBERS: usize = 300;

/// A key of a group, named after what it mostly holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    List,
    Set,
    SortedSet,
    Hash,
    /// Holds a number, or a collection that was renamed or copied.
    Spare,
}

const COLLECTIONS: [Role; 4] = [Role::List, Role::Set, Role::SortedSet, Role::Hash];

/// The keys of a group in one database.
pub(super) struct Group {
    pub(super) database: u8,
    /// By role.
    keys: [Bytes; 5],
    /// The last watched key and its mark. The mark is reused, so that it is often out of date.
    watched: Option<(Role, u128)>,
    /// Whether a command has succeeded, which shows that the cluster's version supports these commands.
    pub(super) is_served: bool,
}

impl Group {
    /// `name` is the hash tag of the keys.
    pub(super) fn new(name: &str, database: u8) -> Self {
        Self {
            database,
            keys: ["l", "s", "z", "h", "x"].map(|role| format!("{{{name}}}{role}").into()),
            watched: None,
            is_served: false,
        }
    }

    /// Generates a read. Also returns the key that it watches, if any.
    pub(super) fn read(&self, rng: &mut Rng) -> (Option<Role>, Query) {
        let role = if rng.one_in(4) {
            Role::Spare
        } else {
            *rng.pick(&COLLECTIONS)
        };
        let mut draft = Draft::new(self, rng);
        let watches = draft.rng.one_in(3);
        if watches {
            draft.push(Internal::Fingerprint.name(), role, []);
        } else if let Some((role, _)) = self.watched.filter(|_| draft.rng.one_in(2)) {
            draft.read_whole(role, role);
        } else {
            (0..draft.rng.range(1, 2)).for_each(|_| draft.read());
        }
        (watches.then_some(role), self.query(draft.finish(0)))
    }

    /// A read of all that the keys hold.
    pub(super) fn read_all(&self, rng: &mut Rng) -> Query {
        let mut draft = Draft::new(self, rng);
        for role in COLLECTIONS {
            draft.read_whole(role, role);
            draft.read_whole(role, Role::Spare);
        }
        draft.read_whole(Role::Spare, Role::Spare);
        self.query(draft.finish(0))
    }

    fn query(&self, run: Run) -> Query {
        match self.database {
            0 => Query::Run(run),
            database => Query::RunIn(RunIn { database, run }),
        }
    }

    /// Stores the mark from the answer to a read that watches a key.
    pub(super) fn watch(&mut self, role: Role, answer: &Answer) {
        self.watched = watches::numbers(answer).first().map(|mark| (role, *mark));
    }

    /// Generates a write. The unique `token` becomes its seed, by which its entry is found in the log.
    pub(super) fn write(&self, rng: &mut Rng, token: u32) -> Op {
        if self.database > 0 && rng.one_in(150) {
            return Op::FlushDatabases;
        }
        let watched = self.watched.filter(|_| rng.one_in(3));
        let steps = if rng.one_in(2) { rng.range(2, 4) } else { 1 };
        let mut draft = Draft::new(self, rng);
        match self.watched.filter(|_| draft.rng.one_in(4)) {
            Some((role, _)) => draft.toggle(role),
            None => (0..steps).for_each(|_| draft.write()),
        }
        if draft.rng.one_in(4) {
            draft.read();
        }
        let watched = watched.map(|(role, mark)| (draft.key(role), mark));
        let mut run = draft.finish(token.into());
        // Outside MULTI, such a command would have no seed (its identity) in the log, or would be refused under ONCE
        // for having no key.
        let needs_multi = self.database == 0 && !is_logged_whole(&run.commands[0]) || run.keys.is_empty();
        run.is_transaction |= watched.is_some() || needs_multi;
        run.watched.extend(watched);
        match self.database {
            0 => Op::Run(run.into()),
            database => Op::RunIn(RunIn { database, run }.into()),
        }
    }
}

/// A builder for random commands.
struct Draft<'a> {
    group: &'a Group,
    rng: &'a mut Rng,
    keys: Vec<Bytes>,
    commands: Vec<Vec<Bytes>>,
}

impl<'a> Draft<'a> {
    fn new(group: &'a Group, rng: &'a mut Rng) -> Self {
        Self {
            group,
            rng,
            keys: Vec::new(),
            commands: Vec::new(),
        }
    }

    fn finish(self, seed: u64) -> Run {
        Run {
            keys: self.keys,
            is_transaction: self.commands.len() > 1,
            commands: self.commands,
            watched: Vec::new(),
            seed,
        }
    }

    fn key(&mut self, role: Role) -> Bytes {
        let key = &self.group.keys[role as usize];
        if !self.keys.contains(key) {
            self.keys.push(key.clone());
        }
        key.clone()
    }

    fn push<const N: usize>(&mut self, name: &'static str, key: Role, arguments: [Bytes; N]) {
        let start = [name.into(), self.key(key)];
        self.commands.push(start.into_iter().chain(arguments).collect());
    }

    /// A type and a key for a command. The spare key often holds another type, and then the command fails.
    fn target(&mut self) -> (Role, Role) {
        let kind = *self.rng.pick(&COLLECTIONS);
        (kind, if self.rng.one_in(8) { Role::Spare } else { kind })
    }

    fn member(&mut self) -> Bytes {
        if self.rng.one_in(20) {
            return padded(b'v', LONG_BYTES);
        }
        (*self.rng.pick(&["a", "b", "c", "d", "e", "f"])).into()
    }

    fn number(&mut self, most: u64) -> Bytes {
        self.rng.range_log(1, most).to_string().into()
    }

    fn read(&mut self) {
        let (kind, key) = self.target();
        match self.rng.below(8) {
            0 => self.read_whole(Role::Spare, Role::Spare),
            1 | 2 => self.push(["llen", "scard", "zcard", "hlen"][kind as usize], key, []),
            _ => self.read_whole(kind, key),
        }
    }

    fn read_whole(&mut self, kind: Role, key: Role) {
        match kind {
            Role::List => self.push("lrange", key, ["0", "-1"].map(Bytes::from)),
            Role::Set => self.push("smembers", key, []),
            Role::SortedSet => self.push("zrange", key, ["0", "-1", "withscores"].map(Bytes::from)),
            Role::Hash => self.push("hgetall", key, []),
            Role::Spare => self.push("get", key, []),
        }
    }

    fn write(&mut self) {
        let (kind, key) = self.target();
        let (member, number) = (self.member(), self.number(99));
        match self.rng.below(40) {
            0..=14 => self.add(kind, key, member, number),
            15..=26 => self.remove(kind, key, member),
            27 if kind == Role::Set && self.rng.one_in(3) => self.trigger_rehash(key),
            27 => self.spread(kind, key),
            28..=30 => {
                // If the destination is not a list, the command fails after it has popped the element.
                let to = *self.rng.pick(&[Role::List, Role::Spare, Role::Spare]);
                let to = self.key(to);
                self.push("rpoplpush", Role::List, [to]);
            }
            31 => self.push("incr", Role::Spare, []),
            32 | 33 => self.push("persist", key, []),
            34 | 35 if self.group.database > 0 => self.on_databases(key),
            34..=36 => self.add(kind, key, member, number),
            _ => self.on_key(kind),
        }
    }

    /// Alternates between a few values, so that a key often returns to the value that it had when it was watched (ABA).
    fn toggle(&mut self, key: Role) {
        for _ in 0..self.rng.range(1, 2) {
            match (key, self.rng.one_in(2)) {
                (Role::Spare, is_one) => self.push("set", key, [if is_one { "1" } else { "2" }.into()]),
                (_, true) => self.add(key, key, "a".into(), "1".into()),
                (_, false) => self.remove(key, key, "a".into()),
            }
        }
    }

    fn add(&mut self, kind: Role, key: Role, member: Bytes, value: Bytes) {
        match kind {
            Role::List | Role::Spare => self.push("rpush", key, [value]),
            Role::Set => self.push("sadd", key, [member]),
            Role::SortedSet => self.push("zadd", key, [value, member]),
            Role::Hash => self.push("hset", key, [member, value]),
        }
    }

    fn remove(&mut self, kind: Role, key: Role, member: Bytes) {
        match kind {
            Role::List | Role::Spare => self.push("lpop", key, []),
            Role::Set => self.push("srem", key, [member]),
            Role::SortedSet if self.rng.one_in(2) => self.push("zpopmin", key, []),
            Role::SortedSet => self.push("zrem", key, [member]),
            Role::Hash => self.push("hdel", key, [member]),
        }
    }

    /// Forces the multi-row encoding. A long value is soon popped or overwritten, but a long member would stay, so it
    /// is removed at once.
    fn spread(&mut self, kind: Role, key: Role) {
        let (long, member) = (padded(b'w', SPREADING_BYTES), self.member());
        let removal = match kind {
            Role::Set => "srem",
            Role::SortedSet => "zrem",
            _ => return self.add(kind, key, member, long),
        };
        self.add(kind, key, member, "5".into());
        self.add(kind, key, long.clone(), "5".into());
        self.push(removal, key, [long]);
    }

    /// Adds and removes enough members to trigger an incremental rehash of a set in several steps.
    fn trigger_rehash(&mut self, key: Role) {
        for name in ["sadd", "srem"] {
            let start = [name.into(), self.key(key)];
            let members = (0..REHASH_MEMBERS).map(|number| Bytes::from(number.to_string()));
            self.commands.push(start.into_iter().chain(members).collect());
        }
    }

    /// Commands on a whole key. They are rare because they end a collection's life, and most collections should live
    /// through splits and snapshots.
    fn on_key(&mut self, role: Role) {
        let (key, spare) = (self.key(role), self.key(Role::Spare));
        let number = self.number(5000);
        match self.rng.below(10) {
            0 => self.push("del", role, []),
            1 => self.push("del", Role::Spare, []),
            2 | 3 => self.push("set", Role::Spare, [number]),
            4 | 5 => self.push("pexpire", role, [number]),
            6 | 7 => self.push("copy", role, [spare, "replace".into()]),
            8 => self.push("rename", role, [spare]),
            _ => {
                // Without the deletion, a value of another type could come back, and all later commands on the key
                // would fail.
                self.push("del", Role::Spare, []);
                self.push("rename", role, [spare]);
                self.push("rename", Role::Spare, [key]);
            }
        }
    }

    fn on_databases(&mut self, key: Role) {
        let [one, two] = DATABASES.map(|database| Bytes::from(database.to_string()));
        match self.rng.below(8) {
            0 => self.commands.push(vec!["flushdb".into()]),
            1..=3 => self.commands.push(vec!["swapdb".into(), one, two]),
            _ if self.group.database == DATABASES[0] => self.push("move", key, [two]),
            _ => self.push("move", key, [one]),
        }
    }
}

fn padded(first: u8, bytes: usize) -> Bytes {
    let mut word = vec![PADDING; bytes];
    word[0] = first;
    word.into()
}
