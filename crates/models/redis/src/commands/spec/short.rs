//! The types of a command's *short form*: a compact [`Op`] or [`Query`] that is sent and logged in place of
//! the command's arguments.

use quorate_proto::{Op, Query};

use crate::commands::Words;
use crate::error::Failure;

/// Makes the short form of a request whose arity fits. The time only serves to check that a deadline fits 64 bits, because
/// the leader computes it (T1).
pub type Parser = fn(&dyn Words, u64) -> Parsed;

/// What a [`Parser`] returns.
pub type Parsed = Result<Request, Failure>;

/// What a command asks of the shard that has its first key.
#[derive(Debug)]
pub enum Request {
    /// A write.
    Write(Op),
    /// A read.
    Read(Query),
    /// These arguments have no short form. Only the command's function can tell whether this refusal is the reply:
    /// WRONGTYPE, for example, may come first.
    Whole(Failure),
}

/// How the answer to a short form becomes the reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// As it is.
    Plain,
    /// 1 if the write was done, 0 if its condition failed.
    Flag,
    /// `string` if the key exists, otherwise `none`.
    Type,
    /// A string, which is empty if the key does not exist.
    BulkOrEmpty,
    /// The deadline in seconds.
    DeadlineS,
    /// The time until the deadline, in milliseconds.
    RemainingMs,
    /// The same in seconds.
    RemainingS,
}
