//! CLIENT REPLY OFF and SKIP. A muted reply is still encoded, counted and audited, and then removed from the output.

use std::collections::VecDeque;

use crate::connection::output::Output;
use crate::connection::reply_queue::ReplyQueue;
use crate::connection::statistics::{ReplyStart, Statistics};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ReplyMode {
    #[default]
    On,
    Off,
    /// Neither this command nor the next gets a reply.
    SkipNext,
    /// This command gets no reply.
    Skip,
}

#[derive(Debug, Default)]
pub(crate) struct Muting {
    mode: ReplyMode,
    /// The entries of the reply queue whose replies are muted, in order.
    muted: VecDeque<u32>,
}

impl Muting {
    /// Advances a SKIP. Called for each command that arrives.
    #[inline]
    pub(crate) fn next_command(&mut self) {
        match self.mode {
            ReplyMode::On | ReplyMode::Off => {}
            ReplyMode::SkipNext => self.mode = ReplyMode::Skip,
            ReplyMode::Skip => self.mode = ReplyMode::On,
        }
    }

    /// Withdraws a SKIP that has just run. Returns whether there was one.
    pub(crate) fn take_skip(&mut self) -> bool {
        let skips = self.mode == ReplyMode::SkipNext;
        if skips {
            self.mode = ReplyMode::On;
        }
        skips
    }

    /// Mutes this command and the next, unless replies are off anyway.
    pub(crate) fn skip_next(&mut self) {
        if self.mode != ReplyMode::Off {
            self.mode = ReplyMode::SkipNext;
        }
    }

    /// Whether the present command gets no reply.
    #[inline]
    pub(crate) fn is_muted(&self) -> bool {
        self.mode != ReplyMode::On
    }

    pub(crate) fn switch_off(&mut self) {
        self.mode = ReplyMode::Off;
    }

    pub(crate) fn switch_on(&mut self) {
        self.mode = ReplyMode::On;
    }

    /// Whether the reply at the head of the reply queue is muted.
    #[inline]
    pub(crate) fn covers(&self, head: u32) -> bool {
        self.muted.front() == Some(&head)
    }

    /// Like `covers`, but also forgets the entry, which is leaving the queue.
    #[inline]
    pub(crate) fn take(&mut self, head: u32) -> bool {
        self.covers(head) && self.muted.pop_front().is_some()
    }
}

/// Drops the reply to the command that was just executed, now or when it arrives.
#[cold]
pub(crate) fn drop_reply(
    reply_start: ReplyStart,
    replies: &mut ReplyQueue,
    output: &mut Output,
    statistics: &Statistics,
) {
    // Confirmations of subscriptions are pushed messages, not replies, so they are not muted.
    let confirms = statistics
        .last()
        .is_some_and(|(name, _)| name.ends_with("subscribe"));
    if replies.get_mut(reply_start.entry_id).is_some() {
        replies.muting.muted.push_back(reply_start.entry_id);
    } else if !confirms || output.has_error_at(reply_start.output) {
        output.truncate(reply_start.output);
    }
}
