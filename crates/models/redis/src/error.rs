//! Why a command is refused, in Redis's words.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

/// Why a command is refused. It depends on the command and the replicated state alone, so every replica refuses it alike.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure(Cow<'static, [u8]>);

impl Failure {
    /// The key holds a value of another type.
    pub const WRONG_TYPE: Self =
        Self::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// The options make no sense.
    pub const SYNTAX: Self = Self::new("ERR syntax error");
    /// An argument, or what is stored, is no 64-bit integer.
    pub const NOT_AN_INTEGER: Self = Self::new("ERR value is not an integer or out of range");
    /// An argument is no number.
    pub const NOT_A_FLOAT: Self = Self::new("ERR value is not a valid float");
    /// An index is not there.
    pub const OUT_OF_RANGE: Self = Self::new("ERR index out of range");
    /// A count is negative.
    pub const NOT_POSITIVE: Self = Self::new("ERR value is out of range, must be positive");
    /// There must be a key, and there is none.
    pub const NO_SUCH_KEY: Self = Self::new("ERR no such key");
    /// A sum leaves 64 bits.
    pub const OVERFLOW: Self = Self::new("ERR increment or decrement would overflow");
    /// The value would be too long.
    pub const TOO_LONG: Self = Self::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    /// A key cannot be copied or moved to itself.
    pub const SAME_OBJECT: Self = Self::new("ERR source and destination objects are the same");
    /// No such command.
    pub const UNKNOWN_COMMAND: Self = Self::new("ERR unknown command");

    /// A refusal with a fixed text, which begins with its code.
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
        // It may quote an argument, and the end of a line would end the reply.
        for byte in text.iter_mut().filter(|byte| b"\r\n".contains(byte)) {
            *byte = b' ';
        }
        Self(Cow::Owned(text))
    }
}

/// Why a command ended without a reply.
#[derive(Debug)]
pub enum Stop {
    /// It was refused, and has changed nothing. [`run`] makes a reply of it.
    Refused(Failure),
    /// A read met a key that has expired by the wall clock and is still there: the caller has it removed through the log and
    /// reads again (T2). Answering "absent" at once could be contradicted by a later read on a node whose clock is behind.
    Expired(Bytes),
    /// The engine's error, or damage found in it. It stops the replica.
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

/// What a command's function returns; its reply is in the writer.
pub(crate) type Done = Result<(), Stop>;
