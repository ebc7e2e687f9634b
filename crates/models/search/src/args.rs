//! Reads the arguments of a command from left to right.

use std::str::FromStr;

use bytes::Bytes;

use crate::error::{Refusal, refuse, shown};
use crate::number;

/// No keyword is longer.
const KEYWORD_BYTES_MAX: usize = 32;

/// The arguments that are not read yet.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a>(pub(crate) &'a [Bytes]);

impl<'a> Args<'a> {
    pub(crate) fn next(&mut self) -> Option<&'a Bytes> {
        self.0.split_off_first()
    }

    /// Takes the next argument if it is this keyword.
    pub(crate) fn take(&mut self, keyword: &str) -> bool {
        let is_next = (self.0.first()).is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()));
        is_next && self.next().is_some()
    }

    /// The argument of an option.
    pub(crate) fn value(&mut self, option: &str) -> Result<&'a Bytes, Refusal> {
        match self.next() {
            Some(word) => Ok(word),
            None => refuse!("Bad arguments for {option}: Expected an argument, but none provided"),
        }
    }

    pub(crate) fn number<T: FromStr>(&mut self, option: &str) -> Result<T, Refusal> {
        let word = self.value(option)?;
        match number::parse(word) {
            Some(number) => Ok(number),
            None => refuse!(
                "Bad arguments for {option}: `{}` is not a valid number",
                shown(word)
            ),
        }
    }

    /// The arguments of an option that has a fixed number of them.
    pub(crate) fn several<const N: usize>(&mut self, option: &str) -> Result<&'a [Bytes; N], Refusal> {
        match self.0.split_off(..N).and_then(<[Bytes]>::first_chunk) {
            Some(words) => Ok(words),
            None => refuse!("{option} requires {N} arguments"),
        }
    }

    /// A count, and so many arguments.
    pub(crate) fn list(&mut self, option: &str) -> Result<&'a [Bytes], Refusal> {
        let count: usize = self.number(option)?;
        match self.0.split_off(..count) {
            Some(list) => Ok(list),
            None => refuse!("Bad arguments for {option}: Expected {count} arguments, but found fewer"),
        }
    }
}

/// An argument in upper case, to match it against keywords.
pub(crate) fn keyword(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(KEYWORD_BYTES_MAX)]).to_ascii_uppercase()
}

/// The error for something that Redis offers, and that would give other answers if it were ignored.
pub(crate) fn unsupported(what: &str) -> Refusal {
    Refusal(format!("ERR {what} is not supported"))
}

/// Accepts the one language that has a stemmer here.
pub(crate) fn check_language(language: &[u8]) -> Result<(), Refusal> {
    if !language.eq_ignore_ascii_case(b"english") {
        refuse!(
            "ERR the language `{}` is not supported, only english",
            shown(language)
        );
    }
    Ok(())
}
