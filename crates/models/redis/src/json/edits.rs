//! Collects the changes of one command, and makes them in one pass. So all offsets are those of the old text.

use std::ops::Range;

use super::canonical::check_length;
use super::node::Node;
use super::work::Work;
use crate::error::{Done, Stop};

pub(crate) struct Edits<'a> {
    document: &'a [u8],
    /// Ranges of the document, each with the range of `inserted` that replaces it.
    changes: Vec<(Range<usize>, Range<usize>)>,
    inserted: Vec<u8>,
}

impl<'a> Edits<'a> {
    pub(crate) fn new(document: &'a [u8]) -> Self {
        Self {
            document,
            changes: Vec::new(),
            inserted: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Replaces a range by the concatenation of `parts`.
    pub(crate) fn replace(&mut self, range: Range<usize>, parts: &[&[u8]]) -> Done {
        let start = self.inserted.len();
        for part in parts {
            check_length(self.inserted.len() + part.len())?;
            self.inserted.extend_from_slice(part);
        }
        self.changes.push((range, start..self.inserted.len()));
        Ok(())
    }

    /// Adds elements or members at the end of an array or an object.
    pub(crate) fn append(&mut self, container: Node<'_>, entries: &[u8]) -> Done {
        let inside = container.inside();
        let comma: &[u8] = if inside.is_empty() { b"" } else { b"," };
        self.replace(inside.end..inside.end, &[comma, entries])
    }

    /// Removes values from their arrays and objects. They must be [`outermost`], and not the root.
    pub(crate) fn remove(&mut self, nodes: &[Node<'_>]) {
        // A run of neighbors takes one comma along, unless it is all that its container has.
        for run in nodes.chunk_by(|left, right| left.end() + 1 == right.entry().start) {
            let mut range = run[0].entry().start..run[run.len() - 1].end();
            if self.document[range.end] == b',' {
                range.end += 1;
            } else if self.document[range.start - 1] == b',' {
                range.start -= 1;
            }
            self.changes.push((range, 0..0));
        }
    }

    /// The new text. A change within a replaced range is dropped, and one that was asked for twice is made once.
    pub(crate) fn finish(mut self, work: &mut Work<'_>) -> Result<Vec<u8>, Stop> {
        work.spend(self.document.len() / 4 + 4 * self.inserted.len())?;
        self.changes
            .sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        self.changes.dedup_by(|one, other| one.0 == other.0);
        let (mut text, mut done) = (Vec::with_capacity(self.document.len() + self.inserted.len()), 0);
        for (old, new) in self.changes {
            if old.start >= done {
                text.extend_from_slice(&self.document[done..old.start]);
                text.extend_from_slice(&self.inserted[new]);
                done = old.end;
            }
        }
        text.extend_from_slice(&self.document[done..]);
        check_length(text.len())?;
        Ok(text)
    }
}

/// Sorts the nodes into document order, and drops duplicates and nodes that are nested in another one.
pub(crate) fn outermost(mut nodes: Vec<Node<'_>>) -> Vec<Node<'_>> {
    nodes.sort_unstable_by_key(|node| node.start);
    nodes.dedup_by(|later, earlier| later.start < earlier.end());
    nodes
}
