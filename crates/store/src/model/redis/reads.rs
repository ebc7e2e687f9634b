//! Answers reads from the applied state.

use bytes::Bytes;
use quorate_keyspace::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, BackupQuery, Look, Outcome, Query, Rest, ScanPosition};
use quorate_request::Address;
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, EngineError};

use super::Redis;
use crate::model::backup_views::Place;
use crate::model::context::{Context, ShardState};
use crate::model::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::Descriptor;

impl Redis {
    #[inline]
    pub(crate) fn serve<E: Engine>(
        &mut self,
        context: &mut Context<'_, E>,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        let (shard, engine, times) = (&context.shard, context.engine, context.times);
        let (descriptor, now_us) = (shard.descriptor, times.mono_us);
        let time = ReadTime {
            shard_ms: shard.applied.stamp_ms,
            wall_ms: times.wall_ms.min(read.wall_ms_max),
        };
        let done = |answer| Served::Done(Outcome::Done(answer));
        let long_replies = &mut context.services.long_replies;
        match read.query {
            Query::Wait(_)
            | Query::Replicas { .. }
            | Query::Leave { .. }
            | Query::KillScript
            | Query::Release(_) => {
                return Ok(Served::Adopted);
            }
            Query::Rest(rest) => return long_replies.go_on(rest, now_us).map(done),
            Query::Listing { .. } => {
                let (listings, state) = (&mut context.services.listings, (descriptor.spaces(), time));
                return listings
                    .page(
                        engine,
                        state,
                        (descriptor.shard, shard.raft.term()),
                        &read.query,
                        now_us,
                    )
                    .map(Served::Done);
            }
            Query::Backup(query) => return serve_backup(context, time, query).map(done),
            Query::Hold(ref hold) => return self.serve_hold(context, time, hold),
            Query::Look(ref look) => return self.serve_look(context, time, read, look),
            Query::SecondLook(ref look) => return Ok(done(self.looks.second(shard, look))),
            _ => {}
        }
        let spaces = descriptor.spaces();
        let counts = &mut context.services.key_counts;
        match long_replies.begin(
            engine,
            (spaces, time),
            &read.query,
            read.bytes_max,
            now_us,
            counts,
        )? {
            Some(Outcome::TooLong(bytes)) => return Ok(Served::TooLong(bytes)),
            // The question for the rest has no database by which it would find this shard.
            Some(Outcome::Done(Answer::Part { tokens, rest })) if descriptor.span.database().is_some() => {
                return Ok(done(Answer::Part {
                    tokens,
                    rest: rest.map(|rest| Rest {
                        slot: descriptor.span.first_slot(),
                        ..rest
                    }),
                }));
            }
            Some(outcome) => return Ok(Served::Done(outcome)),
            None => {}
        }
        let part = own_part(descriptor, &read.query);
        let query = part.as_ref().unwrap_or(&read.query);
        let before = *counts;
        Ok(match kv::query_counting(engine, spaces, time, query, counts)? {
            // The scan goes on in the next shard.
            Read::Answer(Answer::Page {
                next: None,
                keys,
                count,
            }) if part.is_some() => {
                let slot = descriptor.span.slots().end;
                let next = Some(ScanPosition { slot, hash: 0 });
                done(Answer::Page { next, keys, count })
            }
            Read::Answer(answer) if read.bytes_max.is_some_and(|max| answer.bytes() > max as usize) => {
                // It counts when it is read again.
                *counts = before;
                Served::TooLong(answer.bytes() as u32)
            }
            Read::Answer(answer) => done(self.mark_watched(shard, times, &read.query, answer)),
            Read::ExpiredByWall { database, key } => self.remove_expired(shard, &read.query, (database, key)),
        })
    }

    #[inline(never)]
    fn serve_look<E: Engine>(
        &mut self,
        context: &mut Context<'_, E>,
        time: ReadTime,
        read: &PendingRead,
        look: &Look,
    ) -> Result<Served, EngineError> {
        let (shard, mut counts) = (&context.shard, KeyCounts::default());
        // A read of one slot that came before the hold may show the state before the batch. This one could show it beside
        // later writes on other slots.
        if self.holds.is_ahead_of(&read.query, shard.applied.index) {
            return Ok(Served::Behind);
        }
        Ok(
            match self.looks.first(context.engine, shard, time, look, &mut counts)? {
                Read::Answer(answer) if read.bytes_max.is_some_and(|max| answer.bytes() > max as usize) => {
                    Served::TooLong(answer.bytes() as u32)
                }
                Read::Answer(answer) => {
                    context.services.key_counts += counts;
                    Served::Done(Outcome::Done(answer))
                }
                Read::ExpiredByWall { database, key } => {
                    self.remove_expired(shard, &read.query, (database, key))
                }
            },
        )
    }

    /// T2: the key has expired by the wall clock and still exists. It is removed through the log, so that no later read can
    /// see it again, whatever clock it goes by. One proposal serves all reads of the key.
    #[cold]
    fn remove_expired(&mut self, shard: &ShardState<'_>, query: &Query, expired: (u8, Bytes)) -> Served {
        let applied = shard.applied.index;
        // X2, C1: a script or a batch may have found the key alive.
        if self.queue.running.is_some() || self.holds.is_ahead_of(query, applied) {
            return Served::Behind;
        }
        if !shard.serves() {
            return Served::Elsewhere;
        }
        if self.removals.until <= applied {
            self.removals.keys.clear();
        }
        if let Some(index) = self.removals.keys.get(&expired).filter(|index| **index > applied) {
            return Served::After(*index, None);
        }
        let removal = kv::removal_of(expired.0, expired.1.clone());
        let index = shard.last_taken().next();
        self.removals.keys.insert(expired, index);
        self.removals.until = index;
        self.holds.note_removal(&removal, index);
        Served::After(index, Some(Box::new(removal)))
    }

    pub(crate) fn reads_abandoned(&mut self) {
        self.removals.keys.clear();
    }
}

/// Answers a step of a backup.
fn serve_backup<E: Engine>(
    context: &Context<'_, E>,
    time: ReadTime,
    query: BackupQuery,
) -> Result<Answer, EngineError> {
    let first = Place::Slots(
        (context.shard.descriptor.spaces(), time),
        kv::backup::Cursor::first(query.slot),
    );
    context.serve_backup(&Address::from_slot(query.slot), query.step, first)
}

/// The part of a scan that a shard can answer, if the scan goes beyond its slots.
fn own_part(descriptor: &Descriptor, query: &Query) -> Option<Query> {
    match query {
        Query::Scan {
            from,
            end_slot,
            limit,
            pattern,
            count_only,
        } if *end_slot > descriptor.span.slots().end
            && descriptor.has_slot(from.slot)
            && descriptor.shard != ShardId(0) =>
        {
            Some(Query::Scan {
                from: *from,
                end_slot: descriptor.span.slots().end,
                limit: *limit,
                pattern: pattern.clone(),
                count_only: *count_only,
            })
        }
        Query::ScanIn(scan)
            if scan.database == 0
                && scan.end_slot > descriptor.span.slots().end
                && descriptor.has_slot(scan.from.slot)
                && descriptor.shard != ShardId(0) =>
        {
            let mut scan = scan.clone();
            scan.end_slot = descriptor.span.slots().end;
            Some(Query::ScanIn(scan))
        }
        _ => None,
    }
}
