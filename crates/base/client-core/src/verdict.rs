//! Classifies a reply: the command ran, was refused, should be redirected or retried, or has an unknown outcome.

use quorate_text::phrases;

use crate::error::{Reason, ServerError};
use crate::resp::Reply;
use crate::slots::parse_moved;

/// The meaning of a reply.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum ReplyMeaning {
    /// The command ran.
    Done(Reply),
    /// The command is invalid or does not fit the key's value. Repeating it is useless.
    Refused(ServerError),
    /// Another node leads the slot. The command did not run.
    Moved {
        /// The slot, as the node computed it.
        slot: u16,
        /// `host:port`. An empty host means the host of the node that replied.
        addr: String,
    },
    /// The command did not run, and can be repeated.
    NotApplied(Reason),
    /// The command did not run and never will.
    NeverRuns,
    /// The command may have run, or may still run.
    Unknown(Reason),
    /// The shard does not know the session (the identity for exactly-once writes). This attempt did not run.
    Forgotten,
    /// The session was opened later than the shard's time. This attempt did not run.
    SessionFromFuture,
}

/// Interprets a reply. `docs/guarantees.md` explains the errors.
pub(crate) fn of(reply: Reply) -> ReplyMeaning {
    let text = match reply {
        Reply::Error(text) => text,
        reply => return ReplyMeaning::Done(reply),
    };
    if let Some((slot, addr)) = parse_moved(&text) {
        let addr = addr.to_owned();
        return ReplyMeaning::Moved { slot, addr };
    }
    match text.split(' ').next().unwrap_or_default() {
        "NOTAPPLIED" if text.contains(phrases::NEVER_RUNS) => ReplyMeaning::NeverRuns,
        "NOTAPPLIED" | "CLUSTERDOWN" => ReplyMeaning::NotApplied(Reason::Server(text)),
        "UNKNOWN" if text.starts_with(phrases::SESSION_FORGOTTEN) => ReplyMeaning::Forgotten,
        "UNKNOWN" => ReplyMeaning::Unknown(Reason::Server(text)),
        "ERR" if text.starts_with(phrases::SESSION_FROM_FUTURE) => ReplyMeaning::SessionFromFuture,
        "ERR" if text.starts_with(phrases::TOO_MANY_CLIENTS) => {
            ReplyMeaning::NotApplied(Reason::Server(text))
        }
        _ => ReplyMeaning::Refused(ServerError(text)),
    }
}

/// Whether an error reply says that the shard has no majority.
pub(crate) fn is_without_majority(text: &str) -> bool {
    let reason = text
        .strip_prefix("NOTAPPLIED ")
        .or(text.strip_prefix("CLUSTERDOWN "));
    reason.is_some_and(|reason| reason.starts_with(phrases::NO_MAJORITY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_told_apart() {
        let of = |text: &str| of(Reply::Error(text.into()));
        let server = |text: &str| Reason::Server(text.into());
        let busy = "NOTAPPLIED too many requests under way; the write was not applied";
        assert_eq!(of(busy), ReplyMeaning::NotApplied(server(busy)));
        assert_eq!(
            of(
                "NOTAPPLIED a STATUS of this session and number settled that it never runs; the write was not applied"
            ),
            ReplyMeaning::NeverRuns
        );
        let unknown =
            "UNKNOWN no answer came within the deadline; the write may or may not have been applied";
        assert_eq!(of(unknown), ReplyMeaning::Unknown(server(unknown)));
        assert_eq!(
            of("UNKNOWN the shard has forgotten the session or this seq of it; the write did not run now"),
            ReplyMeaning::Forgotten
        );
        assert_eq!(
            of("ERR the session was opened in the future by more than 300 s"),
            ReplyMeaning::SessionFromFuture
        );
        assert_eq!(
            of("MOVED 12182 10.0.0.1:7001"),
            ReplyMeaning::Moved {
                slot: 12182,
                addr: "10.0.0.1:7001".into()
            }
        );
        for refused in ["ERR syntax error", "CROSSSLOT Keys", "MOVED here", "WRONGTYPE"] {
            assert_eq!(of(refused), ReplyMeaning::Refused(ServerError(refused.into())));
        }
    }
}
