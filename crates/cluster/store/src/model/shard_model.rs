//! [`ShardModel`]: what a data model keeps in memory at one replica, and how the store calls it.
//!
//! A *data model* is the code that gives a shard's requests and *rows* (the engine's key-value pairs) their meaning. A
//! *job* is work on another thread, for what is long or needs the disk. A *run* is a series of entries that are executed
//! together.
//!
//! Codes such as R8 name rules in `docs/internals/rules.md`.

use std::any::Any;

use bytes::Bytes;
use quorate_model_common::counts::KeyCounts;
use quorate_model_common::{Budgeted, Spaces, Txn, layout};
use quorate_proto::{Answer, Command, Op, Outcome, Query};
use quorate_raft::{Index, Term};
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View};

use super::context::{Context, ShardState};
use super::data_model::DataModel;
use super::execution::Execution;
use super::io::Io;
use super::notes::{Adoption, Lookups, ModelNotes};
use super::shard_events::{Condition, Interception, Occasion, Outdated, Pending, ShardEvent, ShardOutput};
use super::verdicts::{Admission, Released, Served};
use super::working_shard::WorkingShard;
use crate::opaque::Opaque;
use crate::pending::fair_queue::Backlog;
use crate::pending::held::Held;
use crate::pending::waiters::PendingRead;
use crate::pending::waiting::Timeouts;
use crate::records::descriptor::Descriptor;
use crate::time::Times;

/// A model's state at one replica. It is lost in a crash, so it must be possible to do without it, or to read it from the rows.
///
/// Only [`execute`](Self::execute) and [`serve`](Self::serve) are required. The other methods let a model do more:
///
/// | to | it implements |
/// | --- | --- |
/// | follow the applied entries | `adopt`, with `summarize` and `look_up` |
/// | make requests wait at the leader | `intercepts_write`, `intercepts_read`, `on`, `release`, `pending`, `held` |
/// | start work of its own, such as expiry | `work`, `next_work_ms` |
/// | serve its commonest requests faster | `preload`, `blind_write_proposed`, `read_at_once` |
///
/// A request that the model keeps is in no log. The model must end each one exactly once: by releasing it, by an answer in a
/// [`ShardOutput`], or when it is [interrupted](ShardEvent::Interrupted).
///
/// An error stops the node, except for the engine's `would_block`.
#[allow(clippy::missing_errors_doc, reason = "the trait's documentation has them")]
pub trait ShardModel: Any + Send {
    /// Selects the rows that a large write may [spill](Txn::spill_to) to disk. [`Self::end_run`] and [`Self::summarize`] do not
    /// see those. The others count towards the write's budget, so the choice must never change.
    fn spillable_rows(&self) -> fn(&[u8]) -> bool {
        |row| matches!(row[0], layout::ORDERED | layout::ANSWER)
    }

