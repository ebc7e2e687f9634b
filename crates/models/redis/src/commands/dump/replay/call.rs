//! Helpers for the import of a Redis append-only file, which translates each command in the file into commands that
//! this crate has.

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Token};

use crate::commands::{self, Args, Failure, Stop};
use crate::keys::Keys;

/// Concatenates `words` into one command and runs it. An error reply is returned as an error.
pub(in crate::commands) fn call(keys: &mut Keys<'_, '_>, words: &[&[Bytes]]) -> Result<Reply, Stop> {
    let mut reply = ReplyWriter::default();
    let mut args = words.concat();
    commands::correct(&mut args);
    commands::run(keys, &args, &mut reply)?;
    let reply = reply.finish();
    if let Some(Token::Error(why)) = reply.tokens().next() {
        return Err(Failure::from(String::from_utf8_lossy(&why).into_owned()).into());
    }
    Ok(reply)
}

/// The index of the first argument, from `from` on, that is one of these words.
pub(in crate::commands) fn position(args: Args<'_>, from: usize, words: &[&str]) -> Option<usize> {
    (from..args.len()).find(|at| words.iter().any(|word| args.is(*at, word)))
}

/// Parses a count at `at`, and returns the `count * each` arguments after it.
pub(in crate::commands) fn counted(args: Args<'_>, at: usize, each: usize) -> Result<&[Bytes], Failure> {
    let count = (args.positive(at)? as usize).saturating_mul(each);
    args.from(at + 1).get(..count).ok_or(Failure::SYNTAX)
}
