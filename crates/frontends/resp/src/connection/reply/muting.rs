//! CLIENT REPLY OFF and SKIP. A muted reply is still encoded, counted and audited, and then removed from the output.

use std::collections::VecDeque;

use crate::connection::statistics::ReplyStart;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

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

impl ClientSession {
    /// If replies are off, drops the reply to the command that was just executed, now or when it arrives.
    #[inline]
    pub(crate) fn mute(&mut self, reply_start: ReplyStart) {
        if self.replies.muting.mode != ReplyMode::On {
            self.drop_reply(reply_start);
        }
    }

    #[cold]
    fn drop_reply(&mut self, reply_start: ReplyStart) {
        // Confirmations of subscriptions are pushed messages, not replies, so they are not muted.
        let confirms = self
            .statistics
            .last()
            .is_some_and(|(name, _)| name.ends_with("subscribe"));
        if self.replies.get_mut(reply_start.entry_id).is_some() {
            self.replies.muting.muted.push_back(reply_start.entry_id);
        } else if !confirms || self.output.has_error_at(reply_start.output) {
            self.output.truncate(reply_start.output);
        }
    }
}

/// CLIENT REPLY ON | OFF | SKIP
pub(crate) fn client_reply(session: &mut ClientSession, args: &Args, _: &mut ClientContext<'_>) -> Handled {
    let muting = &mut session.replies.muting;
    match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => muting.switch_on(),
        b"off" => muting.mode = ReplyMode::Off,
        b"skip" => muting.skip_next(),
        _ => return Err(Failure::Syntax),
    }
    session.reply_ok()
}
