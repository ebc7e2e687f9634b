//! Looks up all members of one collection in others, as an intersection or a difference does.
//!
//! Large collections keep their members in the same order, that of their hashes (*positions*). So one of a similar size
//! is scanned side by side with the first, as in a merge join, which is several times cheaper than a read for each member.

use std::cmp::Ordering;
use std::iter::Peekable;

use quorate_storage::engine::EngineError;

use super::Members;
use super::members::{Positions, is_in_key};
use crate::keys::Keys;

/// A collection is scanned if it has at most this many members for each lookup.
const SCANNED_PER_LOOKUP_MAX: u64 = 2;
/// The most members that a cross-shard command scans. They count towards its limit on fetched bytes, needed or not.
const SCANNED_CROSS_SHARD_MAX: u64 = 1 << 16;

/// Lookups in one collection.
pub(crate) struct Lookups<'k, 't, 'v> {
    members: &'k Members,
    keys: &'k Keys<'t, 'v>,
    /// The members from the position of the last lookup on. `None` if each lookup is a read of its own.
    scan: Option<Peekable<Positions<'k>>>,
}

impl<'k, 't, 'v> Lookups<'k, 't, 'v> {
    /// Prepares to look up the members of `first`, in the order of [`Members::visit`], in each of `others`. `is_complete`
    /// says that the caller will not stop early.
    pub(crate) fn in_each(
        keys: &'k Keys<'t, 'v>,
        first: &Members,
        others: impl IntoIterator<Item = &'k Members>,
        is_complete: bool,
    ) -> Vec<Self> {
        if is_complete {
            first.prefetch(keys);
        }
        let mut budget = if keys.spans_shards {
            SCANNED_CROSS_SHARD_MAX
        } else {
            u64::MAX
        };
        let prepare = |members: &'k Members| {
            let are_large = first.rows().is_some() && members.rows().is_some();
            let is_cheaper = members.len() <= budget.min(SCANNED_PER_LOOKUP_MAX * first.len());
            let scan = (is_complete && are_large && is_cheaper).then(|| {
                budget -= members.len();
                members.prefetch(keys);
                members.positions(keys, 0).peekable()
            });
            Self { members, keys, scan }
        };
        others.into_iter().map(prepare).collect()
    }

    /// Whether the collection has a member, which has the position `wanted` in the first collection. Calls must follow the
    /// order of that collection, since the scan only advances.
    pub(crate) fn contains(&mut self, wanted: u64, member: &[u8]) -> Result<bool, EngineError> {
        while let Some(scan) = &mut self.scan {
            let (position, (next, _)) = match scan.peek() {
                None => return Ok(false),
                Some(Err(error)) => return Err(error.clone()),
                Some(Ok((position, members))) => match &members[..] {
                    [only] if is_in_key(&only.0) => (*position, only),
                    // Long members make a scan dearer than reads.
                    _ => break,
                },
            };
            match position.cmp(&wanted) {
                Ordering::Less => _ = scan.next(),
                Ordering::Greater => return Ok(false),
                Ordering::Equal if next == member => return Ok(true),
                // Two members have the same hash.
                Ordering::Equal => break,
            }
        }
        Ok(self.members.get(self.keys, member)?.is_some())
    }
}
