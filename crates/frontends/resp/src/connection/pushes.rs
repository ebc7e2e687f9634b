//! Out-of-band messages for the client, such as those of pub/sub, and their place among its replies.
//!
//! A message follows the replies to all commands that had begun when it arrived. One of those may have published it,
//! and Redis sends the reply first. This also keeps a message behind the confirmation of its subscription, and out of
//! a reply that is written in parts. It does not wait for a blocked command, which may never end.

use std::collections::VecDeque;

use bytes::Bytes;

use super::ClientSession;
use super::reply_queue::Entry;
use crate::wire::{Writer, encoded};

/// A subscriber is disconnected if a message arrives while more than this many bytes wait to be sent to it.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 << 20;

/// The encoded messages that wait, each with the id of the entry of the reply queue that it follows.
#[derive(Debug, Default)]
pub(crate) struct Pushes {
    waiting: VecDeque<(u32, Bytes)>,
    bytes: usize,
}

impl Pushes {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl ClientSession {
    /// Whether so much output waits that no more messages may be pushed to the client.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.output.len() + self.replies.bytes() + self.pushes.bytes > SUBSCRIBER_BYTES_MAX
    }

    /// Writes an out-of-band message. Returns false if the client has fallen too far behind.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> bool {
        if self.is_backlogged() {
            return false;
        }
        let last = self.replies.next().wrapping_sub(1);
        if self.pushes.is_empty() && self.may_push_after(last) {
            write(&mut Writer::new(self.output.tail(), self.protocol));
            self.output.end_reply();
        } else {
            let message = encoded(self.protocol, write);
            self.pushes.bytes += message.len();
            self.pushes.waiting.push_back((last, message));
        }
        true
    }

    /// Sends the messages that are due. Called after each reply, before any part of the next is written.
    #[cold]
    pub(crate) fn release_pushes(&mut self) {
        while let Some((entry_id, message)) = self.pushes.waiting.front()
            && self.may_push_after(*entry_id)
        {
            self.pushes.bytes -= message.len();
            self.output.tail().extend_from_slice(message);
            self.output.end_reply();
            self.pushes.waiting.pop_front();
        }
    }

    /// Whether a message that follows this entry of the reply queue may be written now.
    fn may_push_after(&self, entry_id: u32) -> bool {
        let is_due = !self.replies.has(entry_id) || matches!(self.replies.head(), Some(Entry::Blocked(_)));
        // The output of a session (a connection's state) that has ended may stop within a reply.
        is_due && !self.is_replying_to_exec() && !self.ended()
    }
}
