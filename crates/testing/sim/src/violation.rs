//! The error that oracles and checkers return.

use std::fmt::Display;

/// A violated property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The property's name.
    pub property: &'static str,
    /// What was observed.
    pub detail: String,
}

impl Violation {
    pub(crate) fn new(property: &'static str, detail: String) -> Self {
        Self { property, detail }
    }

    /// The result of a check that has failed.
    pub(crate) fn err<T>(property: &'static str, detail: String) -> Result<T, Self> {
        Err(Self::new(property, detail))
    }

    /// The violation for a state engine that cannot be read.
    pub(crate) fn unreadable(error: impl Display) -> Self {
        Self::new("the state engine can be read", error.to_string())
    }
}
