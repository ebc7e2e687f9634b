//! Copies the rows of a shard into the data space (key prefix) of its neighbor, in bounded steps, for a merge.
//!
//! Each step may read another view of the engine. The copy equals the shard once all ranges are done, and every row that was
//! written since the first step has been copied again.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::layout::{HEADER_BYTES, prefix_of};
use quorate_model_common::{Space, Spaces};
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View, WriteBatch};

use super::garbage::Garbage;
use super::registry::Models;
use super::shard_rows::data_in;
use crate::records::descriptor::Descriptor;

/// Each of the two parts of a step ends after so many bytes. The engine takes that much in a millisecond or two.
const STEP_BYTES: usize = 384 << 10;

type Range = (Vec<u8>, Vec<u8>);

#[derive(Clone, Debug)]
pub(crate) struct RowCopy {
    models: Models,
    from: Spaces,
    span: Span,
    to: Space,
    /// The ranges that have the shard's rows. `Garbage` only describes a set of rows; these are not deleted.
    rows: Vec<Garbage>,
    /// What is left of their ranges, the next one last.
    rest: Vec<Range>,
}

/// The spaces of a shard, restricted to its own span even if no other shard shares them yet.
fn own_part(descriptor: &Descriptor) -> Spaces {
    let shared = Descriptor {
        is_shared: true,
        ..descriptor.clone()
    };
    shared.spaces()
}

impl RowCopy {
    pub(crate) fn new(models: Models, descriptor: &Descriptor, to: Space) -> Self {
        let from = own_part(descriptor);
        let rows = data_in(models, from, &descriptor.span);
        Self {
            models,
            from,
            span: descriptor.span.clone(),
            to,
            rest: rows.iter().map(|rows| rows.range().clone()).collect(),
            rows,
        }
    }

    pub(crate) fn target(&self) -> Space {
        self.to
    }

    /// Whether the shard still has the rows that this copies. A flush, a snapshot or a split ends that.
    pub(crate) fn is_of(&self, descriptor: &Descriptor) -> bool {
        self.from.data == descriptor.space && self.span == descriptor.span
    }

    /// Whether all ranges are done.
    pub(crate) fn has_ended(&self) -> bool {
        self.rest.is_empty()
    }

    /// The rows that the copy may have written.
    pub(crate) fn written(&self) -> Vec<Garbage> {
        data_in(
            self.models,
            Spaces {
                data: self.to,
                ..self.from
            },
            &self.span,
        )
    }

    /// Whether a row is one of those to copy.
    pub(crate) fn covers(&self, row: &Bytes) -> bool {
        let contains = |(start, end): &Range| (&start[..]..&end[..]).contains(&&row[..]);
        self.rows
            .iter()
            .any(|rows| contains(rows.range()) && rows.includes(row) == Some(true))
    }

    /// Returns the writes that copy some of the `changed` rows, and the next part of the ranges: up to `rows_max` of each.
    pub(crate) fn step(
        &mut self,
        view: &dyn View,
        changed: &mut BTreeSet<Bytes>,
        rows_max: usize,
    ) -> Result<WriteBatch, EngineError> {
        // A row's key is its kind (one byte), its space, and the rest. Only the space changes.
        let moved = |row: &Bytes| Bytes::from([&prefix_of(row[0], self.to), &row[HEADER_BYTES..]].concat());
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES
            && changes.len() < rows_max
            && let Some(row) = changed.pop_first()
        {
            let value = view.get(&row)?;
            bytes += row.len() + value.as_ref().map_or(0, Bytes::len);
            changes.push((moved(&row), value));
        }
        let (mut rows, mut bytes) = (0, 0);
        while let Some((start, end)) = self.rest.pop() {
            for pair in view.scan(&start, &end) {
                let (row, value) = pair?;
                if bytes >= STEP_BYTES || rows >= rows_max {
                    self.rest.push((row.to_vec(), end.clone()));
                    return Ok(WriteBatch { changes });
                }
                (rows, bytes) = (rows + 1, bytes + row.len() + value.len());
                if self.covers(&row) {
                    changes.push((moved(&row), Some(value)));
                }
            }
        }
        Ok(WriteBatch { changes })
    }
}
