//! Navigates *canonical text*, the form in which JSON documents are stored. That is known to be valid and has no white
//! space, so the end of a value is found by counting brackets.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use jiter::Jiter;

use super::brackets;
use super::number::Number;
use super::work::Work;
use crate::error::Stop;

/// A value within a document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    pub(crate) text: &'a [u8],
    /// Its name in an object, with the quotes. Empty for other values.
    pub(crate) name: &'a [u8],
    /// The offset of `text` in the document.
    pub(crate) start: usize,
    /// The number of arrays and objects around it.
    pub(crate) depth: usize,
    /// Known if the end of the value had to be found.
    pub(super) child_count: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Type {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Type {
    /// The type of the value with which a text begins.
    pub(super) fn of(text: &[u8]) -> Self {
        match text.first() {
            Some(b'{') => Self::Object,
            Some(b'[') => Self::Array,
            Some(b'"') => Self::String,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'n') | None => Self::Null,
            Some(_) => Self::Number,
        }
    }

    pub(crate) fn is_container(self) -> bool {
        matches!(self, Self::Array | Self::Object)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

impl<'a> Node<'a> {
    pub(crate) fn root(text: &'a [u8]) -> Self {
        Self {
            text,
            name: &[],
            start: 0,
            depth: 0,
            child_count: None,
        }
    }

    pub(crate) fn kind(self) -> Type {
        Type::of(self.text)
    }

    /// What JSON.TYPE answers.
    pub(crate) fn type_name(self) -> &'static str {
        match self.number() {
            Some(Number::Integer(_)) => "integer",
            _ => self.kind().name(),
        }
    }

    pub(crate) fn is_container(self) -> bool {
        self.kind().is_container()
    }

    pub(crate) fn end(self) -> usize {
        self.start + self.text.len()
    }

    /// Its range together with its name and the colon.
    pub(super) fn entry(self) -> Range<usize> {
        self.start - self.name.len() - usize::from(!self.name.is_empty())..self.end()
    }

    pub(crate) fn number(self) -> Option<Number> {
        (self.kind() == Type::Number).then(|| Number::parse(self.text))?
    }

    /// The characters of a string; none for any other value.
    pub(crate) fn string(self) -> Cow<'a, str> {
        match self.text {
            [b'"', plain @ .., b'"'] if !plain.contains(&b'\\') => String::from_utf8_lossy(plain),
            text => Jiter::new(text).next_str().unwrap_or_default().to_owned().into(),
        }
    }

    /// The elements of an array or the members of an object; none for any other value.
    pub(crate) fn children(self) -> Children<'a> {
        let at = if self.is_container() { 1 } else { self.text.len() };
        Children { parent: self, at }
    }

    pub(crate) fn child_count(self) -> usize {
        self.child_count
            .map_or_else(|| measure(self.text).1, |count| count as usize)
    }

    /// Whether two values are equal but for the order of members. An integer equals no float.
    pub(crate) fn equals(self, other: Node<'_>, work: &mut Work<'_>) -> Result<bool, Stop> {
        if self.text.len() != other.text.len() || self.kind() != other.kind() {
            return Ok(false);
        }
        work.visit(self.text.len())?;
        if self.text == other.text || !self.is_container() {
            return Ok(self.text == other.text);
        }
        work.spend(8 * self.text.len())?;
        // The texts are equally long, so the other value has no child left over if all of these have an equal.
        self.all_children(other, |child, counterpart| child.equals(counterpart, work))
    }

    /// Like [`Node::equals`], but numbers are compared by their values, so that `[1]` equals `[1.0]`.
    pub(super) fn has_value_of(self, other: Node<'_>, work: &mut Work<'_>) -> Result<bool, Stop> {
        let bytes = self.text.len() + other.text.len();
        work.visit(bytes)?;
        if let (Some(one), Some(other)) = (self.number(), other.number()) {
            return Ok(one.compare(other).is_some_and(Ordering::is_eq));
        }
        if self.text == other.text || !self.is_container() || self.kind() != other.kind() {
            return Ok(self.text == other.text);
        }
        if self.child_count() != other.child_count() {
            return Ok(false);
        }
        work.spend(4 * bytes)?;
        self.all_children(other, |child, counterpart| child.has_value_of(counterpart, work))
    }

    /// Whether each child has a counterpart in a container of the same type, and is `alike` to it.
    fn all_children<'o>(
        self,
        other: Node<'o>,
        mut alike: impl FnMut(Self, Node<'o>) -> Result<bool, Stop>,
    ) -> Result<bool, Stop> {
        let mut others = other.children();
        let members = (self.kind() == Type::Object).then(|| other.members());
        for child in self.children() {
            match members
                .as_ref()
                .map_or_else(|| others.next(), |members| members.get(child.name).copied())
            {
                Some(counterpart) if alike(child, counterpart)? => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The members of an object by name. Of several with one name, it has the last.
    pub(super) fn members(self) -> BTreeMap<&'a [u8], Self> {
        let mut members = BTreeMap::new();
        members.extend(self.children().map(|member| (member.name, member)));
        members
    }
}

pub(crate) struct Children<'a> {
    parent: Node<'a>,
    /// The offset of the next child in the parent's text.
    at: usize,
}

impl<'a> Iterator for Children<'a> {
    type Item = Node<'a>;

    #[inline]
    fn next(&mut self) -> Option<Node<'a>> {
        let rest = self.parent.text.get(self.at..).filter(|rest| rest.len() > 1)?;
        let (name, from) = match self.parent.text[0] {
            b'{' => {
                let length = string_length(rest);
                (&rest[..length], length + 1)
            }
            _ => (&rest[..0], 0),
        };
        let rest = rest.get(from..)?;
        let (length, child_count) = measure(rest);
        let child = Node {
            text: &rest[..length],
            child_count: u32::try_from(child_count).ok(),
            name,
            start: self.parent.start + self.at + from,
            depth: self.parent.depth + 1,
        };
        self.at += from + child.text.len() + 1;
        Some(child)
    }
}

/// The length of the string with which `text` begins, with its quotes.
#[inline]
pub(super) fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(found) = text.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += found;
        if text[at] == b'"' {
            return at + 1;
        }
        at += 2;
    }
    text.len()
}

/// The length of the value with which `text` begins, and the number of its children.
#[inline]
fn measure(text: &[u8]) -> (usize, usize) {
    match text.first() {
        Some(b'[' | b'{') => brackets::measure(text),
        Some(b'"') => (string_length(text), 0),
        _ => (text.iter().take_while(|byte| !b",]}".contains(byte)).count(), 0),
    }
}
