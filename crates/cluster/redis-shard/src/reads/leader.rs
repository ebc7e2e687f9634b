//! Serves Redis reads from the applied state, at a leader whose leadership is confirmed.
//!
//! `serve_on_reactor` answers on the event loop (the *reactor*). If that would block or take too long,
//! `reading` packs the read up for a background job, and `take_finding` finishes it with the job's result.
//! The `sequencer` is the leader's concurrency control, and a *batch* a set of cross-shard transactions that
//! lock keys and commit together. A *view* is a snapshot of the storage engine.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::panics::contain;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime, watches};
use quorate_proto::{Answer, BackupQuery, OptimisticRead, Query, Run, ScanPosition};
use quorate_request::Address;
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Snapshot, View};
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Context, Found, PendingRead, Reading, Served, ShardState};

use crate::blocking::yielding::run_of;
use crate::reads::job_results::Finding;
use crate::reads::search::await_index;
use crate::replica::Redis;
use crate::rows::backup_place;
use crate::scripts::read_only::ScriptRead;
use crate::scripts::tasks::RoundOf;
use crate::watches::table::origin_of;
use crate::worker::state::Worker;

#[inline]
fn time_of(context: &Context<'_>, read: &PendingRead) -> ReadTime {
    ReadTime {
        shard_ms: context.shard.applied.stamp_ms,
        wall_ms: context.times.wall_ms.min(read.wall_ms_max),
    }
}

impl Redis {
    #[inline]
    pub(crate) fn serve_on_reactor(
        &mut self,
        context: &mut Context<'_>,
        view: &dyn View,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        let (shard, engine, times) = (&context.shard, context.engine, context.times);
        let (descriptor, now_us) = (shard.descriptor, times.mono_us);
        let (spaces, time) = (descriptor.spaces(), time_of(context, read));
        match read.query {
            Query::Wait(_)
            | Query::Replicas { .. }
            | Query::Leave { .. }
            | Query::KillScript
            | Query::Release(_) => {
                return Ok(Served::Kept);
            }
            // The snapshot is gone, or the request would have been served without a replica.
            Query::Rest(_) => return Ok(Served::answer(Answer::Nil)),
            Query::Listing { number, ref page } => {
                let listings = &Worker::in_use(context.worker).listings;
                let part = (number, descriptor.shard, shard.raft.term());
                return Ok(listings.page(engine, (spaces, time), part, page, now_us));
            }
            Query::Search(ref query) => return Ok(self.serve_search(context, read, query, time.wall_ms)),
            Query::Backup(query) => return Ok(serve_backup(context, time, query)),
            Query::LockSlots(ref lock) => {
                let (sequencer, generations) = (&mut self.sequencer, &self.generations);
                return Ok(sequencer.serve_lock(context, time, lock, read.deadline.at_us(), generations));
            }
            Query::OptimisticRead(ref request) => {
                return Ok(self.serve_optimistic_read(context, time, read, request));
            }
            Query::ValidateRead(ref request) => {
                return Ok(Served::answer(
                    self.sequencer.optimistic_reads.validate(shard, request),
                ));
            }
            // The read would combine a key from before a batch with a later write to another key.
            _ if self.sequencer.would_tear(read, shard.applied.index) => {
                return Ok(match &read.query {
                    Query::Run(run) if kv::has_several_slots(run) => Served::AfterQueue(None),
                    // Later reads of its slot must not overtake it, so its node has to send them all again.
                    _ => Served::ELSEWHERE,
                });
            }
            Query::Run(_) | Query::RunIn(_) => {
                if let Some(run) = run_of(&read.query) {
                    self.sequencer.waits.read_served(run.seed);
                }
                if let Some(commands) = kv::scripts::scripted_read(&read.query) {
                    return Ok(self.serve_script(context, time, &read.query, commands));
                }
                if kv::commands::cached_code::asks_for_lease(&read.query)
                    && let Err(served) = self.sequencer.function_leases.grant(shard, read, now_us)
                {
                    return Ok(served);
                }
                if let Some(part) = contain(|| kv::part(view, spaces, time, &read.query, None))? {
                    let first = (part, || -> Snapshot { engine.snapshot() });
                    let replies = &mut Worker::of(context.worker).long_replies;
                    let counts = &mut context.services.key_counts;
                    return Ok(replies.begin(first, (spaces, time), (read, descriptor), now_us, counts));
                }
            }
            _ => {}
        }
        let part = own_part(descriptor, &read.query);
        let (query, mut counts) = (part.as_ref().unwrap_or(&read.query), KeyCounts::default());
        Ok(
            match contain(|| kv::query_counting(view, spaces, time, query, &mut counts))? {
                Read::Answer(mut answer) => {
                    if part.is_some() {
                        go_on_at(descriptor.span.slots().end, &mut answer);
                    }
                    let answer = self.sequencer.mark_watched(shard, times, &read.query, answer);
                    context.services.answer_within(answer, counts, read.bytes_max)
                }
                Read::ExpiredByWall { database, key } => self.remove_expired(shard, (database, key)),
            },
        )
    }

