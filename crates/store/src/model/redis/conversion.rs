//! Has a shard's old large keys converted, on the leader, through the log and a few with each tick (docs/adr/0026).

use quorate_keyspace::forms::{self, Stage};
use quorate_proto::{Feature, Op};
use quorate_raft::Index;
use quorate_shard::Txn;
use quorate_storage::engine::EngineError;

use super::Redis;
use crate::model::context::{ShardState, Tick};
use crate::pending::search::{Search, Searcher};

/// What a leader knows of it. How far it has come is replicated state.
#[derive(Debug, Default)]
pub(super) struct Conversion {
    has_ended: bool,
    /// The next search waits until this index is applied.
    proposed_until: Index,
    search: Search<Vec<Op>>,
}

impl Redis {
    /// Whether a leader has not yet seen that its shard has only new forms.
    pub(crate) fn is_converting(&self) -> bool {
        !self.conversion.has_ended
    }

    pub(super) fn conversions(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        if let Some(stage) = searcher.try_here(|rows| self.generations.stage(&Txn::new(rows)))? {
            self.conversion.has_ended = stage == Stage::Converted;
        }
        self.conversion.has_ended |= shard.descriptor.span.is_empty();
        // A converted key takes its space twice until the engine has merged its tables.
        let may_go_on = tick.version >= Feature::LargeKeys.since() && !tick.is_out_of_space;
        if self.conversion.has_ended || !may_go_on || shard.applied.index < self.conversion.proposed_until {
            return Ok(Vec::new());
        }
        let spaces = shard.descriptor.spaces();
        let Some(mut ops) = self
            .conversion
            .search
            .run(searcher, move |rows| forms::search(rows, spaces))?
        else {
            return Ok(Vec::new());
        };
        self.conversion.has_ended = ops.is_empty();
        ops.retain(|op| !quorate_keyspace::slot_of_op(op).is_some_and(|slot| self.holds.is_stalled(slot)));
        self.conversion.proposed_until = Index(shard.last_taken().0 + ops.len() as u64);
        Ok(ops)
    }
}
