//! A leader has its shard's keys counted for the first time, one entry after the other.

use quorate_keyspace::census;
use quorate_proto::{Feature, Op};
use quorate_raft::{Index, Term};
use quorate_storage::engine::{EngineError, View};

use crate::model::context::{ShardState, Tick};

#[derive(Debug, Default)]
pub(super) struct Counting {
    pub(super) is_complete: bool,
    /// About where the last step is in the log. A step too many does no harm.
    proposed: (Term, Index),
}

impl Counting {
    pub(super) fn next_step(
        &mut self,
        view: &impl View,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Option<Op>, EngineError> {
        let term = shard.raft.term();
        let is_behind = shard.applied.term < term || (term, shard.applied.index) < self.proposed;
        if self.is_complete || is_behind || tick.version < Feature::LargeKeys.since() {
            return Ok(None);
        }
        // The controller's shard has no keys.
        self.is_complete =
            shard.descriptor.span.slots().is_empty() || census::is_complete(view, shard.descriptor.spaces())?;
        self.proposed = (term, shard.last_taken().next());
        Ok((!self.is_complete).then_some(Op::CountKeys))
    }
}
