//! Keeps a shard's search indexes in step with its writes, and has the leader propose the steps that fill new indexes and remove
//! dropped ones.
//!
//! Scripts and cross-shard transactions replicate rows, not commands. So this does not look at what a command is. It indexes
//! every key whose row the command has written, in the same batch (IX1).
//!
//! Codes such as IX1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_redis::{Documents, key_of_row};
use quorate_model_search::tasks::{self, Pending, STEP_ROWS};
use quorate_model_search::{CATALOG, Indexer, Shard};
use quorate_proto::Op;
use quorate_raft::{Index, Term};
use quorate_storage::engine::{EngineError, View};
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Search, Searcher, ShardState};

/// The rows of the step that comes with a change of the catalog. It fills or removes a small index at once.
const FIRST_STEP_ROWS: usize = STEP_ROWS / 4;

#[derive(Debug, Default)]
pub(crate) struct Indexing {
    indexer: Indexer,
    /// Rises whenever the shard may have got a task.
    changes: u64,
    /// The tasks that the leader has found, and the value of `changes` when it looked.
    known: Option<(Pending, u64)>,
    search: Search<(Pending, u64)>,
    /// The approximate log position of the last step. An extra step does no harm.
    proposed: (Term, Index),
    /// As of the last tick.
    pub(crate) is_out_of_space: bool,
}

/// Calls `work` with a shard as search sees it.
pub(crate) fn with_shard<T>(descriptor: &Descriptor, work: impl FnOnce(&Shard<'_>) -> T) -> T {
    work(&Shard {
        space: descriptor.space,
        slots: descriptor.span.slots(),
        keyspace: &Documents(descriptor.space),
    })
}

impl Indexing {
    /// Whether the shard is known to have no index.
    #[inline]
    pub(crate) fn has_no_index(&self) -> bool {
        self.indexer.is_idle()
    }

    /// The rows may have changed without [`Self::follow`].
    pub(crate) fn forget(&mut self) {
        self.indexer.forget();
        self.changes += 1;
    }

    pub(crate) fn proposals_failed(&mut self) {
        self.proposed = Default::default();
    }

    pub(crate) fn refresh(&mut self, view: &dyn View, descriptor: &Descriptor) -> Result<(), EngineError> {
        with_shard(descriptor, |shard| self.indexer.refresh(view, shard))
    }

    /// Indexes what a command has changed. `written` are its rows, and `has_flushed` says whether it has emptied the shard.
    pub(crate) fn follow(
        &mut self,
        txn: &mut Txn<'_>,
        descriptor: &Descriptor,
        mut written: Vec<Bytes>,
        has_flushed: bool,
    ) -> Result<(), EngineError> {
        let has_new_catalog = written.iter().any(|row| row[0] == CATALOG);
        if has_new_catalog || has_flushed {
            self.forget();
        }
        self.refresh(txn, descriptor)?;
        if !self.has_no_index() {
            written.retain(|row| key_of_row(descriptor.space, row).is_some());
            written.sort_unstable();
            written.dedup();
            let mut keys = written.iter().filter_map(|row| key_of_row(descriptor.space, row));
            with_shard(descriptor, |shard| {
                keys.try_for_each(|key| self.indexer.update(txn, shard, key))
            })?;
        }
        if has_new_catalog {
            with_shard(descriptor, |shard| tasks::step(txn, shard, true, FIRST_STEP_ROWS))?;
        }
        Ok(())
    }

    /// Whether the leader knows that the shard has no task.
    pub(crate) fn is_idle(&self) -> bool {
        self.known == Some((Pending::default(), self.changes))
    }

    /// Whether an index was being filled when the leader last looked. Queries wait for that, so its steps do not wait for ticks.
    #[inline]
    pub(crate) fn is_filling(&self) -> bool {
        !self.is_out_of_space && self.known.is_some_and(|(pending, _)| pending.fills)
    }

    /// The step to propose, once the one before is applied.
    pub(crate) fn next_step(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
    ) -> Result<Option<Op>, EngineError> {
        let (term, changes) = (shard.raft.term(), self.changes);
        if self.is_idle() || shard.applied.term < term || (term, shard.applied.index) < self.proposed {
            return Ok(None);
        }
        let (space, slots) = (shard.descriptor.space, shard.descriptor.span.slots());
        let look = move |rows: &quorate_store::redis_hooks::Rows<'_>| match slots.is_empty() {
            true => Ok((Pending::default(), changes)),
            false => Ok((tasks::pending(rows, space, &slots)?, changes)),
        };
        let Some((pending, changes)) = self.search.run(searcher, look)? else {
            return Ok(None);
        };
        self.known = Some((pending, changes));
        let fills = self.is_filling();
        if !fills && !pending.removals {
            return Ok(None);
        }
        self.proposed = (term, shard.last_taken().next());
        Ok(Some(Op::IndexStep { fills }))
    }
}
