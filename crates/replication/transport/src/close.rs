//! Reasons for closing a connection.

use std::io;

use crate::frame::FrameError;
use crate::greeting::GreetingError;

/// Why a connection is closed, for the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Close {
    #[error("the peer closed the connection")]
    Eof,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Greeting(#[from] GreetingError),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("the handshake was refused")]
    Refused,
    #[error("the handshake took too long")]
    Deadline,
    #[error("nothing was heard from the peer for too long")]
    Silent,
    #[error("the peer has taken none of the bytes that wait for it for too long")]
    Stalled,
    #[error("a newer connection took its place")]
    Replaced,
    #[error("this node's settings changed, which requires a new handshake")]
    Outdated,
    #[error("on the connection of a worker: {0}")]
    WorkerLink(String),
}
