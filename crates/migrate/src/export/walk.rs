//! Reads the keys of the cluster, a page at a time.
//!
//! It does not use DUMP, which builds a value in the node's memory and ends at 64 MiB. Lists, sets and hashes of any size
//! come from a snapshot as they are taken. A large sorted set, a stream and a hash whose fields have deadlines are read
//! page by page.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::Kind;
use quorate_model_redis::commands::dump::Value;

use super::{bloom, stream, timed_hash};
use crate::failure::Failure;
use crate::item::{Item, Key, PART_BYTES, Part, parse, weight};
use crate::link::{Head, Link, LinkError};

/// How many members or fields are asked for at once. Fewer if their reply would be too long.
pub(super) const MEMBERS: usize = 1024;

pub(super) type Take<'t> = dyn FnMut(Item) -> Result<(), Failure> + 't;

/// One SCAN page of keys in one database. After a transient error, reading resumes with the remaining keys.
pub(super) struct Page {
    database: u64,
    left: VecDeque<Bytes>,
    /// Sorted sets that have more than one page.
    large: Vec<Bytes>,
    streams: Vec<Bytes>,
    filters: Vec<Bytes>,
    /// Hashes whose fields have deadlines.
    timed: Vec<Bytes>,
    /// The key of which only some parts were taken.
    open: Option<Key>,
}

impl Page {
    pub(super) fn new(database: u64, keys: &[Vec<u8>]) -> Self {
        Self {
            database,
            left: keys.iter().cloned().map(Bytes::from).collect(),
            large: Vec::new(),
            streams: Vec::new(),
            filters: Vec::new(),
            timed: Vec::new(),
            open: None,
        }
    }

    pub(super) fn read(&mut self, link: &mut Link, take: &mut Take<'_>) -> Result<(), LinkError> {
        self.abandon(take)?;
        link.expect(&format!("SELECT {}", self.database))?;
        while !self.left.is_empty() {
            self.read_left(link, take)?;
        }
        while let Some(name) = self.large.last().cloned() {
            self.read_large(link, name, take)?;
        }
        while let Some(name) = self.timed.last().cloned() {
            link.push(&[b"PEXPIRETIME", &name]);
            let part = self.begin(link, name, Kind::Hash)?;
            let is_whole = timed_hash::read(link, part, &mut self.open, take)?;
            let name = self.timed.pop();
            if !is_whole {
                self.left.extend(name);
                return self.read(link, take);
            }
        }
        while let Some(name) = self.filters.last().cloned() {
            link.push(&[b"PEXPIRETIME", &name]);
            let part = self.begin(link, name, Kind::Bloom)?;
            let is_whole = bloom::read(link, &part, take)?;
            let name = self.filters.pop();
            if !is_whole {
                self.left.extend(name);
                return self.read(link, take);
            }
        }
        while let Some(name) = self.streams.last().cloned() {
            let database = self.database;
            let is_whole = stream::read(link, Key { database, name }, &mut self.open, take)?;
            let name = self.streams.pop();
            if !is_whole {
                self.left.extend(name);
                return self.read(link, take);
            }
        }
        Ok(())
    }

    fn abandon(&mut self, take: &mut Take<'_>) -> Result<(), Failure> {
        self.open.take().map_or(Ok(()), |key| take(Item::Abandoned(key)))
    }

    /// Moves hashes with field deadlines to `timed`. Returns the types of the remaining keys.
    fn separate_timed_hashes(&mut self, link: &mut Link, kinds: Vec<Kind>) -> Result<Vec<Kind>, LinkError> {
        let hashes = self
            .left
            .iter()
            .zip(&kinds)
            .filter(|(_, kind)| **kind == Kind::Hash);
        hashes.for_each(|(name, _)| link.push(&[b"OBJECT", b"ENCODING", name]));
        let mut others = Vec::new();
        for kind in kinds {
            if kind == Kind::Hash && timed_hash::has_deadlines(link)? {
                self.timed.extend(self.left.remove(others.len()));
            } else {
                others.push(kind);
            }
        }
        Ok(others)
    }

