//! Answers a Hold, once the requests that came before it are through.

use quorate_keyspace::ReadTime;
use quorate_keyspace::backup::Cursor;
use quorate_keyspace::batches::Fetcher;
use quorate_proto::{Answer, Held, Hold, Outcome};
use quorate_shard::Txn;
use quorate_shard::sessions::Standing;
use quorate_storage::engine::{Engine, EngineError};

use super::holds::{Phase, ticket_of};
use super::prepared::standing;
use super::slots::{Slots, slot_of_watch};
use crate::model::backup_views::{Opener, Place};
use crate::model::context::Context;
use crate::model::redis::Redis;
use crate::model::verdicts::Served;

/// No coordinator keeps a hold for longer by being silent.
const SILENCE_US_LIMIT: u64 = 30_000_000;

impl Redis {
    #[inline(never)]
    pub(crate) fn serve_hold<E: Engine>(
        &mut self,
        context: &mut Context<'_, E>,
        time: ReadTime,
        hold: &Hold,
    ) -> Result<Served, EngineError> {
        let shard = &context.shard;
        let asked = Slots::asked_by(hold, shard.descriptor);
        let batch = self.holds.unbroken(shard, hold.batch, ticket_of(shard));
        let Some(batch) = batch.filter(|batch| batch.marked.covers(&asked)) else {
            return Ok(Served::Done(Outcome::Done(Answer::Nil)));
        };
        if batch.removals_until > shard.applied.index {
            return Ok(Served::After(batch.removals_until, None));
        }
        batch.granted.get_or_insert_default().add(asked);
        batch.phase = Phase::Held {
            until_us: context.times.mono_us + hold.silence_us_max.min(SILENCE_US_LIMIT),
        };
        if let Some(number) = hold.listing {
            let (descriptor, listings) = (shard.descriptor, &mut context.services.listings);
            let (part, state) = (
                (number, descriptor.shard, shard.raft.term()),
                (descriptor.spaces(), time),
            );
            listings.open(
                context.engine,
                part,
                state,
                descriptor.span.slots(),
                context.times.mono_us,
            );
        }
        let held = self.fetch(context, time, hold)?;
        Ok(Served::Done(Outcome::Done(held.to_answer())))
    }

    fn fetch<E: Engine>(
        &mut self,
        context: &Context<'_, E>,
        time: ReadTime,
        hold: &Hold,
    ) -> Result<Held, EngineError> {
        let (shard, engine) = (&context.shard, context.engine);
        let descriptor = shard.descriptor;
        let mut fetcher = Fetcher::new(
            engine,
            descriptor.spaces(),
            descriptor.span.slots(),
            Held::BYTES_MAX,
        );

        let stamp_ms = shard.next_time(context.times).shard_ms;
        let mut sessions = Vec::new();
        for (_, write) in hold
            .sessions
            .iter()
            .filter(|(slot, _)| descriptor.has_slot(*slot))
        {
            let outcome = match standing(engine, descriptor, shard.sessions, stamp_ms, write)? {
                Standing::New(_) => None,
                Standing::Settled(outcome) => Some(outcome),
            };
            if !matches!(&outcome, Some(Outcome::Done(answer)) if !fetcher.takes(answer.bytes())) {
                sessions.push((*write, outcome));
            }
        }
        let rows = fetcher.rows(&hold.rows)?;
        let mut ranges = Vec::new();
        for range in &hold.ranges {
            ranges.extend(fetcher.range(range)?);
        }
        // V2: no entry that is under way writes these keys, so they need not wait to be judged.
        let watches = self.own_watches(shard);
        let watched = (hold.watched.iter())
            .filter(|watched| descriptor.has_slot(slot_of_watch(watched)))
            .map(|watched| {
                (
                    watched.clone(),
                    watches.verdict(watched.database, &watched.key, watched.mark),
                )
            })
            .collect();
        let open = || {
            let first = Place::Slots(
                (descriptor.spaces(), time),
                Cursor::first(descriptor.span.first_slot()),
            );
            context.open_view(descriptor.span.start(), first, Opener::Batch)
        };
        Ok(Held {
            ticket: ticket_of(shard),
            span: descriptor.span.clone(),
            shard_ms: shard.applied.stamp_ms,
            generation: self.generations.last(&Txn::new(engine))?,
            rows,
            ranges,
            sessions,
            watched,
            view: hold.opens_view.then(open),
        })
    }
}
