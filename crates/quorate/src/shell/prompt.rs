//! The interactive prompt: line editing, completion and history.

use std::borrow::Cow;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{Behavior, CompletionType, Config, Context, Editor, Helper, Result};

use super::{HISTORY_VARIABLE, help};

const HISTORY_LINES_MAX: usize = 1000;

pub(super) struct Prompt {
    editor: Editor<Assistant, FileHistory>,
    /// The file of the history.
    file: Option<PathBuf>,
}

impl Prompt {
    pub(super) fn open() -> Result<Self> {
        let config = Config::builder()
            .max_history_size(HISTORY_LINES_MAX)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            // The replies may go to a file.
            .behavior(Behavior::PreferTerm);
        let mut editor = Editor::with_config(config.build())?;
        editor.set_helper(Some(Assistant));
        let file = match std::env::var_os(HISTORY_VARIABLE) {
            Some(file) => Some(PathBuf::from(file)).filter(|file| !file.as_os_str().is_empty()),
            None => std::env::home_dir().map(|home| home.join(".quorate_history")),
        };
        // Ignore special files such as `/dev/null`, whose permissions must not be changed.
        let file = file.filter(|file| file.is_file() || !file.exists());
        let mut prompt = Self { editor, file };
        // The editor makes a new file private by itself.
        prompt.with_file(|editor, file| {
            if !file.exists() {
                return Ok(());
            }
            fs::set_permissions(file, fs::Permissions::from_mode(0o600))?;
            editor.load_history(file)
        });
        Ok(prompt)
    }

    pub(super) fn read(&mut self, prompt: &str) -> Result<String> {
        self.editor.readline(prompt)
    }

    pub(super) fn clear(&mut self) -> Result<()> {
        self.editor.clear_screen()
    }

    /// Adds a line to the history, unless it may have a password.
    pub(super) fn remember(&mut self, line: &str) {
        if !may_have_password(line) && self.editor.add_history_entry(line).unwrap_or(false) {
            self.with_file(|editor, file| editor.append_history(file));
        }
    }

    /// After a failure the history is kept in memory only.
    fn with_file(&mut self, work: impl FnOnce(&mut Editor<Assistant, FileHistory>, &PathBuf) -> Result<()>) {
        if let Some(file) = &self.file
            && let Err(error) = work(&mut self.editor, file)
        {
            eprintln!(
                "quorate: warning: cannot keep the history in {}: {error}",
                file.display()
            );
            self.file = None;
        }
    }
}

/// Whether a line may contain a password. It is not parsed as a command, because a mistyped command has the password
/// too.
fn may_have_password(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let mut words = line
        .split(|c: char| !c.is_alphanumeric() && c != ':' && c != '_')
        .filter(|word| !word.is_empty());
    let has_url_login = line.contains("redis") && line.contains("://") && line.contains('@');
    has_url_login
        || words.any(|word| ["auth", "auth2", "setuser", "requirepass", "masterauth"].contains(&word))
}

/// Completes words, and shows the arguments that are still to come.
struct Assistant;

impl Helper for Assistant {}

impl Validator for Assistant {}

impl Completer for Assistant {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> Result<(usize, Vec<String>)> {
        Ok(help::completions(&line[..at]))
    }
}

/// A display-only hint, which the right arrow key does not insert.
struct Arguments(String);

impl Hint for Arguments {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Hinter for Assistant {
    type Hint = Arguments;

    fn hint(&self, line: &str, at: usize, _: &Context<'_>) -> Option<Arguments> {
        help::hint(line).filter(|_| at == line.len()).map(Arguments)
    }
}

impl Highlighter for Assistant {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_passwords_are_told_from_others() {
        for line in [
            "AUTH s",
            "\"auth\" u \"s",
            "hello 2 auth u s",
            "acl setuser u >s",
            "config set requirepass s",
            "set url redis://u:s@a",
        ] {
            assert!(may_have_password(line), "{line}");
        }
        for line in ["get author", "get auth:1", "acl whoami", "hello"] {
            assert!(!may_have_password(line), "{line}");
        }
    }
}
