//! Parses paths: RedisJSON's dialect of JSONPath, and its legacy paths, which are the same without the leading `$`.
//!
//! The dialect is older than RFC 9535. It has `=~`, a dot before brackets, more characters in bare names and no
//! functions, so a parser of the standard would refuse paths that applications use.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use jiter::Jiter;

use super::canonical::put_string;
use super::number::Number;
use crate::error::Failure;
use crate::keys::Revision;

const PATH_BYTES_MAX: usize = 64 << 10;
/// The most filters, parentheses and negations within each other. It bounds the recursion over a path.
const NESTING_MAX: usize = 32;

pub(crate) struct Path<'a> {
    text: &'a str,
    /// A command with a legacy path replies for one match, and mostly fails if there is none.
    pub(crate) is_legacy: bool,
    pub(super) segments: Vec<Segment>,
    /// The revision of its command, which decides what conditions mean and how work is counted.
    pub(super) revision: Revision,
}

pub(super) enum Segment {
    /// The value and all values within it: `..`, which another segment follows.
    Descendants,
    Children(Vec<Selector>),
}

pub(crate) enum Selector {
    /// In canonical text, so that it is compared with stored names byte by byte.
    Name(Vec<u8>),
    Wildcard,
    Index(i64),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    Filter(Filter),
}

pub(crate) struct Filter(pub(super) Box<Condition>);

pub(super) enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Not(Box<Condition>),
    Exists(Operand),
    Equals(Operand, Operand),
    /// The operands are ordered in one of these ways.
    Ordered(Operand, &'static [Ordering], Operand),
    /// A string contains a match of a regular expression.
    Matches(Operand, Operand),
}

pub(super) enum Operand {
    /// In canonical text.
    Literal(Vec<u8>),
    FromRoot(Vec<Segment>),
    FromCurrent(Vec<Segment>),
}

impl<'a> Path<'a> {
    pub(crate) fn parse(text: &'a [u8], revision: Revision) -> Result<Self, Failure> {
        if text.len() > PATH_BYTES_MAX {
            return Err(Failure::new("ERR the path is longer than 64 KiB"));
        }
        let is_legacy = !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..]);
        let text = std::str::from_utf8(text).map_err(|_| Failure::new("ERR the path is not UTF-8"))?;
        let mut parser = Parser {
            rest: &text[usize::from(!is_legacy)..],
            nesting: 0,
        };
        let segments = parser.whole(is_legacy).map_err(|expected| {
            format!(
                "ERR invalid path at byte {}: expected {expected}",
                text.len() - parser.rest.len()
            )
        })?;
        Ok(Self {
            text,
            is_legacy,
            segments,
            revision,
        })
    }

    pub(crate) fn text(&self) -> &'a str {
        self.text
    }

    pub(crate) fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether all steps are single names and indexes, so that it has at most one match.
    pub(super) fn is_definite(&self) -> bool {
        self.definite_selectors().count() == self.segments.len()
    }

    /// The steps that are single names and indexes.
    pub(super) fn definite_selectors(&self) -> impl Iterator<Item = &Selector> {
        self.segments.iter().filter_map(|segment| match segment {
            Segment::Children(all) if matches!(all[..], [Selector::Name(_) | Selector::Index(_)]) => {
                all.first()
            }
            _ => None,
        })
    }

    /// Splits off the last step, if the path is definite. Only such a path can create a value.
    pub(crate) fn into_parent(mut self) -> Option<(Self, Selector)> {
        let is_definite = self.is_definite();
        match self.segments.pop()? {
            Segment::Children(mut last) if is_definite => Some((self, last.pop()?)),
            _ => None,
        }
    }

    /// The error for a legacy path without a match. Client libraries recognize its words.
    pub(crate) fn missing(&self, suffix: &str) -> Failure {
        let (prefix, text) = match self.text {
            "." => ("$", ""),
            text if !self.is_legacy => ("", text),
            text if text.starts_with('.') => ("$", text),
            text => ("$.", text),
        };
        format!("ERR Path '{prefix}{text:.256}' does not exist{suffix}").into()
    }
}

/// The error says what was expected.
type Parsed<T> = Result<T, &'static str>;

