//! Follows a *definite* JSON path (one with at most one match) through a long document, which is stored in chunks. It reads
//! the chunks in which the values on the path begin and end, and passes over the others by their
//! [summaries](super::summary).
//!
//! Summaries count children but do not list names. So the search for a name reads all chunks in which an earlier member
//! of the same object begins.

use std::ops::Range;

use bytes::Bytes;

use super::brackets::{Context, Mark};
use super::document::Document;
use super::node::Type;
use super::path::Selector;
use super::span::Span;
use super::work::Work;
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::malformed;

/// Searches a document that has summaries.
pub(super) struct Seeker<'a, 't, 'v> {
    keys: &'a Keys<'t, 'v>,
    document: &'a Document,
    /// The index and the text of the chunk that was read last, in which the next step mostly begins.
    last: Option<(usize, Bytes)>,
}

/// Where a pass over the children of an array or object stops, unless they end before.
#[derive(Clone, Copy)]
enum Goal<'n> {
    End,
    /// At this comma, counted from 1.
    Comma(usize),
    /// At a comma before this name, or before as much of it as the chunk has room for.
    Name(&'n [u8]),
}

/// Where a pass has stopped: at a comma, or at the closing bracket.
struct Passed {
    at: usize,
    is_at_end: bool,
    commas: usize,
}

/// A value whose end is not known yet.
#[derive(Clone, Copy, Default)]
struct Head {
    entry_start: usize,
    start: usize,
    depth: u8,
}

impl From<Span> for Head {
    fn from(span: Span) -> Self {
        Self {
            entry_start: span.entry_start,
            start: span.start,
            depth: span.depth as u8,
        }
    }
}

impl<'a, 't, 'v> Seeker<'a, 't, 'v> {
    pub(super) fn new(keys: &'a Keys<'t, 'v>, document: &'a Document) -> Self {
        Self {
            keys,
            document,
            last: None,
        }
    }

    pub(super) fn root(&mut self, work: &mut Work<'_>) -> Result<Span, Stop> {
        Ok(Span {
            kind: self.kind_at(0, work)?,
            entry_start: 0,
            start: 0,
            end: self.document.bytes(),
            depth: 0,
            child_count: None,
        })
    }

