//! Reads a file or standard input for `quorate import`. It may begin with an RDB file, as append-only files do; the
//! rest is commands.

use std::io::{self, Read};

use quorate_model_redis::commands::dump::{Input as _, Reader};
use serde::{Deserialize, Serialize};

use super::commands::Commands;
use super::expired::ExpiredKeys;
use super::parts::ReadOptions;
use super::rdb::{HEADER_BYTES, Rdb};
use crate::failure::Failure;
use crate::input::Input;
use crate::item::{FilePosition, Item, now_ms};
use crate::observer::Progress;
use crate::placeholders::Placeholders;

/// The magic bytes of files that are passed by mistake, each with advice for the user.
const MISTAKES: &[(&[u8], &str)] = &[
    (
        b"\x1f\x8b",
        "compressed by gzip; unpack it, or pipe it into `quorate import -`",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed by zstd; unpack it, or pipe it into `quorate import -`",
    ),
    (
        b"file ",
        "the manifest of an append-only file; name its directory",
    ),
    (
        quorate_proto::BACKUP_MAGIC,
        "a backup of Quorate; use `quorate restore`",
    ),
    (
        // The header of bbolt's first meta page, and its magic number.
        b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xed\xda\x0c\xed",
        "a snapshot of etcd, for which a pipe needs --etcd-key-space, such as --etcd-key-space default",
    ),
];

/// The number of bytes that are examined to detect the format.
const FIRST_BYTES: u64 = 512;
/// Auxiliary fields that mark an RDB file as the base of an append-only file.
const LOG_FIELDS: [&[u8]; 2] = [b"\xfa\x08aof-base\xc0\x01", b"\xfa\x0caof-preamble\xc0\x01"];
/// The ways in which an append-only file without an RDB preamble begins.
const LOG_BEGINNINGS: [&[u8]; 4] = [
    b"*2\r\n$6\r\nSELECT\r\n",
    b"*1\r\n$5\r\nMULTI\r\n*2\r\n$6\r\nSELECT\r\n",
    b"*3\r\n$8\r\nFUNCTION\r\n",
    b"#TS:",
];

/// A position in the input. Resuming re-reads everything before it, which also works for a pipe and verifies that the
/// input is unchanged.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(super) items: u64,
    /// The checksum of the bytes read up to this position.
    pub(super) checksum: Option<u64>,
    /// When the import began, which determines what counts as expired.
    pub(super) now_ms: Option<i64>,
}

pub(crate) struct File {
    pub(super) name: String,
    /// Whether it begins like an append-only file.
    pub(crate) may_be_log: bool,
    /// Its size, unless it is a pipe.
    pub(crate) bytes: Option<u64>,
    pub(super) options: ReadOptions,
    reader: Reader<Input<Box<dyn Read + Send>>>,
    rdb: Option<Rdb>,
    commands: Commands,
    expired: ExpiredKeys,
    placeholders: Placeholders,
    /// The number of items returned so far.
    items: u64,
    pub(super) position: Position,
}

impl File {
    /// `-` is standard input. `bytes_max` is the size of the longest command that the cluster takes.
    pub(crate) fn open(path: &str, bytes_max: usize) -> Result<Self, Failure> {
        if path == "-" {
            return Self::new("standard input", Box::new(io::stdin()), bytes_max);
        }
        let file = std::fs::File::open(path).map_err(|error| {
            // The path may be a mistyped URL with a password, so do not print it.
            let name = if path.contains('@') { "the file" } else { path };
            let hint = if path.contains(':') {
                "; a running Redis is redis://HOST:PORT"
            } else {
                ""
            };
            Failure::new(format!("cannot open {name}: {error}{hint}"))
        })?;
        Self::of(path, file, bytes_max)
    }

    pub(super) fn of(name: &str, file: std::fs::File, bytes_max: usize) -> Result<Self, Failure> {
        let about = file.metadata().ok().filter(std::fs::Metadata::is_file);
        Ok(Self {
            bytes: about.map(|about| about.len()),
            ..Self::new(name, Box::new(file), bytes_max)?
        })
    }

