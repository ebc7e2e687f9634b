//! Follower reads: a replica that does not lead answers reads from its own state (rules R4 to R7; Raft thesis §6.4).
//!
//! For a linearizable read, the follower asks the leader for a read index, and answers once it has applied that index. The
//! reads that a replica gets in one turn (event-loop iteration) share one such request. It is an ordinary forwarded
//! read and not a Raft message, so a leader with a lease answers it without a quorum round. A stale read needs no
//! index.
//!
//! If anything goes wrong, the reads go to the leader: when the index does not come within a few ticks, the replica lags,
//! the leader changes, or the shard is split. So no read waits here until its deadline.
//!
//! Codes such as R4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_model_common::Budgeted;
use quorate_model_common::panics::contain;
use quorate_proto::{Answer, ForwardBody, Query, ReadIndex};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use super::read_context::ReadContext;
use super::read_queue::ReadQueue;
use super::reader::Reader;
use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester, Target};
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{Reading, Served};
use crate::pending::jobs::JobKind;
use crate::pending::waiters::FollowerRead;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Ticks after which reads go to the leader, because their request was lost or the replica lags.
const TIMEOUT_TICKS: u64 = 3;

/// The reads that replicas of this worker are to serve as followers.
#[derive(Default)]
pub(super) struct FollowerReads {
    /// The reads that came in this turn.
    new: Vec<FollowerRead>,
    /// Those of them that may be stale. They are served once the turn has applied its entries.
    stale: Vec<FollowerRead>,
    /// The batches of each shard, oldest first. No queue is empty.
    waiting: BTreeMap<ShardId, VecDeque<Batch>>,
    /// The requests for a read index that are under way.
    asked: BTreeMap<RequestId, ShardId>,
    requests_sent: u64,
}

/// Reads that share a request for a read index. All of them came before it was sent.
struct Batch {
    request: RequestId,
    asked_us: u64,
    /// From this tick on, the reads go to the leader.
    until_tick: u64,
    index: Option<ReadIndex>,
    reads: Vec<FollowerRead>,
}

impl Batch {
    /// The read index, if the replica has applied it.
    fn reached_by(&self, replica: &Replica) -> Option<ReadIndex> {
        let applied = replica.applied();
        // R5: the leader of a later term does not know that its entries are shown here.
        self.index
            .filter(|read| applied.index >= read.index && applied.term == read.term)
    }
}

impl FollowerReads {
    pub(super) fn add(&mut self, read: FollowerRead) {
        self.new.push(read);
    }

