//! Turns an *item* (a key or a part of one, a command, a function library or a search index, as read from a source) into the writes
//! that put it into Quorate or Redis, and interprets their replies. Imports, exports and restores share this.
//!
//! A small value is one write. A large collection is built under a temporary name in the same slot, and renamed after
//! its last part. So clients never see half of it, and an existing key is either kept or replaced atomically.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_client::slots::{SLOTS, slot_of};
use quorate_model_redis::DATABASES;
use quorate_model_redis::Kind;
use quorate_model_redis::commands;
use serde::{Deserialize, Serialize};

use crate::content::{Content, expire};
use crate::indexes::{self, Definition};
use crate::item::{Command, FilePosition, Item, LeftOut, Part, Reason, Subject, has_passed};
use crate::libraries;
use crate::tally::{Outcome, Type};

/// The prefix of the temporary names under which large collections are built. [`Planner::run`] follows it.
pub(crate) const UNFINISHED: &str = "quorate-unfinished:";

/// What happens to a key that is there already.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Existing {
    /// The existing key is kept.
    Keep,
    /// The key gets the value and the deadline of the source.
    Replace,
}

/// The user's choice of databases, and of what happens to existing keys.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Choices {
    /// What happens to existing keys. `None` if the target was empty at the start.
    pub existing: Option<Existing>,
    /// If set, only this database of the source is copied.
    pub database: Option<u64>,
    /// If set, the keys go into this database of the target.
    pub into: Option<u64>,
}

/// One command for the receiver.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) database: u64,
    /// The hash slot of its keys if they are in the sharded database, otherwise 0.
    pub(crate) slot: u16,
    pub(crate) purpose: Purpose,
    pub(crate) reach: Reach,
    #[serde(skip)]
    pub(crate) words: Vec<Bytes>,
}

/// What a write is counted as.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Purpose {
    Key(Type),
    Command(FilePosition),
    Library {
        /// Whether it is acceptable that a library of this name exists already.
        may_exist: bool,
    },
    /// FT.CREATE.
    Index {
        /// Whether it is acceptable that an index of this name exists already.
        may_exist: bool,
    },
    /// An alias of an index, which is not counted.
    Alias {
        /// Whether it is acceptable that the alias is in use.
        may_exist: bool,
    },
    /// An intermediate write, which is not counted.
    Step,
    /// The same, but it may fail.
    Attempt,
}

/// What a write changes.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Reach {
    /// A key that no other write of the batch changes, so that its order among them does not matter.
    OwnKey,
    Key,
    Keys,
    /// Keys of several databases, or a search index.
    Databases,
    /// Libraries of functions.
    Libraries,
    /// FLUSHALL and FLUSHDB, which cannot be sent in an exactly-once write session.
    Flush,
}

impl Write {
    pub(crate) fn words(&self) -> Vec<&[u8]> {
        self.words.iter().map(|word| &word[..]).collect()
    }

    /// An upper bound on the write's size in a transaction, where keys count twice. Each argument also has a fixed
    /// cost, for the node's processing time.
    pub(crate) fn bytes(&self) -> usize {
        self.words.iter().map(|word| 2 * word.len() + 64).sum()
    }

    /// Interprets the reply: the item's outcome, or the error that refused it.
    pub(crate) fn outcome<'r>(&self, reply: &'r Reply) -> Result<Option<Outcome>, &'r str> {
        Ok(Some(match (self.purpose, reply) {
            (Purpose::Key(_), Reply::Nil | Reply::Int(0)) => Outcome::Kept,
            (Purpose::Key(_), Reply::Error(why)) if why.starts_with("BUSYKEY") => Outcome::Kept,
            // The deadline has removed the collection before it was renamed.
            (Purpose::Key(_), Reply::Error(why)) if why == "ERR no such key" => Outcome::Expired,
            (Purpose::Library { may_exist: true }, Reply::Error(why)) if why.starts_with("ERR Library '") => {
                Outcome::LibraryKept
            }
            (Purpose::Index { may_exist: true }, Reply::Error(why)) if why.contains("already exists") => {
                Outcome::IndexKept
            }
            (Purpose::Alias { may_exist: true }, Reply::Error(why)) if why.contains("already exists") => {
                return Ok(None);
            }
            (Purpose::Alias { .. }, Reply::Error(why)) if indexes::is_missing(why) => return Ok(None),
            (Purpose::Attempt, _) => return Ok(None),
            (_, Reply::Error(why)) => return Err(why),
            (Purpose::Index { .. }, _) => Outcome::Index,
            (Purpose::Library { .. }, _) => Outcome::Library,
            (Purpose::Key(of), _) => Outcome::Key(of),
            (Purpose::Command(_), _) => Outcome::Commands(1),
            (Purpose::Step | Purpose::Alias { .. }, _) => return Ok(None),
        }))
    }

    pub(crate) fn refused(&self) -> LeftOut {
        match self.purpose {
            Purpose::Command(place) => {
                LeftOut::command(Reason::Refused, self.database, place, &self.words[0])
            }
            Purpose::Library { .. } => {
                let name = libraries::name_of(&self.words[self.words.len() - 1]);
                LeftOut::other(Reason::Refused, format!("library {name}"))
            }
            Purpose::Index { .. } | Purpose::Alias { .. } | Purpose::Attempt => {
                let what = if self.words[0].starts_with(b"FT.ALIAS") {
                    "alias"
                } else {
                    "search index"
                };
                let name = self.words[1].escape_ascii().to_string();
                LeftOut::other(Reason::Refused, format!("{what} \"{name:.200}\""))
            }
            Purpose::Key(_) | Purpose::Step => LeftOut {
                reason: Reason::Refused,
                database: Some(self.database),
                subject: Subject::Key(key_of(&self.words).clone()),
            },
        }
    }
}

