//! Reads a stream of the cluster, page by page.
//!
//! The groups' positions are read first, and their pending entries last. If the stream changes meanwhile, a group in
//! the copy may therefore receive an entry twice, but never misses one that the copy has.

use bytes::Bytes;
use quorate_client::resp::Reply;

use super::walk::{Take, has_other_type, is_too_long};
use crate::item::{Item, Key, Part, now_ms};
use crate::link::{Link, LinkError};
use crate::stream::{Counters, Id, Piece, id_text, parse_id};

/// How many entries are asked for at once. Fewer if their reply would be too long.
const PAGE: usize = 512;

/// Why a stream was not read to its end.
enum Stop {
    /// The stream was removed or replaced, or has lost a group.
    Changed,
    LinkError(LinkError),
}

struct Walk<'w, 't> {
    link: &'w mut Link,
    part: Part<Vec<Piece>>,
    /// The size of `part` so far.
    bytes: usize,
    open: &'w mut Option<Key>,
    take: &'w mut Take<'t>,
}

/// Passes the stream to `take` in parts. Returns false if it changed and must be read again. `open` holds the key while
/// only some of its parts have been passed on.
pub(super) fn read(
    link: &mut Link,
    key: Key,
    open: &mut Option<Key>,
    take: &mut Take<'_>,
) -> Result<bool, LinkError> {
    let part = Part {
        key,
        deadline_ms: None,
        value: Vec::new(),
        is_first: true,
        is_last: false,
    };
    match (Walk {
        link,
        part,
        bytes: 0,
        open,
        take,
    })
    .stream()
    {
        Ok(()) => Ok(true),
        Err(Stop::Changed) => Ok(false),
        Err(Stop::LinkError(error)) => Err(error),
    }
}

impl Walk<'_, '_> {
    fn stream(&mut self) -> Result<(), Stop> {
        let key = self.part.key.name.clone();
        let at_ms = self.ask(&[b"PEXPIRETIME", &key], int)?;
        self.part.deadline_ms = (at_ms >= 0).then_some(at_ms);
        let groups = self.ask(&[b"XINFO", b"GROUPS", &key], |reply| all(reply, group))?;
        let mut counted = self.ask(&[b"XINFO", b"STREAM", &key], counters)?;
        counted.length = self.pages(&[b"XRANGE", &key], counted.last_id, &[b"COUNT"], entry)?;
        self.push(Piece::Counters(counted))?;
        for (name, last_id, read) in groups {
            self.push(Piece::Group {
                name: name.clone(),
                last_id,
                read,
            })?;
            let consumers = |reply: &Reply| all(reply, |reply| consumer(&name, reply));
            for consumer in self.ask(&[b"XINFO", b"CONSUMERS", &key, &name], consumers)? {
                self.push(consumer)?;
            }
            self.pages(&[b"XPENDING", &key, &name], counted.last_id, &[], |reply| {
                pending(&name, reply)
            })?;
        }
        // XRANGE gives the same empty reply for a deleted stream as at the end of a stream, so check that it still
        // exists.
        if !self.part.is_first && self.ask(&[b"XINFO", b"STREAM", &key], counters)?.added < counted.added {
            return Err(Stop::Changed);
        }
        self.end_part(true)
    }

    /// Pages through a range command up to the id `last`, and returns the number of results. `option` precedes the page
    /// size.
    fn pages(
        &mut self,
        command: &[&[u8]],
        last: Id,
        option: &[&[u8]],
        piece: impl Fn(&Reply) -> Option<(Id, Piece)>,
    ) -> Result<u64, Stop> {
        let (mut from, mut page, mut count) = (Some(0), PAGE, 0);
        while let Some(first) = from.filter(|first| *first <= last) {
            let (ends, size) = ([id_text(first), id_text(last)], page.to_string());
            let words = [command, &[&ends[0], &ends[1]], option, &[size.as_bytes()]].concat();
            let reply = self.link.ask(&words).map_err(Stop::LinkError)?;
            if is_too_long(&reply) && page > 1 {
                page /= 2;
                continue;
            }
            let pieces = self.parse_reply(command[0], &reply, |reply| all(reply, &piece))?;
            from = pieces
                .last()
                .filter(|_| pieces.len() == page)
                .and_then(|(id, _)| id.checked_add(1));
            count += pieces.len() as u64;
            pieces.into_iter().try_for_each(|(_, piece)| self.push(piece))?;
        }
        Ok(count)
    }

