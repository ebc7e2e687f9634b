//! Keeps watches intact when their keys get another leader by plan: in a transfer, a split or a merge (V5).
//!
//! The old leader lists the watches that are intact at its applied index. A replica adopts them when it has applied exactly
//! as much, and from then on every entry that it applies breaks them as on a leader. So its table is right whenever it is
//! elected. If the list is lost or comes too late, the watches are broken, which is always safe.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::slot_of;
use quorate_model_redis::watches::Watches;
use quorate_proto::IntactWatch;
use quorate_raft::Index;
use quorate_request::Span;

use super::sequencer::{Inheritance, Sequencer};
use crate::model::context::ShardState;

/// A replica that is not elected within this time drops the watches, since they cost it a lookup for each write.
const KEPT_US: u64 = 10_000_000;

impl Sequencer {
    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty()
    }

    /// The intact watches on the keys of `span`. A table may still have keys that a split has given away, and has not seen
    /// their writes since.
    pub(crate) fn intact_watches(&mut self, shard: &ShardState<'_>, span: &Span) -> Vec<IntactWatch> {
        let slots = span.slots();
        let is_in_span = |watch: &IntactWatch| match watch.database {
            0 => slots.contains(&slot_of(&watch.key)),
            _ => *span == shard.descriptor.span,
        };
        self.own_watches(shard).intact().filter(is_in_span).collect()
    }

    /// Takes watches that are intact at `index`.
    pub(crate) fn inherit_watches(
        &mut self,
        shard: &ShardState<'_>,
        (index, intact): (Index, Vec<IntactWatch>),
        now_us: u64,
    ) {
        if shard.applied.index <= index && !intact.is_empty() {
            self.own_watches(shard);
            self.forget_watches();
            self.inheritance = Some(Inheritance {
                pending: Some((index, intact)),
                received_us: now_us,
            });
            self.adopt_watches(shard);
        }
    }

    #[inline]
    pub(crate) fn has_inheritance(&self) -> bool {
        self.inheritance.is_some()
    }

    /// Adopts the inherited watches if the replica has reached their index. Called whenever it has applied entries.
    #[cold]
    pub(crate) fn adopt_watches(&mut self, shard: &ShardState<'_>) {
        self.own_watches(shard);
        let Some(Inheritance { pending, received_us }) = &mut self.inheritance else {
            return;
        };
        let Some((index, intact)) = pending.take_if(|(index, _)| *index <= shard.applied.index) else {
            return;
        };
        // Entries after the index may have broken the watches unseen.
        if index < shard.applied.index {
            self.inheritance = None;
            return;
        }
        self.watches.adopt(intact, *received_us);
        if shard.serves() {
            self.lead_with_inherited_watches(shard);
        }
    }

    pub(super) fn lead_with_inherited_watches(&mut self, shard: &ShardState<'_>) {
        self.inheritance = None;
        self.watches.doubt_all(shard.last_taken().0);
    }

    pub(super) fn tick_inheritance(&mut self, shard: &ShardState<'_>, now_us: u64) {
        if (self.inheritance.as_ref()).is_some_and(|kept| now_us > kept.received_us + KEPT_US) {
            self.own_watches(shard);
            if self.inheritance.take().is_some_and(|kept| kept.is_adopted()) {
                self.watches = Watches::default();
            }
        }
    }

    /// Forgets all watches, for example because a snapshot has skipped entries that may have broken them.
    pub(super) fn forget_watches(&mut self) {
        (self.watches, self.inheritance) = (Watches::default(), None);
    }
}
