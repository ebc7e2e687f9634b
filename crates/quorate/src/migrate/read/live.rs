//! Reads a running Redis, or the masters of a Redis Cluster, by SCAN and DUMP. It sends no command that writes.
//!
//! DUMP gives a key as it is at one moment, however large. Its reply is read part by part as it comes.

use std::collections::VecDeque;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use quorate_client::slots::{SLOTS, SlotMap};
use quorate_store::kv::commands::dump::{self, Input as _};
use serde::{Deserialize, Serialize};

use super::foreign;
use super::parts::Parts;
use crate::cli::Failure;
use crate::migrate::item::{Item, Key, LeftOut, Reason, Subject, now_ms};
use crate::migrate::link::{Head, Link, Trouble, databases, field};
use crate::migrate::pace::Progress;
use crate::migrate::redis::Server;

/// Redis holds all replies to a pipeline in memory. So one asks for no more than this, or for one key.
const ASKED_BYTES_MAX: u64 = 8 << 20;
/// What a key counts for if Redis does not say.
const UNKNOWN_BYTES: u64 = 64 << 10;
/// Version and checksum, which end a dump.
const TRAILER_BYTES: u64 = 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::migrate) struct Position {
    masters: Vec<Master>,
    /// The databases that are left, each with the number of its master. The first one is being read.
    databases: VecDeque<(usize, u64)>,
    /// Of the next page. `None` if `keys` is the last one.
    cursor: Option<String>,
    /// What is left of the page, from the key of the last item on.
    keys: VecDeque<Vec<u8>>,
    /// The libraries of functions that are left to be named, once all keys are read.
    functions: VecDeque<String>,
    keys_read: u64,
}

/// What must stay the same for a scan to find every key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Master {
    addr: String,
    /// A cursor means nothing to another process.
    run_id: String,
    /// A checksum of its slots.
    slots: u64,
}

pub(in crate::migrate) struct Live {
    endpoint: Endpoint,
    bytes_max: usize,
    pub(super) position: Position,
    keys_expected: u64,
    link: Link,
    /// The database that `link` has selected, with its master.
    selected: Option<(usize, u64)>,
    /// Before version 7, Redis only tells how much time is left.
    tells_deadlines: bool,
    /// The sizes of the keys that were not asked for yet.
    sizes: VecDeque<u64>,
    /// For how many keys replies are outstanding, and when they were asked for.
    asked: (usize, i64),
    /// The value that is being read, and the offset at which its dump ends.
    value: Option<(Parts, u64)>,
    /// The first key or library is done with, and goes at the next call.
    is_first_done: bool,
    /// An earlier process may have sent parts of the first key.
    is_resumed: bool,
}