/// The writes for one item, or its outcome if it needs none.
#[derive(Default, Debug)]
pub(crate) struct Plan {
    pub(crate) writes: Vec<Write>,
    /// The outcome, if it does not depend on a write's reply.
    pub(crate) outcome: Option<Outcome>,
    pub(crate) left_out: Option<LeftOut>,
}

impl Plan {
    fn of(writes: Vec<Write>) -> Self {
        Self {
            writes,
            ..Self::default()
        }
    }

    fn counted(outcome: Outcome) -> Self {
        Self {
            outcome: Some(outcome),
            ..Self::default()
        }
    }
}

pub(crate) struct Planner {
    pub(crate) choices: Choices,
    /// The number of the target's sharded database, in which a transaction must stay within one slot. `None` if the
    /// target has none, as for a Redis or a file.
    pub(crate) sharded: Option<u64>,
    /// Makes the temporary names of collections unique to this run.
    pub(crate) run: u64,
}

impl Planner {
    pub(crate) fn plan(&self, item: Item) -> Plan {
        let from = match &item {
            Item::Part(Part { key, .. }) | Item::Stream(Part { key, .. }) | Item::Abandoned(key) => {
                Some(key.database)
            }
            // Libraries belong to no database.
            Item::Library(code) if self.choices.database.is_some() => {
                let left_out = LeftOut::other(Reason::Function, libraries::name_of(code));
                return self.plan(Item::LeftOut(left_out));
            }
            Item::Command(command) if command.words[0] == "FUNCTION" && self.choices.database.is_some() => {
                return self.plan(command.left_out(Reason::Function));
            }
            Item::Command(command) if command.words[0] == "FLUSHALL" => self.choices.database.or(Some(0)),
            Item::Command(command) if self.choices.database.is_some() && command.crosses_databases() => {
                // The command may change the chosen database, whichever one is selected.
                let mut left_out =
                    LeftOut::command(Reason::OtherDatabase, 0, command.place, &command.words[0]);
                left_out.database = None;
                return self.plan(Item::LeftOut(left_out));
            }
            Item::Command(command) => Some(command.database),
            Item::Index(database, _) => Some(*database),
            Item::LeftOut(left_out) => left_out.database,
            // These belong to no database. `Ignored` and `Replayed` only count commands that need no write.
            Item::Library(_) | Item::Ignored | Item::Replayed(_) => None,
        };
        if matches!((from, self.choices.database), (Some(from), Some(only)) if from != only) {
            return Plan::default();
        }
        let database = self.choices.into.or(from).unwrap_or_default();
        let is_there = database < u64::from(DATABASES);
        let writes = match item {
            Item::Ignored => return Plan::counted(Outcome::Ignored),
            Item::Replayed(count) => return Plan::counted(Outcome::Commands(count)),
            Item::LeftOut(left_out) => {
                let writes = match (&left_out.subject, left_out.reason) {
                    (Subject::Key(name), Reason::TooLarge | Reason::Unreadable) if is_there => {
                        vec![self.drop_parts(database, name)]
                    }
                    _ => Vec::new(),
                };
                return Plan {
                    writes,
                    outcome: Some(Outcome::LeftOut(left_out.reason)),
                    left_out: Some(left_out),
                };
            }
            Item::Library(code) => vec![Write {
                database,
                slot: 0,
                purpose: Purpose::Library {
                    may_exist: self.choices.existing.is_some(),
                },
                reach: Reach::Libraries,
                words: libraries::load(code, self.replaces()),
            }],
            Item::Index(_, index) => match self.index(database, &index) {
                Ok(writes) => writes,
                Err(left_out) => {
                    return self.plan(Item::LeftOut(LeftOut {
                        database: from,
                        ..left_out
                    }));
                }
            },
            Item::Abandoned(key) if is_there => vec![self.drop_parts(database, &key.name)],
            Item::Abandoned(_) => Vec::new(),
            Item::Part(part) => return self.plan_part(database, part),
            Item::Stream(part) => return self.plan_part(database, part),
            Item::Command(command) if is_there => match self.command(database, &command) {
                Some(writes) => writes,
                None => return self.plan(command.left_out(Reason::CrossSlot)),
            },
            Item::Command(command) => return self.plan(command.left_out(Reason::Database)),
        };
        Plan::of(writes)
    }

