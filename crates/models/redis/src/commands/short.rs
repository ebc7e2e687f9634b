//! Runs the *short form* of a command: a compact [`Op`](quorate_proto::Op) or [`Query`], which is smaller in
//! the log than the command's arguments and needs no parsing there.
//!
//! Only the most common commands have one. In database 0 the client's node creates it. Otherwise the same
//! parser runs where the command runs.

use quorate_proto::{Answer, Query, ReplyWriter};

use super::{Compact, Done, Failure};
use crate::keys::Keys;
use crate::keys::strings::{sub_range, value};
use crate::ops::{self, resolve};

/// Runs a short form and replies with its answer.
pub(super) fn run(keys: &mut Keys<'_, '_>, request: Compact, reply: &mut ReplyWriter) -> Done {
    match request {
        Compact::Write(op) => {
            let op = resolve(op, keys.now_ms());
            match ops::apply(keys, &op)? {
                Answer::Ok => reply.ok(),
                Answer::Nil => reply.nil(),
                Answer::Int(number) => reply.int(number),
                Answer::Bulk(value) => reply.bulk(&value),
                Answer::Error(error) => return Err(Failure::from(error.to_string()).into()),
                answer => unreachable!("{op:?} answers {answer:?}"),
            }
        }
        Compact::Read(Query::Get { key }) => reply.bulk_or_nil(value(keys, &key)?.as_deref()),
        Compact::Read(Query::StrLen { key }) => {
            reply.length(keys.string(&key)?.map_or(0, |stored| stored.string_len() as u64));
        }
        Compact::Read(Query::GetRange { key, start, end }) => match keys.string(&key)? {
            Some(stored) => {
                reply.bulk(&keys.part(&key, &stored, sub_range(stored.string_len(), start, end))?)
            }
            None => reply.bulk(b""),
        },
        Compact::Read(query) => unreachable!("the command that asks {query:?} has a function"),
        Compact::NoCompactForm { otherwise: failure } => return Err(failure.into()),
    }
    Ok(())
}