    pub(super) fn new(name: &str, mut from: Box<dyn Read + Send>, bytes_max: usize) -> Result<Self, Failure> {
        let wrong = |why: &str| Failure::new(format!("{name}: {why}"));
        let mut header = Vec::new();
        let read = from.by_ref().take(FIRST_BYTES).read_to_end(&mut header);
        read.map_err(|error| wrong(&format!("cannot be read: {error}")))?;
        if header.is_empty() {
            // An empty input usually means that the command that should have produced it failed.
            return Err(wrong("it is empty"));
        }
        let unmarked = quorate_text::without_mark(&header).map_err(wrong)?;
        let mark_bytes = header.len() - unmarked.len();
        if let Some((_, why)) = MISTAKES.iter().find(|(sign, _)| unmarked.starts_with(sign)) {
            return Err(wrong(why));
        }
        let rdb = Rdb::of_header(&header[..header.len().min(HEADER_BYTES as usize)])
            .transpose()
            .map_err(|why| wrong(&why))?;
        let may_be_log = match rdb {
            Some(_) => LOG_FIELDS
                .iter()
                .any(|field| header.windows(field.len()).any(|bytes| bytes == *field)),
            None => LOG_BEGINNINGS.iter().any(|sign| unmarked.starts_with(sign)),
        };
        let mut input = Input::new(Box::new(io::Cursor::new(header).chain(from)) as Box<dyn Read + Send>);
        input.checksum = Some(0);
        input.pass(mark_bytes as u64);
        let mut commands = Commands::default();
        if rdb.is_some() {
            input.pass(HEADER_BYTES);
            commands.is_binary = true;
        }
        Ok(Self {
            name: name.to_owned(),
            bytes: None,
            may_be_log,
            options: ReadOptions {
                bytes_max,
                now_ms: Some(now_ms()),
            },
            reader: Reader::new(input),
            rdb,
            commands,
            expired: ExpiredKeys::default(),
            placeholders: Placeholders::default(),
            items: 0,
            position: Position::default(),
        })
    }

    /// Whether keys come next, rather than commands.
    pub(crate) fn has_keys(&self) -> bool {
        self.rdb.is_some()
    }

    /// The last line, if it has no line break.
    pub(crate) fn open_line(&self) -> Option<FilePosition> {
        self.commands.open_line
    }

    pub(crate) fn next(&mut self) -> Result<Option<Item>, Failure> {
        self.position = self.here();
        self.items += 1;
        loop {
            if let Some(item) = self.placeholders.pop()? {
                return Ok(Some(item));
            }
            let mut item = self.read();
            if !self.options.is_replay() {
                item = item.and_then(|item| item.map(|item| self.expired.check(item)).transpose());
            }
            let Some(item) = item.map_err(|why| Failure::new(format!("{}: {why}", self.name)))? else {
                return Ok(None);
            };
            if let Some(item) = self.placeholders.push(item)? {
                return Ok(Some(item));
            }
        }
    }

    /// After an error: whether the file ends within a command or a transaction.
    pub(super) fn has_ended_in_commands(&self) -> bool {
        self.rdb.is_none() && self.reader.from.stopped.is_some() && self.reader.from.failure().is_none()
    }

    fn read(&mut self) -> Result<Option<Item>, String> {
        if let Some(rdb) = &mut self.rdb
            && let Some(item) = rdb.next(&mut self.reader, self.options)?
        {
            return Ok(Some(item));
        }
        if self.rdb.take().is_some() {
            self.commands.rdb_end = Some(self.reader.from.offset);
        }
        let item = self.commands.next(&mut self.reader.from, self.options)?;
        // Editors leave the last line break out. In a pipe it is more likely that the writer has died.
        match self.open_line().filter(|_| self.bytes.is_none()) {
            Some(place) => Err(format!("cut off: {place} has no line break")),
            None => Ok(item),
        }
    }

    pub(super) fn here(&self) -> Position {
        Position {
            items: self.items,
            checksum: self.reader.from.checksum,
            now_ms: self.options.now_ms,
        }
    }

    pub(super) fn resume(&mut self, position: Position) -> Result<(), Failure> {
        self.options.now_ms = position.now_ms;
        while self.items < position.items && self.next()?.is_some() {}
        if self.here() != position {
            return Err(Failure::new(format!(
                "{} does not begin with what was imported",
                self.name
            )));
        }
        Ok(())
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress {
            done: self.reader.from.offset,
            all: self.bytes,
        }
    }
}
