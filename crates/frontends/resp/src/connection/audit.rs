//! Logs administrative commands with their outcomes.
//!
//! The outcome is read from the reply, so no way in which a command can end is missed. One that is not answered at once
//! gets a line at its beginning too, because it may take effect although this node dies.

use std::collections::VecDeque;

use quorate_api::quoted;

use super::ClientSession;
use crate::wire::Args;

/// A connection's administrative commands that have no outcome yet.
#[derive(Debug, Default)]
pub(crate) struct Audits {
    /// The one that is being executed, and the length of the output before it.
    running: Option<(Box<Audit>, usize)>,
    /// In the order of their replies.
    waiting: VecDeque<Audit>,
    /// The open transaction has one.
    pub(crate) is_queued: bool,
}

#[derive(Debug)]
struct Audit {
    /// Its first place in the ring.
    entry_id: u32,
    line: quorate_api::Audit,
}

impl Audit {
    fn log_reply(&self, reply: &[u8]) {
        match quoted(reply).split(|byte| *byte == b'\r').next() {
            Some([b'-', error @ ..]) => self.line.log(&String::from_utf8_lossy(error)),
            // An EXEC whose watch is broken.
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
    /// Notes an administrative command that is about to be executed or queued. Its arguments hold no secret.
    pub(crate) fn audit(&mut self, args: &Args) {
        let audit = self.audit_of(args.iter());
        if self.transaction.is_some() {
            self.audits.is_queued = true;
            audit.line.log("queued");
        } else {
            self.audits.running = Some((Box::new(audit), self.output.len()));
        }
    }

    /// Notes a command if it decides about queued administrative ones.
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

    /// A command has its reply, or a place in the ring.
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

    /// The reply of the ring's oldest place was added to an output of `from` bytes.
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
