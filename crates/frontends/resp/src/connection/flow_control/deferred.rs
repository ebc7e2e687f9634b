//! Backpressure for reads whose replies are much longer than expected.
//!
//! Each read carries a limit for its answer: the more requests are ahead of it, the lower. If the answer would exceed
//! the limit, the store defers the read, and the session (a connection's state) resumes it once the client has read the
//! earlier replies.

use quorate_store::{Deferred, RequestId};

use super::{REPLY_BYTES_EXPECTED_MAX, UNDER_WAY_BYTES_MAX};
use crate::connection::ClientSession;
use crate::connection::reply_queue::Entry;

/// A deferred read, until it has its answer.
#[derive(Debug)]
pub(super) struct DeferredRead {
    pub(super) read: Deferred,
    is_resumed: bool,
}

/// The size limit of an answer that has `ahead` requests before it: twice what flow control allows on average at that
/// depth. The first request has no limit.
fn answer_limit(ahead: u32) -> Option<u32> {
    (2 * REPLY_BYTES_EXPECTED_MAX as u32).checked_div(ahead)
}

impl ClientSession {
    /// The size limit for the answer to a read that was just made. `None` if it has no limit.
    pub fn answer_limit_for(&mut self, id: RequestId) -> Option<u32> {
        // The answered parts of a long MGET stay in the reply queue, which can therefore exceed the pipeline depth.
        let limit = answer_limit(self.ahead_of(id).min(self.flow.limits.pipeline_depth_max as u32))?;
        let entry_id = match *self.replies.get_mut(id.0 as u32)? {
            Entry::Single { .. } => return Some(limit),
            Entry::Member { group, .. } => group,
            _ => id.0 as u32,
        };
        let entry = self.replies.get_mut(entry_id)?;
        matches!(entry, Entry::Group(group) if group.reads_keys()).then_some(limit)
    }

    fn ahead_of(&self, id: RequestId) -> u32 {
        (id.0 as u32).wrapping_sub(self.replies.first())
    }

    /// Records that the store has deferred a read, possibly again.
    pub fn defer(&mut self, read: Deferred) {
        let ahead = self.ahead_of(read.id);
        let deferred = DeferredRead {
            read,
            is_resumed: false,
        };
        match self
            .flow
            .deferred
            .binary_search_by_key(&ahead, |other| self.ahead_of(other.read.id))
        {
            Ok(at) => self.flow.deferred[at] = deferred,
            Err(at) => self.flow.deferred.insert(at, deferred),
        }
    }

    /// The index of the next deferred read, if there is capacity for its answer.
    #[inline]
    pub(super) fn resumable(&self) -> Option<usize> {
        let at = self
            .flow
            .deferred
            .iter()
            .position(|deferred| !deferred.is_resumed)?;
        let read = self.flow.deferred[at].read;
        // Wait for memory only if the head of the queue can finish without this read. A group may depend on it, or may
        // make another request that is ordered after it.
        let can_wait = self.ahead_of(read.id) > 0
            && matches!(self.replies.head(), Some(Entry::Single { .. } | Entry::Long(_)));
        let is_full = self.output.len() > self.flow.limits.output_bytes_max
            || at * self.flow.reply_bytes.max(read.bytes as usize) >= REPLY_BYTES_EXPECTED_MAX
            || can_wait && self.replies.bytes() >= UNDER_WAY_BYTES_MAX;
        (!is_full).then_some(at)
    }

    /// The next read that the driver (the server's event loop) is to resume, with its new limit.
    #[inline]
    pub fn resume(&mut self) -> Option<(Deferred, u32)> {
        let at = self.resumable()?;
        self.flow.deferred[at].is_resumed = true;
        Some((
            self.flow.deferred[at].read,
            answer_limit(at as u32).unwrap_or(u32::MAX),
        ))
    }
}
