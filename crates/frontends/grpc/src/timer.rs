//! Tells the node how each call has ended, and how long it took.

use std::time::Instant;

use crate::session::Session;

/// How a call has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// With its answer, which in a read may be a lock.
    Ok,
    /// The client is to retry, perhaps elsewhere.
    RegionError,
    /// With a key error, or the like.
    Refused,
    /// With a status.
    Failed,
    /// The client has not waited.
    Cancelled,
}

impl Ending {
    /// As the value of a label.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::RegionError => "region_error",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// A call under way. One that is dropped before its end counts as cancelled.
pub(crate) struct Timer<'a> {
    session: &'a Session,
    method: &'static str,
    began: Instant,
    ending: Ending,
}

impl<'a> Timer<'a> {
    pub(crate) fn start(session: &'a Session, method: &'static str) -> Self {
        Self {
            session,
            method,
            began: Instant::now(),
            ending: Ending::Cancelled,
        }
    }

    pub(crate) fn end(mut self, ending: Ending) {
        self.ending = ending;
        drop(self);
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.session
            .node
            .count(self.method, self.ending, self.began.elapsed());
    }
}
