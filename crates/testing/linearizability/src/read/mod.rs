//! Reads histories from files. The first line determines the format:
//!
//! | it begins with | format |
//! | --- | --- |
//! | `{"` | Quorate's own, version 1: `docs/internals/formats-history.md` |
//! | `{:` | porcupine's test data: a key-value map, an event a line |
//! | `INFO  jepsen.util` | Jepsen's log of one etcd register |

mod edn;
mod events;
mod jepsen;
mod json;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

use super::budget::Budget;
use super::history::{History, ModelKind};
use super::model::not_for_a_register;
use super::{Verdict, check_kv, check_register};

/// Bytes of the longest line: a command and an answer of the largest size that a server takes by default, escaped.
const LINE_BYTES_MAX: u64 = 512 << 20;

/// A history from a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordedHistory {
    /// The operations.
    pub history: History,
    /// The model to check the history against.
    pub model: ModelKind,
}

impl RecordedHistory {
    /// Replaces the model that the file names.
    ///
    /// # Errors
    ///
    /// When the model does not know one of its operations.
    pub fn judge_as(&mut self, model: ModelKind) -> Result<(), String> {
        if model == ModelKind::Register
            && let Some(why) = self.history.operations().iter().find_map(not_for_a_register)
        {
            return Err(why);
        }
        self.model = model;
        Ok(())
    }

    /// Checks the history against its model.
    #[must_use]
    pub fn check(&self, budget: &Budget) -> Verdict {
        match self.model {
            ModelKind::Kv => check_kv(&self.history, budget),
            ModelKind::Register => check_register(&self.history, budget),
        }
    }
}

/// Why a history file could not be read.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReadError {
    /// An I/O error.
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A line is malformed.
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line number, from 1.
        line: u64,
        /// What is wrong, and what would be right.
        message: String,
    },
    /// The file exceeds the memory limit.
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The limit in bytes.
        bytes_max: usize,
    },
}

impl ReadError {
    /// What is wrong, without the file's name.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Io { source, .. } => source.to_string(),
            Self::Malformed { line, message, .. } => format!("line {line}: {message}"),
            Self::TooLarge { bytes_max, .. } => {
                format!("larger than {} MB, the memory that may be used", bytes_max >> 20)
            }
        }
    }
}

impl std::fmt::Display for ReadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Malformed { path, line, message } => write!(f, "{}:{line}: {message}", path.display()),
            Self::Io { path, .. } | Self::TooLarge { path, .. } => {
                write!(f, "{}: {}", path.display(), self.reason())
            }
        }
    }
}

impl std::error::Error for ReadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            Self::Malformed { .. } | Self::TooLarge { .. } => None,
        }
    }
}

/// A parser for one format, which is fed line by line.
trait Reader {
    /// A line that is not blank, with its number from 1.
    fn line(&mut self, number: u64, line: &str) -> Result<(), String>;

    /// Finishes the history after the last line.
    fn end(self: Box<Self>) -> Result<RecordedHistory, String>;
}

fn reader_for(first: &str) -> Result<Box<dyn Reader>, String> {
    if first.starts_with("{:") {
        Ok(Box::<edn::EdnReader>::default())
    } else if first.starts_with('{') {
        Ok(Box::<json::JsonReader>::default())
    } else if first.contains("jepsen.util") {
        Ok(Box::<jepsen::JepsenReader>::default())
    } else {
        Err(
            "no history in a known format: the first line should begin with {\"format\":\"quorate-history\", with \
             {:process, or with INFO  jepsen.util"
                .into(),
        )
    }
}

/// Reads a history of at most `bytes_max` bytes.
///
/// # Errors
///
/// With the file's name and the number of the line that is wrong.
pub fn read_history(path: &Path, bytes_max: usize) -> Result<RecordedHistory, ReadError> {
    let io = |source| ReadError::Io {
        path: path.into(),
        source,
    };
    let file = File::open(path).map_err(io)?;
    parse(path, BufReader::with_capacity(1 << 16, file), bytes_max)
}

pub(super) fn parse(
    path: &Path,
    mut input: impl BufRead,
    bytes_max: usize,
) -> Result<RecordedHistory, ReadError> {
    let mut reader: Option<Box<dyn Reader>> = None;
    let mut buffer = Vec::new();
    let mut bytes = 0;
    let mut number = 0;
    let malformed = |line, message| ReadError::Malformed {
        path: path.into(),
        line,
        message,
    };
    loop {
        buffer.clear();
        let read = input
            .by_ref()
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut buffer)
            .map_err(|source| ReadError::Io {
                path: path.into(),
                source,
            })?;
        if read == 0 {
            break;
        }
        number += 1;
        bytes += read;
        if bytes > bytes_max {
            return Err(ReadError::TooLarge {
                path: path.into(),
                bytes_max,
            });
        }
        let unmarked = quorate_text::without_mark(&buffer).map_err(|why| malformed(number, why.into()))?;
        let text = std::str::from_utf8(unmarked).map_err(|_| {
            malformed(
                number,
                "not UTF-8; bytes that are not text are written as {\"hex\":…}".into(),
            )
        })?;
        let line = text.trim();
        if line.is_empty() {
            continue;
        }
        let reader = match &mut reader {
            Some(reader) => reader,
            None => reader.insert(reader_for(line).map_err(|message| malformed(number, message))?),
        };
        reader
            .line(number, line)
            .map_err(|message| malformed(number, message))?;
    }
    let reader = reader.ok_or_else(|| malformed(1, "the file is empty".into()))?;
    reader.end().map_err(|message| malformed(number, message))
}
