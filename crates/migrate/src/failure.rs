//! The error with which an import, export or restore stops.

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
    /// Anything else.
    Other,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            cause: Cause::Other,
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(message).because(Cause::Usage)
    }

    pub(crate) fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }
}
