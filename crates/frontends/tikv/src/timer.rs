//! Measures the duration and result of each gRPC call, for the metrics and the slow log.

use std::time::Instant;

use bytes::Bytes;

use crate::fields::Fields;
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
    /// The client cancelled the call, or its deadline passed.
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

/// What a call does to keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It only reads them.
    Read,
    /// It may change them.
    Write,
    /// It is not about keys, or waits for other clients.
    Other,
}

impl Effect {
    /// The effect of TiKV's method with this name.
    #[must_use]
    pub fn of(method: &str) -> Self {
        match method {
            "RawGet" | "RawBatchGet" | "RawScan" | "RawBatchScan" | "KvGet" | "KvBatchGet" | "KvScan"
            | "Coprocessor" => Self::Read,
            "RawPut" | "RawBatchPut" | "RawDelete" | "RawBatchDelete" | "RawDeleteRange"
            | "RawCompareAndSwap" | "KvPrewrite" | "KvCommit" | "KvBatchRollback" => Self::Write,
            _ => Self::Other,
        }
    }
}

/// A call under way. One that is dropped before its end counts as cancelled.
pub(crate) struct Timer<'a> {
    session: &'a Session,
    method: &'static str,
    began: Instant,
    ending: Ending,
    /// The encoded request, in which the slow log finds a key.
    request: Option<(&'static Fields, Bytes)>,
}

impl<'a> Timer<'a> {
    pub(crate) fn start(session: &'a Session, method: &'static str) -> Self {
        Self {
            session,
            method,
            began: Instant::now(),
            ending: Ending::Cancelled,
            request: None,
        }
    }

    pub(crate) fn with_request(mut self, fields: Option<&'static Fields>, request: Bytes) -> Self {
        self.request = fields.map(|fields| (fields, request));
        self
    }

    pub(crate) fn end(mut self, ending: Ending) {
        self.ending = ending;
        drop(self);
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let first_key = || {
            let (fields, request) = self.request.as_ref()?;
            fields.first_key(request).map(<[u8]>::to_vec)
        };
        self.session
            .node
            .count(self.method, self.ending, self.began.elapsed(), &first_key);
    }
}
