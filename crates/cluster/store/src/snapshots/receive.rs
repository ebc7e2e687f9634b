//! Receives and installs snapshots (P5).
//!
//! Chunks are staged in a new space (key prefix) that nothing refers to, so a partial snapshot is harmless. If the
//! connection breaks, the staged chunks are kept and the sender resumes after them.
//!
//! After the last chunk, the snapshot message is stepped into the Raft core. If the core accepts it, one engine batch
//! switches the shard to the new space. When that batch is durable the log is reset, and only then is the snapshot
//! acknowledged to the leader.
//!
//! A shard's *span* is its range of slots or keys. The *registry* lists the spans of all replicas of this store, which must
//! not overlap. An acknowledgement names the next chunk, or with `None` ends the transfer.
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::{Space, sessions};
use quorate_proto::{Outcome, PeerMessage, SnapshotAck, SnapshotChunk, UnknownReason, decode_pairs};
use quorate_raft::{AppendWork, Message, MessageBody, Snapshot};
use quorate_request::{Span, UnsplittableSet};
use quorate_storage::engine::Pair;
use quorate_storage::{ShardId, StoreId};

use super::excerpt::Excerpt;
use super::state::{Receiving, Snapshots};
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::Models;
use crate::model::shard_rows::staged_by;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Ticks without progress after which sender and receiver give a snapshot up. The core then starts another one.
pub(super) const STALL_TICKS: u64 = 200;

impl Snapshots {
    /// Gives up all snapshots of a shard whose replica was removed.
    pub(crate) fn forget(&mut self, host: &mut Host, shard: ShardId) {
        self.sending.retain(|(of, _), _| *of != shard);
        self.delegated.retain(|(of, _), _| *of != shard);
        self.waiting.retain(|(of, _), _| *of != shard);
        self.discard(host, shard);
    }

    fn discard(&mut self, host: &mut Host, shard: ShardId) {
        if let Some(receiving) = self.receiving.remove(&shard) {
            host.registry().lock().release(shard);
            let last = host.engine.last_batch();
            host.drop_spaces(last, shard, receiving.space.into(), &receiving.header.span);
            host.drop_data(
                last,
                shard,
                staged_by(
                    host.models,
                    receiving.space,
                    &receiving.header.span,
                    UnsplittableSet::NONE,
                ),
            );
        }
    }

    /// Discards snapshots that the sender has given up, or the core has refused.
    pub(super) fn receiving_tick(&mut self, host: &mut Host, shards: &mut Shards) {
        let abandoned: Vec<_> = self
            .receiving
            .iter()
            .filter(|(_, r)| !r.complete && host.ticks() >= r.last_chunk_tick + STALL_TICKS)
            .map(|(shard, _)| *shard)
            .collect();
        for shard in abandoned {
            self.discard(host, shard);
        }
        // The core has stepped a complete snapshot and did not accept it: it was too old.
        let refused: Vec<_> = self
            .receiving
            .iter()
            .filter(|(shard, r)| {
                r.complete
                    && shards.find(**shard).is_none_or(|replica_index| {
                        let replica = &shards[replica_index];
                        !replica.is_installing() && !replica.raft.has_ready()
                    })
            })
            .map(|(shard, _)| *shard)
            .collect();
        for shard in refused {
            self.discard(host, shard);
        }
    }

