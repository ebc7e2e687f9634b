//! The audit log: records administrative commands with their outcomes.
//!
//! The outcome is read from the encoded reply, so no way in which a command can end is missed. A command that is not
//! answered at once is also logged when it begins, because it may take effect even if this node dies.

use std::collections::VecDeque;

use quorate_api::quoted;

use super::ClientSession;
use crate::wire::Args;

/// A connection's administrative commands that have no outcome yet.
#[derive(Debug, Default)]
pub(crate) struct Audits {
    /// Whether the connection has read a shard's log, which is audited only once.
    pub(crate) has_read_logs: bool,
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

impl ClientSession {
    /// Starts the audit of a command that is about to be executed or queued. `args` must contain no secret.
    pub(crate) fn audit(&mut self, args: &Args) {
        let audit = self.audit_of(args.iter());
        if self.transaction.is_some() {
            self.audits.is_queued = true;
            audit.line.log("queued");
        } else {
            self.audits.running = Some((Box::new(audit), self.output.len()));
        }
    }

    /// Audits an EXEC, DISCARD or RESET, since it decides whether the queued administrative commands run.
    pub(crate) fn audit_transaction(&mut self, name: &str) {
        if self.transaction.is_none() {
            self.audits.is_queued = false;
        } else if matches!(name, "exec" | "discard" | "reset") {
            self.audits.running = Some((
                Box::new(self.audit_of([name.to_uppercase().as_bytes()])),
                self.output.len(),
            ));
        }
    }

    fn audit_of<'a>(&self, words: impl IntoIterator<Item = &'a [u8]>) -> Audit {
        Audit {
            entry_id: self.replies.next(),
            line: quorate_api::Audit::new(self.who(), words),
        }
    }

    /// Called after a command's handler: logs the outcome if there is a reply already, and otherwise that it has begun.
    #[inline]
    pub(crate) fn audit_executed(&mut self) {
        let Some((audit, from)) = self.audits.running.take() else {
            return;
        };
        if self.replies.get_mut(audit.entry_id).is_some() {
            audit.line.log("begun");
            self.audits.waiting.push_back(*audit);
        } else {
            audit.log_reply(self.output.since(from));
        }
    }

    /// Called when the reply at the head of the reply queue has been written to the output, at offset `from`.
    #[inline]
    pub(crate) fn audit_replied(&mut self, from: usize) {
        if let Some(audit) = self.audits.waiting.front()
            && audit.entry_id == self.replies.first()
        {
            audit.log_reply(self.output.since(from));
            self.audits.waiting.pop_front();
        }
    }
}
