//! A file or standard input. It may begin with an RDB file, as append-only files do; the rest is commands.

use std::io::{self, Read};

use quorate_store::kv::commands::dump::{Input as _, Reader};
use serde::{Deserialize, Serialize};

use super::commands::Commands;
use super::lapsed::Lapsed;
use super::rdb::{HEADER_BYTES, Rdb};
use crate::cli::Failure;
use crate::migrate::input::Input;
use crate::migrate::item::{Item, Place};
use crate::migrate::pace::Progress;

/// First bytes of what is no input, and what to do about it.
const MISTAKES: &[(&[u8], &str)] = &[
    (
        b"\x1f\x8b",
        "compressed by gzip; unpack it, or pipe it into `quorate import -`",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed by zstd; unpack it, or pipe it into `quorate import -`",
    ),
    (b"\xff\xfe", "in UTF-16; save it as UTF-8"),
    (b"\xfe\xff", "in UTF-16; save it as UTF-8"),
    (
        b"file ",
        "the manifest of an append-only file; pipe the files that it names into `quorate import -`",
    ),
];

/// A position is reached by reading everything before it again. That works with a pipe too, and shows whether the input
/// is still the same.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(in crate::migrate) struct Position {
    items: u64,
    /// Of the bytes that were read for them.
    checksum: Option<u64>,
}

pub(in crate::migrate) struct File {
    name: String,
    /// Its size, unless it is a pipe.
    pub(in crate::migrate) bytes: Option<u64>,
    bytes_max: usize,
    reader: Reader<Input<Box<dyn Read + Send>>>,
    rdb: Option<Rdb>,
    commands: Commands,
    lapsed: Lapsed,
    /// How many were returned.
    items: u64,
    pub(super) position: Position,
}

impl File {
    /// `-` is standard input. `bytes_max` is the size of the longest command that the cluster takes.
    pub(in crate::migrate) fn open(path: &str, bytes_max: usize) -> Result<Self, Failure> {
        if path == "-" {
            return Self::new("standard input", Box::new(io::stdin()), bytes_max);
        }
        let file = std::fs::File::open(path).map_err(|error| {
            // It may be an address with a password.
            let name = if path.contains('@') { "the file" } else { path };
            let hint = if path.contains(':') {
                "; a running Redis is redis://HOST:PORT"
            } else {
                ""
            };
            Failure::new(format!("cannot open {name}: {error}{hint}"))
        })?;
        let about = file.metadata().ok().filter(std::fs::Metadata::is_file);
        Ok(Self {
            bytes: about.map(|about| about.len()),
            ..Self::new(path, Box::new(file), bytes_max)?
        })
    }

    pub(super) fn new(name: &str, mut from: Box<dyn Read + Send>, bytes_max: usize) -> Result<Self, Failure> {
        let wrong = |why: &str| Failure::new(format!("{name}: {why}"));
        let mut header = Vec::new();
        let read = from.by_ref().take(HEADER_BYTES).read_to_end(&mut header);
        read.map_err(|error| wrong(&format!("cannot be read: {error}")))?;
        if header.is_empty() {
            // What should have filled it has failed, more likely than not.
            return Err(wrong("it is empty"));
        }
        if let Some((_, why)) = MISTAKES.iter().find(|(sign, _)| header.starts_with(sign)) {
            return Err(wrong(why));
        }
        let rdb = Rdb::of_header(&header).transpose().map_err(|why| wrong(&why))?;
        let mut input = Input::new(Box::new(io::Cursor::new(header).chain(from)) as Box<dyn Read + Send>);
        input.checksum = Some(0);
        let mut commands = Commands::default();
        if rdb.is_some() {
            input.pass(HEADER_BYTES);
            commands.is_binary = true;
        }
        Ok(Self {
            name: name.to_owned(),
            bytes: None,
            bytes_max,
            reader: Reader::new(input),
            rdb,
            commands,
            lapsed: Lapsed::default(),
            items: 0,
            position: Position::default(),
        })
    }

    /// Whether keys come next, rather than commands.
    pub(in crate::migrate) fn has_keys(&self) -> bool {
        self.rdb.is_some()
    }

    /// The last line, if it has no line break.
    pub(in crate::migrate) fn open_line(&self) -> Option<Place> {
        self.commands.open_line
    }

    pub(in crate::migrate) fn next(&mut self) -> Result<Option<Item>, Failure> {
        self.position = self.here();
        self.items += 1;
        let item = self
            .read()
            .and_then(|item| item.map(|item| self.lapsed.judge(item)).transpose());
        item.map_err(|why| Failure::new(format!("{}: {why}", self.name)))
    }

    fn read(&mut self) -> Result<Option<Item>, String> {
        if let Some(rdb) = &mut self.rdb
            && let Some(item) = rdb.next(&mut self.reader, self.bytes_max)?
        {
            return Ok(Some(item));
        }
        self.rdb = None;
        let item = self.commands.next(&mut self.reader.from, self.bytes_max)?;
        // Editors leave the last line break out. In a pipe it is more likely that the writer has died.
        match self.open_line().filter(|_| self.bytes.is_none()) {
            Some(place) => Err(format!("cut off: {place} has no line break")),
            None => Ok(item),
        }
    }

    fn here(&self) -> Position {
        Position {
            items: self.items,
            checksum: self.reader.from.checksum,
        }
    }

    pub(super) fn resume(&mut self, position: Position) -> Result<(), Failure> {
        while self.items < position.items && self.next()?.is_some() {}
        if self.here() != position {
            return Err(Failure::new(format!(
                "{} does not begin with what was imported",
                self.name
            )));
        }
        Ok(())
    }

    pub(in crate::migrate) fn progress(&self) -> Progress {
        Progress {
            done: self.reader.from.offset,
            all: self.bytes,
        }
    }
}
