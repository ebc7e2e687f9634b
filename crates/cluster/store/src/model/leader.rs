//! [`Leader`]: an optional trait of a data model, for state that exists only in the memory of a shard's Raft leader. It sees
//! each request before it is proposed or served, and may *keep* it and let it go on later. See `plugin.rs`.

use quorate_model_common::metrics::Counters;
use quorate_proto::{Call, Op, OpaqueCall, Query, Retention};
use quorate_raft::Index;
use quorate_request::Span;

use super::verdicts::Awaits;
use crate::api::{ClientOutcome, OwnRequest};
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::pending::waiting::Waiting;

/// The state of a model at the leader of one shard. It lasts for one term, so no other leader has taken a request since it
/// was made. But the shard may be split meanwhile.
///
/// After each request and each event, the store calls [`Leader::poll`] until that has nothing.
pub trait Leader: Send {
    /// Sees each request of the shard after it was admitted, and before it is proposed or confirmed. Returns it to let it
    /// go on now, or keeps it. A request that [is in order](LeaderRequest::is_in_order) must not pass any that were kept.
    fn intercept(&mut self, shard: &mut LeaderState<'_>, request: LeaderRequest) -> Option<LeaderRequest>;

    /// Gives up the kept requests that `which` selects. The store tells their clients that they were not applied: their
    /// time is over, the term has ended, or the node stops.
    fn take_back(&mut self, which: &dyn Fn(&LeaderRequest) -> bool) -> Vec<LeaderRequest>;

    /// Takes an event.
    fn on(&mut self, shard: &mut LeaderState<'_>, event: LeaderEvent<'_>);

    /// The next thing that the store is to do. It is done before the next call, so `shard` shows its effect then.
    fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction>;

    /// The [`LeaderEvent::Tick`] time before which this needs no tick, so that the shard may hibernate. Any request wakes it
    /// sooner. `None` while this has work under way.
    fn next_work_ms(&self) -> Option<u64>;
}

/// What a [`Leader`] may know of its replica.
#[derive(Debug)]
pub struct LeaderState<'a> {
    /// The shard's keys.
    pub span: &'a Span,
    /// The last entry that is applied.
    pub applied: Index,
    /// The entry of the last write that has gone on. The next write joins it, or gets the next one.
    pub last_taken: Index,
    /// How many forced recoveries the shard has been through. Each may have lost committed entries.
    pub recoveries: u64,
    /// The cluster's version.
    pub cluster_version: u16,
    /// The cluster's election timeout, as a measure for other waits.
    pub election_timeout_us: u64,
    /// See [`StoreOptions::etcd_retention`](crate::StoreOptions::etcd_retention).
    pub etcd_retention: Retention,
    /// The worker's metrics.
    pub counters: &'a mut Counters,
}

/// What happens to a [`Leader`].
#[derive(Clone, Copy, Debug)]
pub enum LeaderEvent<'a> {
    /// Comes periodically, unless the shard hibernates.
    Tick {
        /// The wall clock, but without sudden jumps ahead. Data may be removed by it.
        steady_ms: u64,
        /// The monotonic clock.
        mono_us: u64,
    },
    /// The [`OwnRequest`] with this number has ended.
    Answered(u64, &'a ClientOutcome),
}

/// What a [`Leader`] has the store do.
#[derive(Debug)]
pub enum LeaderAction {
    /// Lets a kept request go on. A read then sees all writes that have gone on before it.
    Release(LeaderRequest),
    /// Returns a kept request to its node, which tries it again.
    Retry(LeaderRequest),
    /// Sends a request.
    Ask(OwnRequest),
    /// Forbids the cluster's scheduler to merge the shard with the one before it. This takes effect in the log, before the
    /// next write.
    KeepStart,
    /// Allows that merge.
    ReleaseStart,
}

/// A client's read or write at its shard's leader. Nothing of it is in the log yet.
#[derive(Debug)]
pub struct LeaderRequest {
    pub(crate) waiting: Waiting,
    pub(crate) awaits: Awaits,
}

impl LeaderRequest {
    /// The request as a call of the model. The store has requests of its own, for example to forget sessions.
    #[must_use]
    pub fn call(&self) -> Option<Call<'_>> {
        match &self.waiting {
            Waiting::Read(read) => read.query.call(),
            Waiting::Write(write) => write.op.call(),
        }
    }

    /// The operation of a write. The leader may add what only it knows; the log gets the result.
    pub fn op_mut(&mut self) -> Option<&mut Op> {
        match &mut self.waiting {
            Waiting::Read(_) => None,
            Waiting::Write(write) => Some(&mut write.op),
        }
    }

    /// The call of a read or a write, if it is opaque. As with [`LeaderRequest::op_mut`], the leader may add to it.
    pub fn opaque_mut(&mut self) -> Option<&mut OpaqueCall> {
        match &mut self.waiting {
            Waiting::Read(PendingRead {
                query: Query::Opaque(call),
                ..
            })
            | Waiting::Write(QueuedWrite {
                op: Op::Opaque(call), ..
            }) => Some(call),
            _ => None,
        }
    }

    /// When the leader took it, by the monotonic clock.
    #[must_use]
    pub fn since_us(&self) -> u64 {
        match &self.waiting {
            Waiting::Read(read) => read.since_us,
            Waiting::Write(write) => write.since_us,
        }
    }

    /// Whether a follower asks for a read index, after which it may serve any read of the shard.
    #[must_use]
    pub fn is_read_index(&self) -> bool {
        matches!(&self.waiting, Waiting::Read(read) if matches!(read.query, Query::ReadIndex))
    }

    /// Whether earlier requests of the same connection are under way, which this one must not overtake.
    #[must_use]
    pub fn is_in_order(&self) -> bool {
        match &self.waiting {
            Waiting::Read(read) => read.in_order,
            Waiting::Write(write) => write.in_order,
        }
    }

    /// Makes a read wait for the writes that have gone on before it, even for those that are not committed yet.
    pub fn follow_earlier_writes(&mut self) {
        self.awaits = Awaits::All;
    }

    /// Lets a read pass the writes of this term, even committed ones that are slow to apply. The leader must know that none
    /// of them changes its answer. A read that [is in order](Self::is_in_order) still waits.
    pub fn pass_earlier_writes(&mut self) {
        if !self.is_in_order() {
            self.awaits = Awaits::EarlierTerms;
        }
    }
}
