//! [`RedisStore`]: the Redis-specific methods of a store (the state machine that runs one thread's shards), for the *driver*
//! that runs it: the server or the simulator. They hand over pub/sub messages and the results of scripts, and report
//! figures.

use std::sync::Arc;

use quorate_proto::KeyEvents;
use quorate_raft::Role;
use quorate_store::redis_hooks::{Found, ShardState};
use quorate_store::{Store, StoreError, Times};

use crate::coordinator::decisions;
use crate::messages::ForClients;
use crate::participant::prepared;
use crate::pubsub::audience::Audience;
use crate::replica::Redis;
use crate::scripts::code_cache::CodeCache;
use crate::scripts::tasks::{RoundEnd, RoundResult};
use crate::worker::scripts;
use crate::worker::state::Worker;

/// The methods that a [`Store`] has if its slots' model is [`HashSlots`](crate::HashSlots). They panic on any other.
pub trait RedisStore {
    /// What the driver must deliver. The driver removes it from here.
    fn for_clients(&mut self) -> &mut ForClients;

    /// Takes the result of a [`Round`](crate::Round), which the driver has made of one of the store's tasks.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    fn round_ended(&mut self, times: Times, result: RoundResult) -> Result<(), StoreError>;

    /// Who subscribes to what, in the whole cluster.
    fn audience(&self) -> &Arc<Audience>;

    /// Which keyspace notifications are published.
    fn key_events(&self) -> KeyEvents;

    /// The scripts and functions that this node has cached.
    fn code_cache(&self) -> &CodeCache;

    /// How many of the shards led here may still have large keys in old encodings.
    fn unconverted_shards(&self) -> u64;

    /// How many slots cross-shard batches have locked in the shards that are led here.
    fn held_slots(&self) -> u32;

    /// The age of the oldest lock, rounded down to ticks.
    fn longest_hold_ms(&self) -> u64;

    /// How many replicas here have the row of a prepared batch, or cannot read it. The simulator checks that none is left.
    fn prepared_batches(&self) -> usize;

    /// How many decisions the coordinators' replicas on this worker keep, as far as it can read them. For checks.
    fn kept_decisions(&self) -> usize;
}

impl RedisStore for Store {
    fn for_clients(&mut self) -> &mut ForClients {
        &mut Worker::of(self.worker_model_mut()).for_clients
    }

    fn round_ended(&mut self, times: Times, result: RoundResult) -> Result<(), StoreError> {
        match result.0 {
            RoundEnd::Shard(result) => {
                self.with_worker_model(times, |_, context| scripts::round_ended(context, *result))
            }
            RoundEnd::Read(read, found) => {
                self.with_worker_model(times, |_, context| {
                    context.io().counters().scripts += u64::from(matches!(found, Ok(Found::Answer(..))));
                    Ok(())
                })?;
                self.script_read_ended(times, &read, found)
            }
            RoundEnd::Batch(mut passed) => self.with_worker_model(times, |worker, context| {
                passed
                    .panics
                    .drain(..)
                    .for_each(|panic| context.io().note_panic(panic));
                Worker::of(worker).coordinators.passed(passed, times.mono_us);
                Ok(())
            }),
        }
    }

    fn audience(&self) -> &Arc<Audience> {
        worker(self).pubsub.audience()
    }

    fn key_events(&self) -> KeyEvents {
        worker(self).pubsub.key_events()
    }

    fn code_cache(&self) -> &CodeCache {
        &worker(self).code_cache
    }

    fn unconverted_shards(&self) -> u64 {
        let led = awake(self).filter(|(_, shard)| shard.raft.role() == Role::Leader);
        led.filter(|(keys, _)| keys.is_converting()).count() as u64
    }

    fn held_slots(&self) -> u32 {
        locks(self).map(|(slots, _)| slots).sum()
    }

    fn longest_hold_ms(&self) -> u64 {
        let ticks = locks(self).map(|(_, ticks)| ticks).max().unwrap_or(0);
        ticks.saturating_sub(1) * self.options().tick_us / 1000
    }

    fn prepared_batches(&self) -> usize {
        let rows = self
            .replica_states()
            .all()
            .map(|(_, shard)| prepared::is_any(self.engine(), shard.descriptor));
        rows.filter(|row| !matches!(row, Ok(false))).count()
    }

    fn kept_decisions(&self) -> usize {
        let replicas = self.replica_states().all().map(|(_, shard)| shard.descriptor);
        (replicas.filter(|of| of.span.is_coordinator()))
            .filter_map(|of| decisions::kept((self.engine(), of.sessions)).ok())
            .map(|kept| kept.len())
            .sum()
    }
}

fn worker(store: &Store) -> &Worker {
    Worker::in_use(store.worker_model())
}

fn awake(store: &Store) -> impl Iterator<Item = (&Redis, ShardState<'_>)> {
    (store.replica_states().awake()).filter_map(|(model, shard)| Some((Redis::of(model)?, shard)))
}

/// For each replica with locks, how many slots they have, and for how many ticks they have been held.
fn locks(store: &Store) -> impl Iterator<Item = (u32, u64)> {
    awake(store).filter_map(|(keys, shard)| keys.sequencer.locks.held(shard.descriptor))
}
