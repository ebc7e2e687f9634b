//! Limits on how much work and memory a small request can cause on every replica.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Token};
use quorate_storage::engine::EngineError;

use super::Failure;
use crate::keys::Keys;
use crate::layout::VALUE_BYTES_MAX;
use crate::meter::Meter;

/// The longest value plus its framing. A reply must fit into one message between nodes.
const REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX as usize + FRAMING_BYTES;
const FRAMING_BYTES: usize = 32 << 10;

pub(super) const REPLY_TOO_LONG: Failure =
    Failure::new("ERR the reply would be longer than 64 MiB; ask for less at a time");
const TOO_LONG_FOR_SCRIPT: Failure =
    Failure::new("ERR the reply would be longer than a script may read on this node; ask for less at a time");

/// Whether a command was refused for the length of its reply.
pub(crate) fn is_too_long(reply: &Reply) -> bool {
    matches!(reply.tokens().next(), Some(Token::Error(text)) if text == REPLY_TOO_LONG.text())
}

/// The limit on the reply of one command.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyLimit(usize);

impl ReplyLimit {
    /// For a reply that goes to a client. Replicas must agree on it, since a command that exceeds it changes nothing.
    pub(super) const OF_CLIENT: Self = Self(REPLY_BYTES_MAX);

    /// A reply that only a script sees may have a limit that depends on the node, because replicas get only the script's
    /// effects.
    #[inline]
    pub(super) fn of(reply: &ReplyWriter) -> Self {
        Self(REPLY_BYTES_MAX.max(reply.allowance() + FRAMING_BYTES))
    }

    pub(super) fn bytes(self) -> usize {
        self.0
    }

    pub(super) fn failure(self) -> Failure {
        if self.0 == REPLY_BYTES_MAX {
            REPLY_TOO_LONG
        } else {
            TOO_LONG_FOR_SCRIPT
        }
    }

    /// Fails if a reply of this size is too long. Every command is checked when it ends. Commands that can repeat
    /// a value, or stop early, also check as they go.
    #[inline]
    pub(super) fn check(self, bytes: usize) -> Result<(), Failure> {
        if bytes > self.0 {
            return Err(self.failure());
        }
        Ok(())
    }
}

/// Fails if what has been written of a reply is too long.
#[inline]
pub(super) fn check_reply(reply: &ReplyWriter) -> Result<(), Failure> {
    ReplyLimit::of(reply).check(reply.len())
}

/// The limit on a log entry's changes, which are all in memory at once.
pub(super) const WRITTEN_BYTES_MAX: usize = 256 << 20;
/// The same limit with the new encodings of large keys: they have longer headers, chunks have keys, and the
/// rows of rehashed members are up to a quarter longer.
const WRITTEN_IN_NEW_ENCODINGS_BYTES_MAX: usize = 384 << 20;
pub(super) const WRITTEN_TOO_MUCH: Failure =
    Failure::new("ERR the transaction has written more than 256 MiB; this command was not run");

/// Whether the transaction has reached its write limit.
pub(super) fn has_written_too_much(keys: &mut Keys<'_, '_>) -> Result<bool, EngineError> {
    let bytes = keys.txn.meter.as_ref().map_or(0, Meter::bytes);
    Ok(bytes > WRITTEN_BYTES_MAX
        && (bytes > WRITTEN_IN_NEW_ENCODINGS_BYTES_MAX || !keys.has_new_encodings()?))
}

/// BITOP and SORT BY keep a string in memory once for each time that it is named.
pub(super) fn check_sources(bytes: usize) -> Result<(), Failure> {
    if bytes > 1 << 30 {
        return Err(Failure::new(
            "ERR the source strings are longer than 1 GiB together",
        ));
    }
    Ok(())
}

pub(super) const MATCH_STEPS_MAX: usize = 1 << 29;
pub(super) const MATCH_TOO_LONG: Failure =
    Failure::new("ERR matching takes too long; use a simpler pattern or a lower COUNT");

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