    /// Takes a chunk of a snapshot for a replica here. Steps the snapshot into the core after the last one.
    pub(crate) fn chunk(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
        from: StoreId,
        chunk: SnapshotChunk,
    ) -> Result<(), StoreError> {
        let Some(replica_index) = shards.find(chunk.shard) else {
            return Ok(());
        };
        let replica = &shards[replica_index];
        if chunk.to != replica.descriptor().replica
            || replica.address_of(chunk.from).is_some_and(|store| store != from)
            || !replica.takes_part()
        {
            return Ok(());
        }
        // Wait for the replica's first log records. After a crash, a replica with data but no records would count as
        // damaged (P4).
        let is_early = chunk.last && host.awaits_first_records(chunk.shard);
        // While entries are being applied the core would refuse the snapshot, and all of it would be sent again (A2).
        let is_early = is_early || chunk.last && !replica.backlog.is_empty();
        // Also apply backpressure while the engine is overloaded. A dropped chunk is not acknowledged, so it is sent
        // again.
        if is_early || host.engine.is_behind() {
            host.counters.snapshot_chunks_put_off += 1;
            return Ok(());
        }
        let (shard, header) = (chunk.shard, &chunk.header);
        let is_old = header.meta.index <= replica.raft.commit() || header.term < replica.raft.term();
        let fits = range_fits(host, replica, &header.span);
        // A complete snapshot is never replaced, because the core may already have accepted it without having said so
        // yet.
        let is_taken = self
            .receiving
            .get(&shard)
            .is_some_and(|r| r.complete && !r.is_of(&chunk));
        if is_old || !fits || is_taken || replica.is_installing() {
            if is_old && chunk.seq == 0 {
                // The core's response tells the leader this replica's actual position.
                step_snapshot(host, shards, times, replica_index, &chunk)?;
            }
            acknowledge(host, from, &chunk, None);
            return Ok(());
        }
        if chunk.seq == 0 && self.receiving.get(&shard).is_none_or(|r| !r.is_of(&chunk)) {
            self.begin_staging(host, &chunk);
        }
        let was_complete = self.is_complete(shard);
        let mut next = self.stage(host, &chunk)?;
        if !was_complete && self.is_complete(shard) {
            // Reserve the span, so that no other replica of this store gets it before the installation (K2).
            if replica.is_initialized() || host.registry().lock().claim(shard, &header.span) {
                step_snapshot(host, shards, times, replica_index, &chunk)?;
            } else {
                self.discard(host, shard);
                next = None;
            }
        }
        acknowledge(host, from, &chunk, next);
        Ok(())
    }

    fn is_complete(&self, shard: ShardId) -> bool {
        self.receiving.get(&shard).is_some_and(|r| r.complete)
    }

    fn begin_staging(&mut self, host: &mut Host, chunk: &SnapshotChunk) {
        self.discard(host, chunk.shard);
        let receiving = Receiving {
            id: chunk.id,
            from: chunk.from,
            space: host.spaces.take(),
            header: chunk.header.clone(),
            next_seq: 0,
            complete: false,
            excerpt: Excerpt::default(),
            last_chunk_tick: host.ticks(),
        };
        self.receiving.insert(chunk.shard, receiving);
    }

    /// Stages a chunk if it is the next one. Returns the number of the next chunk, or `None` if the sender must start over.
    fn stage(&mut self, host: &mut Host, chunk: &SnapshotChunk) -> Result<Option<u32>, StoreError> {
        let receiving = self.receiving.get_mut(&chunk.shard);
        let Some(receiving) = receiving.filter(|r| r.is_of(chunk) && r.header == chunk.header) else {
            return Ok(None);
        };
        // Any chunk shows that the sender is alive, including the empty ones that it sends while rate-limited.
        receiving.last_chunk_tick = host.ticks();
        if chunk.seq != receiving.next_seq || receiving.complete {
            return Ok(Some(receiving.next_seq));
        }
        let Some(pairs) = pairs_in(host.models, receiving.space, chunk) else {
            self.discard(host, chunk.shard);
            return Ok(None);
        };
        receiving
            .excerpt
            .add(host.models, chunk.shard, receiving.space, &pairs);
        receiving.next_seq += 1;
        receiving.complete = chunk.last;
        let next = receiving.next_seq;
        host.engine.bulk_load(pairs)?;
        Ok(Some(next))
    }

