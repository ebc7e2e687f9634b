//! The state that the store passes to a data model when it serves a request or takes an event.
//!
//! A *data model* is the code that gives requests and rows their meaning, such as Redis's commands. A shard's *span* is its
//! range of slots or keys. A backup's *view* is a snapshot of the engine that stays open between its requests.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use std::any::Any;

use quorate_member::Member;
use quorate_model_common::Space;
use quorate_proto::{Answer, BackupStep, Moment, SessionTotals};
use quorate_raft::{Index, Role};
use quorate_request::Address;
use quorate_storage::engine::{Engine, Snapshot};

use super::backup_views::{Opener, PageStart};
use super::services::Services;
use super::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::pending::waiting::Interruption;
use crate::records::descriptor::{Applied, Descriptor};
use crate::time::Times;

/// A read-only view of a shard's state at this replica.
pub struct ShardState<'a> {
    /// The shard's span, members and key prefixes, as applied.
    pub descriptor: &'a Descriptor,
    /// The last entry that is applied.
    pub applied: &'a Applied,
    /// The totals of the table of exactly-once sessions.
    pub sessions: &'a SessionTotals,
    /// The Raft core, with its log and the reads that wait for it.
    pub raft: &'a Member<PendingRead>,
    /// The number of entries made in this iteration of the event loop and not yet proposed to Raft.
    pub(crate) unproposed: usize,
    /// The highest wall-clock time that a proposal has had (T1).
    pub stamp_ms: u64,
    /// When the log last made progress (O5).
    pub progress_us: u64,
    /// Whether the replica has lost durable state, and is catching up from its peers.
    pub(crate) is_being_rebuilt: bool,
}

impl ShardState<'_> {
    /// Whether the replica leads, and may act as the leader.
    #[inline]
    #[must_use]
    pub fn serves(&self) -> bool {
        self.raft.role() == Role::Leader && !self.is_being_rebuilt
    }

    /// Whether new requests go to this replica. They do not while it hands its leadership over, or is frozen for a merge.
    #[must_use]
    pub fn takes_requests(&self) -> bool {
        self.serves() && self.raft.transferring_to().is_none() && self.descriptor.frozen().is_none()
    }

    /// The interruption for requests that need the leader, with the store that leads if it is another one.
    pub(crate) fn not_leader(&self) -> Interruption {
        let other = self.raft.leader().filter(|_| self.raft.role() != Role::Leader);
        Interruption::LostLeadership(other.and_then(|leader| self.descriptor.store_of(leader)))
    }

    /// The index that the last write taken so far has, or will have. Later writes of this iteration may share it.
    #[inline]
    #[must_use]
    pub fn last_taken(&self) -> Index {
        Index(self.raft.last_index().0 + self.unproposed as u64)
    }
}

/// What a model needs to serve a read.
pub struct Context<'a> {
    /// The replica.
    pub shard: ShardState<'a>,
    /// The clocks.
    pub times: Times,
    /// The version of the cluster that is in force.
    pub cluster_version: u16,
    /// The storage engine, for reads and snapshots.
    pub engine: &'a dyn Engine,
    /// What the reads of all models share.
    pub services: &'a mut Services,
    /// The [`WorkerModel`](crate::redis_hooks::WorkerModel).
    pub worker: &'a mut dyn Any,
}

impl Context<'_> {
    /// Answers a step of a backup that reads the shard from `start` on. The first page of a new view begins at `first`.
    #[must_use]
    pub fn serve_backup(&self, start: &Address, step: BackupStep, first: PageStart) -> Served {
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

    /// The snapshot for a view that is opened now, and the prefix of the shard's rows in it.
    pub(super) fn rows(&self) -> (Snapshot, Space) {
        (self.engine.snapshot(), self.shard.descriptor.space)
    }

    /// What a view shows that is opened now.
    pub(super) fn moment(&self, start: &Address, first: &PageStart) -> Moment {
        // B1: the span is that of the state in the view, whatever the client knows of splits.
        Moment {
            cluster: self.services.cluster,
            shard: self.shard.descriptor.shard,
            span: self.shard.descriptor.span.starting_at(start),
            index: self.shard.applied.index,
            wall_ms: first.wall_ms,
        }
    }

    /// Opens a view for a backup of the shard from `start` on, and answers as a backup tool expects.
    #[must_use]
    pub fn open_view(&self, start: &Address, first: PageStart, by: Opener) -> Answer {
        let shown = (self.moment(start, &first), self.shard.descriptor.given_away);
        self.services
            .backup_views
            .lock()
            .open(self.rows(), first, shown, by, self.times.mono_us)
    }
}