    fn plan_part(&self, database: u64, part: Part<impl Content>) -> Plan {
        if part.is_first && part.is_last && has_passed(part.deadline_ms) {
            Plan::counted(Outcome::Expired)
        } else if database < u64::from(DATABASES) {
            Plan::of(self.part(database, &part))
        } else if part.is_last {
            self.plan(part.key.left_out(Reason::Database))
        } else {
            Plan::default()
        }
    }

    fn slot(&self, database: u64, key: &[u8]) -> u16 {
        if Some(database) == self.sharded {
            slot_of(key)
        } else {
            0
        }
    }

    /// A write of one key.
    pub(crate) fn write(&self, database: u64, purpose: Purpose, words: Vec<Bytes>) -> Write {
        Write {
            database,
            slot: self.slot(database, key_of(&words)),
            purpose,
            reach: Reach::Key,
            words,
        }
    }

    /// The temporary name under which a large collection is built. It is in the key's slot, as RENAME requires. Keys of
    /// one slot share the name, which is safe because the parts of a key follow each other.
    pub(crate) fn unfinished(&self, key: &[u8]) -> Bytes {
        // A hash tag for every slot, found by hashing 0, 1, 2, ... until each slot has been hit.
        static TAGS: LazyLock<BTreeMap<u16, u32>> = LazyLock::new(|| {
            let (mut tags, mut tag) = (BTreeMap::new(), 0_u32);
            while tags.len() < usize::from(SLOTS) {
                tags.insert(slot_of(tag.to_string().as_bytes()), tag);
                tag += 1;
            }
            tags
        });
        format!("{UNFINISHED}{:016x}:{{{}}}", self.run, TAGS[&slot_of(key)]).into()
    }

    fn drop_parts(&self, database: u64, key: &[u8]) -> Write {
        self.write(database, Purpose::Step, vec!["DEL".into(), self.unfinished(key)])
    }

    fn replaces(&self) -> bool {
        self.choices.existing == Some(Existing::Replace)
    }

    fn part(&self, database: u64, part: &Part<impl Content>) -> Vec<Write> {
        if part.is_first && part.is_last {
            let words = part
                .value
                .whole(part.key.name.clone(), part.deadline_ms, self.replaces());
            return vec![self.write(database, Purpose::Key(part.value.kind().into()), words)];
        }
        let mut writes = self.grow(database, part);
        if part.is_last {
            writes.extend(self.finish(database, part, part.value.kind()));
        }
        writes
    }

    /// Adds a part to its unfinished collection.
    pub(crate) fn grow(&self, database: u64, part: &Part<impl Content>) -> Vec<Write> {
        let commands = part.value.add(&self.unfinished(&part.key.name)).into_iter();
        commands
            .map(|words| self.write(database, Purpose::Step, words))
            .collect()
    }

    /// Sets the deadline of a completed collection, and renames it to its final name.
    pub(crate) fn finish<V>(&self, database: u64, part: &Part<V>, kind: Kind) -> Vec<Write> {
        let (name, unfinished) = (&part.key.name, self.unfinished(&part.key.name));
        let deadline = part.deadline_ms.map(|at_ms| expire(&unfinished, at_ms));
        let mut writes = Vec::from_iter(deadline.map(|words| self.write(database, Purpose::Step, words)));
        let rename = if self.replaces() { "RENAME" } else { "RENAMENX" };
        let counted = Purpose::Key(kind.into());
        writes.push(self.write(database, counted, vec![rename.into(), unfinished, name.clone()]));
        writes.push(self.drop_parts(database, name));
        writes
    }

