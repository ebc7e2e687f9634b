//! A *span* says where a value is in the text of its JSON document. Commands work with spans, so that they need not read the
//! text of a long array or object to change a part of it.

use std::ops::Range;

use super::node::{Node, Type};

/// The offsets of a value, without its text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) kind: Type,
    /// The offset of its name in an object, and otherwise `start`.
    pub(super) entry_start: usize,
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// The number of arrays and objects around it.
    pub(crate) depth: usize,
    /// Known if the end of the value had to be found.
    pub(super) child_count: Option<u32>,
}

impl Span {
    pub(crate) fn range(self) -> Range<usize> {
        self.start..self.end
    }

    /// The length of its text.
    pub(crate) fn bytes(self) -> usize {
        self.end - self.start
    }

    /// The range between its brackets or quotes.
    pub(crate) fn inside(self) -> Range<usize> {
        self.start + 1..self.end - 1
    }
}

impl From<Node<'_>> for Span {
    fn from(node: Node<'_>) -> Self {
        Self {
            kind: node.kind(),
            entry_start: node.entry().start,
            start: node.start,
            end: node.end(),
            depth: node.depth,
            child_count: node.child_count,
        }
    }
}

/// Sorts values into document order, and drops duplicates and values that are nested in another one.
pub(crate) fn outermost<T: Copy + Into<Span>>(mut values: Vec<T>) -> Vec<T> {
    let span = |value: &T| -> Span { (*value).into() };
    values.sort_unstable_by_key(|value| span(value).start);
    values.dedup_by(|later, earlier| span(later).start < span(earlier).end);
    values
}
