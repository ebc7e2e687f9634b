//! The sources of an import.
//!
//! | module | reads |
//! | --- | --- |
//! | `file` | a file or standard input, which holds an RDB file, commands, or an RDB file followed by commands |
//! | `rdb`, `opcode`, `foreign` | an RDB file; skips the types that Quorate lacks |
//! | `commands`, `expired` | commands as lines or RESP; detects those that modify an expired key |
//! | `log`, `manifest`, `scratch`, `scripts` | an append-only file; its directory; its keys while it is replayed; its scripts |
//! | `live`, `live_indexes`, `masters` | a running Redis; its search indexes; which servers have its keys |
//! | `replication` | what a master sends to a replica |
//! | `records` | the records of a backup |
//! | `parts`, `stream`, `templates`, `payload` | a value in Redis's form, part by part; the same in a RESTORE |

mod commands;
mod expired;
mod file;
mod foreign;
mod live;
mod live_indexes;
mod log;
mod manifest;
pub(crate) mod masters;
pub(crate) mod opcode;
mod parts;
mod payload;
mod rdb;
mod records;
pub(crate) mod replication;
mod scratch;
mod scripts;
mod stream;
mod templates;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub(crate) use file::File;
pub(crate) use live::Live;
pub(crate) use log::Log;
pub(crate) use records::Records;
pub(crate) use scripts::STACK_BYTES;

use crate::failure::Failure;
use crate::item::Item;
use crate::observer::Progress;

pub(crate) enum Source {
    File(Box<File>),
    Live(Box<Live>),
    Log(Box<Log>),
}

/// A position in a source, from which another process can resume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Position {
    File(file::Position),
    Live(live::Position),
    Log(file::Position),
}

impl Source {
    /// Keeps a running Redis from reporting the writes that it takes while it is read.
    pub(crate) fn tolerate_writes(&mut self) {
        if let Source::Live(live) = self {
            live.position.writes.clear();
        }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Item>, Failure> {
        match self {
            Source::File(file) => file.next(),
            Source::Live(live) => Ok(live.next()?),
            Source::Log(log) => log.next(),
        }
    }

    /// The position just before the item that [`Source::next`] returned last.
    pub(crate) fn position(&self) -> Position {
        match self {
            Source::File(file) => Position::File(file.position),
            Source::Live(live) => Position::Live(live.position.clone()),
            Source::Log(log) => Position::Log(log.position),
        }
    }

    /// Goes to a position of an earlier process. Fails if the source is not the same.
    pub(crate) fn resume(&mut self, position: &Position) -> Result<(), Failure> {
        match (self, position) {
            (Source::File(file), Position::File(position)) => file.resume(*position),
            (Source::Live(live), Position::Live(position)) => live.resume(position),
            (Source::Log(log), Position::Log(position)) => log.resume(*position),
            _ => Err(Failure::new("it is of another source")),
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        match self {
            Source::File(file) => file.progress(),
            Source::Live(live) => live.progress(),
            Source::Log(log) => log.progress(),
        }
    }
}