    /// Three pipelines: for the types, for the encodings of hashes, and for deadlines and values.
    fn read_left(&mut self, link: &mut Link, take: &mut Take<'_>) -> Result<(), LinkError> {
        self.left.iter().for_each(|name| link.push(&[b"TYPE", name]));
        let kinds = self
            .left
            .iter()
            .map(|_| kind(link))
            .collect::<Result<Vec<_>, _>>()?;
        let kinds = self.separate_timed_hashes(link, kinds)?;
        for (name, kind) in self.left.iter().zip(&kinds) {
            link.push(&[b"PEXPIRETIME", name]);
            match kind {
                Kind::String => link.push(&[b"GET", name]),
                Kind::List => link.push(&[b"LRANGE", name, b"0", b"-1"]),
                Kind::Set => link.push(&[b"SMEMBERS", name]),
                Kind::Hash => link.push(&[b"HGETALL", name]),
                Kind::Stream => link.push(&[b"XLEN", name]),
                Kind::Json => link.push(&[b"JSON.GET", name]),
                Kind::Bloom => link.push(&[b"BF.CARD", name]),
                Kind::SortedSet => {
                    link.push(&[b"ZSCAN", name, b"0", b"COUNT", MEMBERS.to_string().as_bytes()])
                }
            }
        }
        for kind in kinds {
            let name = self.left[0].clone();
            let mut part = self.begin(link, name.clone(), kind)?;
            match link.head()? {
                Head::Bulk(length) => {
                    let value = if kind == Kind::Json {
                        Value::Json
                    } else {
                        Value::String
                    };
                    part.value = value(link.body(length)?);
                    self.end(part, take)?;
                }
                Head::Array(_) if kind == Kind::SortedSet => {
                    let (cursor, count) = scan_head(link)?;
                    if cursor == "0" {
                        self.elements(link, &mut part, count, take)?;
                        self.end(part, take)?;
                    } else {
                        (0..count).try_for_each(|_| link.string().map(drop))?;
                        self.large.push(name);
                    }
                }
                Head::Array(count) => {
                    self.elements(link, &mut part, count, take)?;
                    self.end(part, take)?;
                }
                Head::Whole(Reply::Nil) => {}
                Head::Whole(Reply::Int(_)) if kind == Kind::Stream => self.streams.push(name),
                Head::Whole(Reply::Int(_)) if kind == Kind::Bloom => self.filters.push(name),
                Head::Whole(reply) if is_too_long(&reply) && kind == Kind::SortedSet => self.large.push(name),
                Head::Whole(reply) if has_other_type(&reply) => self.left.push_back(name),
                Head::Whole(other) => return Err(link.unexpected("a read", &other)),
            }
            self.left.pop_front();
        }
        Ok(())
    }

    fn read_large(&mut self, link: &mut Link, name: Bytes, take: &mut Take<'_>) -> Result<(), LinkError> {
        link.push(&[b"PEXPIRETIME", &name]);
        let mut part = self.begin(link, name.clone(), Kind::SortedSet)?;
        let (mut cursor, mut members) = (Bytes::from("0"), MEMBERS);
        loop {
            link.push(&[b"ZSCAN", &name, &cursor, b"COUNT", members.to_string().as_bytes()]);
            match link.head()? {
                Head::Array(_) => {
                    let (next, count) = scan_head(link)?;
                    // A set that has become small is answered whole, and members would come twice. One that is gone is
                    // answered as empty.
                    let is_new = next == "0" && cursor != "0";
                    self.elements(link, &mut part, count, take)?;
                    if is_new && !is_still_large(link, "ZSCAN", &name)? {
                        break;
                    }
                    if next == "0" {
                        self.large.pop();
                        return Ok(self.end(part, take)?);
                    }
                    cursor = next;
                }
                Head::Whole(reply) if is_too_long(&reply) && members > 1 => members /= 2,
                Head::Whole(reply) if has_other_type(&reply) => break,
                Head::Whole(other) => return Err(link.unexpected("ZSCAN", &other)),
                Head::Bulk(_) => return Err(link.unreadable()),
            }
        }
        // The key was replaced meanwhile: read it again.
        self.large.pop();
        self.left.push_back(name);
        self.read(link, take)
    }

