//! CLIENT REPLY. A reply that is not wanted is still written, counted and audited, and then taken out of the output.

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
    /// This command gets none, and neither does the next.
    SkipNext,
    /// This command gets none.
    Skip,
}

#[derive(Debug, Default)]
pub(crate) struct Muting {
    mode: ReplyMode,
    /// The places in the ring whose replies are not wanted, in order.
    muted: VecDeque<u32>,
}

impl Muting {
    /// Another command has come.
    #[inline]
    pub(crate) fn next_command(&mut self) {
        match self.mode {
            ReplyMode::On | ReplyMode::Off => {}
            ReplyMode::SkipNext => self.mode = ReplyMode::Skip,
            ReplyMode::Skip => self.mode = ReplyMode::On,
        }
    }

    pub(crate) fn switch_on(&mut self) {
        self.mode = ReplyMode::On;
    }

    /// Whether the reply of the ring's oldest place is not wanted.
    #[inline]
    pub(crate) fn covers(&self, head: u32) -> bool {
        self.muted.front() == Some(&head)
    }

    /// The same when that place is freed.
    #[inline]
    pub(crate) fn take(&mut self, head: u32) -> bool {
        self.covers(head) && self.muted.pop_front().is_some()
    }
}

impl ClientSession {
    /// Drops the reply to what was just executed, now or when it comes, if the client wants none.
    #[inline]
    pub(crate) fn mute(&mut self, reply_start: ReplyStart) {
        if self.replies.muting.mode != ReplyMode::On {
            self.drop_reply(reply_start);
        }
    }

    #[cold]
    fn drop_reply(&mut self, reply_start: ReplyStart) {
        // Confirmations of subscriptions are messages, not replies.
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
    let mode = &mut session.replies.muting.mode;
    *mode = match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => ReplyMode::On,
        b"skip" if *mode != ReplyMode::Off => ReplyMode::SkipNext,
        b"off" | b"skip" => ReplyMode::Off,
        _ => return Err(Failure::Syntax),
    };
    session.reply_ok()
}
