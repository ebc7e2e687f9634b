//! Error replies, in Redis's wording where Redis has the same error.
//!
//! Errors about the outcome of a request (NOTAPPLIED, UNKNOWN and so on) come from the store; `docs/commands.md` lists
//! them.

use quorate_api::arguments::Invalid;
use quorate_model_redis::commands::STORED_SPREAD;
use quorate_proto::Token;
use quorate_store::RouteMode;

pub(crate) use quorate_api::error_replies::not_applied;
pub(crate) use quorate_api::error_replies::not_read;
pub(crate) use quorate_api::error_replies::unavailable;
pub(crate) use quorate_api::error_replies::unknown;
pub(crate) use quorate_api::error_replies::unknown_reason;

/// Advice for a client that needs keys of several slots together. It holds for both ways of numbering databases.
pub(crate) const USE_DATABASE_1: &str =
    "end the URL in /1 (SELECT 1): that database keeps all its keys together";

/// An error reply. Client libraries look at its first word, the code.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    #[error("CROSSSLOT Keys in request don't hash to the same slot")]
    CrossSlot,
    /// CROSSSLOT with advice, for clients that do not know about slots.
    #[error(
        "CROSSSLOT Keys in request don't hash to the same slot; nothing was run. Give them a common {{tag}}, or {USE_DATABASE_1}"
    )]
    CrossSlotExplained,
    /// Any other error: the whole text, including the code.
    #[error("{0}")]
    Fixed(&'static str),
}

impl Failure {
    /// The CROSSSLOT error for a mode. Cluster clients cannot select another database, so they get no advice.
    pub(crate) fn cross_slot(mode: RouteMode) -> Self {
        match mode {
            RouteMode::Proxy => Self::CrossSlotExplained,
            RouteMode::Redirect => Self::CrossSlot,
        }
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        Self::Fixed(invalid.0)
    }
}

/// The text of an error reply.
pub(crate) type Text = Vec<u8>;

/// The most bytes of a client's input that an error quotes, as in Redis.
const QUOTED_BYTES_MAX: usize = 128;

/// The part of a client's input that an error quotes. It ends at a zero byte, as with C's `%.128s`.
pub(crate) fn quoted(bytes: &[u8], bytes_max: usize) -> &[u8] {
    let bytes = &bytes[..bytes.len().min(bytes_max)];
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// The most bytes of an option that an error quotes. Redis has no limit here, and may send megabytes back.
const OPTION_BYTES_MAX: usize = 1024;

/// An error that quotes a part of the client's input.
pub(crate) fn quoting(before: &str, bytes: &[u8], after: &str) -> Text {
    [
        before.as_bytes(),
        quoted(bytes, OPTION_BYTES_MAX),
        after.as_bytes(),
    ]
    .concat()
}

/// Redis's reply to an unknown command.
pub(crate) fn unknown_command<'a>(name: &[u8], args: impl Iterator<Item = &'a [u8]>) -> Text {
    let mut quotes: Text = Vec::new();
    for arg in args {
        if quotes.len() >= QUOTED_BYTES_MAX {
            break;
        }
        let capacity = QUOTED_BYTES_MAX - quotes.len();
        quotes.push(b'\'');
        quotes.extend_from_slice(quoted(arg, capacity));
        quotes.extend_from_slice(b"' ");
    }
    let after = if quotes.is_empty() {
        "'"
    } else {
        "', with args beginning with: "
    };
    let mut text = quoting("ERR unknown command '", quoted(name, QUOTED_BYTES_MAX), after);
    text.extend_from_slice(&quotes);
    text
}

/// Redis's reply to an unknown subcommand.
pub(crate) fn unknown_subcommand(container: &str, subcommand: &[u8]) -> Text {
    quoting(
        "ERR unknown subcommand '",
        quoted(subcommand, QUOTED_BYTES_MAX),
        &format!("'. Try {} HELP.", container.to_ascii_uppercase()),
    )
}

/// Redis's reply to a subcommand with more arguments than it takes.
pub(crate) fn malformed_subcommand(container: &str, subcommand: &[u8]) -> Text {
    quoting(
        "ERR unknown subcommand or wrong number of arguments for '",
        subcommand,
        &format!("'. Try {} HELP.", container.to_ascii_uppercase()),
    )
}

/// The error for a write of several keys, of which some were written and at least one was not.
pub(crate) fn partial(reason: &str) -> Text {
    format!("UNKNOWN {reason}; some of the keys were written and some were not").into_bytes()
}

/// What a command's handler returns. `Ok`: it has replied, or has made a request that will. `Err`: the error is the
/// reply.
pub(crate) type Handled = Result<(), Failure>;

/// Replaces [`STORED_SPREAD`], which is outdated: flushes in transactions and MOVE work at the coordinator.
const SPREAD: &[u8] =
    b"ERR one of the databases is spread over the cluster, so it cannot be swapped; to flush it, or to \
    move a key to or from it, send that command in proxy mode";

/// The text that clients get in place of a token of a shard's reply, if that is an error whose stored text is outdated.
#[inline]
pub(crate) fn reworded(token: &Token) -> Option<Text> {
    let Token::Error(text) = token else { return None };
    // A script's error ends with the position in the script.
    Some([SPREAD, text.strip_prefix(STORED_SPREAD.as_bytes())?].concat())
}
