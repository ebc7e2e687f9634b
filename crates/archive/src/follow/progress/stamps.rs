//! Remembers the stamp of each shard's last archived entry. A rebuilt cluster may repeat its index and term, but writes
//! it at another time.

use quorate_proto::{ArchiveRecord, stamp_of};
use quorate_raft::{Entry, Index, Payload};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::Progress;

/// What is known of an entry's stamp, in milliseconds since the Unix epoch.
#[derive(Clone, Copy)]
pub(super) enum Stamp {
    /// The entry is archived. `None` if it has no stamp.
    Exactly(Option<u64>),
    /// A base has only the highest stamp of its entries.
    AtMost(u64),
}

impl Progress {
    /// The shards whose logs are followed.
    pub(crate) fn followed(&self) -> impl Iterator<Item = ShardId> {
        self.state.cursors.keys().copied()
    }

    /// Whether the stamp at some shard's position is unknown.
    pub(crate) fn lacks_stamps(&self) -> bool {
        self.followed()
            .any(|shard| self.position(shard) != FIRST && self.stamp(shard).is_none())
    }

    /// Takes the stamp from a record that ends at its shard's position, unless it is known.
    pub(crate) fn note_stamp(&mut self, record: &ArchiveRecord) {
        if let Some((shard, index, stamp)) = end_of(record)
            && index == self.position(shard).0
            && self.stamp(shard).is_none()
        {
            self.stamps.insert(shard, (index, stamp));
        }
    }

    /// Whether the entry that the cluster has at a shard's position cannot be the archived one.
    pub(crate) fn contradicts(&self, shard: ShardId, entry: &Entry) -> bool {
        // A shard that the newest pieces do not mention was last written before the last complete round.
        match self.stamp(shard).unwrap_or(Stamp::AtMost(self.state.ended_ms)) {
            Stamp::Exactly(archived_ms) => stamp_ms(entry) != archived_ms,
            Stamp::AtMost(latest_ms) => stamp_ms(entry) > Some(latest_ms),
        }
    }

    fn stamp(&self, shard: ShardId) -> Option<Stamp> {
        let &(index, stamp) = self.stamps.get(&shard)?;
        (index == self.position(shard).0).then_some(stamp)
    }
}

fn end_of(record: &ArchiveRecord) -> Option<(ShardId, Index, Stamp)> {
    match record {
        ArchiveRecord::Base(base) => Some((base.shard, base.meta.index, Stamp::AtMost(base.stamp_ms))),
        ArchiveRecord::Entries { shard, entries } => {
            let last = entries.last()?;
            Some((*shard, last.index, Stamp::Exactly(stamp_ms(last))))
        }
        _ => None,
    }
}

fn stamp_ms(entry: &Entry) -> Option<u64> {
    match &entry.payload {
        Payload::Normal(data) => stamp_of(data),
        Payload::ConfChange(_) => None,
    }
}