    #[inline]
    pub(super) fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.stale.is_empty()
    }

    /// Whether reads wait for the replica of this shard.
    #[inline]
    pub(super) fn awaits(&self, shard: ShardId) -> bool {
        self.waiting.contains_key(&shard)
    }

    /// Takes the reads of this turn. Returns the requests for their read indexes.
    pub(super) fn begin(&mut self, host: &mut Host, shards: &mut Shards, times: Times) -> Vec<ClientRequest> {
        let mut by_shard: BTreeMap<ShardId, Vec<FollowerRead>> = BTreeMap::new();
        for read in std::mem::take(&mut self.new) {
            shards.end_deferral(host, read.shard);
            if read.may_be_stale {
                self.stale.push(read);
            } else {
                by_shard.entry(read.shard).or_default().push(read);
            }
        }
        let ask = |(shard, reads)| {
            self.requests_sent += 1;
            let id = Requester::FollowerReads.id(self.requests_sent);
            self.asked.insert(id, shard);
            self.waiting.entry(shard).or_default().push_back(Batch {
                request: id,
                asked_us: times.mono_us,
                until_tick: host.ticks() + TIMEOUT_TICKS,
                index: None,
                reads,
            });
            let body = ForwardBody::Read(Query::ReadIndex);
            let timeout_ms = (TIMEOUT_TICKS * host.options.tick_us / 1000) as u32;
            ClientRequest::own(id, Target::Shard(shard), body, timeout_ms)
        };
        by_shard.into_iter().map(ask).collect()
    }

    /// Takes the outcome of a request for a read index.
    pub(super) fn take_read_index(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        request: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), StoreError> {
        let Some(shard) = self.asked.remove(&request) else {
            return Ok(());
        };
        let (Some(replica_index), Some(batches)) = (shards.find(shard), self.waiting.get_mut(&shard)) else {
            return Ok(());
        };
        // R4: the answer says nothing about reads that came after the request.
        let Some(batch) = batches.iter_mut().find(|batch| batch.request == request) else {
            return Ok(());
        };
        let replica = &mut shards[replica_index];
        replica.mark_dirty(host);
        if let ClientOutcome::Done(Answer::ReadIndex(read)) = *outcome
            && replica.is_readable()
        {
            // Raft would learn of the commit only with the next append or heartbeat (ADR 2).
            replica
                .raft
                .report_committed(read.index, read.term)
                .map_err(StoreError::raft(shard))?;
            // Appends travel ahead of the answer, so a replica that lacks the entry is not about to get it.
            batch.index = Some(read).filter(|read| read.index <= replica.raft.commit());
        }
        if batch.index.is_none() {
            batch.until_tick = 0;
        }
        Ok(())
    }

    /// Serves the stale reads and those whose index is applied, and sends those that have waited too long to the leader. R7:
    /// both happen in the order of arrival.
    pub(super) fn serve_applied(
        &mut self,
        context: &mut ReadContext<'_>,
        queue: &mut ReadQueue,
        times: Times,
    ) -> Result<(), EngineError> {
        for read in std::mem::take(&mut self.stale) {
            let (served, since_us) = (serve(context, &read, times.wall_ms)?, times.mono_us);
            queue.submit(context, times, Reader::Follower { read, since_us }, served);
        }
        for (shard, batches) in &mut self.waiting {
            while let Some(batch) = batches.front() {
                let reached = context
                    .shards
                    .get(*shard)
                    .and_then(|replica| batch.reached_by(replica));
                if reached.is_none() && context.host.ticks() < batch.until_tick {
                    break;
                }
                // R6: expiry goes by the most that the leader's clock can show by now. By a slow clock here, keys would
                // outlive their deadline.
                let since_us = batch.asked_us;
                let waited_ms = times.mono_us.saturating_sub(since_us).div_ceil(1000);
                for read in batches.pop_front().into_iter().flat_map(|batch| batch.reads) {
                    let served = match reached {
                        Some(index) => serve(context, &read, index.wall_ms.saturating_add(waited_ms))?,
                        None => Served::ELSEWHERE,
                    };
                    queue.submit(context, times, Reader::Follower { read, since_us }, served);
                }
            }
        }
        self.waiting.retain(|_, batches| !batches.is_empty());
        Ok(())
    }
}

/// Reads the replica's applied state. The result is [`Served::ELSEWHERE`] if only the leader can answer.
fn serve(context: &mut ReadContext<'_>, read: &FollowerRead, wall_ms: u64) -> Result<Served, EngineError> {
    // R6: after a split the key's rows are still in this space (key prefix), but the index says nothing about the shard
    // that has them.
    let models = context.host.models;
    let can_serve = |replica: &&Replica| {
        replica.is_readable()
            && models
                .redis
                .moved_address(replica.descriptor(), &read.query)
                .is_none()
    };
    let Some(replica) = context.shards.get(read.shard).filter(can_serve) else {
        return Ok(Served::ELSEWHERE);
    };
    let (host, descriptor, applied) = (&mut *context.host, replica.descriptor(), replica.applied());
    let (model, rows) = (models.of(&descriptor.span), host.read_budget.rows());
    let view = Budgeted::new(&*host.engine, rows);
    let found = contain(|| model.read(&view, (descriptor, applied), wall_ms, &read.query));
    host.read_budget.spend(rows - view.left());
    Ok(match found {
        Err(error) if error.is_would_block() => {
            let (descriptor, query) = (descriptor.clone(), read.query.clone());
            let reading = Reading::now(&*host.engine, move |view| {
                model.read(view, (&descriptor, applied), wall_ms, &query)
            });
            Served::Job(reading, JobKind::after(&view))
        }
        Err(error) => host.fail_read(error)?,
        Ok(found) => context.services.served(found, read.bytes_max),
    })
}
