//! A shard leader's answer to `LockSlots`, by which a coordinator of cross-shard transactions asks for locks and rows. Once
//! all earlier requests for those keys have completed, this file grants the locks and reads the rows. `gate` has *marked*
//! the locks on arrival, so that no later request gets in between.
//!
//! A *batch* is a set of such transactions that commit together. `locks.unbroken` finds it only while it still has its
//! locks, which a timeout or an election breaks.

use quorate_model_common::Txn;
use quorate_model_common::sessions::{Standing, standing};
use quorate_model_redis::cross_shard::participant::Fetcher;
use quorate_model_redis::{Generations, ReadTime};
use quorate_proto::{Answer, Lock, LockSlots, LockedSlots, Op, Outcome, TimedLockedSlots, limits};
use quorate_store::redis_hooks::{Context, Opener, Reading, Served};

use super::footprint::{self, slot_of_watch};
use super::locks::{Phase, lock_token_of};
use crate::reads::job_results::Finding;
use crate::rows::backup_place;
use crate::sequencer::{Sequencer, next_time};
use crate::two_phase::LockResult;
use crate::worker::state::Worker;

/// The longest that a lock lasts without renewal, whatever the coordinator asks for.
const SILENCE_US_LIMIT: u64 = 30_000_000;

impl Sequencer {
    /// Grants the marked locks, and begins to read the rows. The answer leaves out what needs a lock that was refused.
    /// `generations` is the shard's counter for the numbers under which large collections are stored.
    #[inline(never)]
    pub(crate) fn serve_lock(
        &mut self,
        context: &mut Context<'_>,
        time: ReadTime,
        lock: &LockSlots,
        deadline_us: u64,
        generations: &Generations,
    ) -> Served {
        let shard = &context.shard;
        let Some(batch) = self.locks.unbroken(shard, lock.batch, lock_token_of(shard)) else {
            return Served::answer(LockResult::Lost.into());
        };
        let asked = footprint::asked_by(lock, shard.descriptor).into_iter();
        let (refused, asked): (Vec<_>, Vec<_>) =
            (asked.map(|(_, lock)| lock)).partition(|lock| batch.refused.contains(*lock));
        if !asked.iter().all(|lock| batch.marked.covers(*lock)) {
            return Served::answer(LockResult::Lost.into());
        }
        if asked.is_empty() && !refused.is_empty() {
            return Served::answer(LockResult::Busy.into());
        }
        if batch.removals_until > shard.applied.index {
            return Served::After(batch.removals_until, None);
        }
        batch.granted.extend(asked);
        batch.granted_at.get_or_insert(shard.last_taken());
        let lock = footprint::without(&refused.iter().copied().collect(), lock);
        // The lock must not time out while the coordinator waits for the rows.
        batch.phase = Phase::Locked {
            until_us: deadline_us,
        };
        // Keeps a snapshot of the engine under this number, from which a KEYS then reads the shard's keys in pages.
        if let Some(number) = lock.listing {
            let (descriptor, listings) = (shard.descriptor, &Worker::in_use(context.worker).listings);
            let part = (number, descriptor.shard, shard.raft.term());
            let (state, slots) = ((descriptor.spaces(), time), descriptor.span.slots());
            listings.open(context.engine, part, state, slots, context.times.mono_us);
        }
        Served::Reading(self.fetch(context, time, (lock, refused), generations))
    }

    /// Called when the rows for a `LockSlots` have been read. Returns them, unless the lock was lost meanwhile.
    pub(crate) fn fetched(&mut self, context: &Context<'_>, lock: &LockSlots, held: Answer) -> Answer {
        let shard = &context.shard;
        let Some(batch) = self.locks.unbroken(shard, lock.batch, lock_token_of(shard)) else {
            return LockResult::Lost.into();
        };
        batch.phase = Phase::Locked {
            until_us: context.times.mono_us + lock.silence_us_max.min(SILENCE_US_LIMIT),
        };
        held
    }

    /// Reads what the coordinator needs to run the transactions: the requested rows and ranges, and the stored outcomes of
    /// their exactly-once writes, in case these are retries.
    fn fetch(
        &mut self,
        context: &Context<'_>,
        time: ReadTime,
        (lock, refused): (LockSlots, Vec<Lock>),
        generations: &Generations,
    ) -> Box<Reading> {
        let (shard, without_rows) = (&context.shard, self.answer_without_rows(context, time, &lock));
        let (descriptor, generations) = (shard.descriptor.clone(), generations.clone());
        let (totals, stamp_ms) = (*shard.sessions, next_time(shard, context.times).shard_ms);
        let (wall_ms, blocked) = (
            context.times.wall_ms,
            self.waits.report(&lock, context.times.mono_us),
        );
        Reading::now(context.engine, move |view| {
            let mut held = without_rows.clone();
            let slots = descriptor.span.slots();
            let mut fetcher = Fetcher::new(view, descriptor.spaces(), slots, limits::current().row_step);
            for (_, write) in lock
                .sessions
                .iter()
                .filter(|(slot, _)| descriptor.has_slot(*slot))
            {
                let get = |key: &[u8]| view.get(key);
                let outcome = match standing(get, descriptor.sessions, &totals, stamp_ms, write, &Op::Noop)? {
                    Standing::New(_) => None,
                    Standing::Settled(outcome) => Some(outcome),
                };
                if !matches!(&outcome, Some(Outcome::Done(answer)) if !fetcher.takes(answer.bytes())) {
                    held.sessions.push((*write, outcome));
                }
            }
            held.rows = fetcher.rows(&lock.rows)?;
            for range in &lock.ranges {
                held.ranges.extend(fetcher.range(range)?);
            }
            held.generation = generations.clone().last(&Txn::new(view))?;
            let granted = LockResult::Granted(TimedLockedSlots {
                blocked: blocked.clone(),
                held,
                wall_ms,
                refused: refused.clone(),
            });
            Ok(Finding::Fetched(granted.into()).into())
        })
    }

    /// The part of the answer that the leader has in memory.
    fn answer_without_rows(
        &mut self,
        context: &Context<'_>,
        time: ReadTime,
        lock: &LockSlots,
    ) -> LockedSlots {
        let (shard, descriptor) = (&context.shard, context.shard.descriptor);
        // V2: no entry in flight writes these keys, so their watches can be checked at once.
        let watches = self.own_watches(shard);
        let watched = (lock.watched.iter())
            .filter(|watched| descriptor.has_slot(slot_of_watch(watched)))
            .map(|watched| {
                (
                    watched.clone(),
                    watches.verdict(watched.database, &watched.key, watched.mark),
                )
            })
            .collect();
        let open = || {
            let first = backup_place(descriptor, time, descriptor.span.first_slot());
            context.open_view(descriptor.span.start(), first, Opener::Batch)
        };
        LockedSlots {
            lock_token: lock_token_of(shard),
            span: descriptor.span.clone(),
            shard_ms: shard.applied.stamp_ms,
            generation: 0,
            rows: Vec::new(),
            ranges: Vec::new(),
            sessions: Vec::new(),
            watched,
            view: lock.opens_view.then(open),
        }
    }
}
