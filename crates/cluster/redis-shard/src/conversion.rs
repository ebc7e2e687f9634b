//! Migrates a shard's large keys from the encodings of older versions (docs/adr/0026). At each tick the leader searches for
//! a few such keys, and proposes log entries that convert them.

use quorate_model_common::Txn;
use quorate_model_redis::{EncodingLevel, Generations, encodings};
use quorate_proto::Op;
use quorate_raft::Index;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{Search, Searcher, ShardState, Tick};

use crate::participant::locks::SlotLocks;

/// The leader's state of the migration. The progress itself is replicated.
#[derive(Debug, Default)]
pub(crate) struct Conversion {
    pub(crate) has_ended: bool,
    /// The next search waits until this index is applied.
    proposed_until: Index,
    search: Search<Vec<Op>>,
}

impl Conversion {
    /// The entries to propose now.
    pub(crate) fn next(
        &mut self,
        generations: &mut Generations,
        locks: &SlotLocks,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        let wanted = EncodingLevel::of_version(tick.cluster_version);
        if let Some(stage) = searcher.try_here(|rows| generations.stage(&Txn::new(rows)))? {
            self.has_ended = stage.is_converted && stage.level >= wanted;
        }
        self.has_ended |= shard.descriptor.span.is_empty();
        // A converted key takes twice its space until the engine has compacted.
        if self.has_ended || tick.is_out_of_space || shard.applied.index < self.proposed_until {
            return Ok(Vec::new());
        }
        let spaces = shard.descriptor.spaces();
        let Some(mut ops) = self
            .search
            .run(searcher, move |rows| encodings::search(rows, spaces, wanted))?
        else {
            return Ok(Vec::new());
        };
        self.has_ended = ops.is_empty();
        ops.retain(|op| !quorate_model_redis::slot_of_op(op).is_some_and(|slot| locks.is_stalled(slot)));
        self.proposed_until = Index(shard.last_taken().0 + ops.len() as u64);
        Ok(ops)
    }
}
