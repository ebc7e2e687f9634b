//! How a command fails.

use quorate_storage::engine::EngineError;
use serde::{Deserialize, Serialize};

/// The most of a client's text that an error repeats.
const SHOWN_BYTES_MAX: usize = 200;

/// The text of an error reply. Client libraries recognize the words of Redis's search module, so those are kept, also where
/// they lack an error code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal(pub String);

/// Why a command has no result.
#[derive(Debug)]
pub enum Error {
    /// The command is at fault, or exceeds a limit.
    Refused(Refusal),
    /// The storage engine has failed, holds corrupt data, or has postponed a read.
    Engine(EngineError),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

/// Returns a [`Refusal`] with a formatted text from the calling function.
macro_rules! refuse {
    ($($text:tt)+) => {
        return Err($crate::error::Refusal(format!($($text)+)).into())
    };
}
pub(crate) use refuse;

/// A client's text, fit for the one line of an error.
pub(crate) fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES_MAX)]).replace(char::is_control, " ")
}
