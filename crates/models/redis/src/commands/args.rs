//! A command's arguments, with helpers that parse them and fail with Redis's error texts.

use std::ops::Range;

use bytes::Bytes;

use super::{Failure, Words};
use crate::text::integer;

/// A command's arguments. The first one is its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Args<'a>(pub(crate) &'a [Bytes]);

impl Words for Args<'_> {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn word(&self, at: usize) -> &[u8] {
        &self.0[at]
    }

    fn shared(&self, at: usize) -> Bytes {
        self.0[at].clone()
    }

    /// Every replica stores the reply to an exactly-once write, and they must agree. So this conversion must not
    /// change.
    fn quoted(&self, at: usize) -> Vec<u8> {
        String::from_utf8_lossy(&self.0[at]).into_owned().into()
    }
}

impl<'a> Args<'a> {
    /// The command's name, in lower case.
    pub(crate) fn name(self) -> String {
        let name = self.0.first().map(|name| name.to_ascii_lowercase());
        String::from_utf8_lossy(&name.unwrap_or_default()).into_owned()
    }

    pub(crate) fn len(self) -> usize {
        self.0.len()
    }

    /// A required argument. Fails with the arity error if it is missing.
    pub(crate) fn get(self, at: usize) -> Result<&'a Bytes, Failure> {
        self.0.get(at).ok_or_else(|| self.wrong_number())
    }

    /// The arguments from this index on.
    pub(crate) fn from(self, at: usize) -> &'a [Bytes] {
        self.0.get(at..).unwrap_or_default()
    }

    /// The arguments from this index on, in pairs. There must be at least one pair.
    pub(crate) fn pairs_from(self, at: usize) -> Result<&'a [[Bytes; 2]], Failure> {
        match self.from(at).as_chunks() {
            ([], _) => Err(self.wrong_number()),
            (pairs, []) => Ok(pairs),
            _ => Err(self.wrong_number()),
        }
    }

    /// Whether an argument equals `word`, ignoring case.
    pub(crate) fn is(self, at: usize, word: &str) -> bool {
        self.0
            .get(at)
            .is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub(crate) fn int(self, at: usize) -> Result<i64, Failure> {
        integer::parse(self.get(at)?).ok_or(Failure::NOT_AN_INTEGER)
    }

    pub(crate) fn float(self, at: usize) -> Result<f64, Failure> {
        crate::text::decimal::argument(self.get(at)?).ok_or(Failure::NOT_A_FLOAT)
    }

    /// The error for a second argument that names no subcommand.
    pub(crate) fn unknown_subcommand(self) -> Result<Failure, Failure> {
        let name = String::from_utf8_lossy(self.get(1)?).into_owned();
        let container = self.name().to_uppercase();
        Ok(format!("ERR unknown subcommand '{name}'. Try {container} HELP.").into())
    }

    /// Parses a number that is not negative.
    pub(crate) fn positive(self, at: usize) -> Result<u64, Failure> {
        self.at_least(at, 0, "ERR value is out of range, must be positive")
    }

    /// Parses a number that is at least `least`. `otherwise` is the error text.
    pub(crate) fn at_least(self, at: usize, least: u64, otherwise: &'static str) -> Result<u64, Failure> {
        let number = integer::parse(self.get(at)?);
        number
            .and_then(|number| u64::try_from(number).ok())
            .filter(|number| *number >= least)
            .ok_or(Failure::new(otherwise))
    }

    /// Parses a number that can be negated without overflow.
    pub(crate) fn symmetric(self, at: usize) -> Result<i64, Failure> {
        match self.int(at)? {
            i64::MIN => Err(Failure::new(
                "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
            )),
            number => Ok(number),
        }
    }

    /// Parses `numkeys key...`. Also returns the index of the next argument, which must exist.
    pub(crate) fn counted_keys(self, at: usize) -> Result<(&'a [Bytes], usize), Failure> {
        let count = self.at_least(at, 1, "ERR numkeys should be greater than 0")?;
        let next = usize::try_from(count)
            .ok()
            .and_then(|count| count.checked_add(at + 1));
        let next = next.filter(|next| *next < self.len()).ok_or(Failure::SYNTAX)?;
        Ok((&self.0[at + 1..next], next))
    }

    /// `COUNT number` as the last option; 1 without it.
    pub(crate) fn count_option(self, at: usize) -> Result<u64, Failure> {
        match self.len() - at.min(self.len()) {
            0 => Ok(1),
            left @ 2.. if self.is(at, "count") => {
                let count = self.at_least(at + 1, 1, "ERR count should be greater than 0")?;
                if left == 2 {
                    Ok(count)
                } else {
                    Err(Failure::SYNTAX)
                }
            }
            _ => Err(Failure::SYNTAX),
        }
    }

    /// The error for too few or too many arguments.
    pub(crate) fn wrong_number(self) -> Failure {
        Failure::arity(&self.name())
    }
}

/// The indices from `start` to `end`, inclusive; negative ones count from the end.
pub(super) fn span(start: i64, end: i64, length: u64) -> Range<u64> {
    let from_end = |index: i64| {
        if index < 0 {
            length.checked_sub(index.unsigned_abs())
        } else {
            Some(index.unsigned_abs())
        }
    };
    let start = from_end(start).unwrap_or(0).min(length);
    let end = from_end(end).map_or(0, |end| end.saturating_add(1).min(length));
    start..end.max(start)
}
