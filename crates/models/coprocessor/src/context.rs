//! What all parts of the evaluation of one SQL query plan share: the statement's flags, its warnings, and its use of memory
//! and work.

use crate::error::{Error, Limit};
use crate::messages::SqlError;

/// This and the next four are bits of `Context::flags`.
const IGNORE_TRUNCATION: u64 = 1;
const TRUNCATION_WARNS: u64 = 2;
const PAD_CHAR: u64 = 4;
const IN_INSERT: u64 = 8;
const DIVISION_BY_ZERO_WARNS: u64 = 256;

/// Further warnings are dropped.
const WARNINGS_MAX: usize = 1024;
/// How much of a value a message quotes.
const QUOTED_BYTES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Context {
    /// The flags of the query, which TinySQL derives from the kind of statement and the SQL mode.
    pub(crate) flags: u64,
    pub(crate) warnings: Vec<SqlError>,
    memory_bytes: usize,
    row_work_bytes: usize,
}

impl Context {
    /// Whether the SQL mode has `PAD_CHAR_TO_FULL_LENGTH`.
    pub(crate) fn pads_char(&self) -> bool {
        self.flags & PAD_CHAR != 0
    }

    /// Reports a division by zero, whose result is NULL. As on TinySQL's built-in store, a strict `INSERT` gets no warning.
    pub(crate) fn divided_by_zero(&mut self) {
        if self.flags & (IN_INSERT | DIVISION_BY_ZERO_WARNS) != IN_INSERT {
            self.warn(1365, || "Division by 0".to_owned());
        }
    }

    /// Reports a string that was used as a number and is none. The flags say whether that is an error.
    pub(crate) fn truncated(&mut self, text: &[u8]) -> Result<(), Error> {
        const CODE: i32 = 1292;
        let message = || {
            let quoted = String::from_utf8_lossy(&text[..text.len().min(QUOTED_BYTES_MAX)]);
            format!("Truncated incorrect DOUBLE value: '{quoted}'")
        };
        if self.flags & (IGNORE_TRUNCATION | TRUNCATION_WARNS) == 0 {
            return Err(Error::Sql {
                code: CODE,
                message: message(),
            });
        }
        if self.flags & IGNORE_TRUNCATION == 0 {
            self.warn(CODE, message);
        }
        Ok(())
    }

    fn warn(&mut self, code: i32, message: impl FnOnce() -> String) {
        if self.warnings.len() < WARNINGS_MAX {
            let message = message();
            self.warnings.push(SqlError { code, message });
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Accounts for memory that is about to be allocated and kept.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        Limit::Memory.check(self.memory_bytes + bytes)?;
        self.memory_bytes += bytes;
        Ok(())
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        assert!(bytes <= self.memory_bytes, "{bytes} bytes were never reserved");
        self.memory_bytes -= bytes;
    }

    pub(crate) fn begin_row(&mut self) {
        self.row_work_bytes = 0;
    }

    /// Accounts for an operation on the current row that takes time in proportion to `bytes`.
    pub(crate) fn work(&mut self, bytes: usize) -> Result<(), Error> {
        self.row_work_bytes += bytes;
        Limit::RowWork.check(self.row_work_bytes)
    }
}