struct Parser<'a> {
    rest: &'a str,
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn whole(&mut self, is_legacy: bool) -> Parsed<Vec<Segment>> {
        let mut segments = Vec::new();
        if is_legacy && self.rest == "." {
            return Ok(segments);
        }
        if is_legacy && !self.rest.starts_with('.') {
            segments.push(self.children()?);
        }
        segments.extend(self.segments()?);
        self.rest.is_empty().then_some(segments).ok_or("'.' or '['")
    }

    /// Skips white space, and then the token if it is next.
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest
            .strip_prefix(token)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest.trim_ascii_start();
        self.rest = rest.trim_start_matches(belongs);
        &rest[..rest.len() - self.rest.len()]
    }

    fn separated<T>(&mut self, separator: &str, item: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn segments(&mut self) -> Parsed<Vec<Segment>> {
        let mut segments = Vec::new();
        loop {
            if self.take("..") {
                segments.push(Segment::Descendants);
            } else if !self.take(".") && !self.rest.starts_with('[') {
                return Ok(segments);
            }
            segments.push(self.children()?);
        }
    }

    fn children(&mut self) -> Parsed<Segment> {
        if self.take("[") {
            let selectors = self.separated(",", Self::selector)?;
            return self
                .take("]")
                .then_some(Segment::Children(selectors))
                .ok_or("']'");
        }
        if self.take("*") {
            return Ok(Segment::Children(vec![Selector::Wildcard]));
        }
        match self.take_while(|sign| sign > ' ' && !".[]()*?,'\"=!<>&|".contains(sign)) {
            "" => Err("a name"),
            name => Ok(Segment::Children(vec![Selector::Name(quoted(name))])),
        }
    }

    fn selector(&mut self) -> Parsed<Selector> {
        if self.take("*") {
            return Ok(Selector::Wildcard);
        }
        if self.take("?") {
            return Ok(Selector::Filter(Filter(Box::new(self.condition()?))));
        }
        if let Some(name) = self.string()? {
            return Ok(Selector::Name(name));
        }
        let start = self.integer()?;
        if !self.take(":") {
            return start
                .map(Selector::Index)
                .ok_or("a quoted name, an index, a slice, '*' or a filter");
        }
        let end = self.integer()?;
        let step = if self.take(":") { self.integer()? } else { None };
        Ok(Selector::Slice {
            start,
            end,
            step: step.unwrap_or(1),
        })
    }

    fn integer(&mut self) -> Parsed<Option<i64>> {
        match self.take_while(|sign| sign == '-' || sign.is_ascii_digit()) {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| "a 64-bit integer"),
        }
    }

    /// The canonical text of a string in single or double quotes, if one is next.
    fn string(&mut self) -> Parsed<Option<Vec<u8>>> {
        let Some(quote) = ["\"", "'"].into_iter().find(|quote| self.take(quote)) else {
            return Ok(None);
        };
        let (mut json, mut signs) = (String::from('"'), self.rest.chars());
        let mut next = || signs.next().ok_or("a closing quote");
        loop {
            match next()? {
                sign if quote.starts_with(sign) => break,
                '\\' => match next()? {
                    '\'' => json.push('\''),
                    sign if "\"\\/bfnrtu".contains(sign) => json.extend(['\\', sign]),
                    // Regular expressions have further escapes, such as `\d`.
                    sign => json.extend(['\\', '\\', sign]),
                },
                sign if sign == '"' || sign < ' ' => json += &format!("\\u{:04x}", u32::from(sign)),
                sign => json.push(sign),
            }
        }
        json.push('"');
        let string = Jiter::new(json.as_bytes())
            .next_str()
            .map(quoted)
            .map_err(|_| "valid escapes")?;
        self.rest = signs.as_str();
        Ok(Some(string))
    }

    fn condition(&mut self) -> Parsed<Condition> {
        self.separated("||", |parser| {
            parser.separated("&&", Self::term).map(Condition::All)
        })
        .map(Condition::Any)
    }

    fn term(&mut self) -> Parsed<Condition> {
        if self.nesting == NESTING_MAX {
            return Err("at most 32 levels of filters and parentheses");
        }
        self.nesting += 1;
        let term = if self.take("!") {
            Condition::Not(Box::new(self.term()?))
        } else if self.take("(") {
            let inner = self.condition()?;
            self.take(")").then_some(inner).ok_or("')'")?
        } else {
            self.comparison()?
        };
        self.nesting -= 1;
        Ok(term)
    }

    fn comparison(&mut self) -> Parsed<Condition> {
        let left = self.operand()?;
        Ok(match self.take_while(|sign| "=!<>~".contains(sign)) {
            "" => Condition::Exists(left),
            "==" => Condition::Equals(left, self.operand()?),
            "!=" => Condition::Not(Box::new(Condition::Equals(left, self.operand()?))),
            "<" => Condition::Ordered(left, &[Less], self.operand()?),
            "<=" => Condition::Ordered(left, &[Less, Equal], self.operand()?),
            ">" => Condition::Ordered(left, &[Greater], self.operand()?),
            ">=" => Condition::Ordered(left, &[Greater, Equal], self.operand()?),
            "=~" => Condition::Matches(left, self.operand()?),
            _ => return Err("one of == != < <= > >= =~"),
        })
    }

    fn operand(&mut self) -> Parsed<Operand> {
        if self.take("@") {
            return self.segments().map(Operand::FromCurrent);
        }
        if self.take("$") {
            return self.segments().map(Operand::FromRoot);
        }
        if let Some(string) = self.string()? {
            return Ok(Operand::Literal(string));
        }
        Ok(Operand::Literal(
            match self.take_while(|sign| sign.is_ascii_alphanumeric() || "+-.".contains(sign)) {
                word @ ("true" | "false" | "null") => word.into(),
                word => Number::parse(word.as_bytes())
                    .ok_or("'@', '$' or a literal")?
                    .text(),
            },
        ))
    }
}

fn quoted(string: &str) -> Vec<u8> {
    let mut text = Vec::with_capacity(string.len() + 2);
    put_string(&mut text, string);
    text
}
