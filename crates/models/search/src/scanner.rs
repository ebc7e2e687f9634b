//! A position in the text of a query or an expression.

use crate::error::{Refusal, shown};
use crate::text::word_length;

/// How much of the text an error repeats.
const NEAR_BYTES: usize = 32;
/// The deepest nesting. It bounds the stack that parsing and evaluation take.
const DEPTH_MAX: usize = 64;
/// The most conditions, operands or operators.
const WIDTH_MAX: usize = 32_768;

pub(crate) struct Scanner<'a> {
    text: &'a [u8],
    pub(crate) at: usize,
    depth: usize,
    pub(crate) width: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
            width: 0,
        }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    pub(crate) fn previous(&self) -> Option<u8> {
        self.text[..self.at].last().copied()
    }

    pub(crate) fn take(&mut self, length: usize) -> &'a [u8] {
        self.at += length;
        &self.text[self.at - length..self.at]
    }

    pub(crate) fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        self.take(self.rest().iter().take_while(|byte| is_wanted(**byte)).count())
    }

    /// Takes a word with its backslashes, which may be empty.
    pub(crate) fn word(&mut self) -> &'a [u8] {
        self.take(word_length(self.rest()))
    }

    pub(crate) fn skip_spaces(&mut self) {
        self.take_while(|byte| byte.is_ascii_whitespace());
    }

    /// Takes this text, in any case, if it comes next.
    pub(crate) fn eat_here(&mut self, token: &str) -> bool {
        let is_next =
            (self.rest().get(..token.len())).is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Like [`Self::eat_here`], after any spaces.
    pub(crate) fn eat(&mut self, token: &str) -> bool {
        self.skip_spaces();
        self.eat_here(token)
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<(), Refusal> {
        if self.eat(token) {
            Ok(())
        } else {
            Err(self.syntax_error())
        }
    }

    /// The length of the quoted text that comes next, with both quotes; `None` if it is not closed.
    pub(crate) fn quoted_length(&self) -> Option<usize> {
        let (rest, mut end) = (self.rest(), 1);
        while *rest.get(end)? != rest[0] {
            end += if rest[end] == b'\\' { 2 } else { 1 };
        }
        Some(end + 1)
    }

    /// Takes a text in quotes, and returns what is between them, with its backslashes.
    pub(crate) fn quoted(&mut self) -> Result<&'a [u8], Refusal> {
        let length = self.quoted_length().ok_or_else(|| self.syntax_error())?;
        Ok(&self.take(length)[1..length - 1])
    }

    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    pub(crate) fn descend(&mut self) -> Result<(), Refusal> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.error(&format!("More than {DEPTH_MAX} levels of nesting")));
        }
        Ok(())
    }

    pub(crate) fn ascend(&mut self) {
        self.depth -= 1;
    }

    /// Counts one more term.
    pub(crate) fn widen(&mut self) -> Result<(), Refusal> {
        self.width += 1;
        if self.width > WIDTH_MAX {
            return Err(self.error(&format!("More than {WIDTH_MAX} terms")));
        }
        Ok(())
    }

    pub(crate) fn syntax_error(&self) -> Refusal {
        self.error("Syntax error")
    }

    pub(crate) fn error(&self, problem: &str) -> Refusal {
        let near = self
            .rest()
            .split(u8::is_ascii_whitespace)
            .next()
            .unwrap_or_default();
        let near = if self.rest().is_empty() {
            b"the end"
        } else {
            &near[..near.len().min(NEAR_BYTES)]
        };
        Refusal(format!("{problem} at offset {} near {}", self.at, shown(near)))
    }
}
