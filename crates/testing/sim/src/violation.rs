//! What a run fails with.

use std::fmt::Display;

/// A property that does not hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// Which one.
    pub property: &'static str,
    /// How it was seen.
    pub detail: String,
}

impl Violation {
    pub(crate) fn new(property: &'static str, detail: String) -> Self {
        Self { property, detail }
    }

    /// The state engine cannot be read.
    pub(crate) fn unreadable(error: impl Display) -> Self {
        Self::new("the state engine can be read", error.to_string())
    }
}
