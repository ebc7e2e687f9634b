//! Makes a connection's commands wait for each other before they are executed.
//!
//! A command can be postponed until all earlier ones have ended, and can make all later ones wait for it. `pipeline`
//! does the finer ordering of requests that have already been made.

use crate::wire::Args;

/// Why a connection's next command may not begin yet. Invariant: while a command runs alone, the reply queue
/// (the connection's commands in flight) has no other command.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// The postponed command, which is executed again when all earlier ones have ended.
    waiting: Option<Args>,
    is_alone: bool,
    /// Nothing runs until the driver (the server's event loop) reports a change: the node's copy of the users is
    /// confirmed to be current, or a CLIENT PAUSE has ended.
    pub(crate) is_held: bool,
    /// The id in the reply queue of a command with several requests, such as MGET, that has not sent them all
    /// yet.
    sending: Option<u32>,
}

impl Order {
    /// Makes a command wait until all earlier ones have ended.
    pub(crate) fn postpone(&mut self, args: &Args) {
        self.waiting = Some(args.clone());
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(crate) fn drop_waiting(&mut self) {
        self.waiting = None;
    }

    /// Makes later commands wait for the one that is being executed.
    pub(crate) fn run_alone(&mut self) {
        self.is_alone = true;
    }

    /// Undoes [`Order::run_alone`].
    pub(crate) fn allow_next(&mut self) {
        self.is_alone = false;
    }

    /// Whether the next command must wait until nothing is in flight.
    pub(crate) fn is_one_at_a_time(&self) -> bool {
        self.is_alone || self.has_waiting()
    }

    /// Called when the next command may begin. Returns the postponed command, if there is one.
    #[inline]
    pub(crate) fn resume(&mut self) -> Option<Args> {
        self.is_alone = false;
        self.waiting.take()
    }

    /// Makes later commands wait until this multi-step command has sent all its requests.
    pub(crate) fn begin_sending(&mut self, command_id: u32) {
        self.sending = Some(command_id);
    }

    pub(crate) fn end_sending(&mut self, command_id: u32) {
        self.sending.take_if(|sending| *sending == command_id);
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }
}
