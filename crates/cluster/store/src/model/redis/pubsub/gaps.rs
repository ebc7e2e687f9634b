//! Whether a worker has got all messages of each shard (E5).

use std::collections::BTreeMap;

use quorate_proto::EntryMark;
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

/// For each shard, the entry through which all messages have come or are known to be lost. It is begun anew with the first
/// subscriber, because without probes it falls behind.
#[derive(Debug, Default)]
pub(super) struct Gaps(BTreeMap<ShardId, (Term, Index)>);

impl Gaps {
    /// A leader has sent all that its shard has published behind `after`, up to the entry `through`. Returns whether
    /// messages are missing.
    pub(super) fn advance(&mut self, shard: ShardId, after: EntryMark, through: (Term, Index)) -> bool {
        let known = self.0.entry(shard).or_default();
        let is_missing = (after.term, after.index) > *known;
        *known = through.max(*known);
        is_missing
    }

    /// An older leader chains nothing. Within its term and its connection it leaves nothing out, but before that it may have.
    pub(super) fn advance_unchained(&mut self, shard: ShardId, through: (Term, Index)) -> bool {
        let known = self.0.entry(shard).or_insert(through);
        let is_new_term = through.0 > known.0;
        *known = through.max(*known);
        is_new_term
    }

    /// A follower has seen no message behind `after`, up to `through`. That helps if the leader crashes, and is elected again
    /// without its memory. It shows no gap: the leader's messages may be on their way.
    pub(super) fn skip(&mut self, shard: ShardId, after: EntryMark, through: (Term, Index)) {
        if let Some(known) = self.0.get_mut(&shard)
            && (after.term, after.index) <= *known
        {
            *known = through.max(*known);
        }
    }
}
