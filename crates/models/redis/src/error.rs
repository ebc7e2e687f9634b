//! How a command fails: with an error reply for the client ([`Failure`]), or without any reply ([`Stop`]).
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

/// The error reply of a refused command. It depends only on the command and the replicated state, so every
/// replica produces the same one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure(Cow<'static, [u8]>);

impl Failure {
    /// The key holds a value of another type.
    pub const WRONG_TYPE: Self =
        Self::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// The options are invalid.
    pub const SYNTAX: Self = Self::new("ERR syntax error");
    /// An argument or a stored value is not a 64-bit integer.
    pub const NOT_AN_INTEGER: Self = Self::new("ERR value is not an integer or out of range");
    /// An argument is not a number.
    pub const NOT_A_FLOAT: Self = Self::new("ERR value is not a valid float");
    /// An index is out of range.
    pub const OUT_OF_RANGE: Self = Self::new("ERR index out of range");
    /// The command requires a key that does not exist.
    pub const NO_SUCH_KEY: Self = Self::new("ERR no such key");
    /// The result does not fit into 64 bits.
    pub const OVERFLOW: Self = Self::new("ERR increment or decrement would overflow");
    /// The value would be too long.
    pub const TOO_LONG: Self = Self::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    /// A key cannot be copied or moved to itself.
    pub const SAME_OBJECT: Self = Self::new("ERR source and destination objects are the same");
    /// No such command.
    pub const UNKNOWN_COMMAND: Self = Self::new("ERR unknown command");

    /// An error with a fixed text, which begins with the error code.
    #[must_use]
    pub const fn new(text: &'static str) -> Self {
        Self(Cow::Borrowed(text.as_bytes()))
    }

    /// The command has too few or too many arguments.
    #[must_use]
    pub fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }

    /// The text that the client is sent.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.0
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<Vec<u8>> for Failure {
    fn from(mut text: Vec<u8>) -> Self {
        // The text may quote an argument, and a line break would end the reply early.
        for byte in text.iter_mut().filter(|byte| b"\r\n".contains(byte)) {
            *byte = b' ';
        }
        Self(Cow::Owned(text))
    }
}

/// Why a command ended without a reply.
#[derive(Debug)]
pub enum Stop {
    /// The command was refused, and has changed nothing. [`run`](crate::commands::run) turns this into an
    /// error reply.
    Refused(Failure),
    /// A read found a key that has expired by the wall clock but is still stored. The caller has it removed
    /// through the log and reads again (T2). Answering "absent" at once could be contradicted by a later read
    /// on a node whose clock is behind.
    Expired(Bytes),
    /// The storage engine has failed or holds corrupt data. This stops the replica.
    Engine(EngineError),
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure)
    }
}

/// The result of a command's function. The reply itself goes to the `ReplyWriter`.
pub(crate) type Done = Result<(), Stop>;
