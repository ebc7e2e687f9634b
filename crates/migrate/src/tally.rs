//! The counts that an import, export or restore reports.

use std::collections::BTreeMap;

use quorate_model_redis::Kind;
use serde::{Deserialize, Serialize};

use crate::item::Reason;

/// The types of keys. `--json` shows these names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names are those of the types")]
pub enum Type {
    String,
    List,
    Set,
    Zset,
    Hash,
    Stream,
    Json,
    Bloom,
}

impl From<Kind> for Type {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::String => Type::String,
            Kind::List => Type::List,
            Kind::Set => Type::Set,
            Kind::SortedSet => Type::Zset,
            Kind::Hash => Type::Hash,
            Kind::Stream => Type::Stream,
            Kind::Json => Type::Json,
            Kind::Bloom => Type::Bloom,
        }
    }
}

/// What became of a key or a command.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Outcome {
    Key(Type),
    Commands(u64),
    Library,
    LibraryKept,
    Index,
    IndexKept,
    /// The key was there already, and stays as it was.
    Kept,
    Expired,
    Ignored,
    LeftOut(Reason),
}

/// The counts of a run. `--json` shows these names.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Tally {
    /// Keys that were written.
    pub keys: u64,
    /// Keys that were written, by type.
    pub types: BTreeMap<Type, u64>,
    /// Libraries of functions that were loaded.
    pub libraries: u64,
    /// Function libraries that existed already and were kept.
    pub libraries_kept: u64,
    /// Search indexes that were created.
    #[serde(default)]
    pub indexes: u64,
    /// Search indexes that existed already and were kept.
    #[serde(default)]
    pub indexes_kept: u64,
    /// Users that were created or replaced.
    pub users: u64,
    /// Commands that were run or replayed.
    pub commands: u64,
    /// Keys that were there already, and stay as they were.
    pub kept: u64,
    /// Keys whose deadline has passed.
    pub expired: u64,
    /// Commands that change nothing.
    pub ignored: u64,
    /// What could not be moved.
    pub left_out: BTreeMap<Reason, u64>,
}

impl Tally {
    pub(crate) fn count(&mut self, outcome: Outcome) {
        self.keys += u64::from(matches!(outcome, Outcome::Key(_)));
        let count = if let Outcome::Commands(count) = outcome {
            count
        } else {
            1
        };
        *match outcome {
            Outcome::Key(of) => self.types.entry(of).or_default(),
            Outcome::Commands(_) => &mut self.commands,
            Outcome::Library => &mut self.libraries,
            Outcome::LibraryKept => &mut self.libraries_kept,
            Outcome::Index => &mut self.indexes,
            Outcome::IndexKept => &mut self.indexes_kept,
            Outcome::Kept => &mut self.kept,
            Outcome::Expired => &mut self.expired,
            Outcome::Ignored => &mut self.ignored,
            Outcome::LeftOut(reason) => self.left_out.entry(reason).or_default(),
        } += count;
    }

    /// How much was moved, in words.
    pub fn moved(&self) -> String {
        let of = |count: u64, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
        match (self.keys, self.commands) {
            (keys, 0) => of(keys, "key"),
            (0, commands) => of(commands, "command"),
            (keys, commands) => format!("{} and {}", of(keys, "key"), of(commands, "command")),
        }
    }
}