    /// Installs a snapshot that the core has accepted: the engine switches to the staged space in one batch. The log is
    /// reset once that is durable (P5).
    pub(crate) fn install(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        replica_index: usize,
        work: AppendWork,
    ) -> Result<Excerpt, StoreError> {
        let shard = shards[replica_index].descriptor().shard;
        let Some(snapshot) = &work.snapshot else {
            unreachable!("shard {shard}: the work has no snapshot")
        };
        let staged = self
            .receiving
            .remove(&shard)
            .filter(|r| r.complete && r.header.meta == snapshot.meta);
        let Some(staged) = staged else {
            unreachable!("shard {shard}: the core only sees snapshots whose data is staged")
        };
        let replica = &mut shards[replica_index];
        let (old, span) = (replica.descriptor().spaces(), replica.descriptor().span.clone());
        // The replica may have been copying one of Redis's databases for a shard of its own. That copy is replaced too.
        let old_copy = staged_by(host.models, old.sessions, &span, replica.descriptor().given_away);
        let sessions = sessions::totals(&staged.excerpt, staged.space)?;
        let given_away = host.models.redis.given_away(&staged.excerpt, staged.space)?;
        let skipped = replica.adopt_snapshot(staged.space, staged.header, sessions, given_away);
        let records = [replica.descriptor().record(), replica.applied().record(shard)];
        let records = records.into_iter().map(|(key, value)| (key, Some(value)));
        let batch = host.write(records.collect())?;
        host.registry().lock().written(replica.descriptor());
        let own = replica.descriptor().replica;
        replica.begin_install(work);
        host.durability.after_batch(batch, shard, Next::ResetLog(own));
        host.drop_spaces(batch, shard, old, &span);
        host.drop_data(batch, shard, old_copy);
        shards.refresh();
        host.routes_changed();
        // The snapshot has skipped the entries of these writes, so this replica never learns their outcomes.
        for waiter in skipped {
            host.answer(waiter, Outcome::Unknown(UnknownReason::Snapshot));
        }
        Ok(staged.excerpt)
    }
}

/// Whether a replica may accept a snapshot with this span. An initialized replica accepts its own span, or what splits
/// have left of it. An empty one accepts any span that overlaps no other replica of the store.
fn range_fits(host: &Host, replica: &Replica, span: &Span) -> bool {
    let descriptor = replica.descriptor();
    if replica.is_initialized() {
        return descriptor.span.covers(span);
    }
    host.registry().lock().is_free(descriptor.shard, span)
}

fn acknowledge(host: &mut Host, to: StoreId, chunk: &SnapshotChunk, next: Option<u32>) {
    let ack = SnapshotAck {
        shard: chunk.shard,
        from: chunk.to,
        to: chunk.from,
        id: chunk.id,
        next,
        done: false,
    };
    host.send((to, PeerMessage::SnapshotAck(ack)));
}

/// The pairs of a chunk, with their keys in `space` and in ascending order; `None` if the chunk is damaged.
fn pairs_in(models: Models, space: Space, chunk: &SnapshotChunk) -> Option<Vec<Pair>> {
    if crc32c::crc32c(&chunk.pairs) != chunk.crc {
        return None;
    }
    let pairs = decode_pairs(chunk.pairs.clone());
    let staged = pairs.map(|pair| {
        let (key, value) = pair.ok()?;
        Some((
            models.of(&chunk.header.span).import_key(space, &key)?.into(),
            value,
        ))
    });
    let mut pairs: Vec<Pair> = staged.collect::<Option<_>>()?;
    // The rows of a moving database's copy are sent together, but belong between the others.
    pairs.sort_by(|one, other| one.0.cmp(&other.0));
    Some(pairs)
}

/// Steps the snapshot message, which carries only metadata, into the Raft core.
fn step_snapshot(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    chunk: &SnapshotChunk,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    let shard = replica.descriptor().shard;
    let snapshot = Snapshot {
        meta: chunk.header.meta.clone(),
        data: Bytes::new(),
    };
    let leader = chunk.header.leader;
    let message = Message {
        from: leader,
        to: chunk.to,
        term: chunk.header.term,
        body: MessageBody::Snapshot(Box::new(snapshot)),
    };
    replica.raft.step(message).map_err(StoreError::raft(shard))?;
    if replica.raft.term() == chunk.header.term && replica.raft.leader() == Some(leader) {
        // This counts as hearing from the leader, but has no send time to echo for the leader's lease.
        replica.lease.hear(chunk.header.term, 0, times.mono_us);
    }
    replica.mark_dirty(host);
    Ok(())
}
