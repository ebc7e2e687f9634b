//! [`Garbage`]: describes a set of rows (key-value pairs) in the storage engine, such as those of a flushed or removed
//! shard, so that they can be deleted in steps. Despite the name, it also describes rows that are to be copied.
//!
//! An *address* is a slot or a key, and a *span* a shard's range of them.

use bytes::Bytes;
use quorate_model_common::Space;
use quorate_model_common::layout::malformed;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View, WriteBatch};

/// Rows of one kind in a space (key prefix).
#[derive(Clone, Debug)]
pub enum Garbage {
    /// All rows in a range `[start, end)`.
    Keys(Space, (Vec<u8>, Vec<u8>)),
    /// The rows of some spans in an index that is not sorted by address, so that all of it must be scanned.
    Scattered {
        /// The index's space.
        space: Space,
        /// What is left to scan of it.
        range: (Vec<u8>, Vec<u8>),
        /// The spans.
        spans: Vec<Span>,
        /// The address of a row; `None` if the row is damaged.
        address_of: fn(&Bytes) -> Option<Address>,
    },
}

impl Garbage {
    pub(crate) fn space(&self) -> Space {
        match self {
            Self::Keys(space, _) | Self::Scattered { space, .. } => *space,
        }
    }

    /// The range of the engine that has the rows.
    #[must_use]
    pub fn range(&self) -> &(Vec<u8>, Vec<u8>) {
        match self {
            Self::Keys(_, range) | Self::Scattered { range, .. } => range,
        }
    }

    /// Whether a row of the [range](Self::range) is one of these. `None` if it is damaged.
    pub(crate) fn includes(&self, row: &Bytes) -> Option<bool> {
        match self {
            Self::Keys(..) => Some(true),
            Self::Scattered {
                spans, address_of, ..
            } => address_of(row).map(|address| spans.iter().any(|span| span.contains(&address))),
        }
    }

    /// Joins the sets that are scattered over the same index, so that it is scanned once.
    pub(crate) fn with_fewest_scans(all: impl Iterator<Item = Self>) -> Vec<Self> {
        let (mut joined, scattered): (Vec<_>, Vec<_>) =
            all.partition(|garbage| matches!(garbage, Self::Keys(..)));
        for next in scattered {
            match (
                joined.iter_mut().rfind(|earlier| earlier.range() == next.range()),
                next,
            ) {
                (Some(Self::Scattered { spans, .. }), Self::Scattered { spans: more, .. }) => {
                    spans.extend(more)
                }
                (_, next) => joined.push(next),
            }
        }
        joined
    }

    /// Looks at `limit` rows of the range. Returns the removals of those that are garbage, and what is left to do.
    pub(crate) fn next_removals(
        &self,
        view: &dyn View,
        limit: usize,
    ) -> Result<(WriteBatch, Option<Self>), EngineError> {
        let ((start, end), mut changes) = (self.range(), Vec::new());
        for (seen, pair) in view.scan(start, end).enumerate() {
            let (row, _) = pair?;
            if seen == limit {
                let mut rest = self.clone();
                let (Self::Keys(_, range) | Self::Scattered { range, .. }) = &mut rest;
                range.0 = row.to_vec();
                return Ok((WriteBatch { changes }, Some(rest)));
            }
            if self.includes(&row).ok_or_else(|| malformed("row of an index"))? {
                changes.push((row, None));
            }
        }
        Ok((WriteBatch { changes }, None))
    }
}

/// The batch that deletes all of this garbage at once.
pub(crate) fn removals(view: &dyn View, garbage: Vec<Garbage>) -> Result<WriteBatch, EngineError> {
    let mut changes = Vec::new();
    for garbage in garbage {
        changes.extend(garbage.next_removals(view, usize::MAX)?.0.changes);
    }
    Ok(WriteBatch { changes })
}