    /// The model of the shard's keys, if they are ordered.
    fn data_model(&self) -> Option<&'static dyn DataModel> {
        None
    }

    /// Reads at once what the commands of an entry will read one by one. It must change no result.
    fn preload(&self, _txn: &mut Txn<'_>, _descriptor: &Descriptor, _commands: &[Command]) {}

    /// Has `view` [prefetch](View::prefetch) the rows of these keys, which a job's commands will read.
    fn prefetch(&self, _view: &dyn View, _descriptor: &Descriptor, _keys: &[Bytes]) {}

    /// Executes a committed command, through [`Execution::once`]. Returns its outcome, and the keys that it has changed if
    /// those are [tracked](super::Notifications::tracks_keys). `None` stands for all keys.
    ///
    /// Rows and answer must depend only on the rows and the command. The store may discard the result, or call this on a
    /// new instance in a job. So it must change nothing in `self` except caches of rows, and leaves
    /// [notes](Execution::model_notes) for [`adopt`](Self::adopt) instead.
    fn execute(
        &mut self,
        execution: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        command: &Command,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError>;

    /// Writes what consecutive entries (a *run*) have in common, such as counts of keys. The rows must not depend on where
    /// runs end.
    fn end_run(&self, _txn: &mut Txn<'_>, _spaces: Spaces) -> Result<(), EngineError> {
        Ok(())
    }

    /// Adds to the notes what [`adopt`](Self::adopt) needs of a job's rows, which it will not be shown.
    fn summarize(&self, _rows: &[(Bytes, Option<Bytes>)], _notes: &mut ModelNotes) {}

    /// What must still be read of the state before a run with these notes, before that takes effect.
    fn look_up(&self, _descriptor: &Descriptor, _notes: &ModelNotes) -> Option<Lookups> {
        None
    }

    /// A run of entries takes effect. `worker` is the [`WorkerModel`](crate::redis_hooks::WorkerModel). Returns how many rows
    /// the notes still have. The store frees many on another thread.
    fn adopt(
        &mut self,
        _shard: &ShardState<'_>,
        _worker: &mut dyn Any,
        _run: Adoption<'_>,
    ) -> Result<usize, EngineError> {
        Ok(0)
    }

    /// Drops what is no longer true, or no longer needed.
    fn forget(&mut self, _descriptor: &Descriptor, _what: Outdated) {}

    /// Whether the leader takes a write now.
    fn admit(&mut self, _shard: &ShardState<'_>, _now_us: u64, _op: &Op) -> Admission {
        Admission::Now
    }

    /// Whether other work may be waiting for this write, which therefore does not wait for its client's turn (A7).
    fn is_awaited(&self, _op: &Op) -> bool {
        false
    }

    /// Whether the model must [keep](ShardEvent::Intercepted) a write, which otherwise goes straight into the log.
    fn intercepts_write(&self, _term: Term, _op: &Op) -> bool {
        false
    }

    /// Returns a write as it goes into the log, at the index after [`ShardState::last_taken`].
    fn propose(&mut self, _shard: &ShardState<'_>, op: Op, _now_ms: u64) -> Op {
        op
    }

    /// Takes the place of [`propose`](Self::propose) for a *blind write* (a plain SET, which reads nothing) that goes into
    /// the log at `index`.
    fn blind_write_proposed(&mut self, _slot: u16, _key: &[u8], _index: Index, _applied: Index) {}

    /// Whether the model must keep a read. `in_order` says that the read must not overtake earlier requests.
    fn intercepts_read(&mut self, _shard: &ShardState<'_>, _query: &Query, _in_order: bool) -> Interception {
        Interception::No
    }

    /// The last entry that writes what a read shows, if the model knows of one. A read that is `in_order` must wait for it,
    /// and without it for the whole log. Any other waits only for a short time (R8).
    fn last_write(
        &self,
        _descriptor: &Descriptor,
        _applied: Index,
        _query: &Query,
        _in_order: bool,
    ) -> Option<Index> {
        None
    }

    /// Answers a read under the leader's lease, if it has nothing to wait for and needs no job. Otherwise changes nothing.
    fn read_at_once(
        &mut self,
        _view: &dyn View,
        _shard: &ShardState<'_>,
        _wall_ms: u64,
        _query: &Query,
        _counts: &mut KeyCounts,
    ) -> Option<Answer> {
        None
    }

    /// Serves a read from the applied state. The leadership is confirmed, and the shard has the read's address. A read that
    /// exceeds the budget of `view`, or needs the disk, changes nothing and becomes a [`Served::Job`].
    fn serve(
        &mut self,
        context: &mut Context<'_>,
        view: &Budgeted<'_>,
        read: &PendingRead,
    ) -> Result<Served, EngineError>;

    /// Finishes a read with what a job has [found for the model](super::Found::ForModel). The replica has led since the
    /// job's snapshot was taken, and has not split.
    fn conclude(
        &mut self,
        _context: &mut Context<'_>,
        _read: &PendingRead,
        _found: Box<dyn Any + Send>,
    ) -> Served {
        Served::ELSEWHERE
    }

    /// The store has renewed the deadline of a read that waits outside the model: for the log, or for a job (O5).
    fn read_renewed(&mut self, _read: &PendingRead) {}

    /// Takes an event.
    fn on(&mut self, _io: &mut dyn Io, _shard: &ShardState<'_>, _event: ShardEvent) -> ShardOutput {
        ShardOutput::default()
    }

    /// Takes an event for which the model may read rows.
    fn work(
        &mut self,
        _io: &mut dyn Io,
        _shard: &ShardState<'_>,
        _times: Times,
        _occasion: Occasion,
    ) -> Result<ShardOutput, EngineError> {
        Ok(ShardOutput::default())
    }

    /// Takes out the next kept request that may go on, and leaves in `output` those that have ended meanwhile. A split or a
    /// merge must wait, with all requests after it, unless `may_split` is set.
    fn release(
        &mut self,
        _io: &mut dyn Io,
        _shard: &ShardState<'_>,
        _may_split: bool,
        _output: &mut ShardOutput,
    ) -> Option<Released> {
        None
    }

    /// Which calls the model needs. The store asks several times in each iteration of its event loop.
    fn pending(&self, _term: Term) -> Pending {
        Pending::default()
    }

    /// What the store needs to know at each tick.
    fn condition(&self, _shard: &ShardState<'_>) -> Condition {
        Condition::default()
    }

    /// The cost of the kept writes, for admission control (A8).
    fn held(&self, _shard: &ShardState<'_>, _timeouts: Timeouts) -> Held {
        Held::default()
    }

    /// The kept writes that operators should hear of if they wait for long.
    fn backlogs(&self) -> Vec<Backlog> {
        Vec::new()
    }

    /// The time of the leader's next background work, by the wall clock without its sudden jumps ahead; `None` while it has
    /// some, or does not know (Z4).
    fn next_work_ms(&self, _shard: &ShardState<'_>) -> Option<u64> {
        Some(u64::MAX)
    }

    /// What the model of a new shard on this store [inherits](ShardEvent::Inherited), if a split or a merge gives it `span`.
    fn inheritance(&self, _shard: &ShardState<'_>, _span: &Span) -> Option<Opaque> {
        None
    }
}
