//! Generates random commands for the simulator's workload for cross-shard transactions. A key is an index into a set
//! of keys in several slots, and each write stores a unique *token*. A script that declares too few of its keys
//! makes the server find the others as it runs.

use std::ops::Range;

use super::commands::{Command, DOCUMENTS, EXPIRING, KEYS, Key, LISTS, SORTED_SETS, STRINGS, Token};
use crate::rng::Rng;

pub(super) struct Draw {
    pub(super) rng: Rng,
    last_token: Token,
}

impl Draw {
    pub(super) fn new(rng: Rng) -> Self {
        Self { rng, last_token: 0 }
    }

    fn token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }

    fn key(&mut self, among: Range<Key>) -> Key {
        among.start + self.rng.below(among.len() as u64) as usize
    }

    /// At least two different keys.
    pub(super) fn keys(&mut self, among: Range<Key>) -> Vec<Key> {
        let mut left = Vec::from_iter(among);
        let count = self.rng.range(2, left.len().min(4) as u64);
        (0..count)
            .map(|_| left.swap_remove(self.key(0..left.len())))
            .collect()
    }

    fn pair(&mut self, among: Range<Key>, command: fn(Key, Key) -> Command) -> Command {
        let keys = self.keys(among);
        command(keys[0], keys[1])
    }

    /// The keys of one type.
    fn kind(&mut self) -> Range<Key> {
        self.rng
            .pick(&[STRINGS, STRINGS, STRINGS, LISTS, LISTS, SORTED_SETS])
            .clone()
    }

    pub(super) fn read(&mut self) -> Command {
        match self.rng.below(8) {
            0 | 1 => Command::MGet(self.keys(0..EXPIRING + 1)),
            2 => Command::Exists(self.keys(0..KEYS)),
            3..6 => Command::Read(self.key(0..EXPIRING + 1)),
            _ => Command::Read(self.key(0..KEYS)),
        }
    }

    /// A write of one key.
    pub(super) fn single(&mut self) -> Command {
        let kind = self.kind();
        match self.rng.below(12) {
            0 => Command::Set(self.key(STRINGS), self.token()),
            1 => Command::SetExpiring(self.token(), self.rng.range_log(5, 300)),
            2 => Command::Add(EXPIRING, self.token()),
            _ => Command::Add(self.key(kind), self.token()),
        }
    }

    /// A write of several keys.
    fn several(&mut self) -> Command {
        let kind = self.kind();
        match self.rng.below(10) {
            0..3 => Command::MSet(self.keys(0..EXPIRING + 1), self.token()),
            3 => Command::Del(self.keys(0..KEYS)),
            4 | 5 => self.pair(kind, Command::Copy),
            6 => self.pair(kind, Command::Rename),
            7 => self.pair(SORTED_SETS, Command::Unite),
            _ => self.pair(LISTS, Command::Move),
        }
    }

    /// The commands of a transaction or a script.
    pub(super) fn body(&mut self) -> Vec<Command> {
        let count = self.rng.range(2, 4);
        let command = |_| match self.rng.below(40) {
            0 => Command::Find(self.key(STRINGS)),
            1..16 => self.read(),
            16..34 => self.single(),
            _ => self.several(),
        };
        (0..count).map(command).collect()
    }

    /// A script that may declare too few of its keys.
    pub(super) fn script(&mut self) -> Command {
        Command::Script(self.key(0..4), self.body())
    }

    /// Reads and writes of one string in turn, enough of them that the server sends them to the shard as one request.
    pub(super) fn alternation(&mut self) -> Vec<Command> {
        let key = self.key(0..EXPIRING + 1);
        let pair = |_| [Command::Read(key), Command::Add(key, self.token())];
        (0..3).flat_map(pair).collect()
    }

    /// Commands on one key each. Within a shard they are in flight together, whatever their slots.
    pub(super) fn singles(&mut self) -> Vec<Command> {
        let writes = self.rng.range(1, 4);
        let mut commands = Vec::from_iter((0..writes).map(|_| self.single()));
        commands.extend(self.single_reads(2));
        commands
    }

    /// Up to `most` reads of one key each.
    pub(super) fn single_reads(&mut self, most: u64) -> Vec<Command> {
        let count = self.rng.range(1, most);
        (0..count).map(|_| Command::Read(self.key(0..KEYS))).collect()
    }

    /// A script that only reads, and may declare too few of its keys.
    pub(super) fn read_only_script(&mut self) -> Command {
        let count = self.rng.range(1, 3);
        Command::Script(self.key(0..4), (0..count).map(|_| self.read()).collect())
    }

    fn put(&mut self) -> Command {
        Command::Put(self.key(DOCUMENTS), self.token())
    }

    /// A write of documents, on any route.
    pub(super) fn of_documents(&mut self) -> Command {
        match self.rng.below(16) {
            0 => Command::Set(self.key(DOCUMENTS), self.token()),
            1 | 2 => Command::Del(self.keys(DOCUMENTS)),
            3 => self.pair(DOCUMENTS, Command::Copy),
            4 => self.pair(DOCUMENTS, Command::Rename),
            5..9 => Command::Multi(vec![self.put(), self.put(), self.single()]),
            9 | 10 => Command::Script(self.key(0..3), vec![self.put(), self.put()]),
            _ => self.put(),
        }
    }

    pub(super) fn search(&mut self) -> Command {
        if self.rng.one_in(3) {
            Command::Nearest
        } else {
            Command::Search
        }
    }

    pub(super) fn any(&mut self) -> Command {
        match self.rng.below(24) {
            0..3 => self.read(),
            3..10 => self.single(),
            10..14 => self.several(),
            14..19 => Command::Multi(self.body()),
            19 => Command::Multi(vec![self.single(), Command::Script(0, self.body())]),
            20 | 21 => self.script(),
            22 => Command::Follow(self.key(STRINGS), self.token()),
            _ => Command::Pop(self.keys(LISTS)),
        }
    }
}
