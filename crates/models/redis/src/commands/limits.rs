//! Limits on how much work and memory a small request can cause on every replica.
//!
//! A reply's *allowance* lets it exceed the usual limit: for a script, or to make room for a key beside the longest value.
//! A command's *revision* is the version of its behavior that its log entry asks for. Limits that came later apply only to
//! later revisions, so that old entries replay as before.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Token, limits};
use quorate_storage::engine::EngineError;

use super::{Failure, Spec};
use crate::keys::{Keys, Revision};
use crate::layout::EncodingLevel;
use crate::meter::Meter;

pub(crate) const REPLY_TOO_LONG: Failure =
    Failure::new("ERR the reply would be longer than 64 MiB; ask for less at a time");
pub(crate) const TOO_LONG_FOR_SCRIPT: Failure =
    Failure::new("ERR the reply would be longer than a script may read on this node; ask for less at a time");

/// Rewords the refusal of a long reply if the limit was not that for clients, but this allowance of a script.
pub(super) fn for_allowance(failure: Failure, allowance: usize) -> Failure {
    if allowance > limits::current().value && failure == REPLY_TOO_LONG {
        TOO_LONG_FOR_SCRIPT
    } else {
        failure
    }
}

/// Whether a command was refused for the length of its reply.
pub(crate) fn is_too_long(reply: &Reply) -> bool {
    matches!(reply.tokens().next(), Some(Token::Error(text)) if text == REPLY_TOO_LONG.text())
}

/// The limit on the reply of one command.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyLimit(usize);

impl ReplyLimit {
    /// For a reply that goes to a client. Replicas must agree on it, since a command that exceeds it changes nothing.
    pub(super) fn of_client() -> Self {
        Self(limits::current().reply)
    }

    /// A reply that only a script sees may have a limit that depends on the node, because replicas get only the script's
    /// effects.
    #[inline]
    pub(super) fn of(reply: &ReplyWriter) -> Self {
        let limits = limits::current();
        Self(limits.reply.max(reply.allowance() + limits.framing))
    }

    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// Fails if a reply of this size is too long. Every command is checked when it ends. Commands that can repeat
    /// a value, or stop early, also check as they go.
    #[inline]
    pub(super) fn check(self, bytes: usize) -> Result<(), Failure> {
        if bytes > self.0 {
            return Err(REPLY_TOO_LONG);
        }
        Ok(())
    }
}

/// Fails if what has been written of a reply is too long.
#[inline]
pub(super) fn check_reply(reply: &ReplyWriter) -> Result<(), Failure> {
    ReplyLimit::of(reply).check(reply.len())
}

pub(crate) const WRITTEN_TOO_MUCH: Failure =
    Failure::new("ERR the transaction has written more than 256 MiB; this command was not run");

/// Gives the reply of the current command room for a key and a field besides the longest value, if its revision has that.
#[inline]
pub(super) fn allow_key_and_field(keys: &Keys<'_, '_>, reply: &mut ReplyWriter) {
    if keys.revision >= Revision::LongElements {
        let limits = limits::current();
        reply.set_allowance(reply.allowance().max(limits.element_reply - limits.framing));
    }
}

/// Gives XINFO STREAM room for the first and the last entry, if its revision has that. No other command tells a stream's
/// counters, which an export needs.
pub(super) fn allow_two_entries(keys: &Keys<'_, '_>, reply: &mut ReplyWriter) {
    if keys.revision >= Revision::LongElements {
        let limits = limits::current();
        reply.set_allowance(reply.allowance().max(limits.stream_info_reply - limits.framing));
    }
}

/// Replies with an element that a command has popped. One that release 0.1.4 has stored may be longer than a value. It gets
/// room of its own, because nobody could reach the elements behind it otherwise.
#[inline]
pub(super) fn reply_popped(keys: &Keys<'_, '_>, reply: &mut ReplyWriter, element: &[u8]) {
    let limits = limits::current();
    if element.len() > limits.value && keys.revision >= Revision::LongElements {
        reply.set_allowance(reply.allowance().max(limits.key + element.len()));
    }
    keys.txn.note_buffer(reply.len() + element.len());
    reply.bulk(element);
}

/// Refuses a script's command that could store more than a client's command can carry. Removals may name longer elements.
pub(super) fn check_script_arguments(spec: &Spec, args: &[Bytes]) -> Result<(), Failure> {
    let value_max = limits::current().value;
    // The payload of RESTORE may hold many elements, which are checked when it is read.
    if args.iter().map(Bytes::len).sum::<usize>() <= value_max
        || spec.name.starts_with("restore")
        || !spec.adds_data(&super::Args(args))
    {
        return Ok(());
    }
    if args.iter().any(|argument| argument.len() > value_max) {
        return Err(Failure::TOO_LONG);
    }
    if spec.group == "hash" {
        // Every command that sets fields ends with them, each followed by its value.
        let (_, pairs) = args.as_rchunks();
        pairs
            .iter()
            .try_for_each(|[field, value]| check_field(field, value))?;
    }
    Ok(())
}

/// A field travels together with its value, in replies and in backups.
pub(super) fn check_field(field: &[u8], value: &[u8]) -> Result<(), Failure> {
    if field.len() + value.len() > limits::current().field_and_value {
        return Err(Failure::new(
            "ERR a field and its value are longer than 64 MiB together",
        ));
    }
    Ok(())
}

/// Whether the transaction has reached its write limit, which exists because all changes of a log entry are in memory at
/// once. The limit is higher in a shard that uses the newer encodings of large keys.
pub(super) fn has_written_too_much(keys: &mut Keys<'_, '_>) -> Result<bool, EngineError> {
    let bytes = keys.txn.meter.as_ref().map_or(0, Meter::bytes);
    let limits = limits::current();
    Ok(bytes > limits.written_in_old_encodings
        && (bytes > limits.written || !keys.creates(EncodingLevel::Indexed)?))
}

/// BITOP and SORT BY keep a string in memory once for each time that it is named.
pub(super) fn check_sources(bytes: usize) -> Result<(), Failure> {
    if bytes > limits::current().sources {
        return Err(Failure::new(
            "ERR the source strings are longer than 1 GiB together",
        ));
    }
    Ok(())
}

/// The most steps that one command may spend on matching a glob pattern.
pub(super) const MATCH_STEPS_MAX: usize = 1 << 29;
pub(super) const MATCH_TOO_LONG: Failure =
    Failure::new("ERR matching takes too long; use a simpler pattern or a lower COUNT");

/// The most strings in the payload of a RESTORE.
pub(super) const RESTORED_MAX: usize = 1 << 22;
pub(super) const RESTORED_TOO_MANY: Failure = Failure::new("ERR the payload has more than 4194304 strings");

/// A collection is in memory once for each time that a command names it.
pub(super) fn check_repeats(keys: &[Bytes]) -> Result<(), Failure> {
    const REPEATS_MAX: usize = 10_000;
    if keys.len() > REPEATS_MAX && keys.len() - BTreeSet::from_iter(keys).len() > REPEATS_MAX {
        return Err(Failure::new("ERR more than 10000 of the keys are repetitions"));
    }
    Ok(())
}
