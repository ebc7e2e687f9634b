//! For `import --follow`: reads what a Redis master sends to a replica: a snapshot in the RDB format, and then
//! commands as in an append-only file.

use std::io::Read;

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Input as _, Reader, Value};

use super::commands::{Commands, END_MARK_BYTES};
use super::parts::ReadOptions;
use super::payload;
use super::rdb::{HEADER_BYTES, Rdb};
use crate::cluster::Shape;
use crate::failure::Failure;
use crate::input::Input;
use crate::item::{Item, Key, weight};
use crate::placeholders::Placeholders;
use crate::stream::Piece;

pub(crate) struct Replication<R> {
    /// After the snapshot, its offset is the master's replication offset.
    reader: Reader<Input<R>>,
    /// The snapshot that is being read, and the replication offset at which it was taken.
    snapshot: Option<(Rdb, Framing, u64)>,
    options: ReadOptions,
    placeholders: Placeholders,
    commands: Commands,
}

pub(crate) enum Event {
    /// An item of the snapshot.
    Value(Item),
    SnapshotEnd(Boundary),
    /// A single command, or all those between a MULTI and its EXEC.
    Transaction(Vec<Item>, Boundary),
}

/// A place between transactions, at which the stream can be resumed.
pub(crate) struct Boundary {
    pub(crate) offset: u64,
    /// The selected database. A master that continues a stream does not repeat its SELECT.
    pub(crate) database: u64,
}

/// How the end of a snapshot is recognized.
#[derive(Clone)]
pub(crate) enum Framing {
    Length(u64),
    /// These bytes follow it. A master that writes straight to the socket does not know the length in advance.
    Mark(Vec<u8>),
}

impl Framing {
    /// Parses the line before a snapshot.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        match line.strip_prefix("$EOF:") {
            Some(mark) => (mark.len() == END_MARK_BYTES).then(|| Self::Mark(mark.into())),
            None => line.strip_prefix('$')?.parse().ok().map(Self::Length),
        }
    }
}

impl<R: Read> Replication<R> {
    /// A stream that continues at `offset`, with `database` selected.
    pub(crate) fn new(from: R, offset: u64, database: u64, shape: &Shape) -> Self {
        let (mut input, mut commands) = (Input::new(from), Commands::default());
        (input.offset, commands.database, commands.is_binary) = (offset, database, true);
        Self {
            reader: Reader::new(input),
            snapshot: None,
            options: options(shape),
            placeholders: Placeholders::default(),
            commands,
        }
    }

    /// Blocks until there is a byte to read, or the input ends.
    pub(crate) fn wait(&mut self) {
        self.reader.from.peek();
    }

    /// After an error: whether its cause is the end of the input.
    pub(crate) fn has_ended(&self) -> bool {
        self.reader.from.stopped.is_some() && self.reader.from.failure().is_none()
    }

    /// Reads the header of a snapshot that was taken at `offset`.
    pub(crate) fn begin_snapshot(&mut self, framing: Framing, offset: u64) -> Result<(), String> {
        let input = &mut self.reader.from;
        (input.offset, input.checksum) = (0, Some(0));
        let rdb = input
            .take_long(HEADER_BYTES)
            .and_then(|header| Rdb::of_header(&header));
        self.snapshot = Some((
            rdb.ok_or("the snapshot is not in the RDB format")??,
            framing,
            offset,
        ));
        Ok(())
    }

    pub(crate) fn next(&mut self) -> Result<Option<Event>, String> {
        while let Some((rdb, framing, offset)) = &mut self.snapshot {
            if let Some(item) = self.placeholders.pop().map_err(|failure| failure.message)? {
                return Ok(Some(Event::Value(item)));
            }
            if let Some(item) = rdb.next(&mut self.reader, self.options)? {
                match self.placeholders.push(item).map_err(|failure| failure.message)? {
                    Some(item) => return Ok(Some(Event::Value(item))),
                    None => continue,
                }
            }
            let input = &mut self.reader.from;
            let is_at_end = match framing {
                Framing::Length(bytes) => input.offset == *bytes,
                Framing::Mark(mark) => input
                    .take_long(mark.len() as u64)
                    .is_some_and(|found| found == *mark),
            };
            if !is_at_end {
                return Err(input.explain("the end of the snapshot"));
            }
            (input.offset, input.checksum, self.commands.database) = (*offset, None, rdb.stream_database);
            self.snapshot = None;
            return Ok(Some(Event::SnapshotEnd(self.boundary())));
        }
        let items = self
            .commands
            .next_transaction(&mut self.reader.from, ReadOptions::REPLAY)?;
        Ok(items.map(|items| Event::Transaction(items, self.boundary())))
    }

    fn boundary(&self) -> Boundary {
        Boundary {
            offset: self.reader.from.offset,
            database: self.commands.database,
        }
    }
}

impl Event {
    /// About the memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Value(item) => bytes_of(item),
            Self::SnapshotEnd(_) => 0,
            Self::Transaction(items, _) => items.iter().map(bytes_of).sum(),
        }
    }
}

fn bytes_of(item: &Item) -> usize {
    let one = |string: &Bytes| weight(1, string.len());
    let of_value = |value: &Value| match value {
        Value::String(string) | Value::Json(string) => one(string),
        Value::Bloom(chunks) => chunks.iter().map(|(_, bytes)| one(bytes)).sum(),
        Value::List(all) | Value::Set(all) => all.iter().map(one).sum(),
        Value::SortedSet(all) => all.iter().map(|(member, _)| weight(2, member.len())).sum(),
        Value::Hash(all) => all.iter().map(|(name, value)| one(name) + one(value)).sum(),
        Value::TimedHash(all) => all.iter().map(|field| one(&field.name) + one(&field.value)).sum(),
    };
    let held = match item {
        Item::Part(part) => one(&part.key.name) + of_value(&part.value),
        Item::Stream(part) => one(&part.key.name) + part.value.iter().map(Piece::bytes).sum::<usize>(),
        Item::Command(command) => command.words.iter().map(one).sum(),
        Item::Library(code) => one(code),
        Item::Index(_, index) => index.arguments.iter().chain(&index.aliases).map(one).sum(),
        Item::Abandoned(_) | Item::Ignored | Item::Replayed(_) | Item::LeftOut(_) => 0,
    };
    size_of::<Item>() + held
}

/// The parts of the value that a replicated RESTORE carries.
pub(crate) fn restored(
    key: Key,
    deadline_ms: Option<i64>,
    payload: &[u8],
    shape: &Shape,
) -> Result<Vec<Item>, Failure> {
    let mut items = Vec::new();
    payload::read(key, deadline_ms, payload, options(shape), |item| {
        items.push(item);
        Ok(())
    })?;
    Ok(items)
}

fn options(shape: &Shape) -> ReadOptions {
    ReadOptions {
        bytes_max: shape.bytes_max,
        // A replica drops no expired field. Its master sends the deletion.
        now_ms: Some(i64::MIN),
    }
}
