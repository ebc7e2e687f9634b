//! The short forms of the most common commands: an operation or a query, which is smaller in the log than the command's
//! words and needs no parsing there.
//!
//! One parser makes it: in database 0 on the client's node, and otherwise where the command runs.

use quorate_proto::{Answer, Op, Query, ReplyWriter};

use super::string::value;
use super::{Done, Failure, Words};
use crate::apply::{apply_to, resolve};
use crate::keys::Keys;
use crate::query::sub_range;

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

/// Runs a short form and replies with its answer.
pub(super) fn run(keys: &mut Keys<'_, '_>, request: Request, reply: &mut ReplyWriter) -> Done {
    match request {
        Request::Write(op) => {
            let op = resolve(op, keys.now_ms());
            match apply_to(keys, &op)? {
                Answer::Ok => reply.ok(),
                Answer::Nil => reply.nil(),
                Answer::Int(number) => reply.int(number),
                Answer::Bulk(value) => reply.bulk(&value),
                Answer::Error(error) => return Err(Failure::from(error.to_string()).into()),
                answer => unreachable!("{op:?} answers {answer:?}"),
            }
        }
        Request::Read(Query::Get { key }) => reply.bulk_or_nil(value(keys, &key)?.as_deref()),
        Request::Read(Query::StrLen { key }) => {
            reply.length(keys.string(&key)?.map_or(0, |stored| stored.string_len() as u64));
        }
        Request::Read(Query::GetRange { key, start, end }) => match keys.string(&key)? {
            Some(stored) => {
                reply.bulk(&keys.part(&key, &stored, sub_range(stored.string_len(), start, end))?)
            }
            None => reply.bulk(b""),
        },
        Request::Read(query) => unreachable!("the command that asks {query:?} has a function"),
        Request::Whole(failure) => return Err(failure.into()),
    }
    Ok(())
}
