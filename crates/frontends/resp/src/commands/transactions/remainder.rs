//! The commands of a transaction that run on the client's node, such as CLIENT, CONFIG, INFO or SUBSCRIBE.
//!
//! They must not run if a WATCH aborts the transaction, so they follow the commands that the shards run. When those
//! have their replies, the session (a connection's state) writes the reply to EXEC element by element: either the next
//! reply of the shards, or that of a command which it executes as if it had just arrived. So every handler works in a
//! transaction, and HELLO or CLIENT REPLY affect the elements after them, as in Redis.
//!
//! Messages and invalidations that arrive meanwhile wait for the end of the reply.

use std::collections::VecDeque;

use quorate_proto::{Elements, Reply};

use super::Queued;
use crate::command_stats::CommandCounters;
use crate::commands::tracking::{Invalidation, Tracking};
use crate::connection::reply::muting::Muting;
use crate::wire::Args;

/// What is left to do for an EXEC. No later command of the connection runs before that.
#[derive(Debug)]
pub(crate) struct Remainder {
    steps: VecDeque<Step>,
    /// The shards' replies that are not written yet. `None` until they arrive, and if the transaction has not run.
    replies: Option<Elements>,
    /// The memory of the transaction's commands, and that of `replies`.
    memory: usize,
    replies_bytes: usize,
    has_header: bool,
    /// A CLIENT REPLY SKIP has run, which applies to the command after EXEC.
    skips_next: bool,
    /// The shards have run commands that follow a CLIENT TRACKING, so their keys may not be tracked.
    has_untracked_reads: bool,
}

/// One element of the reply to EXEC.
#[derive(Debug)]
enum Step {
    /// Write the shards' next reply, and count it as a call of its command.
    Write(CommandCounters),
    /// Execute a command.
    Execute(Args),
}

/// What the connection does next for the reply to EXEC.
pub(crate) enum Element {
    /// Begin an array of this length.
    Header(usize),
    /// Write a reply of the shards, and count it as a call of its command.
    Replied(CommandCounters, Reply),
    /// Execute a command on this node.
    Command(Args),
}

impl Remainder {
    pub(super) fn new(all: &[Queued]) -> Self {
        let step = |queued: &Queued| match queued.prepared {
            Some(_) => Step::Write(queued.spec.counters()),
            None => Step::Execute(queued.args()),
        };
        let mut after_tracking = all
            .iter()
            .skip_while(|queued| queued.spec.name != "client|tracking");
        Self {
            steps: all.iter().map(step).collect(),
            replies: None,
            memory: 0,
            replies_bytes: 0,
            has_header: false,
            skips_next: false,
            has_untracked_reads: after_tracking.any(|queued| queued.prepared.is_some()),
        }
    }

    /// For a transaction that needs no shard.
    pub(super) fn without_request(mut self) -> Self {
        self.replies = Some(Elements::default());
        self
    }

    /// Takes the shards' replies.
    pub(crate) fn take_replies(&mut self, replies: Elements, bytes: usize) {
        (self.replies, self.replies_bytes) = (Some(replies), bytes);
    }

    pub(crate) fn replies_bytes(&self) -> usize {
        self.replies_bytes
    }

    /// Whether the shards have run their commands, so that the reply is being written.
    pub(crate) fn has_run(&self) -> bool {
        self.replies.is_some()
    }

    /// The next part of the reply. `None` at its end.
    pub(crate) fn next_element(&mut self) -> Option<Element> {
        let replies = self.replies.as_mut()?;
        if !std::mem::replace(&mut self.has_header, true) {
            return Some(Element::Header(self.steps.len()));
        }
        let missing = || Reply::of(|reply| reply.error(b"ERR internal error: a reply is missing"));
        Some(match self.steps.pop_front()? {
            Step::Write(counters) => Element::Replied(counters, replies.next().unwrap_or_else(missing)),
            Step::Execute(args) => Element::Command(args),
        })
    }

    /// Withholds a CLIENT REPLY SKIP that has just run, because it applies to the command after EXEC.
    pub(crate) fn withhold_skip(&mut self, muting: &mut Muting) {
        self.skips_next |= muting.take_skip();
    }

    /// Applies what the transaction's CLIENT commands mean for the time after its reply, which has this entry id.
    pub(crate) fn finish(&self, entry_id: u32, muting: &mut Muting, tracking: Option<&mut Tracking>) {
        if self.skips_next {
            muting.skip_next();
        }
        if let Some(tracking) = tracking {
            tracking.reset_caching();
            if self.has_untracked_reads {
                tracking.hold(entry_id, Invalidation::All);
            }
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory + self.replies_bytes
    }

    pub(crate) fn add_memory(&mut self, bytes: usize) {
        self.memory += bytes;
    }
}
