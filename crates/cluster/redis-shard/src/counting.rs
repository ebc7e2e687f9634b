//! Builds the key statistics (the stored counts behind DBSIZE) of a shard that has none yet. The leader proposes one
//! `CountKeys` entry after another, each of which counts some more keys, until all are counted.

use quorate_model_redis::key_stats;
use quorate_proto::Op;
use quorate_raft::{Index, Term};
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{Search, Searcher, ShardState};

#[derive(Debug, Default)]
pub(crate) struct Counting {
    pub(crate) is_complete: bool,
    /// The approximate log position of the last step. An extra step does no harm.
    proposed: (Term, Index),
    search: Search<bool>,
}

impl Counting {
    pub(crate) fn next_step(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
    ) -> Result<Option<Op>, EngineError> {
        let term = shard.raft.term();
        let is_behind = shard.applied.term < term || (term, shard.applied.index) < self.proposed;
        if self.is_complete || is_behind {
            return Ok(None);
        }
        // The controller's shard has no keys.
        let (has_no_keys, spaces) = (
            shard.descriptor.span.slots().is_empty(),
            shard.descriptor.spaces(),
        );
        let found = self.search.run(searcher, move |rows| {
            Ok(has_no_keys || key_stats::is_complete(rows, spaces)?)
        })?;
        let Some(is_complete) = found else {
            return Ok(None);
        };
        self.is_complete = is_complete;
        self.proposed = (term, shard.last_taken().next());
        Ok((!self.is_complete).then_some(Op::CountKeys))
    }
}
