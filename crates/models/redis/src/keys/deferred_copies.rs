//! The large values that a cross-shard transaction copies or renames, without the coordinator holding their elements (C23).
//!
//! Such a command writes only the new key, and notes here which elements it needs. Before the batch commits, its coordinator passes
//! those from shard to shard, a page at a time. Until then, a read of the new elements is answered from the old ones.
//!
//! Codes such as C23 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;

use bytes::Bytes;
use quorate_proto::RowRange;

use crate::layout::without_space;

/// The elements of one large value, and where they go. Rows are named without their space.
#[derive(Clone, Debug)]
pub struct DeferredCopy {
    /// The prefix of the old elements' rows, and the end of their range.
    from: Bytes,
    end: Bytes,
    /// The prefix of the new rows.
    to: Bytes,
    /// The garbage marker of the new rows. It is stored with them, and removed when the batch commits.
    marker: Bytes,
}

/// The copies that the running transaction has deferred.
#[derive(Debug, Default)]
pub(crate) struct DeferredCopies(RefCell<Vec<DeferredCopy>>);

impl DeferredCopy {
    /// The range of all old elements.
    #[must_use]
    pub fn source(&self) -> RowRange {
        RowRange {
            start: self.from.clone(),
            end: self.end.clone(),
            is_descending: false,
            limit: u32::MAX,
            omits_strings: false,
        }
    }

    /// A row of the new value's shard.
    #[must_use]
    pub fn target(&self) -> &Bytes {
        &self.marker
    }

    /// The changes that store some of the old elements under their new names, as garbage for now.
    #[must_use]
    pub fn changes(&self, rows: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Option<Bytes>)> {
        let renamed = rows
            .into_iter()
            .map(|(row, value)| (self.new_name(&row), Some(value)));
        renamed
            .chain([(self.marker.clone(), Some(Bytes::new()))])
            .collect()
    }

    pub(crate) fn new_name(&self, old: &[u8]) -> Bytes {
        [&self.to[..], &old[self.from.len()..]].concat().into()
    }

    /// The old name of a new element, or of a bound of a range that begins among the new elements.
    pub(crate) fn old_name(&self, new: &[u8]) -> Bytes {
        match new.strip_prefix(&self.to[..]) {
            Some(name) => [&self.from[..], name].concat().into(),
            None => self.end.clone(),
        }
    }
}

impl DeferredCopies {
    /// Notes a copy of the rows `[from, end)`, as they are stored in their shard. All four are engine keys.
    pub(crate) fn add(&self, [from, end]: [&[u8]; 2], to: &[u8], marker: &[u8]) {
        let [from, end, to, marker] = [from, end, to, marker].map(without_space);
        // The source may be such a copy itself.
        let (from, end) = self
            .of(&from)
            .map_or((from, end), |first| (first.from, first.end));
        self.0.borrow_mut().push(DeferredCopy {
            from,
            end,
            to,
            marker,
        });
    }

    /// The copy to which a row without its space belongs.
    pub(crate) fn of(&self, row: &[u8]) -> Option<DeferredCopy> {
        self.0
            .borrow()
            .iter()
            .find(|copy| row.starts_with(&copy.to))
            .cloned()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Forgets the copies of commands that were undone.
    pub(crate) fn truncate(&self, len: usize) {
        self.0.borrow_mut().truncate(len);
    }

    pub(crate) fn take(&self) -> Vec<DeferredCopy> {
        self.0.take()
    }
}