impl Live {
    pub(in crate::migrate) fn open(
        endpoint: Endpoint,
        only: Option<u64>,
        bytes_max: usize,
    ) -> Result<Self, Failure> {
        let (mut left, mut keys_expected) = (VecDeque::new(), 0);
        let masters = masters(&endpoint, |master, server| {
            for (database, keys) in databases(&server.info) {
                if only.is_none_or(|only| only == database) {
                    left.push_back((master, database));
                    keys_expected += keys;
                }
            }
        })?;
        let mut link = Server::open(&endpoint)?.link;
        // In a cluster the answer may be MOVED.
        let probe = link.ask(&[b"PEXPIRETIME", b""])?;
        let is_unknown = |why: &str| why.starts_with("ERR") || why.starts_with("NOPERM");
        Ok(Self {
            endpoint,
            bytes_max,
            position: Position {
                masters,
                databases: left,
                cursor: Some("0".to_owned()),
                keys: VecDeque::new(),
                functions: libraries(&mut link)?,
                keys_read: 0,
            },
            keys_expected,
            link,
            selected: None,
            tells_deadlines: !matches!(probe, Reply::Error(why) if is_unknown(&why)),
            sizes: VecDeque::new(),
            asked: (0, 0),
            value: None,
            is_first_done: false,
            is_resumed: false,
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

    pub(super) fn next(&mut self) -> Result<Option<Item>, Trouble> {
        loop {
            if std::mem::take(&mut self.is_first_done) {
                match self.position.keys.pop_front() {
                    Some(_) => self.position.keys_read += 1,
                    None => drop(self.position.functions.pop_front()),
                }
            }
            let Some(&(master, database)) = self.position.databases.front() else {
                return self.finish();
            };
            self.select(master, database)?;
            let is_resumed = std::mem::take(&mut self.is_resumed);
            let Some(name) = self.position.keys.front() else {
                self.turn_page()?;
                continue;
            };
            let name = name.clone().into();
            let key = Key { database, name };
            if is_resumed {
                return Ok(Some(Item::Abandoned(key)));
            }
            if let Some(item) = self.read(key)? {
                return Ok(Some(item));
            }
        }
    }

    fn select(&mut self, master: usize, database: u64) -> Result<(), Trouble> {
        if self.selected != Some((master, database)) {
            let addr = &self.position.masters[master].addr;
            if self.link.addr != *addr {
                self.link = Server::open(&self.endpoint.at(addr))?.link;
            }
            self.link.expect(&format!("SELECT {database}"))?;
            self.selected = Some((master, database));
        }
        Ok(())
    }

    fn turn_page(&mut self) -> Result<(), Trouble> {
        let position = &mut self.position;
        if let Some(cursor) = &position.cursor {
            let (next, keys) = self.link.scan(cursor)?;
            (position.cursor, position.keys) = (next, keys.into());
        } else {
            position.databases.pop_front();
            position.cursor = Some("0".to_owned());
        }
        Ok(())
    }

    /// Asks for the next keys of the page.
    fn ask(&mut self) -> Result<(), Trouble> {
        let keys = &self.position.keys;
        if self.sizes.is_empty() {
            keys.iter()
                .for_each(|key| self.link.push(&[b"MEMORY", b"USAGE", key]));
            for _ in keys {
                self.sizes.push_back(match self.link.reply()? {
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
            self.link.push(&[deadline, key]);
            self.link.push(&[b"DUMP", key]);
            count += 1;
        }
        self.sizes.drain(..count);
        self.asked = (count, now_ms());
        Ok(())
    }

    /// Takes a step with the first key.
    fn read(&mut self, key: Key) -> Result<Option<Item>, Trouble> {
        if let Some((mut parts, end)) = self.value.take() {
            let item = parts.next(&mut self.link.reader, self.bytes_max);
            let is_inside = self.link.reader.from.offset.saturating_add(TRAILER_BYTES) <= end;
            let item = item.filter(|_| is_inside).ok_or_else(|| self.link.unreadable())?;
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
        let deadline_ms = match self.link.reply()? {
            Reply::Int(-1) => None,
            // It was gone, and has no time left.
            Reply::Int(..0) => Some(0),
            Reply::Int(at_ms) if self.tells_deadlines => Some(at_ms),
            Reply::Int(left_ms) => Some(self.asked.1.saturating_add(left_ms)),
            other => return Err(self.link.unexpected("a question about a deadline", &other)),
        };
        let end = match self.link.head()? {
            Head::Bulk(length) => self.link.reader.from.offset.saturating_add(length),
            Head::Whole(Reply::Nil) => {
                self.is_first_done = true;
                return Ok(None);
            }
            Head::Whole(other) => return Err(self.link.unexpected("DUMP", &other)),
            Head::Array(_) => return Err(self.link.unreadable()),
        };
        let encoding = self
            .link
            .reader
            .from
            .byte()
            .ok_or_else(|| self.link.unreadable())?;
        if !Parts::knows(encoding) {
            self.pass_to(end)?;
            return Ok(Some(key.left_out(foreign::reason(encoding))));
        }
        let parts = Parts::begin(&mut self.link.reader, encoding, key, deadline_ms);
        self.value = Some((parts.ok_or_else(|| self.link.unreadable())?, end));
        Ok(None)
    }

    /// Ends the first key.
    fn pass_to(&mut self, end: u64) -> Result<(), Trouble> {
        self.is_first_done = true;
        let input = &mut self.link.reader.from;
        let passed = input.pass(end.saturating_sub(input.offset));
        passed
            .and_then(|()| input.line_break())
            .ok_or_else(|| self.link.unreadable())
    }

    fn finish(&mut self) -> Result<Option<Item>, Trouble> {
        if let Some(name) = self.position.functions.front() {
            self.is_first_done = true;
            return Ok(Some(Item::LeftOut(LeftOut {
                reason: Reason::Function,
                database: None,
                subject: Subject::Other(name.clone()),
            })));
        }
        if masters(&self.endpoint, |_, _| {})? != self.position.masters {
            let why = "Redis was restarted or has moved slots meanwhile, so keys may have been missed";
            return Err(Trouble::lasting(why.to_owned()));
        }
        Ok(None)
    }
}

/// The servers that have the keys. `visit` gets each with its number.
fn masters(endpoint: &Endpoint, mut visit: impl FnMut(usize, &Server)) -> Result<Vec<Master>, Failure> {
    let mut first = Server::open(endpoint)?;
    let mut map = SlotMap::default();
    if first.is_of_cluster() {
        map.take(&first.link.expect("CLUSTER SLOTS")?, &endpoint.addr);
        if !map.is_complete() {
            return Err(Failure::new("some slots of the Redis Cluster have no master"));
        }
    } else {
        map.intern(&endpoint.addr);
    }
    let mut masters = Vec::new();
    for (number, addr) in map.addrs().iter().enumerate() {
        let server = Server::open(&endpoint.at(addr))?;
        visit(number, &server);
        let slots = (0..SLOTS).filter(|slot| map.node_of_slot(*slot) == Some(number));
        masters.push(Master {
            addr: addr.clone(),
            run_id: field(&server.info, "run_id"),
            slots: slots.fold(1, |checksum, slot| dump::checksum(checksum, &slot.to_le_bytes())),
        });
    }
    Ok(masters)
}

/// The names of the libraries of functions. None if Redis does not know the command, or does not allow it.
fn libraries(link: &mut Link) -> Result<VecDeque<String>, Trouble> {
    let Reply::Array(libraries) = link.ask(&[b"FUNCTION", b"LIST"])? else {
        return Ok(VecDeque::new());
    };
    let name = |library: &Reply| match library {
        Reply::Array(fields) => fields.get(1).map(crate::kv::text_of).unwrap_or_default(),
        _ => String::new(),
    };
    Ok(libraries.iter().map(name).collect())
}
