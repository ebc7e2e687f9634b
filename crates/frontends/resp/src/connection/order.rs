//! Which commands of a connection must wait for others.

use crate::wire::Args;

/// Invariant: while a command runs alone, nothing else is in the ring.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// A command that is executed again when those before it have ended.
    waiting: Option<Args>,
    is_alone: bool,
    /// The group that still has requests to send.
    sending: Option<u32>,
    /// The place in the ring after that of the last PUBLISH.
    after_publish: u32,
}

impl Order {
    /// Lets a command wait for all before it.
    pub(crate) fn postpone(&mut self, args: &Args) {
        self.waiting = Some(args.clone());
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(crate) fn drop_waiting(&mut self) {
        self.waiting = None;
    }

    /// Lets later commands wait for the one that is being executed.
    pub(crate) fn run_alone(&mut self) {
        self.is_alone = true;
    }

    /// Whether the next command must wait until nothing is under way.
    pub(crate) fn is_one_at_a_time(&self) -> bool {
        self.is_alone || self.has_waiting()
    }

    /// The next command may begin. Returns it if it is one that has waited.
    #[inline]
    pub(crate) fn resume(&mut self) -> Option<Args> {
        self.is_alone = false;
        self.waiting.take()
    }

    /// Lets later commands wait until this group has sent all its requests.
    pub(crate) fn begin_sending(&mut self, group: u32) {
        self.sending = Some(group);
    }

    pub(crate) fn end_sending(&mut self, group: u32) {
        self.sending.take_if(|sending| *sending == group);
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    /// Whether a PUBLISH that would get this place must wait: a subscriber must find what was written before it.
    pub(crate) fn publish_waits(&mut self, entry_id: u32, is_first: bool) -> bool {
        let waits = !is_first && entry_id != self.after_publish;
        self.after_publish = entry_id.wrapping_add(u32::from(!waits));
        waits
    }
}
