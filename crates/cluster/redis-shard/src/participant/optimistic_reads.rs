//! Optimistic cross-shard reads, which need neither locks nor the coordinator (C12).
//!
//! The client's node reads its keys from each shard and gets a version with them, called a *mark*: the shard, and the term
//! and index of its last applied entry. It then asks the shards to validate that the slots have not changed since that
//! version. If none has, all values were current at one moment.
//!
//! For this the leader tracks when each slot last changed, but only while such reads are in use.
//!
//! Codes such as C12 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::slot_of_key_row;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, OptimisticAnswer, OptimisticRead, Query, ReadVersion, ValidateRead, limits};
use quorate_raft::Index;
use quorate_storage::engine::Engine;
use quorate_store::redis_hooks::{Found, Reading, ShardState};

use crate::reads::job_results::Finding;
use crate::summary::Changes;

/// Writes are no longer tracked after this many ticks without an optimistic read.
const IDLE_TICKS_MAX: u32 = 100;

/// Tracks which slots have changed since which version. `None`, and free for writes, while there are no optimistic
/// reads.
#[derive(Debug, Default)]
pub(crate) struct OptimisticReads(Option<Table>);

#[derive(Debug)]
struct Table {
    /// The version at which tracking began. Earlier versions fail validation.
    first: ReadVersion,
    /// The index of the latest version that was handed out.
    latest: Index,
    slots: Range<u16>,
    /// For each of `slots`, the value of `latest` when the slot last changed. Versions up to that index fail validation.
    outdated: Vec<Index>,
    idle_ticks: u32,
}

impl OptimisticReads {
    /// Serves an optimistic read. Writes after its snapshot are tracked.
    pub(crate) fn read(
        &mut self,
        engine: &dyn Engine,
        shard: &ShardState<'_>,
        time: ReadTime,
        request: &OptimisticRead,
    ) -> Box<Reading> {
        let (mark, spaces) = (self.mark(shard), shard.descriptor.spaces());
        let query_of = |key: Bytes| match () {
            () if !shard.descriptor.has_slot(kv::slot_of(&key)) => None,
            () if request.wants_values => Some(Query::Get { key }),
            () => Some(Query::Exists { key }),
        };
        let queries: Vec<_> = request.keys.iter().cloned().map(query_of).collect();
        Reading::now(engine, move |view| {
            let (mut answers, mut bytes, mut counts) = (vec![None; queries.len()], 0, KeyCounts::default());
            for (query, place) in queries.iter().zip(&mut answers) {
                let Some(query) = query else { continue };
                let mut found = KeyCounts::default();
                match kv::query_counting(view, spaces, time, query, &mut found)? {
                    Read::Answer(answer)
                        if bytes > 0 && bytes + answer.bytes() > limits::current().row_step =>
                    {
                        break;
                    }
                    Read::Answer(answer) => bytes += place.insert(answer).bytes(),
                    Read::ExpiredByWall { database, key } => {
                        return Ok(Finding::Expired(database, key).into());
                    }
                }
                counts += found;
            }
            Ok(Found::Answer(
                OptimisticAnswer { mark, answers }.to_answer(),
                counts,
            ))
        })
    }

    /// The version of the applied state. Begins to track writes, unless that has begun in the same term.
    fn mark(&mut self, shard: &ShardState<'_>) -> ReadVersion {
        let mark = ReadVersion {
            shard: shard.descriptor.shard,
            term: shard.applied.term,
            index: shard.applied.index,
        };
        self.0.take_if(|table| table.first.term != mark.term);
        let slots = shard.descriptor.span.slots();
        let table = self.0.get_or_insert_with(|| Table {
            first: mark,
            latest: mark.index,
            outdated: vec![Index(0); slots.len()],
            slots,
            idle_ticks: 0,
        });
        (table.latest, table.idle_ticks) = (mark.index, 0);
        mark
    }

    /// Validates an optimistic read: OK if none of its slots has changed since its version, and otherwise nil.
    pub(crate) fn validate(&self, shard: &ShardState<'_>, request: &ValidateRead) -> Answer {
        let mark = request.mark;
        // In another term, a Raft snapshot may have brought untracked changes.
        let knows = |table: &&Table| {
            (mark.shard, mark.term) == (table.first.shard, table.first.term)
                && mark.term == shard.raft.term()
                && mark.index >= table.first.index
        };
        let is_unchanged = self.0.as_ref().filter(knows).is_some_and(|table| {
            request.slots.iter().all(|slot| {
                shard.descriptor.has_slot(*slot)
                    && table.outdated[usize::from(slot - table.slots.start)] < mark.index
            })
        });
        if is_unchanged { Answer::Ok } else { Answer::Nil }
    }

    /// Records the slots that applied entries change. Key rows suffice, since every change to a key writes its row.
    #[inline]
    pub(crate) fn note(&mut self, changes: &Changes<'_>) {
        let Some(table) = &mut self.0 else { return };
        if changes.has_flushed {
            table.outdated.fill(table.latest);
        }
        for slot in changes.rows.iter().filter_map(|(row, _)| slot_of_key_row(row)) {
            if table.slots.contains(&slot) {
                table.outdated[usize::from(slot - table.slots.start)] = table.latest;
            }
        }
    }

    pub(crate) fn tick(&mut self) {
        self.0.take_if(|table| {
            table.idle_ticks += 1;
            table.idle_ticks > IDLE_TICKS_MAX
        });
    }
}
