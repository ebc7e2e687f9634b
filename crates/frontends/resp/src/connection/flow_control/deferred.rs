//! Backpressure for reads whose replies are much longer than expected.
//!
//! Each read carries a limit for its answer: the more requests are ahead of it, the lower. If the answer would exceed
//! the limit, the store defers the read, and the session (a connection's state) resumes it once the client has read the
//! earlier replies.
//!
//! Unless the limit is small, that much memory is reserved in the node's budget until the read has its outcome. A new read
//! never waits for memory: it makes do with a small limit. A deferred read knows its size, and queues for that much.

use quorate_store::{Deferred, RequestId};

use super::{FlowControl, REPLY_BYTES_EXPECTED_MAX, UNDER_WAY_BYTES_MAX};
use crate::connection::output::Output;
use crate::connection::reply_queue::{Entry, ReplyQueue};

/// A deferred read, until it has its answer.
#[derive(Debug)]
pub(super) struct DeferredRead {
    pub(super) read: Deferred,
    is_resumed: bool,
}

/// The size limit of an answer that has `ahead` requests before it: twice what flow control allows on average at that
/// depth. The first request is limited only by the node's budget.
fn answer_limit(ahead: u32) -> Option<u32> {
    (2 * REPLY_BYTES_EXPECTED_MAX as u32).checked_div(ahead)
}

/// The entry of the command behind a read, and the number of values in its reply. `None` if the command cannot wait while
/// that read is deferred.
fn deferrable_command(replies: &mut ReplyQueue, mut entry_id: u32) -> Option<(u32, usize)> {
    if let Entry::Part { command_id, .. } = replies.get_mut(entry_id)? {
        entry_id = *command_id;
    }
    match replies.get_mut(entry_id)? {
        Entry::Single { .. } => Some((entry_id, 1)),
        Entry::MultiStep(running) => Some((entry_id, running.command.deferrable_values()?)),
        _ => None,
    }
}

/// How many entries of the reply queue precede that of a request.
fn ahead_of(replies: &ReplyQueue, id: RequestId) -> u32 {
    (id.0 as u32).wrapping_sub(replies.first())
}

/// Whether the deferred read with this index may queue for memory. While memory is short, a connection gets one long
/// answer at a time, and none before its client has read the last.
fn may_queue(output: &Output, at: usize) -> bool {
    at == 0 && output.is_empty()
}

impl FlowControl {
    /// The size limit for the answer to a read that was just made, for which memory is now reserved. `None` if it has no
    /// limit.
    pub(super) fn answer_limit_for(&mut self, id: RequestId, replies: &mut ReplyQueue) -> Option<u32> {
        deferrable_command(replies, id.0 as u32)?;
        // The answered parts of a long MGET stay in the reply queue, which can therefore exceed the pipeline depth.
        let ahead = ahead_of(replies, id).min(self.limits.pipeline_depth_max as u32);
        let Some(account) = &mut self.account else {
            return answer_limit(ahead);
        };
        let expected = if self.is_reply_size_known {
            self.reply_bytes
        } else {
            0
        };
        let most = answer_limit(ahead).unwrap_or(u32::MAX) as usize;
        let short = account.memory.short_answer_bytes(ahead).min(most);
        let wanted = (2 * expected).max(account.memory.margin(ahead)).min(most);
        if wanted <= short || !account.try_reserve(wanted) {
            return Some(short as u32);
        }
        replies.set_reserved(id.0 as u32, wanted as u32);
        Some(wanted as u32)
    }

    /// Records that the store has deferred a read, possibly again.
    pub(super) fn defer(&mut self, read: Deferred, replies: &mut ReplyQueue) {
        replies.set_reserved(read.id.0 as u32, 0);
        let ahead = ahead_of(replies, read.id);
        let deferred = DeferredRead {
            read,
            is_resumed: false,
        };
        match self
            .deferred
            .binary_search_by_key(&ahead, |other| ahead_of(replies, other.read.id))
        {
            Ok(at) => self.deferred[at] = deferred,
            Err(at) => self.deferred.insert(at, deferred),
        }
    }

    /// The index of the next deferred read, if there is capacity for its answer.
    #[inline]
    pub(super) fn resumable(&self, replies: &ReplyQueue, output: &Output) -> Option<usize> {
        let at = self.deferred.iter().position(|deferred| !deferred.is_resumed)?;
        let read = self.deferred[at].read;
        // Wait for memory only if the head of the queue can finish without this read. A multi-step command may depend
        // on it, or may make another request that is ordered after it.
        let can_wait = ahead_of(replies, read.id) > 0
            && matches!(replies.head(), Some(Entry::Single { .. } | Entry::Long(_)));
        let is_full = output.len() > self.limits.output_bytes_max
            || at * self.reply_bytes.max(read.bytes as usize) >= REPLY_BYTES_EXPECTED_MAX
            || can_wait && replies.bytes() >= UNDER_WAY_BYTES_MAX;
        let awaits_memory = self.memory_ticket().is_some() || self.was_denied && !may_queue(output, at);
        (!is_full && !awaits_memory).then_some(at)
    }

    /// Resumes the deferred read with this index if it gets its memory, and returns it with its new limit.
    #[cold]
    pub(super) fn resume(
        &mut self,
        at: usize,
        replies: &mut ReplyQueue,
        output: &Output,
    ) -> Option<(Deferred, u32)> {
        let limit = self.reserve_for_deferred(at, replies, output)?;
        self.deferred[at].is_resumed = true;
        Some((self.deferred[at].read, limit))
    }

    /// Reserves memory for the answer to the deferred read with this index, and returns the answer's limit. `None` if the
    /// read must wait.
    fn reserve_for_deferred(&mut self, at: usize, replies: &mut ReplyQueue, output: &Output) -> Option<u32> {
        let (read, may_queue) = (self.deferred[at].read, may_queue(output, at));
        let Some(account) = &mut self.account else {
            return Some(answer_limit(at as u32).unwrap_or(u32::MAX));
        };
        let size = match read.bytes {
            0 => self.reply_bytes,
            bytes => bytes as usize,
        };
        // The answer may have grown since the last attempt.
        let short = account.memory.short_answer_bytes(at as u32);
        let limit = u32::try_from((size + size / 8).max(short)).unwrap_or(u32::MAX);
        let bytes = limit as usize;
        self.was_denied = bytes > short && !account.try_reserve(bytes);
        if self.was_denied {
            if may_queue {
                // An MGET asks for all its keys at once. Otherwise many could each hold a part, and none could finish.
                let (entry_id, keys) =
                    deferrable_command(replies, read.id.0 as u32).unwrap_or((read.id.0 as u32, 1));
                self.queued_for = Some(entry_id);
                account.wait_for(
                    bytes
                        .saturating_mul(keys)
                        .min(account.memory.bytes_max() / 8)
                        .max(bytes),
                );
            }
            return None;
        }
        replies.set_reserved(read.id.0 as u32, limit);
        Some(limit)
    }
}
