//! Measures the duration and result of each call, for the metrics.

use std::time::Instant;

use crate::session::Session;

/// How a call has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// The call was answered. For a read, the answer may be a lock.
    Ok,
    /// The client is to retry, perhaps elsewhere.
    RegionError,
    /// The response has a key error or a similar refusal.
    Refused,
    /// The call failed with a gRPC status.
    Failed,
    /// The client cancelled the call.
    Cancelled,
}

impl Ending {
    /// The value of the metric's `result` label.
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
