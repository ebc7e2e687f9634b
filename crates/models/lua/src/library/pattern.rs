//! Lua's pattern matching, reimplemented to count its steps. Backtracking can take practically forever, and Lua's own
//! matcher cannot be interrupted.

use crate::budget::Budget;
use crate::raise::{Done, Raise};

const CAPTURES_MAX: usize = 32;
/// The most backtracking points at a time. Each is a frame on the thread's stack.
const DEPTH_MAX: usize = 1000;

#[derive(Clone, Copy)]
pub(super) enum Capture {
    /// A capture that started at this offset and is not closed yet.
    Open(usize),
    /// A completed capture: its start and end.
    Text(usize, usize),
    /// A position capture, `()`.
    Position(usize),
}

pub(super) struct Matcher<'a> {
    budget: &'a Budget,
    text: &'a [u8],
    pattern: &'a [u8],
    pub(super) captures: Vec<Capture>,
}

/// Where a match ends, if there is one.
type Found = Done<Option<usize>>;

impl<'a> Matcher<'a> {
    pub(super) fn new(budget: &'a Budget, text: &'a [u8], pattern: &'a [u8]) -> Self {
        Self {
            budget,
            text,
            pattern,
            captures: Vec::new(),
        }
    }

    /// Matches the pattern at exactly this offset.
    pub(super) fn match_at(&mut self, at: usize) -> Found {
        self.captures.clear();
        self.rest(at, self.pattern, 0)
    }

    /// The start and end of the first match at or after `from`.
    pub(super) fn search(&mut self, from: usize, is_anchored: bool) -> Done<Option<(usize, usize)>> {
        for start in from..=if is_anchored { from } else { self.text.len() } {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    fn rest(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Found {
        if depth > DEPTH_MAX {
            return Err(Raise::placed("pattern too complex"));
        }
        loop {
            self.budget.spend(1)?;
            let (next, after) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', after @ ..] => return self.open(Capture::Position(at), at, after, depth),
                [b'(', after @ ..] => return self.open(Capture::Open(at), at, after, depth),
                [b')', after @ ..] => return self.close(at, after, depth),
                [b'%', b'b', open, close, after @ ..] => (self.balanced(at, *open, *close)?, after),
                [b'%', b'b', ..] => return Err(Raise::placed("unbalanced pattern")),
                [b'%', b'f', after @ ..] => self.frontier(at, after)?,
                [b'%', digit @ b'0'..=b'9', after @ ..] => (self.back_reference(at, *digit)?, after),
                _ => {
                    let (class, after) = self.split_class(pattern)?;
                    match after {
                        [b'*', after @ ..] => return self.longest(at, 0, class, after, depth),
                        [b'+', after @ ..] => return self.longest(at, 1, class, after, depth),
                        [b'-', after @ ..] => return self.shortest(at, class, after, depth),
                        [b'?', after @ ..] => {
                            if self.is_at(at, class)?
                                && let Some(end) = self.rest(at + 1, after, depth + 1)?
                            {
                                return Ok(Some(end));
                            }
                            (Some(at), after)
                        }
                        _ => (self.is_at(at, class)?.then_some(at + 1), after),
                    }
                }
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, after);
        }
    }

    fn open(&mut self, capture: Capture, at: usize, after: &[u8], depth: usize) -> Found {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Raise::placed("too many captures"));
        }
        self.captures.push(capture);
        let found = self.rest(at, after, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, after: &[u8], depth: usize) -> Found {
        let innermost = self
            .captures
            .iter()
            .enumerate()
            .rev()
            .find_map(|(index, capture)| match capture {
                Capture::Open(start) => Some((index, *start)),
                _ => None,
            });
        let (index, start) = innermost.ok_or_else(|| Raise::placed("invalid pattern capture"))?;
        self.captures[index] = Capture::Text(start, at);
        let found = self.rest(at, after, depth + 1)?;
        if found.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(found)
    }

    fn longest(&mut self, at: usize, least: usize, class: &[u8], after: &[u8], depth: usize) -> Found {
        let mut most = 0;
        while self.is_at(at + most, class)? {
            most += 1;
        }
        for count in (least..=most).rev() {
            if let Some(end) = self.rest(at + count, after, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], after: &[u8], depth: usize) -> Found {
        loop {
            let found = self.rest(at, after, depth + 1)?;
            if found.is_some() || !self.is_at(at, class)? {
                return Ok(found);
            }
            at += 1;
        }
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Found {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1;
        for (end, &byte) in self.text.iter().enumerate().skip(at + 1) {
            self.budget.spend(1)?;
            unclosed += if byte == close {
                -1
            } else {
                i64::from(byte == open)
            };
            if unclosed == 0 {
                return Ok(Some(end + 1));
            }
        }
        Ok(None)
    }

    fn frontier<'p>(&self, at: usize, pattern: &'p [u8]) -> Done<(Option<usize>, &'p [u8])> {
        if pattern.first() != Some(&b'[') {
            return Err(Raise::placed("missing '[' after '%f' in pattern"));
        }
        let (class, after) = self.split_class(pattern)?;
        let is_in = |at: usize| is_in_class(self.text.get(at).copied().unwrap_or(0), class);
        Ok(((!is_in(at.wrapping_sub(1)) && is_in(at)).then_some(at), after))
    }

    /// Matches a back reference, `%1` to `%9`.
    fn back_reference(&self, at: usize, digit: u8) -> Found {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            None | Some(Capture::Open(_)) => Err(Raise::placed("invalid capture index")),
            Some(Capture::Position(_)) => Ok(None),
            Some(&Capture::Text(start, end)) => {
                self.budget.spend_bytes(end - start)?;
                Ok(self.text[at..]
                    .starts_with(&self.text[start..end])
                    .then_some(at + end - start))
            }
        }
    }

    fn is_at(&self, at: usize, class: &[u8]) -> Done<bool> {
        self.budget.spend(class.len())?;
        Ok(self.text.get(at).is_some_and(|&byte| is_in_class(byte, class)))
    }

    /// The item at the start of a pattern that matches one byte, and what follows it.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Done<(&'p [u8], &'p [u8])> {
        let length = match pattern {
            [b'%'] => return Err(Raise::placed("malformed pattern (ends with '%')")),
            [b'%', ..] => 2,
            [b'[', rest @ ..] => {
                // The first member may be a `]`.
                let mut end = 1 + usize::from(rest.first() == Some(&b'^'));
                loop {
                    let member = pattern
                        .get(end)
                        .ok_or_else(|| Raise::placed("malformed pattern (missing ']')"))?;
                    end += 1 + usize::from(*member == b'%');
                    if pattern.get(end) == Some(&b']') {
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        self.budget.spend_bytes(length)?;
        Ok(pattern.split_at(length))
    }
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_named(byte, *letter),
        [b'[', b'^', members @ ..] => !is_in_set(byte, members),
        [b'[', members @ ..] => is_in_set(byte, members),
        _ => class == [byte],
    }
}

/// Whether a byte is in a set. `members` includes the closing `]`, because Lua treats it as the escaped byte if a range
/// leaves a trailing `%`.
fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    loop {
        let (is_in, length) = match *members {
            [] | [_] => return false,
            [b'%', letter, ..] => (is_in_named(byte, letter), 2),
            [low, b'-', high, _, ..] => ((low..=high).contains(&byte), 3),
            [member, ..] => (member == byte, 1),
        };
        if is_in {
            return true;
        }
        members = &members[length..];
    }
}

fn is_in_named(byte: u8, letter: u8) -> bool {
    let is_in = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_in == letter.is_ascii_lowercase()
}
