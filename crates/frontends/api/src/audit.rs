//! The audit log: who has run which administrative command, and with what outcome.

use crate::gate::quoted;

/// The log target of audit lines.
pub const AUDIT: &str = "quorate_audit";
const WORDS_MAX: usize = 32;

/// An administrative command, and who has sent it.
#[derive(Debug)]
pub struct Audit {
    by: String,
    command: String,
}

impl Audit {
    /// `by` comes from [`who`]. The words must hold no secret.
    pub fn new<'a>(by: String, words: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let words = words
            .into_iter()
            .take(WORDS_MAX)
            .map(|word| String::from_utf8_lossy(quoted(word)));
        Self {
            by,
            command: Vec::from_iter(words).join(" "),
        }
    }

    /// Logs the command with its state or outcome: `begun`, `ok` or an error.
    pub fn log(&self, outcome: &str) {
        tracing::info!(target: AUDIT, by = self.by, command = self.command, outcome, "administrative command");
    }
}

/// How the audit names a client.
pub fn who(user: &[u8], address: impl std::fmt::Display) -> String {
    format!("{} at {address}", String::from_utf8_lossy(user))
}
