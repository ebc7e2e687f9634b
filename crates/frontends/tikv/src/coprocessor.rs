//! TinyKV's `Coprocessor` call: evaluates a part of an SQL statement on the rows of one region (`docs/sql.md`, ADR 33).
//!
//! The call reads pages like a scan, so it has a scan's permissions and snapshot. Each page is evaluated on a thread of
//! the [`Pool`] while the next one is read. That work is cut into short slices, and the call's task starts each of them.
//! So calls take turns on the threads, and a cancelled call stops after the slice that is running.

mod job;
mod pool;

use quorate_coprocessor::{Evaluation, Limit};
use quorate_proto::KeySpace::Txn;
use quorate_proto::ordered::KeyRange;

use self::job::Job;
pub use self::pool::Pool;
use crate::errors::Error;
use crate::messages::coprocessor as pb;
use crate::pages::{Pages, Pairs, Part, Source};
use crate::reply::{Reply, Spool};
use crate::scope::Scope;
use crate::session::Session;

/// The number of the field `Response::data`.
const DATA: u32 = 1;
/// A range of at most this many rows is read by its keys. An index lookup sends thousands of such ranges, and keys are
/// read in batches, whereas each scan is a request of its own.
const RANGE_KEYS_MAX: u64 = 16;
/// Pages grow from this size, so that a `LIMIT` behind a condition reads little more than it needs.
const FIRST_PAGE_ROWS: u32 = 256;

/// Why a call gives no result.
enum Failure {
    /// A lock, or an error that any read can have.
    Read(Error),
    Evaluation(quorate_coprocessor::Error),
    /// Other calls use the memory that this one needs.
    Busy,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Read(error)
    }
}

impl From<quorate_coprocessor::Error> for Failure {
    fn from(error: quorate_coprocessor::Error) -> Self {
        Self::Evaluation(error)
    }
}

/// TinySQL takes a gRPC status for a dead store, so all that can be said in the response is said there.
pub(crate) async fn call(session: &Session, request: pb::Request) -> Result<Reply, Error> {
    let failure = match answer(session, request).await {
        Ok(answer) => return Ok(answer.nested(DATA)),
        Err(failure) => failure,
    };
    session.budget.coprocessor().count(&failure);
    match failure {
        Failure::Read(error) => Err(error),
        // A region error makes the client repeat the call after a pause.
        Failure::Busy => Err(Error::region(
            "the coprocessor's memory is in use by other queries",
            |_| (),
        )),
        Failure::Evaluation(error) => match error.answer() {
            Some(data) => Ok(Reply::from(pb::Response {
                data: data.into(),
                ..pb::Response::default()
            })),
            None => Err(Error::invalid(error.to_string())),
        },
    }
}

async fn answer(session: &Session, request: pb::Request) -> Result<Reply, Failure> {
    let (scope, pool) = (
        Scope::new(session, Txn, request.context)?,
        session.budget.coprocessor(),
    );
    Limit::Ranges.check(request.ranges.len())?;
    let ranges = request.ranges.into_iter();
    let ranges =
        Vec::from_iter(ranges.filter_map(|range| scope.clamp(KeyRange::new(range.start, range.end))));
    let memory = pool.reservation();
    let prepare = move || {
        let evaluation = Evaluation::new(request.tp, request.data)?;
        let parts = parts(&evaluation, ranges);
        let (is_descending, needs_values) = (evaluation.is_descending(), evaluation.needs_values());
        Ok((
            Job::new(evaluation, &parts, memory)?,
            parts,
            is_descending,
            needs_values,
        ))
    };
    let (mut job, parts, is_descending, needs_values) = pool.run(prepare).await?;

    let mut pages = Pages::new(
        &scope,
        Source::isolated(&scope, scope.snapshot(request.start_ts)),
        parts,
    );
    pages.is_reverse = is_descending;
    pages.keys_only = !needs_values;
    let (mut spool, mut page, mut page_rows) = (Spool::new(&session.budget), Pairs::new(), FIRST_PAGE_ROWS);
    loop {
        let rows_wanted = job.rows_wanted().saturating_sub(page.len() as u64);
        let read = async {
            Ok(match rows_wanted.min(page_rows.into()) as u32 {
                0 => Ok(None),
                rows => pages.next(rows).await,
            })
        };
        let (next, ()) = tokio::try_join!(read, job.push(page, pool, &mut spool))?;
        // Once a limit is satisfied, it does not matter what the next page has, or whether it could be read.
        if job.rows_wanted() == 0 {
            break;
        }
        let Some(next) = next? else { break };
        (page, page_rows) = (next, page_rows.saturating_mul(4));
    }
    drop(pages);
    job.finish(pool, &mut spool).await?;
    Ok(spool.finish().map_err(Error::from)?)
}

/// What to read, in the order in which the evaluation needs it.
fn parts(evaluation: &Evaluation, ranges: Vec<KeyRange>) -> Vec<Part> {
    let mut parts = Vec::with_capacity(ranges.len());
    for range in ranges {
        match evaluation.row_keys(&range.start, &range.end, RANGE_KEYS_MAX) {
            Some(keys) => parts.extend(keys.into_iter().map(Part::Key)),
            None => parts.push(Part::Range(range)),
        }
    }
    if evaluation.is_descending() {
        parts.reverse();
    }
    parts
}
