//! Serves the messages of commands that read search indexes, at a shard's leader.
//!
//! A command on one shard reads its applied state. A command on several reads the snapshots that they have taken at one moment
//! (`listings`). Either way it sees every acknowledged write, and no half of a cross-shard transaction (IX6).
//!
//! Codes such as IX6 name rules in `docs/internals/rules.md`.

use std::ops::Range;
use std::sync::Arc;

use quorate_model_common::Space;
use quorate_model_redis::{Documents, KeyCounts};
use quorate_model_search::{self as search, IndexCache, Shard};
use quorate_proto::{Answer, Reply, SearchQuery};
use quorate_raft::Index;
use quorate_storage::engine::{EngineError, View};
use quorate_store::redis_hooks::{Context, Found, PendingRead, Reading, Served};

use crate::reads::job_results::Finding;
use crate::replica::Redis;
use crate::worker::state::Worker;

/// How long a query waits for an index that is being filled, before it says how far that is.
const WAIT_US_MAX: u64 = 3_000_000;

/// A message, with all that it takes to answer it from a snapshot.
struct Question {
    query: SearchQuery,
    space: Space,
    slots: Range<u16>,
    wall_ms: u64,
    cache: Arc<IndexCache>,
    applied: Index,
}

impl Question {
    /// Also returns whether the snapshot is needed again.
    fn answer(&self, view: &dyn View) -> Result<(Found, bool), EngineError> {
        let shard = Shard {
            space: self.space,
            slots: self.slots.clone(),
            keyspace: &Documents(self.space),
        };
        let found = |answer| Found::Answer(answer, KeyCounts::default());
        Ok(
            match search::serve(view, &shard, &self.cache, self.wall_ms, &self.query.message)? {
                search::Served::Reply(reply) => (found(Answer::Reply(reply)), false),
                search::Served::Message {
                    bytes,
                    keeps_snapshot,
                } => (found(Answer::Bulk(bytes)), keeps_snapshot),
                search::Served::Behind(error) => (Finding::IndexBehind(self.applied, error).into(), false),
            },
        )
    }
}

impl Redis {
    #[inline(never)]
    pub(super) fn serve_search(
        &self,
        context: &Context<'_>,
        read: &PendingRead,
        query: &SearchQuery,
        wall_ms: u64,
    ) -> Served {
        let (shard, worker) = (&context.shard, Worker::in_use(context.worker));
        let mut question = Question {
            query: query.clone(),
            space: shard.descriptor.space,
            slots: shard.descriptor.span.slots(),
            wall_ms,
            cache: Arc::clone(&worker.index_cache),
            applied: shard.applied.index,
        };
        let Some(number) = query.listing else {
            // The query could combine the state before a batch with later writes to other keys.
            if self.sequencer.locks.is_ahead_of(&read.query, shard.applied.index) {
                return Served::AfterQueue(None);
            }
            return Served::Reading(Reading::now(context.engine, move |view| {
                Ok(question.answer(view)?.0)
            }));
        };
        let part = (number, shard.descriptor.shard, shard.raft.term());
        let Some(lent) = worker.listings.lend(part, context.times.mono_us) else {
            return Served::answer(Answer::Nil);
        };
        (question.space, question.slots, question.wall_ms) =
            (lent.state.0.data, lent.slots.clone(), lent.state.1.wall_ms);
        Served::Reading(Reading::of(Arc::clone(&lent.view), move |view| {
            let (found, keeps_snapshot) = question.answer(view)?;
            if !keeps_snapshot {
                lent.close();
            }
            Ok(found)
        }))
    }
}

/// Has a query wait for the entry after the one that it has seen, unless it has waited long enough.
pub(super) fn await_index(read: &PendingRead, now_us: u64, seen: Index, error: Reply) -> Served {
    match now_us.saturating_sub(read.since_us) < WAIT_US_MAX {
        true => Served::After(seen.next(), None),
        false => Served::answer(Answer::Reply(error)),
    }
}
