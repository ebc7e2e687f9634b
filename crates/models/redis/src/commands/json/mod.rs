//! The commands of RedisJSON. `read` has those that change nothing, `write` those that set and remove whole values,
//! `update` those that change numbers, strings and arrays, and `set_many` has JSON.MSET. This file has the steps that they
//! share.
//!
//! With a JSONPath, a command replies for each match, with a null for one of the wrong type. With a legacy path, a read
//! replies for the first match, and a write for the last one that it has changed.

pub(super) mod read;
pub(super) mod set_many;
pub(super) mod update;
pub(super) mod write;

use quorate_proto::ReplyWriter;

use super::{Args, Done, Failure, Stop};
use crate::json::{Allowance, Document, Edits, Number, Path};
use crate::keys::{Class, Keys};

const NO_KEY: Failure = Failure::new("ERR could not perform this operation on a key that doesn't exist");

/// Opens a document for the matches of one path.
fn open(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    path: &Path<'_>,
    allowance: &mut Allowance,
) -> Result<Option<Document>, Stop> {
    Document::open_for(keys, key, std::slice::from_ref(path), allowance)
}

/// Makes edits and publishes the event, unless there are none.
fn save(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    document: Document,
    edits: Edits,
    allowance: &mut Allowance,
    event: &'static str,
) -> Done {
    if !edits.is_empty() {
        let rewrite = document.edit(keys, edits, &mut allowance.on(keys.txn))?;
        document.write(keys, key, rewrite)?;
        keys.notify(Class::Module, event, key);
    }
    Ok(())
}

/// The path at this position. The default is the root, as a legacy path.
fn path_at<'a>(keys: &Keys<'_, '_>, args: &Args<'a>, at: usize) -> Result<Path<'a>, Failure> {
    Path::parse(args.from(at).first().map_or(b".", |path| path), keys.revision)
}

fn check_at_most(args: &Args<'_>, count: usize) -> Result<(), Failure> {
    if args.len() > count {
        Err(args.wrong_number())
    } else {
        Ok(())
    }
}

fn wrong_type(expected: &str, found: &str) -> Failure {
    format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}").into()
}

/// An index of an array; a negative one counts from the end.
fn from_end(index: i64, length: i64) -> i64 {
    if index < 0 { index + length } else { index }
}

fn put_number(reply: &mut ReplyWriter, number: Option<Number>) {
    match number {
        Some(Number::Integer(integer)) if integer <= i64::MAX.into() => reply.int(integer as i64),
        Some(number) => reply.double(number.as_float()),
        None => reply.nil(),
    }
}
