//! The coprocessor: the part of an SQL statement that TinySQL has its store evaluate (`docs/sql.md`, ADR 33).
//!
//! A request is a query plan, or asks for the statistics of `ANALYZE TABLE`. The caller makes an [`Evaluation`] of it,
//! pushes the key-value pairs of the request's ranges into that, and takes the encoded answer out in pieces. Nothing here
//! reads storage, a clock or global randomness, so the same pairs always give the same bytes. Requests and pairs are
//! untrusted: whatever is malformed, or exceeds a [`Limit`], is an [`Error`].
//!
//! | module | subject |
//! | --- | --- |
//! | `executor` | query plans: selection, limit, aggregation, top N, and the answer's chunks |
//! | `statistics` | histograms, sketches and samples |
//! | `expression` | constants, columns and functions |
//! | `scan` | turns a pair of a table or an index into a row of values |
//! | `codec` | TinySQL's encodings of values, keys and rows |
//! | `value`, `context` | SQL values and their conversions; a request's flags, warnings and use of memory |
//! | `messages`, `error` | protocol buffers; errors and limits |

mod codec;
mod context;
mod error;
mod executor;
mod expression;
pub mod messages;
mod scan;
mod statistics;
mod value;

use bytes::Bytes;

use context::Context;
pub use error::{Error, Limit};
use executor::Query;
use messages::Decoder;
use scan::Scan;
use statistics::Analysis;

/// The request type of a query, whose data is a [`messages::DagRequest`].
pub const QUERY: i64 = 103;
/// The request type of `ANALYZE TABLE`, whose data is a [`messages::AnalyzeRequest`].
pub const ANALYZE: i64 = 104;

/// One request, while it is evaluated.
///
/// Call [`push`](Self::push) with each pair until there are no more or [`rows_wanted`](Self::rows_wanted) is 0, and then
/// [`finish`](Self::finish) until it returns `true`. Each call does a bounded amount of work, and may append to `answer`,
/// which the caller can empty at any time. After an error, all of the answer so far is void.
pub struct Evaluation {
    context: Context,
    task: Task,
}

enum Task {
    Query(Query),
    Analysis(Analysis),
}

impl Evaluation {
    /// Decodes and checks a request of type [`QUERY`] or [`ANALYZE`].
    ///
    /// # Errors
    /// The request is malformed, uses something that is not supported, or exceeds a limit.
    pub fn new(request_type: i64, data: Bytes) -> Result<Self, Error> {
        let plan_bytes = data.len();
        Limit::PlanBytes.check(plan_bytes)?;
        let (mut decoder, mut context) = (Decoder::default(), Context::default());
        let task = match request_type {
            QUERY => Task::Query(Query::new(data, &mut decoder, &mut context)?),
            ANALYZE => Task::Analysis(Analysis::new(data, &mut decoder, &mut context)?),
            other => return Err(Error::unsupported("request type", other)),
        };
        context.reserve(plan_bytes + decoder.decoded_bytes())?;
        Ok(Self { context, task })
    }

    fn scan(&self) -> Option<&Scan> {
        match &self.task {
            Task::Query(query) => Some(&query.scan),
            Task::Analysis(analysis) => analysis.scan(),
        }
    }

    /// Whether the pairs must be pushed from the greatest key down.
    #[must_use]
    pub fn is_descending(&self) -> bool {
        self.scan().is_some_and(|scan| scan.is_descending)
    }

    /// Whether the pairs' values are used. If not, they may be pushed as empty.
    #[must_use]
    pub fn needs_values(&self) -> bool {
        self.scan().is_some_and(Scan::needs_values)
    }

    /// All keys that rows in `[start, end)` can have, in ascending order, if they are at most `keys_max`. The caller can
    /// then get those keys instead of scanning the range.
    ///
    /// The ranges of an index always need a scan, because even a unique index has longer keys for NULLs.
    #[must_use]
    pub fn row_keys(&self, start: &[u8], end: &[u8], keys_max: u64) -> Option<Vec<Bytes>> {
        self.scan().filter(|scan| scan.is_of_table())?;
        codec::key::row_keys(start, end, keys_max)
    }

    /// The most further pairs that can affect the answer. At 0 a `LIMIT` is satisfied.
    #[must_use]
    pub fn rows_wanted(&self) -> u64 {
        match &self.task {
            Task::Query(query) => query.rows_wanted(),
            Task::Analysis(_) => u64::MAX,
        }
    }

    /// The memory that is held for the plan, groups, top rows and statistics. It never exceeds [`Limit::Memory`].
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.context.memory_bytes()
    }

    /// Evaluates the next pair.
    ///
    /// # Errors
    /// The pair is malformed, an expression fails, or a limit is exceeded.
    pub fn push(&mut self, key: &[u8], value: &[u8], answer: &mut Vec<u8>) -> Result<(), Error> {
        self.context.begin_row();
        match &mut self.task {
            Task::Query(query) => query.push(key, value, &mut self.context, answer),
            Task::Analysis(analysis) => analysis.push(key, value, &mut self.context),
        }
    }

    /// Produces the next part of what had to wait for the last pair. Returns whether the answer is complete.
    ///
    /// # Errors
    /// An expression fails, or a limit is exceeded.
    pub fn finish(&mut self, answer: &mut Vec<u8>) -> Result<bool, Error> {
        self.context.begin_row();
        match &mut self.task {
            Task::Query(query) => query.finish(&mut self.context, answer),
            Task::Analysis(analysis) => Ok(analysis.finish(answer)),
        }
    }
}
