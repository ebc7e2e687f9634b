//! Identifies a Raft log entry by its index, term and *stamp* (its leader's time), so that the archiver notices a cluster
//! that was rebuilt under the same id. Such a cluster may repeat an index and term, but writes them at another time.

use quorate_proto::{ArchiveRecord, stamp_of};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_storage::ShardId;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct StampedEntry {
    index: Index,
    term: Term,
    /// When its leader wrote it, in milliseconds since the Unix epoch.
    stamp_ms: u64,
}

impl StampedEntry {
    /// `None` for an entry without commands, which has no stamp.
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        let Payload::Normal(data) = &entry.payload else {
            return None;
        };
        Self::new(entry.index, entry.term, stamp_of(data)?)
    }

    /// The last entry with a stamp that a record has or covers.
    pub(super) fn last_in(record: &ArchiveRecord) -> Option<(ShardId, Self)> {
        match record {
            // A base has the highest stamp of its entries. If that is not the last one's, the result matches no entry.
            ArchiveRecord::Base(base) => Some((
                base.shard,
                Self::new(base.meta.index, base.meta.term, base.stamp_ms)?,
            )),
            ArchiveRecord::Entries { shard, entries } => {
                Some((*shard, entries.iter().rev().find_map(Self::of)?))
            }
            _ => None,
        }
    }

    /// The position before the entry. It is in the same term, because a term begins with an empty entry.
    pub(super) fn predecessor(&self) -> (Index, Term) {
        (Index(self.index.0.saturating_sub(1)), self.term)
    }

    fn new(index: Index, term: Term, stamp_ms: u64) -> Option<Self> {
        (stamp_ms > 0).then_some(Self {
            index,
            term,
            stamp_ms,
        })
    }
}