    /// Reads the reply to PEXPIRETIME.
    fn begin(&self, link: &mut Link, name: Bytes, kind: Kind) -> Result<Part, LinkError> {
        let deadline_ms = match link.reply()? {
            Reply::Int(at_ms) => (at_ms >= 0).then_some(at_ms),
            other => return Err(link.unexpected("PEXPIRETIME", &other)),
        };
        let database = self.database;
        Ok(Part {
            key: Key { database, name },
            deadline_ms,
            value: Value::new(kind),
            is_first: true,
            is_last: false,
        })
    }

    /// Reads `count` strings of a reply into `part`. Whenever the part is full, it is passed to `take` and a new one
    /// begins.
    fn elements(
        &mut self,
        link: &mut Link,
        part: &mut Part,
        count: u64,
        take: &mut Take<'_>,
    ) -> Result<(), LinkError> {
        let (mut left, mut bytes) = (count, 0);
        while left > 0 {
            if bytes + weight(part.value.elements(), 0) >= PART_BYTES {
                let next = Part {
                    key: part.key.clone(),
                    value: Value::new(part.value.kind()),
                    is_first: false,
                    ..*part
                };
                self.open = Some(part.key.clone());
                take(Item::Part(std::mem::replace(part, next)))?;
                bytes = 0;
            }
            let mut next = || {
                left = left.saturating_sub(1);
                link.string().inspect(|string| bytes += string.len())
            };
            match &mut part.value {
                Value::String(string) => *string = next()?,
                Value::Json(_) | Value::Bloom(_) => return Err(link.unreadable()),
                Value::List(all) | Value::Set(all) => all.push(next()?),
                Value::Hash(all) => all.push((next()?, next()?)),
                Value::TimedHash(all) => all.push((next()?, next()?).into()),
                Value::SortedSet(all) => {
                    let (member, score) = (next()?, next()?);
                    all.push((member, parse(&score).ok_or_else(|| link.unreadable())?));
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, part: Part, take: &mut Take<'_>) -> Result<(), Failure> {
        self.open = None;
        if part.is_first && part.value.elements() == 0 {
            // The key was deleted meanwhile.
            return Ok(());
        }
        take(Item::Part(Part {
            is_last: true,
            ..part
        }))
    }
}

/// Reads the reply to TYPE. A key that is gone passes for a string: GET will say the same.
fn kind(link: &mut Link) -> Result<Kind, LinkError> {
    let reply = link.reply()?;
    let Reply::Simple(name) = &reply else {
        return Err(link.unexpected("TYPE", &reply));
    };
    let name = if name == "none" { "string" } else { name };
    let known = Kind::ALL.into_iter().find(|kind| kind.name() == name);
    known.ok_or_else(|| {
        LinkError::permanent(format!(
            "a key has the type {name}, which this version does not know"
        ))
    })
}

/// The cursor in a reply to ZSCAN or HSCAN, and how many strings follow.
pub(super) fn scan_head(link: &mut Link) -> Result<(Bytes, u64), LinkError> {
    match (link.string()?, link.head()?) {
        (cursor, Head::Array(count)) => Ok((cursor, count)),
        _ => Err(link.unreadable()),
    }
}

/// Whether the command `scan` (HSCAN or ZSCAN) still returns the key in several pages.
pub(super) fn is_still_large(link: &mut Link, scan: &str, name: &[u8]) -> Result<bool, LinkError> {
    match link.ask(&[scan.as_bytes(), name, b"0", b"COUNT", b"1"])? {
        Reply::Array(parts) => Ok(parts.first() != Some(&Reply::Bulk(b"0".to_vec()))),
        reply if has_other_type(&reply) => Ok(false),
        other => Err(link.unexpected(scan, &other)),
    }
}

pub(crate) fn is_too_long(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(why) if why.starts_with("ERR the reply would be longer"))
}

pub(crate) fn has_other_type(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(why) if why.starts_with("WRONGTYPE"))
}
