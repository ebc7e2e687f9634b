//! CLIENT REPLY. A reply that is not wanted is still written, counted and audited, and then taken out of the output.

use std::collections::VecDeque;

use super::counting::Mark;
use super::failure::Failure;
use super::{ClientContext, ClientSession, Handled};
use crate::wire::Args;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Replies {
    #[default]
    On,
    Off,
    /// This command gets none, and neither does the next.
    SkipNext,
    /// This command gets none.
    Skip,
}

#[derive(Debug, Default)]
pub(super) struct Muting {
    replies: Replies,
    /// The places in the ring whose replies are not wanted, in order.
    places: VecDeque<u32>,
}

impl Muting {
    /// Another command has come.
    #[inline]
    pub(super) fn next_command(&mut self) {
        match self.replies {
            Replies::On | Replies::Off => {}
            Replies::SkipNext => self.replies = Replies::Skip,
            Replies::Skip => self.replies = Replies::On,
        }
    }

    pub(super) fn switch_on(&mut self) {
        self.replies = Replies::On;
    }

    /// Whether the reply of the ring's oldest place is not wanted.
    #[inline]
    pub(super) fn covers(&self, head: u32) -> bool {
        self.places.front() == Some(&head)
    }

    /// The same when that place is freed.
    #[inline]
    pub(super) fn take(&mut self, head: u32) -> bool {
        self.covers(head) && self.places.pop_front().is_some()
    }
}

impl ClientSession {
    /// Drops the reply to what was just executed, now or when it comes, if the client wants none.
    #[inline]
    pub(super) fn mute(&mut self, mark: Mark) {
        if self.ring.muting.replies != Replies::On {
            self.drop_reply(mark);
        }
    }

    #[cold]
    fn drop_reply(&mut self, mark: Mark) {
        // Confirmations of subscriptions are messages, not replies.
        let confirms = self
            .counting
            .last()
            .is_some_and(|(name, _)| name.ends_with("subscribe"));
        if self.ring.get_mut(mark.place).is_some() {
            self.ring.muting.places.push_back(mark.place);
        } else if !confirms || self.output.has_error_at(mark.output) {
            self.output.truncate(mark.output);
        }
    }
}

/// CLIENT REPLY ON | OFF | SKIP
pub(super) fn client_reply(session: &mut ClientSession, args: &Args, _: &mut ClientContext<'_>) -> Handled {
    let replies = &mut session.ring.muting.replies;
    *replies = match args.get(2).to_ascii_lowercase().as_slice() {
        b"on" => Replies::On,
        b"skip" if *replies != Replies::Off => Replies::SkipNext,
        b"off" | b"skip" => Replies::Off,
        _ => return Err(Failure::Syntax),
    };
    session.reply(|writer| writer.ok());
    Ok(())
}
