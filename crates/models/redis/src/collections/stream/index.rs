//! The index of a large stream, which keeps scans away from the tombstones that removed rows leave in the storage engine. A
//! *queue* is the stream's entries, or a list of pending entries. A *gap* is a range of a queue that has only tombstones.
//!
//! Each queue remembers a few gaps itself. One tree here holds the remaining gaps of all queues; it stays
//! empty while entries are removed in about the order in which they were added. A second tree lists the other rows
//! that are scanned, such as those of groups and consumers, which come and go in any order.

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use super::codec::{
    BY_AGE, BY_MESSAGE, BY_PRODUCER, BY_TIME, CONSUMER, Decoder, GROUP, OWNED, counted, damaged,
};
use super::gap::{Gap, Mark};
use crate::collections::common::COPIED_BYTES_MAX;
use crate::collections::{ROWS_SWEPT, Rows, Tree};
use crate::keys::Keys;
use crate::txn::Order;

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// Each gap is stored under the name of the row that follows it.
    pub(super) gaps: Tree,
    pub(super) names: Tree,
    /// The row at which the conversion of an old stream continues; empty if the index is complete.
    pub(super) unread: Bytes,
}

impl Index {
    pub(super) fn decode(Decoder(from): &mut Decoder) -> Result<Self, EngineError> {
        let take = |from: &mut Bytes, bytes| {
            (bytes <= from.len())
                .then(|| from.split_to(bytes))
                .ok_or_else(damaged)
        };
        let gaps = Tree::decode(&take(from, Tree::ENCODED_BYTES)?)?;
        let names = Tree::decode(&take(from, Tree::ENCODED_BYTES)?)?;
        let length = from.try_get_u16().map_err(|_| damaged())?;
        let unread = take(from, length.into())?;
        Ok(Self { gaps, names, unread })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.gaps.encode(out);
        self.names.encode(out);
        out.extend_from_slice(&counted(&self.unread));
    }

    /// Indexes the next rows of an old stream. The next step reads the last row again, to find the gap after
    /// it. If that row is removed meanwhile, the removal finds the gap.
    pub(super) fn convert(&mut self, rows: &mut Rows, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let from = std::mem::take(&mut self.unread);
        // Only the names and the marks are kept.
        let holds_reads = keys.txn.set_holds_reads(false);
        for row in rows.range(keys, &from, &[OWNED + 1], Order::Ascending) {
            let (name, value) = row?;
            bytes += value.len();
            let is_queued = !is_listed(&name) && name[0] != BY_MESSAGE;
            let mark = is_queued.then(|| Mark::of_row(&name, value)).transpose()?;
            found.push((name.clone(), mark.map(|(mark, _)| mark)));
            if found.len() == ROWS_SWEPT || found.len() > 1 && bytes >= COPIED_BYTES_MAX {
                self.unread = name;
                break;
            }
        }
        keys.txn.set_holds_reads(holds_reads);
        let mut previous = None;
        for (name, mark) in &found {
            if is_listed(name) {
                self.names.insert(rows, keys, name, b"")?;
            }
            let Some(mark) = *mark else { continue };
            let queue = &name[..name.len() - size_of_val(&mark.id)];
            if let Some((other, before)) = previous.replace((queue, mark))
                && other == queue
                && Gap(before, mark).is_wide()
            {
                self.gaps.insert(rows, keys, name, &Gap(before, mark).bytes())?;
            }
        }
        Ok(())
    }
}

/// Whether a row of this name is found through [`Index::names`].
pub(super) fn is_listed(name: &[u8]) -> bool {
    matches!(
        name.first(),
        Some(&(GROUP | CONSUMER | BY_TIME | BY_PRODUCER | BY_AGE))
    )
}
