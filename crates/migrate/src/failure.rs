//! The error with which an import, export, backup or restore stops.

use quorate_client::{Error, Reason};
use quorate_text::phrases::{NO_LEADER, NO_MAJORITY};

/// A one-line message for the user, and the kind of error.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The message, which may name a flag that helps.
    pub message: String,
    /// Decides the exit code.
    pub cause: Cause,
}

/// The kinds of [`Failure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The user's options conflict with each other or with the data.
    Usage,
    /// No node of the cluster accepted the connection.
    Connection,
    /// It is not known which writes have run.
    UnknownOutcome,
    /// The user lacks a permission.
    Forbidden,
    /// Anything else.
    Other,
}

impl Failure {
    /// A failure with [`Cause::Other`].
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            cause: Cause::Other,
        }
    }

    /// A failure with [`Cause::Usage`].
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(message).because(Cause::Usage)
    }

    /// The same message with another cause.
    #[must_use]
    pub fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (cause, advice) = match &error {
            Error::Unknown { .. } => (Cause::UnknownOutcome, ""),
            Error::Refused(why) if why.code() == "NOPERM" => (Cause::Forbidden, ""),
            Error::NotApplied(reason) | Error::Unavailable(reason) => (Cause::Other, outage_advice(reason)),
            _ => (Cause::Other, ""),
        };
        Self::new(format!("{error}{advice}")).because(cause)
    }
}

/// Advice for the case that the cluster does not serve.
fn outage_advice(reason: &Reason) -> &'static str {
    match reason {
        Reason::Server(text) if text.contains(NO_MAJORITY) => {
            "; start the other nodes, or see `quorate debug recover` if they are lost for good"
        }
        Reason::Server(text) if !text.contains(NO_LEADER) => "",
        Reason::Server(_) | Reason::Silence { .. } | Reason::ConnectionLost { .. } => {
            "; `/readyz` on the HTTP port of each node tells its state"
        }
        _ => "",
    }
}
