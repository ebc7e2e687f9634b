//! Why a coprocessor request (an SQL query plan or `ANALYZE TABLE`) fails, and the limits that it must keep.

use std::fmt;

use prost::Message;

use crate::messages::{SelectResponse, SqlError};

/// Why a request fails. Only SQL errors quote stored values.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// An error of the SQL statement, such as an overflow.
    #[error("{message}")]
    Sql {
        /// MySQL's error number.
        code: i32,
        /// The text for the SQL user.
        message: String,
    },
    /// The request is malformed, or uses something that is not supported.
    #[error("invalid coprocessor request: {0}")]
    Request(String),
    /// A stored pair is not what the request says it is.
    #[error("malformed row or index entry: {0}")]
    Data(&'static str),
    /// The request exceeds a limit.
    #[error("{0}")]
    TooLarge(Limit),
}

impl Error {
    pub(crate) fn request(why: impl fmt::Display) -> Self {
        Self::Request(why.to_string())
    }

    pub(crate) fn unsupported(what: &str, number: impl fmt::Display) -> Self {
        Self::Request(format!("{what} {number} is not supported"))
    }

    /// For a decoding error in a constant or a default value, which is the request's fault and not that of stored data.
    pub(crate) fn in_request(self) -> Self {
        match self {
            Self::Data(why) => Self::request(why),
            other => other,
        }
    }

    pub(crate) fn overflow(sql_type: &str, expression: fmt::Arguments<'_>) -> Self {
        Self::Sql {
            code: 1690,
            message: format!("{sql_type} value is out of range in '{expression}'"),
        }
    }

    /// For an SQL error: the answer that reports it. TinySQL passes the error number on only if it finds it there.
    #[must_use]
    pub fn answer(&self) -> Option<Vec<u8>> {
        let Self::Sql { code, message } = self.clone() else {
            return None;
        };
        let response = SelectResponse {
            error: Some(SqlError { code, message }),
            ..SelectResponse::default()
        };
        Some(response.encode_to_vec())
    }
}

/// What can be too large in a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// The key ranges of a request.
    Ranges,
    /// The size of the encoded plan.
    PlanBytes,
    /// The fields of all messages of the plan. A field of two bytes takes many times that once it is decoded.
    PlanFields,
    /// The executors of a plan.
    Executors,
    /// The columns of a row, at any point of the plan.
    Columns,
    /// The nesting of an expression, which is compiled and evaluated recursively.
    Depth,
    /// The groups of an aggregation.
    Groups,
    /// The memory for the plan, groups, top rows and statistics.
    Memory,
    /// The size of a row of the answer, and of a group's key.
    RowBytes,
    /// The bytes that are compared, converted or hashed for one row. The caller cannot interrupt that work.
    RowWork,
    /// The buckets of a histogram.
    Buckets,
    /// The samples of a column, the hashes of an FM sketch, and the counters of a count-min sketch.
    SketchSize,
    /// The rows of a count-min sketch, each of which is updated for each value.
    SketchDepth,
}

impl Limit {
    /// The greatest size that is allowed.
    #[must_use]
    pub const fn max(self) -> usize {
        match self {
            Self::Ranges => 25_000,
            Self::PlanBytes => 8 << 20,
            Self::PlanFields => 500_000,
            Self::Executors => 16,
            Self::Columns => 4096,
            Self::Depth => 256,
            Self::Groups => 500_000,
            Self::Memory => 128 << 20,
            Self::RowBytes => 16 << 20,
            Self::RowWork => 256 << 20,
            Self::Buckets => 1024,
            Self::SketchSize => 1 << 20,
            Self::SketchDepth => 32,
        }
    }

    /// Compares a size with the limit.
    ///
    /// # Errors
    /// It is greater.
    #[inline]
    pub fn check(self, size: usize) -> Result<(), Error> {
        if size > self.max() {
            return Err(Error::TooLarge(self));
        }
        Ok(())
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, unit) = match self {
            Self::Ranges => ("a request may have", "key ranges"),
            Self::PlanBytes => ("a plan may have", "bytes"),
            Self::PlanFields => ("a plan may have", "fields"),
            Self::Executors => ("a plan may have", "executors"),
            Self::Columns => ("a row may have", "columns"),
            Self::Depth => ("an expression may be nested", "levels deep"),
            Self::Groups => ("an aggregation may have", "groups in one region"),
            Self::Memory => ("groups, top rows or statistics may take", "bytes in one region"),
            Self::RowBytes => ("a row of the answer may have", "bytes"),
            Self::RowWork => ("the expressions of a plan may process", "bytes for one row"),
            Self::Buckets => ("a histogram may have", "buckets"),
            Self::SketchSize => ("a sample or sketch may have", "entries"),
            Self::SketchDepth => ("a count-min sketch may have", "rows"),
        };
        write!(f, "{what} at most {} {unit}", self.max())
    }
}
