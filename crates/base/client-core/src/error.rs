//! Errors and outcomes of commands.

use std::fmt;
use std::time::Duration;

use crate::resp::Reply;

/// Why a command has no answer. The kind says what the caller can do.
///
/// | kind | for a write | what to do |
/// | --- | --- | --- |
/// | [`NotApplied`](Self::NotApplied) | not applied, and never will be | send it again if you like |
/// | [`Unknown`](Self::Unknown) | may be applied, now or later, at most once | settle it with `Client::status` |
/// | [`Refused`](Self::Refused) | not applied: invalid, or it does not fit the key's value | correct the command |
/// | [`Unavailable`](Self::Unavailable) | (reads only) | send it again |
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The write was not applied and never will be.
    #[error("not applied: {0}")]
    NotApplied(Reason),
    /// The write may have been applied, or may still be, at most once.
    #[error("outcome unknown: {reason}")]
    Unknown {
        /// Why the outcome is unknown.
        reason: Reason,
        /// To be used with `Client::status`. `None` for a command that was sent without a session (the identity for
        /// exactly-once writes), for one that blocks, and for ordered keys.
        write: Option<WriteId>,
    },
    /// The read got no answer within its deadline.
    #[error("no answer: {0}")]
    Unavailable(Reason),
    /// The server refused the command. Nothing was changed, except by a script before it failed.
    #[error("{0}")]
    Refused(ServerError),
}

impl Error {
    /// Whether the write may have been applied, or may still be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }
}

/// How a write ended, for callers that prefer to match on three cases.
///
/// ```
/// # use quorate_client_core as quorate_client;
/// use quorate_client::{Error, Outcome, Reason};
///
/// let result: Result<u64, Error> = Err(Error::NotApplied(Reason::TooManyUnderWay));
/// assert!(matches!(Outcome::from(result), Outcome::NotApplied(_)));
/// ```
#[derive(Clone, PartialEq, Debug)]
pub enum Outcome<T> {
    /// The write was applied, with this answer.
    Applied(T),
    /// The write was not applied and never will be.
    NotApplied(Error),
    /// The write may have been applied, or may still be, at most once.
    Unknown(Error),
}

impl<T> From<Result<T, Error>> for Outcome<T> {
    fn from(result: Result<T, Error>) -> Self {
        match result {
            Ok(answer) => Self::Applied(answer),
            Err(error) if error.is_unknown() => Self::Unknown(error),
            Err(error) => Self::NotApplied(error),
        }
    }
}

/// The reason why the last attempt at a command failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// No connection to a node. The command was not sent.
    #[error("cannot connect to {addr}: {why}")]
    NoConnection {
        /// The node's address.
        addr: String,
        /// The system's error message.
        why: String,
    },
    /// The connection broke after the command was sent.
    #[error("the connection to {addr} broke: {why}")]
    ConnectionLost {
        /// The node's address.
        addr: String,
        /// The system's error message.
        why: String,
    },
    /// A node did not answer in time.
    #[error("{addr} did not answer for {:.1} s", waited.as_secs_f64())]
    Silence {
        /// The node's address.
        addr: String,
        /// How long the client waited.
        waited: Duration,
    },
    /// A node replied with an error, which this holds unchanged. When displayed, it omits what the kind of the
    /// [`Error`] says already.
    #[error("{}", reason_of(.0))]
    Server(String),
    /// The shard has forgotten the session, so it cannot tell whether an earlier attempt ran.
    #[error("the shard has forgotten the session")]
    Forgotten,
    /// A call of `Client::status` settled that the write never runs.
    #[error("a status settled that the write never runs")]
    NeverRuns,
    /// As many commands are under way as the options allow, and none ended in time.
    #[error("too many commands under way")]
    TooManyUnderWay,
    /// No session could be opened in time.
    #[error("no session could be opened")]
    NoSession,
    /// The system could not provide a runtime.
    #[error("no runtime: {0}")]
    Runtime(String),
    /// The client was given no node.
    #[error("no node was named")]
    NoNode,
    /// The deadline passed before the first attempt.
    #[error("no time was left")]
    NoTime,
    /// Another transaction has written one of the keys since this one began, or has found its locks expired.
    #[error("the transaction conflicts with another one")]
    Conflict,
    /// Another transaction kept a key locked until the deadline.
    #[error("a key is locked by another transaction")]
    Locked,
    /// The command that commits a transaction was sent, and it is not known to have failed.
    #[error("the commit of transaction {} was not confirmed: {why}", transaction.start_ts)]
    Undecided {
        /// To be used with [`Txn::settle`](crate::ordered::Txn::settle).
        transaction: Box<TransactionId>,
        /// How the command ended.
        why: String,
    },
}

