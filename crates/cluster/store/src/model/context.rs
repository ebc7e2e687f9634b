//! The state that the store passes to a data model when it serves a request, has applied entries, or ticks.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::Member;
use quorate_model_redis::{self as kv, EntryTime};
use quorate_proto::{Answer, BackupStep, Moment, SessionTotals};
use quorate_raft::{Index, Role};
use quorate_request::Address;
use quorate_storage::engine::Engine;

use super::backup_views::{Opener, Place};
use super::data_model::Models;
use super::rsm::StateMachine;
use super::services::Services;
use super::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::{Applied, Descriptor};
use crate::time::Times;

/// A read-only view of a shard's state at this replica.
pub(crate) struct ShardState<'a> {
    pub(crate) descriptor: &'a Descriptor,
    pub(crate) applied: &'a Applied,
    pub(crate) sessions: &'a SessionTotals,
    pub(crate) raft: &'a Member<PendingRead>,
    /// The number of entries made in this iteration of the event loop and not yet proposed to Raft.
    pub(crate) unproposed: usize,
    /// The highest timestamp that a proposal has had (T1).
    pub(crate) stamp_ms: u64,
    pub(crate) is_being_rebuilt: bool,
}

impl ShardState<'_> {
    /// Whether the replica may take requests as the leader.
    pub(super) fn serves(&self) -> bool {
        self.raft.role() == Role::Leader && !self.is_being_rebuilt
    }

    /// The index that the last write taken so far has, or will have. Later writes of this iteration may share it.
    pub(super) fn last_taken(&self) -> Index {
        Index(self.raft.last_index().0 + self.unproposed as u64)
    }

    /// The times of an entry that is proposed now.
    pub(super) fn next_time(&self, times: Times) -> EntryTime {
        EntryTime {
            shard_ms: times.wall_ms.max(self.stamp_ms).max(self.applied.stamp_ms),
            wall_ms: Some(times.wall_ms),
        }
    }
}

/// What a model needs to serve a request.
pub(crate) struct Context<'a> {
    pub(crate) shard: ShardState<'a>,
    pub(crate) models: Models,
    pub(crate) times: Times,
    /// The version of the cluster that is in force.
    pub(crate) cluster_version: u16,
    /// The storage engine, for reads and snapshots.
    pub(crate) engine: &'a dyn Engine,
    pub(crate) services: &'a mut Services,
    pub(crate) machine: &'a mut dyn StateMachine,
}

impl Context<'_> {
    /// Answers a step of a backup that reads the shard from `start` on. The first page of a new view begins at `first`.
    pub(super) fn serve_backup(&self, start: &Address, step: BackupStep, first: Place) -> Served {
        if step == BackupStep::Open {
            return Served::answer(self.open_view(start, first, Opener::Client));
        }
        self.serve_view(step)
    }

    /// Answers a step on a view that is open, or Nil if it is not on this store.
    pub(super) fn serve_view(&self, step: BackupStep) -> Served {
        let served = self.services.backup_views.lock().serve(step, self.times.mono_us);
        served.unwrap_or(Served::answer(Answer::Nil))
    }

    /// What a view shows that is opened now.
    pub(super) fn moment(&self, start: &Address, first: &Place) -> Moment {
        // B1: the span is that of the state in the view, whatever the client knows of splits.
        Moment {
            cluster: self.services.cluster,
            shard: self.shard.descriptor.shard,
            span: self.shard.descriptor.span.starting_at(start),
            index: self.shard.applied.index,
            wall_ms: match first {
                Place::Slots((_, time), _) => time.wall_ms,
                Place::Model(..) | Place::Rows(..) => self.times.wall_ms,
            },
        }
    }

    pub(super) fn open_view(&self, start: &Address, first: Place, by: Opener) -> Answer {
        let shown = (self.moment(start, &first), self.shard.descriptor.given_away);
        self.services
            .backup_views
            .lock()
            .open(self.engine, first, shown, by, self.times.mono_us)
    }
}

/// The rows that a run of entries changes in a shard.
pub(crate) struct Changes<'a> {
    pub(super) rows: &'a [(Bytes, Option<Bytes>)],
    /// Whether the run has emptied the shard.
    pub(super) has_flushed: bool,
    /// Whether the run has written expiry deadlines.
    pub(super) needs_sweep: bool,
}

impl<'a> Changes<'a> {
    #[inline]
    pub(crate) fn new(rows: &'a [(Bytes, Option<Bytes>)], has_flushed: bool) -> Self {
        Self {
            rows,
            has_flushed,
            needs_sweep: rows.iter().any(kv::needs_sweep),
        }
    }
}

/// The inputs for one tick of background work.
#[derive(Clone, Copy)]
pub(crate) struct Tick {
    /// Rises by one with each tick. It is offset between shards, to spread their work.
    pub(crate) number: u64,
    /// The time that removals may trust: see `SteadyClock`.
    pub(crate) steady_ms: u64,
    /// The version that the cluster has switched to.
    pub(crate) version: u16,
    /// Whether the shard refuses writes that need space (H1).
    pub(crate) is_out_of_space: bool,
    /// The most rows that one command may use on the reactor thread.
    pub(crate) work_rows_max: u64,
    /// The rows of clients' writes that the leader admits at a time (A6).
    pub(crate) window_rows: u64,
}
