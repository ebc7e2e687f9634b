//! The events that the store gives to a [`ShardModel`](super::ShardModel), and what it gets back.
//!
//! A *model* is the code that gives a shard's requests and rows their meaning. At the leader it may *intercept* a request
//! and *keep* it, for example while its key is locked, and *release* it later.
//!
//! Codes such as R8 name rules in `docs/internals/rules.md`.

use quorate_proto::{Op, Outcome, Unsplittable};
use quorate_raft::Index;
use quorate_storage::StoreId;

use crate::api::ClientOutcome;
use crate::opaque::Opaque;
use crate::pending::waiters::{NewWrite, PendingRead, Waiter};
use crate::pending::waiting::{Interruption, Timeouts, Waiting};
use crate::records::descriptor::Applied;
use crate::time::Times;

/// What happens to a model at a replica.
#[derive(Debug)]
pub enum ShardEvent {
    /// The model is to keep a request that it has intercepted.
    Intercepted(Waiting),
    /// The model is to answer a read that it has [kept](super::Served::Kept).
    Serve(PendingRead, Times),
    /// The kept reads that have waited long enough for other connections' writes are to go on without them (R8).
    EndOptionalWaits(Timeouts),
    /// The model is to renew the deadlines of the kept requests whose waits make progress, and to end those whose time is over.
    Timeouts(Times, Timeouts),
    /// The kept requests cannot go on waiting. After a split, that is true only of those that wait for a key to change.
    Interrupted(Interruption),
    /// The [request](super::Released::Ask) with this number has ended.
    Answered(u64, Box<ClientOutcome>),
    /// This store may be about to lead the shard's keys.
    HandOver(StoreId),
    /// The shard is new, and begins at `index` with what the models of its predecessors have left it.
    Inherited {
        /// The shard's first index.
        index: Index,
        /// See [`ShardModel::inheritance`](super::ShardModel::inheritance).
        parts: Vec<Opaque>,
        /// The monotonic clock.
        now_us: u64,
    },
    /// The model is to copy one of Redis's databases 1 to 15 for a shard of its own, and to say in its [`Condition`] when
    /// that is done.
    Move {
        /// The key space.
        moved: Unsplittable,
        /// The request for that. Its sender repeats it after `Outcome::Busy`, until the shard exists.
        request: NewWrite,
        /// Whether the shard refuses writes that need space (H1).
        is_out_of_space: bool,
    },
}

/// When a model may read rows for work of its own.
#[derive(Clone, Copy, Debug)]
pub enum Occasion {
    /// The leader is about to ask for the requests that the model [releases](super::ShardModel::release).
    BeforeRelease,
    /// The replica's part of an iteration of the event loop ends, and the model [has blocked clients](Pending::has_blocked).
    EndOfTurn,
    /// Entries were applied, which the model [awaits](Pending::awaits_entries).
    Applied,
    /// A job has ended that the model has begun with [`Wake::Model`](crate::redis_hooks::Wake::Model).
    JobEnded,
    /// A tick, at a leader that takes requests.
    Tick(Tick),
}

/// The inputs for one tick of background work.
#[derive(Clone, Copy, Debug)]
pub struct Tick {
    /// Rises by one with each tick. It is offset between shards, to spread their work.
    pub number: u64,
    /// The time that removals may trust: the wall clock, but without sudden jumps ahead.
    pub steady_ms: u64,
    /// The cluster version that the store knows to be in force.
    pub cluster_version: u16,
    /// See [`StoreOptions::converts_old_data`](crate::StoreOptions::converts_old_data).
    pub converts_old_data: bool,
    /// Whether the shard refuses writes that need space (H1).
    pub is_out_of_space: bool,
    /// The most rows that one command may use on the reactor thread.
    pub work_rows_max: u64,
    /// The rows of clients' writes that the leader admits at a time (A6).
    pub window_rows: u64,
}

/// What a model may have to forget.
#[derive(Clone, Copy, Debug)]
pub enum Outdated {
    /// The rows that it has cached, because entries were undone or applied on another thread.
    CachedRows,
    /// Which of its own writes are under way. They may never be applied.
    Proposals,
    /// All that it has learned from entries, because a snapshot has skipped those up to here.
    Entries(Applied),
    /// The clients of a store whose connection has broken.
    ClientsOf(StoreId),
    /// Spare capacity, and what it keeps of the entries up to this applied one.
    Buffers(Index),
}

/// What the store is to do after an event.
#[derive(Debug, Default)]
pub struct ShardOutput {
    /// The requests that have ended. A write of the model's own that ends in another way than `Outcome::Done` makes all its
    /// [proposals outdated](Outdated::Proposals).
    pub answers: Vec<(Waiter, Outcome)>,
    /// Writes of the model's own, for which nobody waits. The model may intercept them like any other.
    pub writes: Vec<Op>,
    /// Kept reads that go on now, and wait for no earlier request.
    pub reads: Vec<PendingRead>,
    /// Whether the replica needs another iteration of the event loop.
    pub wants_turn: bool,
}

/// Whether a model keeps a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interception {
    /// No.
    No,
    /// Yes, behind another connection's write to its keys. It may give that wait up (R8).
    Optional,
    /// Yes.
    Required,
}

/// Which calls a model needs.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Pending {
    /// It may have requests to release.
    pub may_release: bool,
    /// As the leader it has locks, or does not know yet that it has none (C5). It needs a call to release requests in each
    /// iteration of the event loop, and intercepts splits.
    pub may_have_locks: bool,
    /// Clients wait in it for a key to change, or for followers to catch up. See [`Occasion::EndOfTurn`].
    pub has_blocked: bool,
    /// See [`Occasion::Applied`].
    pub awaits_entries: bool,
}

/// What the store needs to know of a model at each tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct Condition {
    /// It needs ticks, so the shard must not hibernate (Z1).
    pub is_busy: bool,
    /// Kept requests wait for work on another thread. That counts as progress (O5).
    pub runs_script: bool,
    /// It may have something to [hand over](ShardEvent::HandOver), which is complete once the log is applied and the reads are
    /// served.
    pub hands_over: bool,
    /// The key space whose copy is complete, so that a split can give it its shard.
    pub copied: Option<Unsplittable>,
    /// For how many ticks its oldest lock has been held, counting the one in which it was taken.
    pub lock_ticks: u64,
    /// For how many ticks the leader has had garbage left to remove.
    pub garbage_ticks: u64,
}