/// An error reply without its code, and without the ending that repeats the code's meaning.
fn reason_of(reply: &str) -> &str {
    let codes = ["NOTAPPLIED ", "UNKNOWN ", "CLUSTERDOWN "];
    let text = codes.iter().find_map(|code| reply.strip_prefix(code));
    let text = text.unwrap_or(reply);
    let endings = [
        "; the write was not applied",
        "; the write may or may not have been applied",
    ];
    let ended = endings.iter().find_map(|ending| text.strip_suffix(ending));
    ended.unwrap_or(text)
}

/// An error reply of a server, unchanged. Its first word is the code.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServerError(pub(crate) String);

impl ServerError {
    /// An error reply with this text.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// The code, such as `ERR` or `CROSSSLOT`.
    #[must_use]
    pub fn code(&self) -> &str {
        self.0.split(' ').next().unwrap_or_default()
    }
}

/// The error for a reply that does not fit its command.
#[must_use]
pub fn unexpected(reply: &Reply) -> Error {
    invalid(&format!("the reply does not fit the command: {reply:?}"))
}

/// The error for something that the client refuses by itself.
#[must_use]
pub fn invalid(why: &str) -> Error {
    Error::Refused(ServerError(format!("ERR {why}")))
}

/// Identifies a write that was sent under a session, for `Client::status`. Another client or process can use it, too.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct WriteId {
    /// The session.
    pub session: SessionId,
    /// The write's number in the session.
    pub seq: u64,
    /// The key that it writes.
    pub key: bytes::Bytes,
}

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.session, self.seq, self.key.escape_ascii())
    }
}

/// Identifies a transaction on ordered keys. Another client or process can use it, too.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct TransactionId {
    /// The timestamp of its start.
    pub start_ts: u64,
    /// The key whose commit decides it.
    pub primary: bytes::Bytes,
}

/// A session's id: 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u128);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The text is not the id of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a session's id is 32 hexadecimal digits")]
pub struct BadSessionId;

impl std::str::FromStr for SessionId {
    type Err = BadSessionId;

    fn from_str(text: &str) -> Result<Self, BadSessionId> {
        // `from_str_radix` alone would accept a sign.
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = digits.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        id.map(Self).ok_or(BadSessionId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_the_outcome_once_and_round_times() {
        let server = |text: &str| Reason::Server(text.into());
        let reply = "NOTAPPLIED no majority: 1 of 3 nodes can be reached; the write was not applied";
        let unknown =
            "UNKNOWN the connection to the leader broke; the write may or may not have been applied";
        let waited = Duration::from_nanos(1_880_064_369);
        let addr = "a:1".to_owned();
        for (error, shown) in [
            (
                Error::NotApplied(server(reply)),
                "not applied: no majority: 1 of 3 nodes can be reached",
            ),
            (
                Error::Unknown {
                    reason: server(unknown),
                    write: None,
                },
                "outcome unknown: the connection to the leader broke",
            ),
            (
                Error::Unavailable(server("CLUSTERDOWN shard 3 has no leader")),
                "no answer: shard 3 has no leader",
            ),
            (
                Error::Unavailable(Reason::Silence { addr, waited }),
                "no answer: a:1 did not answer for 1.9 s",
            ),
        ] {
            assert_eq!(error.to_string(), shown);
        }
    }
}
