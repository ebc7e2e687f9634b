//! Reads whose replies are much longer than the earlier ones let expect.
//!
//! A read says how long its answer may be: the more requests are ahead of it, the shorter. If it would be longer, the store
//! defers the read, and the session resumes it once the client has taken the earlier replies.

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

/// The limit of an answer with so many ahead of it: twice what can be expected when it is sent. The first one has none.
fn answer_limit(ahead: u32) -> Option<u32> {
    (2 * REPLY_BYTES_EXPECTED_MAX as u32).checked_div(ahead)
}

impl ClientSession {
    /// How long the answer to a read that was just made may be.
    pub fn room_for(&mut self, id: RequestId) -> Option<u32> {
        // The answered parts of a long MGET keep their places.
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

    /// Notes that the store has deferred a read, perhaps not for the first time.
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

    /// The position of the next deferred read, if there is room for its answer.
    #[inline]
    pub(super) fn resumable(&self) -> Option<usize> {
        let at = self
            .flow
            .deferred
            .iter()
            .position(|deferred| !deferred.is_resumed)?;
        let read = self.flow.deferred[at].read;
        // These end without the read. A group may need it, or make another request behind it.
        let can_wait = self.ahead_of(read.id) > 0
            && matches!(self.replies.head(), Some(Entry::Single { .. } | Entry::Long(_)));
        let is_full = self.output.len() > self.flow.limits.output_bytes_max
            || at * self.flow.reply_bytes.max(read.bytes as usize) >= REPLY_BYTES_EXPECTED_MAX
            || can_wait && self.replies.bytes() >= UNDER_WAY_BYTES_MAX;
        (!is_full).then_some(at)
    }

    /// The next read that the driver is to resume, with its new limit.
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
