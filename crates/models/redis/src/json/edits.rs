//! Collects the changes that one command makes to a JSON document's text, and makes them in one pass. So all offsets are
//! those of the old document.

use std::ops::Range;

use super::canonical::check_length;
use super::span::Span;
use super::work::Work;
use crate::error::{Done, Stop};

#[derive(Default)]
pub(crate) struct Edits {
    /// Ranges of the document, each with the range of `inserted` that replaces it.
    changes: Vec<(Range<usize>, Range<usize>)>,
    inserted: Vec<u8>,
    /// Runs of neighbors that leave their array or object.
    removed: Vec<Range<usize>>,
    /// Whether anything was asked for, even if it changes no byte.
    is_used: bool,
}

impl Edits {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_used
    }

    /// Replaces a range by the concatenation of `parts`.
    pub(crate) fn replace(&mut self, range: Range<usize>, parts: &[&[u8]]) -> Done {
        let start = self.inserted.len();
        for part in parts {
            check_length(self.inserted.len() + part.len())?;
            self.inserted.extend_from_slice(part);
        }
        self.is_used = true;
        if !range.is_empty() || start < self.inserted.len() {
            self.changes.push((range, start..self.inserted.len()));
        }
        Ok(())
    }

    /// Adds elements or members at the end of an array or an object.
    pub(crate) fn append(&mut self, container: Span, entries: &[u8]) -> Done {
        let inside = container.inside();
        let comma: &[u8] = if inside.is_empty() { b"" } else { b"," };
        self.replace(inside.end..inside.end, &[comma, entries])
    }

    /// Removes values from their arrays and objects. They must be [`outermost`](super::outermost), and not the root.
    pub(crate) fn remove(&mut self, values: &[Span]) {
        for run in values.chunk_by(|left, right| left.end + 1 == right.entry_start) {
            self.removed.push(run[0].entry_start..run[run.len() - 1].end);
            self.is_used = true;
        }
    }

    /// The part of the document that [`Edits::finish`] needs.
    pub(super) fn reach(&self) -> Range<usize> {
        let replaced = self.changes.iter().map(|(range, _)| range.clone());
        let with_commas = self.removed.iter().map(|run| run.start - 1..run.end + 1);
        (replaced.chain(with_commas))
            .reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
            .unwrap_or_default()
    }

    /// What becomes of the part of the document that begins at `start`. A change within a replaced range is dropped, and
    /// one that was asked for twice is made once.
    pub(crate) fn finish(mut self, old: &[u8], start: usize, work: &mut Work<'_>) -> Result<Vec<u8>, Stop> {
        work.spend(old.len() / 4 + 4 * self.inserted.len())?;
        // A run takes one comma along, unless it is all that its container has.
        for mut run in self.removed {
            if old[run.end - start] == b',' {
                run.end += 1;
            } else if old[run.start - 1 - start] == b',' {
                run.start -= 1;
            }
            self.changes.push((run, 0..0));
        }
        self.changes
            .sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        self.changes.dedup_by(|one, other| one.0 == other.0);
        let (mut text, mut done) = (Vec::with_capacity(old.len() + self.inserted.len()), start);
        for (range, new) in self.changes {
            if range.start >= done {
                text.extend_from_slice(&old[done - start..range.start - start]);
                text.extend_from_slice(&self.inserted[new]);
                done = range.end;
            }
        }
        text.extend_from_slice(&old[done - start..]);
        check_length(text.len())?;
        Ok(text)
    }
}
