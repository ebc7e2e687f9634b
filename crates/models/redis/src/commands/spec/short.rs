//! The types of a command's *short form*: a compact [`Op`] or [`Query`] that is sent and logged in place of
//! the command's arguments.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use quorate_proto::{Op, Query};

use crate::commands::{Failure, Words};

/// Parses a request with a valid arity into its short form. The time is used only to check that a deadline
/// fits into 64 bits; the leader computes the deadline itself (T1).
pub type Parser = fn(&dyn Words, u64) -> Parsed;

/// What a [`Parser`] returns.
pub type Parsed = Result<Compact, Failure>;

/// What a command asks of the shard that has its first key.
#[derive(Debug)]
pub enum Compact {
    /// A write.
    Write(Op),
    /// A read.
    Read(Query),
    /// These arguments have no short form, so the command is sent as its words. They may well be valid.
    NoCompactForm {
        /// The error at the shard, unless the command's function finds another one first, such as WRONGTYPE.
        otherwise: Failure,
    },
}

/// How the answer to a short form becomes the reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// The answer is the reply.
    Plain,
    /// 1 if the write was done, 0 if its condition failed.
    Flag,
    /// A string, which is empty if the key does not exist.
    BulkOrEmpty,
    /// The deadline in seconds.
    DeadlineS,
}
