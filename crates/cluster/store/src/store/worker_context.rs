//! [`WorkerContext`]: all that a [`WorkerModel`](crate::redis_hooks::WorkerModel) may see of its store, and do to it.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_model_common::counts::KeyCounts;
use quorate_proto::{Op, PeerMessage, Unsplittable};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientRequest, RequestId};
use crate::control::Control;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::io::Io;
use crate::model::verdicts::Proposals;
use crate::model::{ShardModel, ShardOutput, ShardState};
use crate::outage::Outage;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::shards::Shards;
use crate::time::Times;

/// A worker of a store, during one event of its model. The methods that name a shard do nothing if it has no replica here.
pub struct WorkerContext<'a> {
    /// The clocks.
    pub times: Times,
    /// The worker's hits, misses and the like.
    pub key_counts: &'a mut KeyCounts,
    pub(super) host: &'a mut Host,
    pub(super) shards: &'a mut Shards,
    pub(super) requests: &'a Requests,
    pub(super) control: &'a mut Control,
    pub(super) deferred: Vec<Deferred>,
}

/// Work that may call the model again, and so is done after it has returned.
pub(super) enum Deferred {
    Request(ClientRequest),
    Message(StoreId, PeerMessage),
}

/// The replicas of a worker, and what it knows of other shards.
#[derive(Clone, Copy)]
pub struct Replicas<'a> {
    pub(super) shards: &'a Shards,
    pub(super) requests: &'a Requests,
}

impl WorkerContext<'_> {
    /// The way to other stores, other workers and the driver.
    pub fn io(&mut self) -> &mut dyn Io {
        self.host
    }

    /// The replicas, to look at.
    #[must_use]
    pub fn replicas(&self) -> Replicas<'_> {
        let (shards, requests) = (&*self.shards, self.requests);
        Replicas { shards, requests }
    }

    /// [`Self::io`] and [`Self::replicas`] at once.
    pub fn split(&mut self) -> (&mut dyn Io, Replicas<'_>) {
        let (shards, requests) = (&*self.shards, self.requests);
        (self.host, Replicas { shards, requests })
    }

    /// The models of the replicas that do not hibernate.
    pub fn awake_models(&mut self) -> impl Iterator<Item = (&mut dyn ShardModel, ShardState<'_>)> {
        self.shards.awake_mut().map(Replica::model_and_state)
    }

    /// Calls the model of a replica, and does what it leaves in the output.
    pub fn with_model<T>(
        &mut self,
        shard: ShardId,
        call: impl FnOnce(&mut dyn ShardModel, &mut dyn Io, &ShardState<'_>, &mut ShardOutput) -> T,
    ) -> Option<T> {
        let replica_index = self.shards.find(shard)?;
        let (replica, mut output) = (&mut self.shards[replica_index], ShardOutput::default());
        let (model, state) = replica.model_and_state();
        let result = call(model, self.host, &state, &mut output);
        replica.take_output(self.host, self.times, output);
        Some(result)
    }

    /// Takes a write at a leader, for which nobody waits. It goes into the log before any that the shard's model keeps.
    pub fn propose(&mut self, shard: ShardId, op: Op) {
        if let Some(replica_index) = self.shards.find(shard) {
            self.shards[replica_index].take_own_write(self.host, self.times, op);
        }
    }

    /// Proposes writes at a leader at once. Raft takes all of them or none.
    ///
    /// # Errors
    ///
    /// If the node must stop.
    pub fn propose_now(&mut self, shard: ShardId, mut proposals: Proposals) -> Result<(), StoreError> {
        let Some(replica_index) = self.shards.find(shard) else {
            return Ok(());
        };
        let (host, replica) = (&mut *self.host, &mut self.shards[replica_index]);
        let then = Times {
            wall_ms: proposals.wall_ms,
            ..self.times
        };
        let last = proposals
            .last
            .and_then(|entry| Some((proposals.writes.pop()?, entry)));
        for queued in proposals.writes {
            replica.take_write(host, then, queued.op, queued.session, queued.write);
        }
        if let Some((queued, entry)) = last {
            replica.take_encoded(host, then, queued, entry);
        }
        replica.mark_dirty(host);
        replica.propose_new(host, self.times)
    }

    /// Lets a replica go on in this iteration of the event loop, if requests wait for admission or in its model.
    pub fn resume(&mut self, shard: ShardId) {
        if let Some(replica_index) = self.shards.find(shard) {
            let replica = &mut self.shards[replica_index];
            if !replica.admission.is_empty() || replica.pending().may_release {
                replica.mark_dirty(self.host);
            }
        }
    }

    /// Notes that work has got on for which a shard withholds its answers. So has all that waits for the shard (O5).
    pub fn note_progress(&mut self, shard: ShardId) {
        if let Some(replica_index) = self.shards.find(shard) {
            self.shards[replica_index].note_progress(self.times.mono_us);
        }
    }

    /// Tells a follower that an entry is committed, before Raft would. It applies its log up to there, and stops (ADR 2).
    /// Returns false if there is no replica that could.
    ///
    /// # Errors
    ///
    /// If the node must stop.
    pub fn report_committed(&mut self, shard: ShardId, index: Index, term: Term) -> Result<bool, StoreError> {
        let Some(replica_index) = self
            .shards
            .find(shard)
            .filter(|found| self.shards[*found].is_readable())
        else {
            return Ok(false);
        };
        let replica = &mut self.shards[replica_index];
        replica
            .raft
            .report_committed(index, term)
            .map_err(StoreError::raft(shard))?;
        replica.mark_dirty(self.host);
        Ok(true)
    }

    /// Makes a request of any shard, as a client would.
    pub fn ask(&mut self, request: ClientRequest) {
        self.deferred.push(Deferred::Request(request));
    }

    /// Takes a message as if a peer had just sent it.
    pub fn receive(&mut self, from: StoreId, message: PeerMessage) {
        self.deferred.push(Deferred::Message(from, message));
    }

    /// Has the controller create the shard of a key space, unless that exists.
    pub fn want_shard(&mut self, space: Unsplittable) {
        self.control.key_spaces.want(space.into());
    }
}

