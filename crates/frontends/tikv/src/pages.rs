//! For TiKV's scans and batch gets: reads any number of ranges and keys, one page at a time, so that a call needs
//! memory for one page only.
//!
//! Pages that are read at one timestamp form a snapshot. Raw keys have no versions, and each page shows a moment of its
//! own. So a raw scan or batch get that fits one answer of a shard (32 MiB) is read as a single page.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::ordered::{
    BATCH_KEYS_MAX, Column, Found, KeyRange, Limit, OrderedAnswer, OrderedError, OrderedRead, ReadAt, Scan,
    ScanPage, Stop,
};
use tokio::sync::SemaphorePermit;

use crate::errors::Error;
use crate::scope::{SHORT_BYTES_MAX, Scope};
use crate::status::unexpected_answer;

/// The usual size of a page. With its encoding it still counts as a short answer, which need not wait for one of the
/// node's permits for long answers.
const PAGE_BYTES: u32 = SHORT_BYTES_MAX / 2;
/// The most keys that a page at a timestamp looks up, since a shard serves nothing else meanwhile.
const PAGE_KEYS_MAX: usize = 1024;

/// Keys with their values or locks, never with [`Found::Nothing`].
pub(crate) type Pairs = Vec<(Bytes, Found)>;

pub(crate) enum Source {
    Raw(Column),
    Txn(ReadAt),
    /// Like `Txn`, but a locked key shows its last committed version.
    Committed(ReadAt),
}

impl Source {
    /// The transactional keys, at the isolation level that a call asks for.
    pub(crate) fn isolated(scope: &Scope<'_>, at: ReadAt) -> Self {
        if scope.is_read_committed() {
            Self::Committed(at)
        } else {
            Self::Txn(at)
        }
    }
}

/// Something to read.
pub(crate) enum Part {
    /// Only what is in scope is read of it.
    Range(KeyRange),
    /// It must be in scope. Consecutive keys are read together.
    Key(Bytes),
}

pub(crate) struct Pages<'a> {
    /// Each range is read from its greatest key down. The order of the parts stays.
    pub(crate) is_reverse: bool,
    /// The values of ranges are left empty.
    pub(crate) keys_only: bool,
    scope: &'a Scope<'a>,
    source: Source,
    left: VecDeque<Part>,
    /// How many keys the next page looks up. It follows the size of the values seen so far.
    page_keys: usize,
    /// Whether a raw scan may still fit a single page.
    tries_one_page: bool,
    /// Held while the caller works on a long page, which limits how many of those are in memory.
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(scope: &'a Scope<'a>, source: Source, parts: impl IntoIterator<Item = Part>) -> Self {
        // A read of the newest versions is no snapshot either.
        let is_snapshot = matches!(&source, Source::Txn(at) | Source::Committed(at) if at.ts != u64::MAX);
        Self {
            is_reverse: false,
            keys_only: false,
            scope,
            left: parts.into_iter().collect(),
            page_keys: if is_snapshot {
                PAGE_KEYS_MAX
            } else {
                BATCH_KEYS_MAX
            },
            tries_one_page: matches!(source, Source::Raw(_)),
            source,
            permit: None,
        }
    }

    /// The next page, with at most `wanted` pairs, or `None` after the last. A page may be empty although more follow.
    pub(crate) async fn next(&mut self, wanted: u32) -> Result<Option<Pairs>, Error> {
        assert!(wanted > 0, "a page without room for a pair makes no progress");
        let mut pairs = match self.left.pop_front() {
            None => {
                self.permit = None;
                return Ok(None);
            }
            Some(Part::Range(range)) => self.scan(range, wanted).await?,
            Some(key) => {
                self.left.push_front(key);
                self.get(wanted).await?
            }
        };
        self.pass_locks(&mut pairs);
        Ok(Some(pairs))
    }

    /// For read committed: ends a page before its first lock. Its other keys are read again, ignoring the transactions
    /// that hold them. Shards have no isolation levels, but can ignore locks by their start timestamps.
    fn pass_locks(&mut self, pairs: &mut Pairs) {
        let Source::Committed(at) = &mut self.source else {
            return;
        };
        if let Some(first) = pairs
            .iter()
            .position(|(_, found)| matches!(found, Found::Locked(_)))
        {
            at.ignored.clear();
            for (key, found) in pairs.drain(first..).rev() {
                if let Found::Locked(lock) = found {
                    at.ignored.insert(lock.start_ts);
                }
                self.left.push_front(Part::Key(key));
            }
        }
        // A key of a range that is read again comes with its value.
        if self.keys_only {
            for (_, found) in pairs {
                *found = Found::Value(Bytes::new());
            }
        }
    }

    async fn scan(&mut self, range: KeyRange, limit: u32) -> Result<Pairs, Error> {
        let Some(range) = self.scope.clamp(range) else {
            return Ok(Vec::new());
        };
        let (source, is_reverse, keys_only) = (&self.source, self.is_reverse, self.keys_only);
        let read = |bytes_max| {
            let scan = Scan {
                range: range.clone(),
                is_reverse,
                keys_only,
                limit,
                bytes_max,
            };
            match source {
                Source::Raw(column) => OrderedRead::RawScan {
                    column: *column,
                    scan,
                },
                Source::Txn(at) | Source::Committed(at) => OrderedRead::Scan { at: at.clone(), scan },
            }
        };
        let mut page = page_of(
            self.scope,
            self.scope.read_any(read(PAGE_BYTES), &mut self.permit).await?,
        )?;
        if self.tries_one_page && page.stop == Stop::Budget {
            page.pairs.clear();
            page = page_of(
                self.scope,
                self.scope.read_long(read(u32::MAX), &mut self.permit).await?,
            )?;
            self.tries_one_page = page.stop != Stop::Budget;
        }
        if let Some(rest) = page.rest {
            self.left.push_front(Part::Range(rest));
        }
        Ok(page.pairs)
    }

    async fn get(&mut self, wanted: u32) -> Result<Pairs, Error> {
        let next = self.left.iter().take(self.page_keys.min(wanted as usize));
        let keys = Vec::from_iter(next.map_while(|part| match part {
            Part::Key(key) => Some(key.clone()),
            Part::Range(_) => None,
        }));
        let read = match &self.source {
            Source::Raw(column) => OrderedRead::RawGet {
                column: *column,
                keys: keys.clone(),
            },
            Source::Txn(at) | Source::Committed(at) => OrderedRead::Get {
                at: at.clone(),
                keys: keys.clone(),
            },
        };
        let answer = self.scope.read_any(read, &mut self.permit).await?;
        if keys.len() > 1 && answer == OrderedError::TooLarge(Limit::Answer).into() {
            self.page_keys = 1;
            return Ok(Vec::new());
        }
        // Growing slowly keeps a few missing keys among large values from causing one refusal after another.
        let fitting = keys.len() * PAGE_BYTES as usize / answer.bytes().max(1);
        self.page_keys = fitting.clamp(1, PAGE_KEYS_MAX.min(2 * self.page_keys));
        let OrderedAnswer::Values(values) = self.scope.accepted(answer)? else {
            return Err(unexpected_answer().into());
        };
        self.left.drain(..keys.len());
        let pairs = keys.into_iter().zip(values);
        Ok(pairs.filter(|(_, found)| *found != Found::Nothing).collect())
    }
}

fn page_of(scope: &Scope<'_>, answer: OrderedAnswer) -> Result<ScanPage, Error> {
    match scope.accepted(answer)? {
        OrderedAnswer::Page(page) => Ok(page),
        _ => Err(unexpected_answer().into()),
    }
}