    fn ask<T>(&mut self, words: &[&[u8]], read: impl Fn(&Reply) -> Option<T>) -> Result<T, Stop> {
        let reply = self.link.ask(words).map_err(Stop::LinkError)?;
        self.parse_reply(words[0], &reply, read)
    }

    fn parse_reply<T>(
        &self,
        name: &[u8],
        reply: &Reply,
        read: impl Fn(&Reply) -> Option<T>,
    ) -> Result<T, Stop> {
        let is_gone =
            matches!(reply, Reply::Error(why) if why == "ERR no such key" || why.starts_with("NOGROUP"));
        if is_gone || has_other_type(reply) {
            return Err(Stop::Changed);
        }
        read(reply)
            .ok_or_else(|| Stop::LinkError(self.link.unexpected(&String::from_utf8_lossy(name), reply)))
    }

    fn push(&mut self, piece: Piece) -> Result<(), Stop> {
        if !piece.fits_after(self.bytes) {
            self.end_part(false)?;
        }
        self.bytes += piece.bytes();
        self.part.value.push(piece);
        Ok(())
    }

    fn end_part(&mut self, is_last: bool) -> Result<(), Stop> {
        let part = Part {
            key: self.part.key.clone(),
            deadline_ms: self.part.deadline_ms,
            value: std::mem::take(&mut self.part.value),
            is_first: std::mem::take(&mut self.part.is_first),
            is_last,
        };
        (self.bytes, *self.open) = (0, (!is_last).then(|| part.key.clone()));
        (self.take)(Item::Stream(part)).map_err(|failure| Stop::LinkError(failure.into()))
    }
}

fn counters(reply: &Reply) -> Option<Counters> {
    Some(Counters {
        length: 0,
        last_id: id(field(reply, "last-generated-id")?)?,
        deleted_id: id(field(reply, "max-deleted-entry-id")?)?,
        added: int(field(reply, "entries-added")?)?.cast_unsigned(),
    })
}

fn entry(reply: &Reply) -> Option<(Id, Piece)> {
    let [at, strings] = items(reply)? else { return None };
    Some((id(at)?, Piece::Entry(id(at)?, all(strings, string)?)))
}

fn group(reply: &Reply) -> Option<(Bytes, Id, i64)> {
    let read = int(field(reply, "entries-read")?).unwrap_or(-1);
    Some((
        string(field(reply, "name")?)?,
        id(field(reply, "last-delivered-id")?)?,
        read,
    ))
}

fn consumer(group: &Bytes, reply: &Reply) -> Option<Piece> {
    Some(Piece::Consumer {
        group: group.clone(),
        name: string(field(reply, "name")?)?,
        seen_ms: since(field(reply, "idle")?)?,
    })
}

fn pending(group: &Bytes, reply: &Reply) -> Option<(Id, Piece)> {
    let [at, consumer, idle, deliveries] = items(reply)? else {
        return None;
    };
    let piece = Piece::Pending {
        group: group.clone(),
        consumer: string(consumer)?,
        id: id(at)?,
        at_ms: since(idle)?,
        deliveries: int(deliveries)?.cast_unsigned(),
    };
    Some((id(at)?, piece))
}

/// Converts an idle time in milliseconds to a Unix time. An entry that was released has the idle time -1, and the time 0.
fn since(idle: &Reply) -> Option<u64> {
    Some(match int(idle)? {
        -1 => 0,
        idle_ms => now_ms().saturating_sub(idle_ms).max(0).unsigned_abs(),
    })
}

pub(crate) fn items(reply: &Reply) -> Option<&[Reply]> {
    let Reply::Array(items) = reply else { return None };
    Some(items)
}

pub(crate) fn all<T>(reply: &Reply, one: impl Fn(&Reply) -> Option<T>) -> Option<Vec<T>> {
    items(reply)?.iter().map(one).collect()
}

pub(crate) fn field<'r>(reply: &'r Reply, name: &str) -> Option<&'r Reply> {
    let mut pairs = items(reply)?.as_chunks().0.iter();
    pairs.find_map(|[of, value]| (string(of)? == name).then_some(value))
}

pub(crate) fn string(reply: &Reply) -> Option<Bytes> {
    let Reply::Bulk(bytes) = reply else { return None };
    Some(Bytes::copy_from_slice(bytes))
}

pub(crate) fn int(reply: &Reply) -> Option<i64> {
    let Reply::Int(number) = reply else { return None };
    Some(*number)
}

pub(crate) fn id(reply: &Reply) -> Option<Id> {
    parse_id(&string(reply)?)
}
