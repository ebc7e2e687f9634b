//! Lets a read over shards find out that nothing has changed between its two looks at them (C12).

use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::slot_of_key_row;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{
    Answer, LockedSlots, OptimisticAnswer, OptimisticRead, Query, ReadVersion, ValidateRead,
};
use quorate_raft::Index;
use quorate_storage::engine::Engine;

use crate::model::context::{Changes, ShardState};
use crate::model::reading::{Found, Reading};

/// Ticks without a look after which writes are no longer noted.
const IDLE_TICKS_MAX: u32 = 100;

/// Which slots have changed since which look. Writes pay for it only while there are looks.
#[derive(Debug, Default)]
pub(crate) struct Looks(Option<Table>);

#[derive(Debug)]
struct Table {
    /// Nothing is known about earlier marks.
    first: ReadVersion,
    /// The index of the latest mark.
    latest: Index,
    slots: Range<u16>,
    /// For each slot, the latest mark when it last changed.
    outdated: Vec<Index>,
    idle_ticks: u32,
}

impl Looks {
    /// Serves a first look. Writes are noted from the moment of its view on.
    pub(crate) fn first(
        &mut self,
        engine: &dyn Engine,
        shard: &ShardState<'_>,
        time: ReadTime,
        look: &OptimisticRead,
    ) -> Box<Reading> {
        let (mark, spaces) = (self.mark(shard), shard.descriptor.spaces());
        let query_of = |key: Bytes| match () {
            () if !shard.descriptor.has_slot(kv::slot_of(&key)) => None,
            () if look.wants_values => Some(Query::Get { key }),
            () => Some(Query::Exists { key }),
        };
        let queries: Vec<_> = look.keys.iter().cloned().map(query_of).collect();
        Reading::now(engine, move |view| {
            let (mut answers, mut bytes, mut counts) = (vec![None; queries.len()], 0, KeyCounts::default());
            for (query, place) in queries.iter().zip(&mut answers) {
                let Some(query) = query else { continue };
                let mut found = KeyCounts::default();
                match kv::query_counting(view, spaces, time, query, &mut found)? {
                    Read::Answer(answer) if bytes > 0 && bytes + answer.bytes() > LockedSlots::BYTES_MAX => {
                        break;
                    }
                    Read::Answer(answer) => bytes += place.insert(answer).bytes(),
                    Read::ExpiredByWall { database, key } => return Ok(Found::Expired(database, key)),
                }
                counts += found;
            }
            Ok(Found::Answer(
                OptimisticAnswer { mark, answers }.to_answer(),
                counts,
            ))
        })
    }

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

    /// Answers a second look.
    pub(crate) fn second(&self, shard: &ShardState<'_>, look: &ValidateRead) -> Answer {
        let mark = look.mark;
        // In another term, a snapshot may have brought changes.
        let knows = |table: &&Table| {
            (mark.shard, mark.term) == (table.first.shard, table.first.term)
                && mark.term == shard.raft.term()
                && mark.index >= table.first.index
        };
        let is_unchanged = self.0.as_ref().filter(knows).is_some_and(|table| {
            look.slots.iter().all(|slot| {
                shard.descriptor.has_slot(*slot)
                    && table.outdated[usize::from(slot - table.slots.start)] < mark.index
            })
        });
        if is_unchanged { Answer::Ok } else { Answer::Nil }
    }

    /// Takes note of a batch of the engine. Whatever changes a key writes its row.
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
