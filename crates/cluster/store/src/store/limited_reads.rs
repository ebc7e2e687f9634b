//! Backpressure for reads: limits the size of an answer to what the client's connection can buffer.
//!
//! Only the leader finds out how large an answer is, and by then a thousand pipelined reads may be in flight. So each
//! read carries a limit. A read that exceeds it is deferred, and repeated when the client has caught up.

use quorate_proto::properties;

use super::Store;
use crate::api::{ClientRequest, Deferred, RequestId};
use crate::error::StoreError;
use crate::io::Input;
use crate::pending::routed::AnswerLimit;
use crate::time::Times;

impl Store {
    /// As [`Input::Client`], but a read gets no answer of more than `bytes_max`. It is listed in
    /// [`Effects::deferred`](crate::Effects::deferred) instead, and later requests of its stream and target wait behind it.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn read_within(
        &mut self,
        times: Times,
        request: ClientRequest,
        bytes_max: u32,
    ) -> Result<(), StoreError> {
        if !properties::may_be_limited(&request.body) {
            return self.handle(times, Input::Client(request));
        }
        let room = AnswerLimit::Bytes(bytes_max);
        if let Some(request) = self
            .requests
            .arrive(&mut self.host, &self.shards, times, request, room)
        {
            self.take_as_leader(times, request)?;
        }
        self.run_queues(times)
    }

    /// Repeats a deferred read with a new limit.
    pub fn resume(&mut self, read: Deferred, bytes_max: u32) {
        self.requests.resume(read, bytes_max);
    }

    /// Called before each tick, so that the time in which requests wait for a slow client does not count towards their
    /// deadline. Deferred reads that are not wanted any more are refused.
    pub fn keep_deferred(&mut self, times: Times, is_wanted: impl Fn(RequestId) -> bool) {
        self.requests
            .keep_deferred(&mut self.host, times.mono_us, is_wanted);
    }
}