    /// The value to which names and indexes lead from another one.
    pub(super) fn follow<'s>(
        &mut self,
        from: Span,
        selectors: impl IntoIterator<Item = &'s Selector>,
        work: &mut Work<'_>,
    ) -> Result<Option<Span>, Stop> {
        let mut head = Head::from(from);
        for selector in selectors {
            let child = match (selector, self.kind_at(head.start, work)?) {
                (Selector::Name(name), Type::Object) => self.member(head, name, work)?,
                (&Selector::Index(index), Type::Array) => self.element(head, index, work)?,
                _ => None,
            };
            let Some(child) = child else { return Ok(None) };
            head = child;
        }
        if head.start == from.start {
            return Ok(Some(from));
        }
        self.span(head, work).map(Some)
    }

    pub(super) fn child_count(&mut self, container: Span, work: &mut Work<'_>) -> Result<usize, Stop> {
        Ok(self.measure(container.into(), work)?.1)
    }

    pub(super) fn text(&mut self, range: Range<usize>, work: &mut Work<'_>) -> Result<Vec<u8>, Stop> {
        let mut text = Vec::with_capacity(range.len());
        while text.len() < range.len() {
            let (_, rest) = self.rest_of_chunk(range.start + text.len(), work)?;
            text.extend_from_slice(&rest[..rest.len().min(range.len() - text.len())]);
        }
        Ok(text)
    }

    fn member(&mut self, object: Head, name: &[u8], work: &mut Work<'_>) -> Result<Option<Head>, Stop> {
        let (mut at, depth) = (object.start + 1, object.depth + 1);
        while !self.has_name_at(at, name, work)? {
            let passed = self.pass(at, depth, Goal::Name(name), work)?;
            if passed.is_at_end {
                return Ok(None);
            }
            at = passed.at + 1;
        }
        Ok(Some(Head {
            entry_start: at,
            start: at + name.len() + 1,
            depth,
        }))
    }

    fn element(&mut self, array: Head, mut index: i64, work: &mut Work<'_>) -> Result<Option<Head>, Stop> {
        if index < 0 {
            index += self.measure(array, work)?.1 as i64;
        }
        let (first, depth) = (array.start + 1, array.depth + 1);
        let start = match usize::try_from(index) {
            Ok(0) => (!self.rest_of_chunk(first, work)?.1.starts_with(b"]")).then_some(first),
            Ok(index) => {
                let passed = self.pass(first, depth, Goal::Comma(index), work)?;
                (!passed.is_at_end).then_some(passed.at + 1)
            }
            Err(_) => None,
        };
        Ok(start.map(|start| Head {
            entry_start: start,
            start,
            depth,
        }))
    }

    /// Finds the end of a value other than the root.
    fn span(&mut self, head: Head, work: &mut Work<'_>) -> Result<Span, Stop> {
        let kind = self.kind_at(head.start, work)?;
        let (end, child_count) = match kind.is_container() {
            true => self.measure(head, work)?,
            false => (self.pass(head.start, head.depth, Goal::Comma(1), work)?.at, 0),
        };
        Ok(Span {
            kind,
            entry_start: head.entry_start,
            start: head.start,
            end,
            depth: head.depth.into(),
            child_count: u32::try_from(child_count).ok(),
        })
    }

    /// The end of an array or object, and the number of its children.
    fn measure(&mut self, container: Head, work: &mut Work<'_>) -> Result<(usize, usize), Stop> {
        let first = container.start + 1;
        let Passed { at, commas, .. } = self.pass(first, container.depth + 1, Goal::End, work)?;
        Ok((at + 1, commas + usize::from(at > first)))
    }

    /// Passes the children of an array or object, from the start of one. `depth` is theirs.
    fn pass(
        &mut self,
        mut from: usize,
        depth: u8,
        goal: Goal<'_>,
        work: &mut Work<'_>,
    ) -> Result<Passed, Stop> {
        let (document, mut context, mut commas) = (self.document, Context::between_values(depth), 0);
        loop {
            let (nth, text) = self.rest_of_chunk(from, work)?;
            let found = context.scan(text, |at, mark| match mark {
                Mark::Closed(outer) => outer < depth,
                Mark::Comma(own) if own > depth => false,
                Mark::Comma(_) => {
                    commas += 1;
                    match goal {
                        Goal::End => false,
                        Goal::Comma(wanted) => commas == wanted,
                        Goal::Name(name) => begin_alike(&text[at + 1..], name),
                    }
                }
            });
            if let Some(at) = found {
                return Ok(Passed {
                    at: from + at,
                    is_at_end: text[at] != b',',
                    commas,
                });
            }
            let next = document.summaries_after(nth).find(|(_, summary)| {
                let own = usize::from(summary.commas) * usize::from(summary.depth_min == depth);
                let is_needed = summary.depth_min < depth
                    || match goal {
                        Goal::End => false,
                        Goal::Comma(wanted) => commas + own >= wanted,
                        Goal::Name(_) => own > 0,
                    };
                commas += if is_needed { 0 } else { own };
                is_needed
            });
            let (start, summary) = next.ok_or_else(|| malformed("document with an unclosed bracket"))?;
            (from, context) = (start, summary.context);
        }
    }

    /// A name has its quotes, so it is no prefix of another.
    fn has_name_at(&mut self, at: usize, name: &[u8], work: &mut Work<'_>) -> Result<bool, Stop> {
        let mut done = 0;
        while done < name.len() {
            let (_, text) = self.rest_of_chunk(at + done, work)?;
            if !begin_alike(text, &name[done..]) {
                return Ok(false);
            }
            done += text.len();
        }
        Ok(true)
    }

    fn kind_at(&mut self, start: usize, work: &mut Work<'_>) -> Result<Type, Stop> {
        Ok(Type::of(self.rest_of_chunk(start, work)?.1))
    }

    /// The index of the chunk that has this offset, and its text from there on, which is not empty.
    fn rest_of_chunk(&mut self, at: usize, work: &mut Work<'_>) -> Result<(usize, &[u8]), Stop> {
        let (nth, start) = self.document.chunk_at(at)?;
        let text = match self.last.take() {
            Some((last, text)) if last == nth => text,
            _ => {
                let text = self.document.read_chunk(self.keys, nth)?;
                work.spend(text.len())?;
                text
            }
        };
        Ok((nth, &self.last.insert((nth, text)).1[at - start..]))
    }
}

/// Whether the shorter one is a prefix of the other.
fn begin_alike(one: &[u8], other: &[u8]) -> bool {
    one.iter().zip(other).all(|(one, other)| one == other)
}
