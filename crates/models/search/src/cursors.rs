//! The cursors of FT.AGGREGATE that one node has open, and FT.CURSOR.
//!
//! A cursor holds the rows that are not read yet, or only the place at which its query continues. All together take a bounded
//! amount of memory. If a new one needs room, the largest is closed, so that cursors which nobody reads cost no client
//! a small one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::Reply;

use crate::aggregate::Page;
use crate::args::Args;
use crate::catalog::check_readable;
use crate::error::{Refusal, refuse, shown};
use crate::rounds::Request;

/// The memory of a cursor besides its rows and its command, and of a row besides its text.
const CURSOR_BYTES: usize = 512;
const ROW_BYTES: usize = 64;

/// A node's open cursors.
#[derive(Debug)]
pub struct Cursors {
    open: BTreeMap<u64, Cursor>,
    /// The open cursors as `(deadline_ms, id)`.
    by_deadline: BTreeSet<(u64, u64)>,
    /// The open cursors as `(log2 of bytes, !used_ms, id)`. So the last is the one that was idle longest among the
    /// largest.
    by_size: BTreeSet<(u32, u64, u64)>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Cursor {
    /// The user who may read it.
    owner: Bytes,
    request: Request,
    page: Page,
    used_ms: u64,
    bytes: usize,
}

/// What FT.CURSOR does.
#[derive(Debug)]
pub enum Fetched {
    /// It replies.
    Reply(Reply),
    /// It runs this request, and passes its page to [`Cursors::add`] under this id.
    Resume(u64, Request),
}

impl Cursor {
    fn deadline(&self, id: u64) -> (u64, u64) {
        (self.used_ms + self.page.paging.idle_ms, id)
    }

    fn size(&self, id: u64) -> (u32, u64, u64) {
        (self.bytes.ilog2(), !self.used_ms, id)
    }
}

impl Cursors {
    /// A table that takes at most so much memory.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            open: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            by_size: BTreeSet::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Replies with the first rows of a page, and keeps a cursor with this id for the others.
    pub fn add(&mut self, (id, owner): (u64, Bytes), request: &Request, page: Page, now_ms: u64) -> Reply {
        self.remove(id);
        let words = Vec::from_iter(request.words.iter().map(|word| Bytes::copy_from_slice(word)));
        let bytes = words
            .iter()
            .chain(&page.prefixes)
            .chain(&page.rows)
            .map(|text| ROW_BYTES + text.len())
            .sum::<usize>();
        let cursor = Cursor {
            owner,
            request: Request::new(words, request.is_resp3, Vec::new()),
            page,
            used_ms: now_ms,
            bytes: CURSOR_BYTES + bytes,
        };
        self.read(id, cursor, now_ms)
    }

    /// Runs FT.CURSOR READ or FT.CURSOR DEL, which is what `asked` has.
    ///
    /// # Errors
    ///
    /// If the arguments are malformed, or the user has no such cursor.
    pub fn fetch(&mut self, asked: Request, user: &[u8], now_ms: u64) -> Result<Fetched, Refusal> {
        self.expire(now_ms);
        let mut args = Args(asked.words.get(1..).unwrap_or_default());
        let (action, _index) = (args.value("FT.CURSOR")?, args.value("FT.CURSOR")?);
        let Ok(id) = args.number("FT.CURSOR") else {
            refuse!("Bad cursor ID");
        };
        let is_read = action.eq_ignore_ascii_case(b"READ");
        let count = (is_read && args.take("COUNT"))
            .then(|| args.number("COUNT"))
            .transpose()?;
        if let Some(word) = args
            .next()
            .or(Some(action).filter(|action| !is_read && !action.eq_ignore_ascii_case(b"DEL")))
        {
            refuse!("Unknown argument `{}`", shown(word));
        }
        let is_own = self.open.get(&id).is_some_and(|cursor| cursor.owner == user);
        let Some(mut cursor) = is_own.then(|| self.remove(id)).flatten() else {
            refuse!(
                "{}",
                if is_read {
                    "Cursor not found"
                } else {
                    "Cursor does not exist"
                }
            );
        };
        if !is_read {
            return Ok(Fetched::Reply(Reply::of(|reply| reply.ok())));
        }
        check_readable(&cursor.page.index, &cursor.page.prefixes, &asked.readable)?;
        cursor.page.paging.set_rows(count.unwrap_or(0));
        cursor.request.is_resp3 = asked.is_resp3;
        let Some(mut request) = cursor.request.after(&cursor.page) else {
            return Ok(Fetched::Reply(self.read(id, cursor, now_ms)));
        };
        request.readable = asked.readable;
        // It stays open, so that the client can try again if the request fails.
        self.insert(id, cursor, now_ms);
        Ok(Fetched::Resume(id, request))
    }

    /// Closes the cursors that have been idle for too long.
    pub fn expire(&mut self, now_ms: u64) {
        while let Some(&(_, id)) = self
            .by_deadline
            .first()
            .filter(|(deadline_ms, _)| *deadline_ms <= now_ms)
        {
            self.remove(id);
        }
    }

    fn read(&mut self, id: u64, mut cursor: Cursor, now_ms: u64) -> Reply {
        let page = &mut cursor.page;
        let taken = page.rows.drain(..page.paging.rows.min(page.rows.len()));
        let taken = taken.inspect(|row| cursor.bytes -= ROW_BYTES + row.len());
        let rows = Vec::from_iter(taken.filter_map(|row| Reply::decode(row).ok()));
        let has_more = !page.rows.is_empty() || page.next.is_some();
        if has_more && cursor.bytes > self.bytes_max {
            let mebibytes = self.bytes_max >> 20;
            return Refusal(format!(
                "ERR the rows of the cursor take more than the {mebibytes} MiB that this node has for cursors"
            ))
            .into();
        }
        let reply = Reply::of(|reply| {
            reply.array(2);
            Page::write(reply, page.total, &rows, cursor.request.is_resp3);
            reply.length(if has_more { id } else { 0 });
        });
        if has_more {
            self.insert(id, cursor, now_ms);
        }
        reply
    }

    fn insert(&mut self, id: u64, mut cursor: Cursor, now_ms: u64) {
        self.expire(now_ms);
        while let Some(&(.., largest)) = self
            .by_size
            .last()
            .filter(|_| self.bytes + cursor.bytes > self.bytes_max)
        {
            self.remove(largest);
        }
        cursor.used_ms = now_ms;
        self.bytes += cursor.bytes;
        self.by_deadline.insert(cursor.deadline(id));
        self.by_size.insert(cursor.size(id));
        self.open.insert(id, cursor);
    }

    fn remove(&mut self, id: u64) -> Option<Cursor> {
        let cursor = self.open.remove(&id)?;
        self.bytes -= cursor.bytes;
        self.by_deadline.remove(&cursor.deadline(id));
        self.by_size.remove(&cursor.size(id));
        Some(cursor)
    }
}
