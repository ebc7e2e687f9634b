//! For `quorate import`: reads a running Redis, or the masters of a Redis Cluster, by SCAN and DUMP. It sends no command
//! that writes.
//!
//! DUMP gives a key as it is at one moment, however large. Its reply is read part by part as it comes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use quorate_model_redis::commands::dump::Input as _;
use serde::{Deserialize, Serialize};

use super::masters::{Master, masters};
use super::parts::{Parts, ReadOptions};
use super::{foreign, live_indexes};
use crate::failure::Failure;
use crate::item::{Item, Key, LeftOut, Reason, now_ms};
use crate::libraries::Libraries;
use crate::link::{Head, LinkError, databases, field};
use crate::observer::{Observer, Progress};
use crate::placeholders::Placeholders;
use crate::redis::{Server, WriteCount};

/// Redis buffers all replies to a pipeline, so one pipeline requests at most this many bytes, or a single key.
const ASKED_BYTES_MAX: u64 = 8 << 20;
/// The size assumed for a key if MEMORY USAGE gives none.
const UNKNOWN_BYTES: u64 = 64 << 10;
/// Version and checksum, which end a dump.
const TRAILER_BYTES: u64 = 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    masters: Vec<Master>,
    /// The databases that are left, each with the number of its master. The first one is being read.
    databases: VecDeque<(usize, u64)>,
    /// The SCAN cursor of the next page. `None` if `keys` is the last page.
    cursor: Option<String>,
    /// What is left of the page, from the key of the last item on.
    keys: VecDeque<Vec<u8>>,
    /// The libraries of functions that are left, once all keys are read.
    functions: VecDeque<String>,
    /// The search indexes that are left, once the libraries are read. Release 0.1.5 does not store them.
    #[serde(default)]
    indexes: VecDeque<String>,
    keys_read: u64,
    /// Each master's count of writes when the import began.
    pub(super) writes: Vec<WriteCount>,
}

pub(crate) struct Live {
    endpoint: Endpoint,
    observer: Arc<dyn Observer>,
    bytes_max: usize,
    pub(super) position: Position,
    keys_expected: u64,
    server: Server,
    libraries: Libraries,
    /// By the labels in `position`.
    indexes: BTreeMap<String, Item>,
    placeholders: Placeholders,
    /// Whether the server has PEXPIRETIME. Before version 7, Redis has only PTTL.
    tells_deadlines: bool,
    /// The sizes of the keys that were not asked for yet.
    sizes: VecDeque<u64>,
    /// For how many keys replies are outstanding, and when they were asked for.
    asked: (usize, i64),
    /// The value that is being read, and the offset at which its dump ends.
    value: Option<(Parts, u64)>,
    /// Whether the first key, library or index is finished, and is to be removed from `position` at the next call.
    is_first_done: bool,
    /// An earlier process may have sent parts of the first key.
    is_resumed: bool,
    /// Whether all databases are read. Otherwise a master's count of writes says nothing about the copy.
    is_whole: bool,
    /// Whether the masters were checked after the last key.
    is_finished: bool,
}

