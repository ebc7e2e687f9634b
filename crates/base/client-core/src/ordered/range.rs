//! Key ranges for scans, and paging through them.

use std::ops::Bound;

use bytes::Bytes;

use super::{items, owned, string, tuple};
use crate::Error;
use crate::resp::Reply;

/// The most pairs that one command asks for.
const PAGE_PAIRS: usize = 1024;

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// A range of keys in byte order, with a direction and a limit. Reading a page shrinks it to the unread rest.
///
/// ```
/// # use quorate_client_core::ordered::Range;
/// let newest_ten = Range::prefix("log/").below("log/2026").reversed().limit(10);
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct Range {
    start: Bytes,
    /// Exclusive.
    end: Option<Bytes>,
    is_reverse: bool,
    limit: usize,
}

/// What one shard has replied to a scan.
pub(super) struct Page {
    /// Each key with its value or its lock.
    pub(super) found: Vec<(Bytes, Reply)>,
    /// The border between this page and the rest.
    pub(super) cursor: Option<Bytes>,
}

impl Range {
    /// All keys, ascending.
    pub fn all() -> Self {
        Self {
            start: Bytes::new(),
            end: None,
            is_reverse: false,
            limit: usize::MAX,
        }
    }

    /// The keys that begin with these bytes.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let end = quorate_request::end_of_prefix(prefix.as_ref()).map(Bytes::from);
        Self {
            start: owned(prefix),
            end,
            ..Self::all()
        }
    }

    /// Leaves out the keys below this one.
    pub fn starting_at(mut self, key: impl AsRef<[u8]>) -> Self {
        self.start = self.start.max(owned(key));
        self
    }

    /// Leaves out this key and all above it.
    pub fn below(mut self, key: impl AsRef<[u8]>) -> Self {
        self.end = self.end.into_iter().chain([owned(key)]).min();
        self
    }

    /// The same keys, from the greatest down.
    pub fn reversed(mut self) -> Self {
        self.is_reverse = true;
        self
    }

    /// Returns at most this many pairs.
    pub fn limit(mut self, pairs: usize) -> Self {
        self.limit = pairs;
        self
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.limit == 0 || self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// The options of the command for its next page.
    pub(super) fn options(&self) -> Vec<Bytes> {
        let limit = self.limit.min(PAGE_PAIRS).to_string();
        let mut words = vec!["FROM".into(), self.start.clone(), "LIMIT".into(), limit.into()];
        words.extend(self.end.iter().flat_map(|end| ["TO".into(), end.clone()]));
        words.extend(self.is_reverse.then(|| "REV".into()));
        words
    }

    /// The part that a page with this cursor has covered.
    pub(super) fn covered(&self, cursor: Option<Bytes>) -> (Bound<Bytes>, Bound<Bytes>) {
        let (start, end) = match cursor {
            Some(cursor) if self.is_reverse => (cursor, self.end.clone()),
            cursor => (self.start.clone(), cursor.or(self.end.clone())),
        };
        (
            Bound::Included(start),
            end.map_or(Bound::Unbounded, Bound::Excluded),
        )
    }

    /// Advances past a page. Returns its pairs in scan order, up to the limit.
    pub(super) fn advance(&mut self, mut pairs: Vec<Pair>, cursor: Option<Bytes>) -> Vec<Pair> {
        pairs.sort();
        if self.is_reverse {
            pairs.reverse();
        }
        pairs.truncate(self.limit);
        self.limit -= pairs.len();
        match cursor {
            None => self.limit = 0,
            Some(cursor) if self.is_reverse => self.end = Some(cursor),
            Some(cursor) => self.start = cursor,
        }
        pairs
    }
}

impl Page {
    pub(super) fn read(reply: Reply) -> Result<Self, Error> {
        let [cursor, pairs] = tuple(reply)?;
        let pair = |pair| tuple(pair).and_then(|[key, found]| Ok((string(key)?, found)));
        Ok(Self {
            found: items(pairs)?.into_iter().map(pair).collect::<Result<_, _>>()?,
            cursor: (cursor != Reply::Nil).then(|| string(cursor)).transpose()?,
        })
    }

    /// Takes the pairs out of a page without locks.
    pub(super) fn take_pairs(&mut self) -> Result<Vec<Pair>, Error> {
        self.found
            .drain(..)
            .map(|(key, value)| Ok((key, string(value)?)))
            .collect()
    }
}