    /// Prepares a read for a background job. Covers the reads that `serve_on_reactor` would do itself.
    #[cold]
    pub(crate) fn reading(&mut self, context: &Context<'_>, read: &PendingRead) -> Box<Reading> {
        let (shard, descriptor) = (&context.shard, context.shard.descriptor);
        let (spaces, time) = (descriptor.spaces(), time_of(context, read));
        let part = own_part(descriptor, &read.query);
        let end_slot = part.as_ref().map(|_| descriptor.span.slots().end);
        let query = part.unwrap_or_else(|| read.query.clone());
        // V2: the watch begins now, since a write after the snapshot must break it even before the client has its
        // answer.
        let marks = watches::asked(&query).map(|asked| {
            self.sequencer
                .own_watches(shard)
                .begin(asked, origin_of(shard, context.times))
        });
        let snapshot = context.engine.snapshot();
        Reading::of(Arc::clone(&snapshot), move |view| {
            if let Some(part) = kv::part(view, spaces, time, &query, None)? {
                return Ok(match part.next {
                    None => Found::Answer(Answer::Reply(part.tokens), part.counts),
                    Some(_) => Finding::FirstPart(part, Arc::clone(&snapshot), (spaces, time)).into(),
                });
            }
            let mut counts = KeyCounts::default();
            Ok(
                match (
                    kv::query_counting(view, spaces, time, &query, &mut counts)?,
                    &marks,
                ) {
                    (Read::Answer(answer), Some(marks)) => Finding::Watched(answer, marks.clone()).into(),
                    (Read::Answer(mut answer), None) => {
                        if let Some(slot) = end_slot {
                            go_on_at(slot, &mut answer);
                        }
                        Found::Answer(answer, counts)
                    }
                    (Read::ExpiredByWall { database, key }, _) => Finding::Expired(database, key).into(),
                },
            )
        })
    }

    pub(crate) fn take_finding(
        &mut self,
        context: &mut Context<'_>,
        read: &PendingRead,
        finding: Finding,
    ) -> Served {
        let (shard, now_us) = (&context.shard, context.times.mono_us);
        Served::answer(match (finding, &read.query, watches::asked(&read.query)) {
            (Finding::Expired(database, key), ..) => return self.remove_expired(shard, (database, key)),
            (Finding::IndexBehind(seen, error), ..) => return await_index(read, now_us, seen, error),
            (Finding::FirstPart(part, view, state), ..) => {
                let first = (part, || view);
                let replies = &mut Worker::of(context.worker).long_replies;
                let counts = &mut context.services.key_counts;
                return replies.begin(first, state, (read, shard.descriptor), now_us, counts);
            }
            (Finding::Watched(answer, marks), _, Some(asked)) => {
                self.sequencer.own_watches(shard).complete(asked, &answer, &marks)
            }
            (Finding::Fetched(answer), Query::LockSlots(lock), _) => {
                self.sequencer.fetched(context, lock, answer)
            }
            (_, query, _) => unreachable!("{query:?} has no such partial result"),
        })
    }

    /// X6: prepares a read for a script thread.
    #[inline(never)]
    fn serve_script(
        &mut self,
        context: &Context<'_>,
        time: ReadTime,
        query: &Query,
        (database, run): (u8, &Run),
    ) -> Served {
        // The script could combine the state before a batch with later writes to other slots.
        if self
            .sequencer
            .locks
            .is_ahead_of(query, context.shard.applied.index)
        {
            return Served::AfterQueue(None);
        }
        let is_killed = self.sequencer.script_reads.begin(context.times.mono_us);
        let script = ScriptRead {
            view: context.engine.snapshot(),
            spaces: context.shard.descriptor.spaces(),
            time,
            database,
            slot: kv::slot_of_query(query).unwrap_or_default(),
            free_slots: (self.sequencer.locks).free_slots(&context.shard),
            run: run.clone(),
            audience: Arc::clone(Worker::in_use(context.worker).pubsub.audience()),
            cluster_version: context.cluster_version,
            is_killed: Arc::clone(&is_killed),
        };
        Served::Task(Box::new(RoundOf::Read(script)), is_killed)
    }

    #[inline(never)]
    fn serve_optimistic_read(
        &mut self,
        context: &Context<'_>,
        time: ReadTime,
        read: &PendingRead,
        request: &OptimisticRead,
    ) -> Served {
        let shard = &context.shard;
        // A read of one key that came before the lock may return the state before the batch. An optimistic read must
        // not, since it could combine that state with later writes to other slots.
        if self.sequencer.locks.is_ahead_of(&read.query, shard.applied.index) {
            return Served::AfterQueue(None);
        }
        Served::Reading(
            self.sequencer
                .optimistic_reads
                .read(context.engine, shard, time, request),
        )
    }

    /// T2: the key has expired by the wall clock and still exists. It is removed through the log, so that no later read can
    /// see it again, whatever clock it goes by. One proposal serves all reads of the key.
    #[cold]
    pub(crate) fn remove_expired(&mut self, shard: &ShardState<'_>, expired: (u8, Bytes)) -> Served {
        let applied = shard.applied.index;
        // X2, C1: a script or a batch may have found the key alive.
        let removal = kv::removal_of(expired.0, expired.1.clone());
        if self.sequencer.queue.running.is_some() || self.sequencer.locks.forbids(&removal, None) {
            return Served::AfterQueue(Some(Box::new(removal)));
        }
        if !shard.serves() {
            return Served::ELSEWHERE;
        }
        if self.removals.until <= applied {
            self.removals.keys.clear();
        }
        if let Some(index) = self.removals.keys.get(&expired).filter(|index| **index > applied) {
            return Served::After(*index, None);
        }
        let index = shard.last_taken().next();
        self.removals.keys.insert(expired, index);
        self.removals.until = index;
        self.sequencer.locks.note_removal(&removal, index);
        Served::After(index, Some(Box::new(removal)))
    }
}

/// Answers a step of a backup.
fn serve_backup(context: &Context<'_>, time: ReadTime, query: BackupQuery) -> Served {
    let first = backup_place(context.shard.descriptor, time, query.slot);
    context.serve_backup(&Address::from_slot(query.slot), query.step, first)
}

/// Makes a scan that has reached the end of this shard continue at `slot`.
fn go_on_at(slot: u16, answer: &mut Answer) {
    if let Answer::Page {
        next: next @ None, ..
    } = answer
    {
        *next = Some(ScanPosition { slot, hash: 0 });
    }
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