impl Live {
    pub(crate) fn open(
        endpoint: Endpoint,
        only: Option<u64>,
        bytes_max: usize,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, Failure> {
        let (mut left, mut keys_expected) = (VecDeque::new(), 0);
        let (mut functions, mut libraries) = (BTreeSet::new(), Libraries::default());
        // Redis indexes only database 0, and each master of a cluster has all indexes. They are read before the writes are
        // counted, since that may make the server save.
        let indexes = match only {
            None | Some(0) => BTreeMap::from_iter(live_indexes::read(&endpoint, &*observer)?),
            Some(_) => BTreeMap::new(),
        };
        let mut writes = Vec::new();
        let masters = masters(&endpoint, |master, server| {
            writes.push(WriteCount::of(server));
            left.extend(
                server
                    .databases(only)?
                    .into_iter()
                    .map(|database| (master, database)),
            );
            for (database, keys) in databases(&server.info) {
                if only.is_none_or(|only| only == database) {
                    keys_expected += keys;
                }
            }
            if let Ok(found) = Libraries::ask(&mut server.link)? {
                for (name, code) in found.0 {
                    if *libraries.0.entry(name.clone()).or_insert_with(|| code.clone()) != code {
                        functions.insert(format!("another version of {name} at {}", server.link.addr));
                    }
                    functions.insert(name);
                }
            } else {
                // A user who may not read them still learns how many there are.
                let count: u16 = field(&server.info, "number_of_libraries").parse().unwrap_or(0);
                functions.extend((1..=count).map(|number| format!("number {number} of FUNCTION LIST")));
            }
            Ok(())
        })?;
        let mut server = Server::open(&endpoint)?;
        // In a cluster the answer may be MOVED.
        let probe = server.link.ask(&[b"PEXPIRETIME", b""])?;
        let is_unknown = |why: &str| why.starts_with("ERR") || why.starts_with("NOPERM");
        Ok(Self {
            endpoint,
            observer,
            bytes_max,
            position: Position {
                masters,
                databases: left,
                cursor: Some("0".to_owned()),
                keys: VecDeque::new(),
                functions: functions.into_iter().collect(),
                indexes: indexes.keys().cloned().collect(),
                keys_read: 0,
                writes,
            },
            keys_expected,
            server,
            libraries,
            indexes,
            placeholders: Placeholders::default(),
            tells_deadlines: !matches!(probe, Reply::Error(why) if is_unknown(&why)),
            sizes: VecDeque::new(),
            asked: (0, 0),
            value: None,
            is_first_done: false,
            is_resumed: false,
            is_whole: only.is_none(),
            is_finished: false,
        })
    }

    pub(super) fn resume(&mut self, position: &Position) -> Result<(), Failure> {
        if position.masters != self.position.masters {
            return Err(Failure::new(
                "it is of another Redis, or Redis was restarted or has moved slots since",
            ));
        }
        self.position = position.clone();
        self.is_resumed = true;
        Ok(())
    }

    pub(super) fn progress(&self) -> Progress {
        Progress {
            done: self.position.keys_read,
            all: Some(self.keys_expected),
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Item>, LinkError> {
        loop {
            if let Some(item) = self.placeholders.pop()? {
                return Ok(Some(item));
            }
            if std::mem::take(&mut self.is_first_done) {
                if self.position.keys.pop_front().is_some() {
                    self.position.keys_read += 1;
                } else if self.position.functions.pop_front().is_none() {
                    self.position.indexes.pop_front();
                }
            }
            let Some(&(master, database)) = self.position.databases.front() else {
                return self.finish();
            };
            self.select(master, database)?;
            let is_resumed = std::mem::take(&mut self.is_resumed);
            let Some(name) = self.position.keys.front() else {
                self.next_page()?;
                continue;
            };
            let name = name.clone().into();
            let key = Key { database, name };
            if is_resumed {
                return Ok(Some(Item::Abandoned(key)));
            }
            if let Some(item) = self.read(key)?
                && let Some(item) = self.placeholders.push(item)?
            {
                return Ok(Some(item));
            }
        }
    }

    fn select(&mut self, master: usize, database: u64) -> Result<(), LinkError> {
        let addr = &self.position.masters[master].addr;
        if self.server.link.addr != *addr {
            self.server = Server::open_member(&self.endpoint, addr)?;
        }
        self.server.select(database)
    }

    fn next_page(&mut self) -> Result<(), LinkError> {
        let position = &mut self.position;
        if let Some(cursor) = &position.cursor {
            let (next, keys) = self.server.link.scan(cursor)?;
            (position.cursor, position.keys) = (next, keys.into());
        } else {
            position.databases.pop_front();
            position.cursor = Some("0".to_owned());
        }
        Ok(())
    }

    /// Asks for the next keys of the page.
    fn ask(&mut self) -> Result<(), LinkError> {
        let keys = &self.position.keys;
        if self.sizes.is_empty() {
            keys.iter()
                .for_each(|key| self.server.link.push(&[b"MEMORY", b"USAGE", key]));
            for _ in keys {
                self.sizes.push_back(match self.server.link.reply()? {
                    Reply::Int(bytes) => bytes.unsigned_abs(),
                    _ => UNKNOWN_BYTES,
                });
            }
        }
        let deadline: &[u8] = if self.tells_deadlines {
            b"PEXPIRETIME"
        } else {
            b"PTTL"
        };
        let (mut count, mut bytes) = (0, 0_u64);
        for (key, size) in keys.iter().zip(&self.sizes) {
            bytes = bytes.saturating_add(*size);
            if count > 0 && bytes > ASKED_BYTES_MAX {
                break;
            }
            self.server.link.push(&[deadline, key]);
            self.server.link.push(&[b"DUMP", key]);
            count += 1;
        }
        self.sizes.drain(..count);
        self.asked = (count, now_ms());
        Ok(())
    }

    /// Reads the next part of the current key, or begins to read the key.
    fn read(&mut self, key: Key) -> Result<Option<Item>, LinkError> {
        if let Some((mut parts, end)) = self.value.take() {
            let options = ReadOptions {
                bytes_max: self.bytes_max,
                now_ms: Some(self.asked.1),
            };
            let item = parts.next(&mut self.server.link.reader, options);
            let is_inside = self.server.link.reader.from.offset.saturating_add(TRAILER_BYTES) <= end;
            let Some(item) = item.filter(|_| is_inside) else {
                return self.give_up(key, end);
            };
            if parts.is_done() {
                self.pass_to(end)?;
            } else {
                self.value = Some((parts, end));
            }
            return Ok(Some(item));
        }
        if self.asked.0 == 0 {
            self.ask()?;
        }
        self.asked.0 -= 1;
        let deadline_ms = match self.server.link.reply()? {
            Reply::Int(-1) => None,
            // The key did not exist, so treat it as expired.
            Reply::Int(..0) => Some(0),
            Reply::Int(at_ms) if self.tells_deadlines => Some(at_ms),
            Reply::Int(left_ms) => Some(self.asked.1.saturating_add(left_ms)),
            other => return Err(self.server.link.unexpected("a question about a deadline", &other)),
        };
        let end = match self.server.link.head()? {
            Head::Bulk(length) => self.server.link.reader.from.offset.saturating_add(length),
            Head::Whole(Reply::Nil) => {
                self.is_first_done = true;
                return Ok(None);
            }
            Head::Whole(other) => return Err(self.server.link.unexpected("DUMP", &other)),
            Head::Array(_) => return Err(self.server.link.unreadable()),
        };
        let encoding = self
            .server
            .link
            .reader
            .from
            .byte()
            .ok_or_else(|| self.server.link.unreadable())?;
        if !Parts::knows(encoding) {
            self.pass_to(end)?;
            return Ok(Some(key.left_out(foreign::reason(encoding))));
        }
        let Some(parts) = Parts::begin(&mut self.server.link.reader, encoding, key.clone(), deadline_ms)
        else {
            return self.give_up(key, end);
        };
        self.value = Some((parts, end));
        Ok(None)
    }

    /// Reports a key whose dump cannot be parsed, and skips the rest of the dump if that is still possible.
    fn give_up(&mut self, key: Key, end: u64) -> Result<Option<Item>, LinkError> {
        if self.server.link.reader.from.offset > end {
            let (addr, name) = (&self.server.link.addr, key.name.escape_ascii());
            return Err(LinkError::permanent(format!(
                "{addr} has sent a dump of \"{name}\" that cannot be read"
            )));
        }
        self.pass_to(end)?;
        Ok(Some(key.left_out(Reason::Unreadable)))
    }

    /// Skips to the end of the current key's dump, and marks the key as finished.
    fn pass_to(&mut self, end: u64) -> Result<(), LinkError> {
        self.is_first_done = true;
        let input = &mut self.server.link.reader.from;
        let passed = input.pass(end.saturating_sub(input.offset));
        passed
            .and_then(|()| input.line_break())
            .ok_or_else(|| self.server.link.unreadable())
    }

    fn finish(&mut self) -> Result<Option<Item>, LinkError> {
        if let Some(name) = self.position.functions.front() {
            self.is_first_done = true;
            return Ok(Some(match self.libraries.0.remove(name) {
                Some(code) => Item::Library(code),
                None => Item::LeftOut(LeftOut::other(Reason::Function, name.clone())),
            }));
        }
        if let Some(which) = self.position.indexes.front() {
            self.is_first_done = true;
            let gone = || {
                LeftOut::other(
                    Reason::Index,
                    format!("search index {which}, which has changed since the start"),
                )
            };
            return Ok(Some(
                self.indexes
                    .remove(which)
                    .unwrap_or_else(|| Item::LeftOut(gone())),
            ));
        }
        if std::mem::replace(&mut self.is_finished, true) {
            return Ok(None);
        }
        let mut changed = Vec::new();
        let found = masters(&self.endpoint, |master, server| {
            let now = WriteCount::of(server);
            match self.position.writes.get(master) {
                Some(before) if *before == now => {}
                Some(_) if self.is_whole && now.since_save != "0" => changed.push(server.link.addr.clone()),
                // A save has reset the count, or the writes may have been to another database.
                Some(_) => self.observer.note(&format!(
                    "warning: {} may have changed during the import, so the copy may differ from it; `quorate compare` tells",
                    server.link.addr
                )),
                None => {}
            }
            Ok(())
        })?;
        if found != self.position.masters {
            let why = "Redis was restarted or has moved slots meanwhile, so keys may have been missed";
            return Err(LinkError::permanent(why.to_owned()));
        }
        let left_out = LeftOut::other(Reason::Changed, format!("changes at {}", changed.join(", ")));
        Ok((!changed.is_empty()).then_some(Item::LeftOut(left_out)))
    }
}