    /// Why the target can have no search index in this database, if that is so.
    pub(crate) fn lacks_indexes(&self, database: u64) -> Option<String> {
        let only = self.sharded.unwrap_or(0);
        (database != only)
            .then(|| format!("it would be in database {database}, and only database {only} can have one"))
    }

    fn index(&self, database: u64, index: &Definition) -> Result<Vec<Write>, LeftOut> {
        let misplaced = self
            .lacks_indexes(database)
            .map(|why| LeftOut::index(&index.name, &why));
        if let Some(left_out) = misplaced.or_else(|| indexes::refusal(index)) {
            return Err(left_out);
        }
        let (may_exist, replaces) = (self.choices.existing == Some(Existing::Keep), self.replaces());
        let clear = indexes::clear(&index.name).into_iter().filter(|_| replaces);
        let aliases = index
            .aliases
            .iter()
            .map(|alias| indexes::alias(alias, &index.name, replaces));
        let commands = (clear.map(|words| (Purpose::Attempt, words)))
            .chain([(Purpose::Index { may_exist }, indexes::create(index))])
            .chain(aliases.map(|words| (Purpose::Alias { may_exist }, words)));
        Ok(self.on_indexes(database, commands))
    }

    /// Makes one transaction of commands on search indexes. Its session needs a key, so it also deletes one that never exists.
    fn on_indexes(&self, database: u64, commands: impl Iterator<Item = (Purpose, Vec<Bytes>)>) -> Vec<Write> {
        let key = Bytes::from(format!("{UNFINISHED}index"));
        let slot = self.slot(database, &key);
        let write = |(purpose, words)| Write {
            database,
            slot,
            purpose,
            reach: Reach::Databases,
            words,
        };
        let with_key = [(Purpose::Step, vec!["DEL".into(), key])];
        with_key.into_iter().chain(commands).map(write).collect()
    }

    /// Plans a command. Returns `None` if its keys are in several slots and it cannot be split.
    fn command(&self, database: u64, command: &Command) -> Option<Vec<Write>> {
        let Command { words, keys, .. } = command;
        let mut write = Write {
            database,
            slot: keys.first().map_or(0, |at| self.slot(database, &words[*at])),
            purpose: Purpose::Command(command.place),
            // `Reach::Keys` is sent in a transaction, which also keeps a blocking command from blocking.
            reach: if keys.len() == 1 && !blocks(words) {
                Reach::Key
            } else {
                Reach::Keys
            },
            words: words.clone(),
        };
        if words[0].starts_with(b"FT.") {
            return Some(self.on_indexes(database, [(write.purpose, write.words)].into_iter()));
        } else if words[0].starts_with(b"FLUSH") {
            write.reach = Reach::Flush;
            if self.choices.database.is_some() {
                write.words[0] = "FLUSHDB".into();
            }
        } else if words[0] == "FUNCTION" {
            write.reach = Reach::Libraries;
        } else if command.crosses_databases() {
            write.reach = Reach::Databases;
            if keys.is_empty() {
                // SWAPDB. A transaction in the sharded database needs a key, so use database 1, which is never sharded.
                write.database = 1;
            }
        }
        let is_in_slot = |at: &usize| self.slot(database, &words[*at]) == write.slot;
        if keys.iter().all(is_in_slot) {
            return Some(vec![write]);
        }
        let step = match &words[0][..] {
            b"DEL" | b"UNLINK" => 1,
            b"MSET" if words.len() % 2 == 1 => 2,
            _ => return None,
        };
        let mut by_slot = BTreeMap::new();
        for chunk in words[1..].chunks(step) {
            let of_slot = by_slot.entry(slot_of(&chunk[0]));
            of_slot
                .or_insert_with(|| vec![words[0].clone()])
                .extend_from_slice(chunk);
        }
        // The command is counted once: the first piece gets its purpose, and the others are uncounted steps.
        let mut purpose = write.purpose;
        let piece = |(slot, words)| Write {
            database,
            slot,
            purpose: std::mem::replace(&mut purpose, Purpose::Step),
            reach: Reach::Keys,
            words,
        };
        Some(by_slot.into_iter().map(piece).collect())
    }
}

/// The key of a write that this crate generated.
fn key_of(words: &[Bytes]) -> &Bytes {
    &words[if words[0] == "XGROUP" { 2 } else { 1 }]
}

fn blocks(words: &[Bytes]) -> bool {
    commands::timeout_ms(words)
        .or_else(|| commands::stream_read(words)?.block_ms)
        .is_some()
}
