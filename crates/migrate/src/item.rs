//! `Item`, the common representation into which all sources of an import, export or restore are read: parts of keys,
//! commands, function libraries, search indexes, and things that cannot be migrated.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_model_redis::commands::dump::Value;
use serde::{Deserialize, Serialize};

use crate::indexes::Definition;
use crate::stream::Piece;

/// A part of a collection ends once its [`weight`] reaches this. It is half of the smallest `frame_bytes_max`.
pub(crate) const PART_BYTES: usize = 32 << 10;

/// The most arguments of a command, leaving a margin for those that the import adds.
pub(crate) const WORDS_MAX: usize = 1_000_000;

/// About the memory that these strings take, which is more than they take in a command.
pub(crate) fn weight(strings: usize, bytes: usize) -> usize {
    32 * strings + bytes
}

/// The next thing in a source.
#[derive(PartialEq, Debug)]
pub(crate) enum Item {
    Part(Part),
    Stream(Part<Vec<Piece>>),
    /// Discard the parts of this key so far: its last part will not come. The key may start again from its first part.
    Abandoned(Key),
    /// The code of a library of functions.
    Library(Bytes),
    /// A search index, and its database.
    Index(u64, Definition),
    Command(Command),
    /// A command that changes nothing.
    Ignored,
    /// This many commands of an append-only file were replayed to produce the keys that follow.
    Replayed(u64),
    LeftOut(LeftOut),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key {
    pub(crate) database: u64,
    pub(crate) name: Bytes,
}

impl Key {
    pub(crate) fn left_out(self, reason: Reason) -> Item {
        Item::LeftOut(LeftOut {
            reason,
            database: Some(self.database),
            subject: Subject::Key(self.name),
        })
    }
}

/// A whole value, or some elements of a large collection. The parts of a key follow each other.
#[derive(PartialEq, Debug)]
pub(crate) struct Part<V = Value> {
    pub(crate) key: Key,
    /// When the key expires, in milliseconds since the Unix epoch.
    pub(crate) deadline_ms: Option<i64>,
    pub(crate) value: V,
    pub(crate) is_first: bool,
    pub(crate) is_last: bool,
}

/// A write that Quorate knows, or any command of a file that is replayed.
#[derive(PartialEq, Debug)]
pub(crate) struct Command {
    pub(crate) database: u64,
    pub(crate) place: FilePosition,
    /// The command's name in upper case, and its arguments.
    pub(crate) words: Vec<Bytes>,
    /// The positions of the keys among the words.
    pub(crate) keys: Vec<usize>,
}

impl Command {
    pub(crate) fn left_out(&self, reason: Reason) -> Item {
        Item::LeftOut(LeftOut::command(
            reason,
            self.database,
            self.place,
            &self.words[0],
        ))
    }

    pub(crate) fn crosses_databases(&self) -> bool {
        match &self.words[0][..] {
            b"MOVE" | b"SWAPDB" => true,
            b"COPY" => self.option("DB").is_some(),
            _ => false,
        }
    }

    /// The position of an option of a command that has two arguments before its options.
    pub(crate) fn option(&self, name: &str) -> Option<usize> {
        (3..self.words.len()).find(|at| self.words[*at].eq_ignore_ascii_case(name.as_bytes()))
    }
}

/// Where a command begins in its file.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum FilePosition {
    Line(u64),
    Offset(u64),
}

impl fmt::Display for FilePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FilePosition::Line(line) => write!(f, "line {line}"),
            FilePosition::Offset(offset) => write!(f, "offset {offset}"),
        }
    }
}

/// Something that cannot be moved.
#[derive(PartialEq, Debug)]
pub(crate) struct LeftOut {
    pub(crate) reason: Reason,
    /// `None` if it belongs to the server as a whole.
    pub(crate) database: Option<u64>,
    pub(crate) subject: Subject,
}

impl LeftOut {
    /// Something that belongs to no database.
    pub(crate) fn other(reason: Reason, what: String) -> Self {
        Self {
            reason,
            database: None,
            subject: Subject::Other(what),
        }
    }

    /// A search index of database 0.
    pub(crate) fn index(name: &[u8], why: &str) -> Self {
        let name = name.escape_ascii().to_string();
        Self {
            database: Some(0),
            ..Self::other(Reason::Index, format!("search index \"{name:.200}\": {why}"))
        }
    }

    /// A command that is left out. Only its name is shown, because arguments may be passwords.
    pub(crate) fn command(reason: Reason, database: u64, place: FilePosition, name: &[u8]) -> Self {
        Self {
            reason,
            database: Some(database),
            subject: Subject::Other(format!("{place}: {}", name.escape_ascii())),
        }
    }
}

#[derive(PartialEq, Debug)]
pub(crate) enum Subject {
    Key(Bytes),
    Other(String),
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.subject {
            Subject::Key(name) => {
                let (shown, rest) = name.split_at(name.len().min(200));
                let more = if rest.is_empty() { "" } else { "…" };
                let database = self.database.unwrap_or_default();
                write!(f, "key \"{}{more}\" of database {database}", shown.escape_ascii())?;
            }
            Subject::Other(text) => f.write_str(text)?,
        }
        match self.reason {
            // The subject says so.
            Reason::Index => Ok(()),
            reason => write!(f, " ({})", reason.text()),
        }
    }
}

/// Why something is left out. `--json` shows these names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "`text` explains each")]
pub enum Reason {
    Module,
    Function,
    UnknownType,
    TooLarge,
    Database,
    UnknownCommand,
    Arguments,
    NoWrite,
    CrossSlot,
    OtherDatabase,
    AfterDeadline,
    Refused,
    Unreadable,
    CutOff,
    UncertainTrim,
    SlotImport,
    ForeignFilter,
    Changed,
    Index,
}

impl Reason {
    /// A description for the user.
    pub fn text(self) -> &'static str {
        match self {
            Reason::Module => "data of a module",
            Reason::Function => "library of functions",
            Reason::Index => "search index",
            Reason::UnknownType => "unknown type",
            Reason::TooLarge => "too large",
            Reason::Database => "in a database above 15",
            Reason::UnknownCommand => "unknown command",
            Reason::Arguments => "wrong number of arguments",
            Reason::NoWrite => "command that is not about keys",
            Reason::CrossSlot => "command on keys of several slots",
            Reason::OtherDatabase => "command on several databases",
            Reason::AfterDeadline => "change of a key whose deadline has passed since",
            Reason::Refused => "refused",
            Reason::Unreadable => "value that cannot be read",
            Reason::CutOff => "unfinished end of an append-only file",
            Reason::SlotImport => "keys that had not arrived yet from another master",
            Reason::ForeignFilter => {
                "items that a filter of valkey-bloom took for duplicates, and did not replicate"
            }
            Reason::Changed => "writes during the import; stop the writers first, or use --follow",
            Reason::UncertainTrim => {
                "acknowledged entries that Redis may keep; an RDB file gives an exact copy"
            }
        }
    }
}

pub(crate) fn has_passed(deadline_ms: Option<i64>) -> bool {
    deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms())
}

pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_millis() as i64)
}

pub(crate) fn parse<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
