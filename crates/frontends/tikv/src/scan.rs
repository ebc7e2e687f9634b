//! TiKV's reads that answer with many pairs or locks: scans and batch gets, raw and transactional.
//!
//! A scan fills its limit, reaches the end of its *scope* (the keys of the region that the call names), or fails. It
//! never stops early, because clients take a short response for the end of the region.

use bytes::Bytes;
use quorate_proto::KeySpace::{Raw, Txn};
use quorate_proto::ordered::{Found, KeyRange, OrderedAnswer, OrderedRead, ReadAt};
use tonic::Status;

use crate::errors::{Error, lock_info};
use crate::messages::kvrpcpb as pb;
use crate::pages::{Pages, Part, Source};
use crate::raw::column;
use crate::reply::{Reply, Spool};
use crate::scope::{Scope, pair};
use crate::session::Session;
use crate::status::unexpected_answer;

/// The field that has the pairs, in all of TiKV's responses.
const PAIRS_FIELD: u32 = 2;
/// The field of `ScanLockResponse` that has the locks.
const LOCKS_FIELD: u32 = 3;

/// Which of the pairs that are read go into the response, and as which field.
#[derive(Clone, Copy)]
struct Output {
    field: u32,
    limit: u32,
    /// Of this many values, only the first is taken.
    step: u32,
}

impl Output {
    fn first(limit: u32) -> Self {
        Self {
            field: PAIRS_FIELD,
            limit,
            step: 1,
        }
    }

    async fn write(mut self, mut pages: Pages<'_>, spool: &mut Spool) -> Result<(), Error> {
        let mut to_skip = 0;
        while self.limit > 0
            && let Some(pairs) = pages.next(self.limit.saturating_mul(self.step)).await?
        {
            for (key, found) in pairs {
                // A lock is always reported, since the sample depends on whether its key has a value.
                if !matches!(found, Found::Locked(_)) {
                    if to_skip > 0 {
                        to_skip -= 1;
                        continue;
                    }
                    to_skip = self.step - 1;
                }
                if let Some(pair) = pair((key, found)).filter(|_| self.limit > 0) {
                    self.limit -= 1;
                    spool.field(self.field, &pair).await?;
                }
            }
        }
        Ok(())
    }

    async fn reply(self, session: &Session, pages: Pages<'_>) -> Result<Reply, Error> {
        let mut spool = Spool::new(&session.budget);
        self.write(pages, &mut spool).await?;
        Ok(spool.finish()?)
    }
}

pub(crate) async fn raw(session: &Session, request: pb::RawScanRequest) -> Result<Reply, Error> {
    raw_into(PAIRS_FIELD, session, request).await
}

/// A raw scan whose pairs are the field with this number.
pub(crate) async fn raw_into(
    field: u32,
    session: &Session,
    request: pb::RawScanRequest,
) -> Result<Reply, Error> {
    let scan = async {
        let scope = Scope::for_raw_scan(session, request.context).await?;
        let range = range(request.start_key, request.end_key, request.reverse);
        let mut pages = Pages::new(&scope, Source::Raw(column(&request.cf)?), [range]);
        (pages.is_reverse, pages.keys_only) = (request.reverse, request.key_only);
        let output = Output {
            field,
            ..Output::first(request.limit)
        };
        output.reply(session, pages).await
    };
    scan.await.map_err(|error| match error {
        // Python's client and older Rust clients would take a region error for an empty range.
        Error::Region(error) if session.is_rust_client => Status::unavailable(error.message).into(),
        other => other,
    })
}

pub(crate) async fn raw_ranges(session: &Session, request: pb::RawBatchScanRequest) -> Result<Reply, Error> {
    let (scope, column) = (
        Scope::for_scan(session, Raw, request.context)?,
        column(&request.cf)?,
    );
    let (mut spool, mut ranges) = (Spool::new(&session.budget), request.ranges.into_iter().peekable());
    while let Some(pb::KeyRange { start_key, end_key }) = ranges.next() {
        // As in TiKV, a range without an end stops where the next one starts.
        let end_key = match ranges.peek() {
            Some(next) if end_key.is_empty() => next.start_key.clone(),
            _ => end_key,
        };
        let range = range(start_key, end_key, request.reverse);
        let mut pages = Pages::new(&scope, Source::Raw(column), [range]);
        (pages.is_reverse, pages.keys_only) = (request.reverse, request.key_only);
        Output::first(request.each_limit).write(pages, &mut spool).await?;
    }
    Ok(spool.finish()?)
}

pub(crate) async fn raw_keys(session: &Session, request: pb::RawBatchGetRequest) -> Result<Reply, Error> {
    let scope = Scope::new(session, Raw, request.context)?;
    let keys = request.keys.into_iter().map(Part::Key);
    let pages = Pages::new(&scope, Source::Raw(column(&request.cf)?), keys);
    Output::first(u32::MAX).reply(session, pages).await
}

pub(crate) async fn txn(session: &Session, request: pb::ScanRequest) -> Result<Reply, Error> {
    let scope = Scope::for_scan(session, Txn, request.context)?;
    let range = range(request.start_key, request.end_key, request.reverse);
    let mut pages = Pages::new(
        &scope,
        Source::isolated(&scope, scope.snapshot(request.version)),
        [range],
    );
    (pages.is_reverse, pages.keys_only) = (request.reverse, request.key_only);
    let output = Output {
        step: request.sample_step.max(1),
        ..Output::first(request.limit)
    };
    output.reply(session, pages).await
}

pub(crate) async fn txn_keys(session: &Session, request: pb::BatchGetRequest) -> Result<Reply, Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    let keys = request.keys.into_iter().map(Part::Key);
    let at = ReadAt {
        wants_commit_ts: request.need_commit_ts,
        ..scope.snapshot(request.version)
    };
    let pages = Pages::new(&scope, Source::isolated(&scope, at), keys);
    Output::first(u32::MAX).reply(session, pages).await
}

pub(crate) async fn locks(session: &Session, request: pb::ScanLockRequest) -> Result<Reply, Error> {
    let (scope, mut spool) = (
        Scope::new(session, Txn, request.context)?,
        Spool::new(&session.budget),
    );
    let mut left = scope.clamp(KeyRange::new(request.start_key, request.end_key));
    let mut limit = if request.limit == 0 {
        u32::MAX
    } else {
        request.limit
    };
    while let Some(range) = left.filter(|_| limit > 0) {
        let read = OrderedRead::ScanLocks {
            range,
            max_ts: request.max_version,
            limit,
        };
        let OrderedAnswer::Locks { locks, rest } = scope.read(read).await? else {
            return Err(unexpected_answer().into());
        };
        (limit, left) = (limit.saturating_sub(locks.len() as u32), rest);
        for lock in locks {
            spool.field(LOCKS_FIELD, &lock_info(lock)).await?;
        }
    }
    Ok(spool.finish()?)
}

/// The range of a scan request. A reverse scan starts below its `start` and goes down to its `end`.
fn range(start: Bytes, end: Bytes, is_reverse: bool) -> Part {
    let (low, high) = if is_reverse { (end, start) } else { (start, end) };
    Part::Range(KeyRange::new(low, high))
}
