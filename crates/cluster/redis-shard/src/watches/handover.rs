//! Keeps watches intact when their keys get another leader by plan: in a transfer, a split or a merge (V5).
//!
//! The keys that clients WATCH are kept only in the leader's memory. A watch is *intact* until its key is written, and
//! *broken* afterwards, which makes its EXEC fail. The old leader lists the watches that are intact at its applied index. A
//! replica adopts them when it has applied exactly as much, and from then on every entry that it applies breaks them as on
//! a leader. So its table is right whenever it is elected. If the list is lost or comes too late, the watches are broken,
//! which is always safe.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::slot_of;
use quorate_model_redis::watches::Watches;
use quorate_proto::{IntactWatch, PeerMessage, WatchTable};
use quorate_raft::Index;
use quorate_request::Span;
use quorate_storage::StoreId;
use quorate_store::redis_hooks::{Io, ShardState};

use crate::sequencer::Sequencer;

/// A replica that does not lead for this long drops its watches, since they cost it a lookup for each write.
const KEPT_US: u64 = 10_000_000;

impl Sequencer {
    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty()
    }

    /// The intact watches on the keys of `span`. A table may still have keys that a split has given away, and has not seen
    /// their writes since.
    pub(crate) fn intact_watches(&self, shard: &ShardState<'_>, span: &Span) -> Vec<IntactWatch> {
        let slots = span.slots();
        let is_in_span = |watch: &IntactWatch| match watch.database {
            0 => slots.contains(&slot_of(&watch.key)),
            _ => *span == shard.descriptor.span,
        };
        self.watches.intact().filter(is_in_span).collect()
    }

    /// Passes the watches on to a store that may be about to lead their keys.
    pub(crate) fn hand_over_watches(&self, io: &mut dyn Io, shard: &ShardState<'_>, to: StoreId) {
        let table = WatchTable {
            shard: shard.descriptor.shard,
            index: shard.applied.index,
            term: shard.applied.term,
            watches: self.intact_watches(shard, &shard.descriptor.span),
        };
        if !table.watches.is_empty() && to != io.id() {
            io.send(to, PeerMessage::Watches(Box::new(table)));
        }
    }

    /// Takes watches that are intact at `index`.
    pub(crate) fn inherit_watches(
        &mut self,
        shard: &ShardState<'_>,
        (index, intact): (Index, Vec<IntactWatch>),
        now_us: u64,
    ) {
        if !intact.is_empty() {
            (self.inheritance, self.watches_unused_since_us) = (Some((index, intact)), None);
            self.adopt_watches(shard, now_us);
        }
    }

    #[inline]
    pub(crate) fn has_inheritance(&self) -> bool {
        self.inheritance.is_some()
    }

    /// Adopts the inherited watches if the replica has reached their index. Called whenever it has applied entries.
    #[cold]
    pub(crate) fn adopt_watches(&mut self, shard: &ShardState<'_>, now_us: u64) {
        let reached = self
            .inheritance
            .take_if(|(index, _)| *index <= shard.applied.index);
        // Entries after the index may have broken the watches unseen.
        if let Some((_, intact)) = reached.filter(|(index, _)| *index == shard.applied.index) {
            self.watches.adopt(intact, now_us);
            // Makes the next use as a leader wait for the unapplied entries, whose keys the table does not know.
            self.watches_term = None;
        }
    }

    pub(crate) fn expire_unused_watches(&mut self, shard: &ShardState<'_>, now_us: u64) {
        if shard.serves() || !self.has_watches() && !self.has_inheritance() {
            self.watches_unused_since_us = None;
        } else if now_us > *self.watches_unused_since_us.get_or_insert(now_us) + KEPT_US {
            self.forget_watches();
        }
    }

    /// Forgets all watches, for example because a snapshot has skipped entries that may have broken them.
    pub(crate) fn forget_watches(&mut self) {
        (self.watches, self.inheritance) = (Watches::default(), None);
    }
}
