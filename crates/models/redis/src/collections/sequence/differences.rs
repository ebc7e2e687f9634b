//! Compares two versions of a [`Sequence`](super::Sequence), for `export --follow`. Pages that both versions share are skipped
//! unread, so the work grows with the changes and not with the length.
//!
//! A sequence is the B+tree that stores a large list or stream. The *link* to a page changes with each write
//! of that page, so equal links mean equal elements. `quorate export --follow` keeps another server up to
//! date with the changes.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::cursor::{Cursor, Source};
use super::page::Link;

/// The rest of one version.
struct Side<'k, 't, 'v> {
    cursor: Cursor<'k, 't, 'v>,
    /// Added to indexes, so that those of both versions can be compared.
    offset: u64,
    /// The rest of the page that was opened last, with positions, in reverse order.
    elements: Vec<(u128, Bytes)>,
}

/// What a side has next: an element, or a page.
#[derive(Clone, Copy)]
struct Next {
    position: u128,
    /// `None` for an element.
    height: Option<usize>,
    link: Option<Link>,
}

/// Passes `visitor` each position at which two ascending cursors differ, with the new element if there is one. A position is
/// an element's key, or else its index plus the offset that comes with its cursor. Both must read the same collection.
pub(crate) fn visit_differences<E: From<EngineError>>(
    (old, old_offset): (Cursor<'_, '_, '_>, u64),
    (new, new_offset): (Cursor<'_, '_, '_>, u64),
    mut visitor: impl FnMut(u128, Option<Bytes>) -> Result<(), E>,
) -> Result<(), E> {
    let (mut old, mut new) = (Side::new(old, old_offset), Side::new(new, new_offset));
    loop {
        // A side that lags goes first. At the same position the larger page does, since the other may be a part of it.
        let order = match (old.next(), new.next()) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(before), Some(after)) => {
                let order = (before.position.cmp(&after.position)).then(after.height.cmp(&before.height));
                if order.is_eq() && before.link.is_some() && before.link == after.link {
                    old.cursor.unread.pop();
                    new.cursor.unread.pop();
                    continue;
                }
                order
            }
        };
        let before = if order.is_le() { old.advance()? } else { None };
        let after = if order.is_ge() { new.advance()? } else { None };
        match (before, after) {
            (before, after) if before == after => {}
            (_, Some((position, element))) => visitor(position, Some(element))?,
            (Some((position, _)), None) => visitor(position, None)?,
            (None, None) => {}
        }
    }
}

impl<'k, 't, 'v> Side<'k, 't, 'v> {
    fn new(cursor: Cursor<'k, 't, 'v>, offset: u64) -> Self {
        Self {
            cursor,
            offset,
            elements: Vec::new(),
        }
    }

    fn next(&self) -> Option<Next> {
        if let Some((position, _)) = self.elements.last() {
            return Some(Next {
                position: *position,
                height: None,
                link: None,
            });
        }
        let page = self.cursor.unread.last()?;
        Some(Next {
            position: self.cursor.start_of(page) + u128::from(self.offset),
            height: Some(page.height),
            link: match page.source {
                Source::Inline(_) => None,
                Source::Row(link) => Some(link),
            },
        })
    }

    /// Takes the next element, or opens the next page.
    fn advance(&mut self) -> Result<Option<(u128, Bytes)>, EngineError> {
        if let Some(element) = self.elements.pop() {
            return Ok(Some(element));
        }
        if let Some(page) = self.cursor.unread.pop()
            && let Some(leaf) = self.cursor.open(page)?
        {
            for (nth, place) in leaf.places.into_iter().enumerate().rev() {
                let position =
                    (self.cursor).position_of(&leaf.bytes[place.clone()], leaf.index + nth as u64)?;
                (self.elements).push((position + u128::from(self.offset), leaf.bytes.slice(place)));
            }
        }
        Ok(None)
    }
}
