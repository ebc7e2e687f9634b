//! The audit log: records administrative commands with their outcomes.
//!
//! The outcome is read from the encoded reply, so no way in which a command can end is missed. A command that is not
//! answered at once is also logged when it begins, because it may take effect even if this node dies.

use std::collections::VecDeque;

use quorate_api::quoted;

use super::Client;
use super::output::Output;
use super::reply_queue::ReplyQueue;
use super::statistics::ReplyStart;
use crate::wire::Args;

/// A connection's administrative commands that have no outcome yet.
#[derive(Debug, Default)]
pub(crate) struct Audits {
    /// Whether the connection has read a shard's log, which is audited only once.
    has_read_logs: bool,
    /// The command that is being executed, and the length of the output before it.
    running: Option<(Box<Audit>, usize)>,
    /// Commands that wait for their replies, in order.
    waiting: VecDeque<Audit>,
    /// Whether the open transaction contains an audited command.
    pub(crate) is_queued: bool,
}

#[derive(Debug)]
struct Audit {
    /// The command's first entry in the reply queue.
    entry_id: u32,
    line: quorate_api::Audit,
}

impl Audit {
    fn new<'a>(client: &Client, words: impl IntoIterator<Item = &'a [u8]>, start: ReplyStart) -> Self {
        Self {
            entry_id: start.entry_id,
            line: quorate_api::Audit::new(client.who(), words),
        }
    }

    fn log_reply(&self, reply: &[u8]) {
        match quoted(reply).split(|byte| *byte == b'\r').next() {
            Some([b'-', error @ ..]) => self.line.log(&String::from_utf8_lossy(error)),
            // An EXEC that was aborted because a watched key had changed.
            Some(b"*-1" | b"_") => self.line.log("not run"),
            _ => self.line.log("ok"),
        }
    }
}

impl Drop for Audits {
    fn drop(&mut self) {
        for audit in &self.waiting {
            audit.line.log("UNKNOWN the connection has ended");
        }
    }
}

impl Audits {
    /// Starts the audit of a command that is about to be executed or queued. `args` must contain no secret.
    pub(crate) fn begin(&mut self, client: &Client, args: &Args, start: ReplyStart) {
        let audit = Audit::new(client, args.iter(), start);
        if client.transaction.is_open() {
            self.is_queued = true;
            audit.line.log("queued");
        } else {
            self.running = Some((Box::new(audit), start.output));
        }
    }

    /// Notes a read of a shard's log, and returns whether it is the first.
    pub(crate) fn is_first_log_read(&mut self) -> bool {
        !std::mem::replace(&mut self.has_read_logs, true)
    }

    /// Audits an EXEC, DISCARD or RESET, since it decides whether the queued administrative commands run.
    pub(crate) fn end_transaction(&mut self, client: &Client, name: &str, start: ReplyStart) {
        if !client.transaction.is_open() {
            self.is_queued = false;
        } else if matches!(name, "exec" | "discard" | "reset") {
            self.running = Some((
                Box::new(Audit::new(client, [name.to_uppercase().as_bytes()], start)),
                start.output,
            ));
        }
    }

    /// Called after a command's handler: logs the outcome if there is a reply already, and otherwise that it has begun.
    #[inline]
    pub(crate) fn executed(&mut self, replies: &ReplyQueue, output: &Output) {
        let Some((audit, from)) = self.running.take() else {
            return;
        };
        if replies.has(audit.entry_id) {
            audit.line.log("begun");
            self.waiting.push_back(*audit);
        } else {
            audit.log_reply(output.since(from));
        }
    }

    /// Called when the reply at the head of the reply queue has been written to the output, at offset `from`.
    #[inline]
    pub(crate) fn replied(&mut self, replies: &ReplyQueue, output: &Output, from: usize) {
        if let Some(audit) = self.waiting.front()
            && audit.entry_id == replies.first()
        {
            audit.log_reply(output.since(from));
            self.waiting.pop_front();
        }
    }
}