impl<'a> Replicas<'a> {
    /// The replica of a shard.
    #[must_use]
    pub fn get(self, shard: ShardId) -> Option<ShardState<'a>> {
        self.shards.get(shard).map(Replica::state)
    }

    /// All replicas, with their models.
    pub fn all(self) -> impl Iterator<Item = (&'a dyn ShardModel, ShardState<'a>)> {
        self.shards
            .iter()
            .map(|replica| (&*replica.model, replica.state()))
    }

    /// The models and states of the replicas that do not hibernate.
    pub fn awake(self) -> impl Iterator<Item = (&'a dyn ShardModel, ShardState<'a>)> {
        self.shards
            .awake()
            .map(|replica| (&*replica.model, replica.state()))
    }

    /// The shard of a slot, as far as this worker knows.
    #[must_use]
    pub fn shard_at(self, slot: u16) -> Option<ShardId> {
        self.shards.shard_at(slot)
    }

    /// Set while a shard is known to have no leader.
    #[must_use]
    pub fn outage_of(self, shard: ShardId) -> Option<Outage> {
        (self.shards.outage_of(shard)).or_else(|| self.shards.outage_elsewhere(shard))
    }

    /// The unsplittable key spaces that are known to have a shard.
    pub fn unsplittables(self) -> impl Iterator<Item = Unsplittable> {
        self.shards.unsplittables().map(|(space, _)| space)
    }

    /// How many coordinators are known.
    #[must_use]
    pub fn coordinators(self) -> usize {
        self.shards.coordinators().count()
    }

    /// The request of a client here that was forwarded under this id, while it is unanswered.
    #[must_use]
    pub fn forwarded_as(self, id: u64) -> Option<RequestId> {
        self.requests.forwarded_as(id)
    }
}
