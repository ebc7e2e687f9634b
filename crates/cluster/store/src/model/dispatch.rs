//! The interface between a replica and its data model.
//!
//! The store replicates entries and confirms reads without knowing what they mean. [`Model`] has the steps that every kind
//! of shard goes through: a write is admitted, proposed and applied; a read is served; a leader looks for background work.
//! Only Redis's commands ever make a request wait at the leader. That is the work of a separate component, the
//! [`Sequencer`], which a model may or may not have.
//!
//! Codes such as Z1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::{Budgeted, Txn};
use quorate_model_redis::{self as kv, EntryTime};
use quorate_proto::{Answer, Command, CommandError, EntryMark, ForwardBody, Op, Prepare, Publication, Query};
use quorate_storage::engine::EngineError;

use super::backup_views::Place;
use super::context::{Context, ShardState, Tick};
use super::coordinator::decisions;
use super::data_model::Models;
use super::execution::Applying;
use super::key_space::{self, KeySpaceShard};
use super::notes::{Lookups, Note};
use super::reading::{Found, Reading};
use super::redis::Redis;
use super::redis::moving::DatabaseMove;
use super::redis::participant::locks::SlotLocks;
use super::redis::pubsub::{Outbox, unknown_through};
use super::redis::sequencer::Sequencer;
use super::redis::summary::Summary;
use super::redis::watching::bound_watches;
use super::rsm::{self, CONTROLLER};
use super::verdicts::{Admission, Served};
use super::{archive, controller};
use crate::pending::jobs::JobKind;
use crate::pending::search::Searcher;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::{Applied, Descriptor};

/// What a replica keeps in memory for its data model.
pub(crate) enum Model {
    /// Shard 0. It has no span, but stores the keys of requests that address it by id. The simulator uses those to
    /// check its reads and writes like any other shard's.
    Controller(Redis),
    Redis(Redis),
    /// A shard of an ordered key space.
    KeySpace(KeySpaceShard),
    /// The log of commit decisions. Its leader runs a [coordinator](super::coordinator). No applied
    /// entry after the given one has published anything.
    Coordinator(EntryMark),
}

/// The rows that a run of entries writes.
pub(crate) enum Written<'a> {
    /// All rows of a run on the reactor.
    Rows(&'a [(Bytes, Option<Bytes>)]),
    /// The rows of interest that a job has picked from its run.
    ByJob(&'a mut Summary),
}

/// Writes and reads.
impl Model {
    pub(crate) fn of(models: Models, descriptor: &Descriptor, applied: Applied) -> Self {
        if let Some(model) = models.of(&descriptor.span) {
            return Self::KeySpace(KeySpaceShard::new(model));
        }
        if descriptor.span.is_coordinator() {
            return Self::Coordinator(unknown_through(descriptor, applied));
        }
        let keys = Redis::new(descriptor, applied);
        if descriptor.shard == CONTROLLER {
            Self::Controller(keys)
        } else {
            Self::Redis(keys)
        }
    }

    #[inline]
    fn keys(&self) -> Option<&Redis> {
        match self {
            Self::Controller(keys) | Self::Redis(keys) => Some(keys),
            Self::KeySpace(_) | Self::Coordinator(_) => None,
        }
    }

    #[inline]
    fn keys_mut(&mut self) -> Option<&mut Redis> {
        match self {
            Self::Controller(keys) | Self::Redis(keys) => Some(keys),
            Self::KeySpace(_) | Self::Coordinator(_) => None,
        }
    }

    /// The component in which requests wait at the leader, if the model has one.
    #[inline]
    pub(crate) fn sequencer(&self) -> Option<&Sequencer> {
        self.keys().map(|keys| &keys.sequencer)
    }

    #[inline]
    pub(crate) fn sequencer_mut(&mut self) -> Option<&mut Sequencer> {
        self.keys_mut().map(|keys| &mut keys.sequencer)
    }

    /// The state of an ordered shard.
    #[inline]
    pub(crate) fn key_space(&mut self) -> Option<&mut KeySpaceShard> {
        match self {
            Self::KeySpace(shard) => Some(shard),
            _ => None,
        }
    }

    /// The slots that a cross-shard batch has locked, if the model takes part in such batches.
    pub(crate) fn locks(&self) -> Option<&SlotLocks> {
        self.sequencer().map(|sequencer| &sequencer.locks)
    }

    /// Whether a request to its leader is for the coordinator.
    #[inline]
    pub(crate) fn coordinates(&self, body: &ForwardBody) -> bool {
        matches!(self, Self::Coordinator(_))
            && matches!(
                body,
                ForwardBody::Write(Op::CrossShard(_))
                    | ForwardBody::Read(Query::CrossShard(_) | Query::Decision(_) | Query::KillScript)
            )
    }

    /// Whether a request to its leader is a transaction for the coordinator, which is work whether it writes or not.
    #[inline]
    pub(crate) fn is_transaction(&self, body: &ForwardBody) -> bool {
        matches!(self, Self::Coordinator(_))
            && matches!(
                body,
                ForwardBody::Write(Op::CrossShard(_)) | ForwardBody::Read(Query::CrossShard(_))
            )
    }

    /// Completes and checks a write with what only the leader knows.
    #[inline]
    pub(crate) fn admit(&mut self, context: &Context<'_>, op: &mut Op) -> Admission {
        match (self, op) {
            (Self::Controller(_), Op::Control(command)) => controller::admit(context, command),
            (Self::Redis(keys), op) if kv::commands::functions::changes_libraries(op) => {
                let leases = &mut keys.sequencer.function_leases;
                leases.admit_change(&context.shard, context.times.mono_us)
            }
            (Self::Controller(_) | Self::Redis(_) | Self::KeySpace(_) | Self::Coordinator(_), _) => {
                Admission::Now
            }
        }
    }

    /// Returns a write as it goes into the log at the next index: with absolute expiry times, so that all replicas agree.
    #[inline]
    pub(crate) fn propose(&mut self, shard: &ShardState<'_>, op: Op, now_ms: u64) -> Op {
        let Some(sequencer) = self.sequencer_mut() else {
            return op;
        };
        let op = kv::resolve(op, now_ms);
        sequencer.proposed(shard, &op);
        op
    }

    /// Lets the model read at once what the commands of an entry will read one by one. It changes no result.
    #[inline]
    pub(crate) fn preload(&self, txn: &mut Txn<'_>, descriptor: &Descriptor, commands: &[Command]) {
        if let Self::Redis(keys) = self {
            keys.preload(txn, descriptor, commands);
        }
    }

    /// Applies a command at the shard's time. Rows and answer depend only on the state and the entry. The command may
    /// be undone or run on a copy, so it changes nothing in the model except what [`Model::forget_cached`] drops.
    #[inline]
    pub(crate) fn apply(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        stamp_ms: u64,
        command: &Command,
    ) -> Result<Answer, EngineError> {
        match (self, &command.op) {
            (Self::Controller(_), Op::Control(command)) => {
                let (txn, space) = (&mut batch.txn, descriptor.sessions);
                let machine = batch
                    .machine
                    .as_deref_mut()
                    .ok_or_else(EngineError::would_block)?;
                Ok(rsm::apply(txn, machine, space, stamp_ms, command))
            }
            (_, Op::Control(_)) => Ok(Answer::Error(CommandError::NotController)),
            (_, Op::Overdue(store)) => {
                batch.publish(vec![Publication::Overdue(*store)]);
                Ok(Answer::Ok)
            }
            (Self::Coordinator(_), op) => {
                if let Op::DecideAndPublish { publications, .. } = op {
                    batch.publish(publications.clone());
                }
                if let Op::Decide(decide) | Op::DecideAndPublish { decide, .. } = op {
                    if let Some((id, _)) = &decide.commits {
                        assert_eq!(
                            id.term, batch.entry.term,
                            "a batch is decided in its own term (C7)"
                        );
                    }
                    decisions::apply(&mut batch.txn, descriptor.sessions, decide);
                    batch.notes.push(Note::Decided(decide.clone()));
                }
                Ok(Answer::Ok)
            }
            (Self::KeySpace(shard), op) => shard.apply(&mut batch.txn, descriptor, stamp_ms, op),
            (Self::Controller(keys) | Self::Redis(keys), op) => {
                keys.apply(batch, descriptor, EntryTime::of(stamp_ms, command), op)
            }
        }
    }

    /// Applies the writes that a cross-shard batch has prepared: the second phase of its two-phase commit.
    pub(crate) fn commit(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        stamp_ms: u64,
        prepare: Prepare,
    ) -> Result<(), EngineError> {
        self.keys_mut()
            .map_or(Ok(()), |keys| keys.commit(batch, descriptor, stamp_ms, prepare))
    }

    /// Whether commands change only rows. The controller's also change its state machine, after which they read
    /// nothing.
    #[inline]
    pub(crate) fn can_be_undone(&self) -> bool {
        !matches!(self, Self::Controller(_))
    }

    /// Drops cached rows, because entries were undone or applied on another thread.
    pub(crate) fn forget_cached(&mut self, descriptor: &Descriptor) {
        if let Some(keys) = self.keys_mut() {
            keys.forget_cached(descriptor);
        }
    }

    /// Applies a note to the in-memory state, when the command that left it takes effect.
    pub(crate) fn take_note(&mut self, outbox: &mut Outbox, shard: &ShardState<'_>, note: Note) {
        match (self, note) {
            (Self::Controller(keys) | Self::Redis(keys), note) => keys.take_note(outbox, shard, note),
            (Self::Coordinator(last), Note::Published(entry, publications)) => {
                outbox.add(shard.descriptor.shard, shard.raft, last, entry, publications);
            }
            (Self::Coordinator(_) | Self::KeySpace(_), _) => {}
        }
    }

    /// What must still be read before a run with these notes takes effect.
    #[inline]
    pub(crate) fn lookups(&self, descriptor: &Descriptor, notes: &[Note]) -> Option<Lookups> {
        match self {
            Self::Redis(keys) => keys.lookups(descriptor, notes).map(Lookups),
            Self::Controller(_) | Self::KeySpace(_) | Self::Coordinator(_) => None,
        }
    }

    /// Tells the model which rows of its shard are about to be written. `has_flushed` says that the shard was emptied.
    pub(crate) fn note_changes(
        &mut self,
        descriptor: &Descriptor,
        written: Written<'_>,
        has_flushed: bool,
    ) -> Result<(), EngineError> {
        match (self.keys_mut(), written) {
            (Some(keys), Written::Rows(rows)) => keys.note_rows(descriptor, rows, has_flushed),
            (Some(keys), Written::ByJob(summary)) => keys.note_summary(descriptor, summary, has_flushed),
            (None, _) => Ok(()),
        }
    }

    /// No applied entry after the returned one has published anything.
    pub(crate) fn last_published(&self) -> EntryMark {
        match self {
            Self::Coordinator(last) => *last,
            _ => self.keys().map(Redis::last_published).unwrap_or_default(),
        }
    }

    /// Serves a read from the applied state. The leadership is confirmed, and the shard has the read's address. A read that
    /// exceeds the budget of `view`, or needs the disk, changes nothing and becomes a [`Served::Job`].
    #[inline]
    pub(crate) fn serve(
        &mut self,
        context: &mut Context<'_>,
        view: &Budgeted<'_>,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        let served = match (&mut *self, &read.query) {
            (_, Query::Archive(query)) => Ok(archive::serve(context, *query)),
            (
                Self::Controller(_),
                Query::Control(_)
                | Query::Timestamps { .. }
                | Query::TxnTimestamps { .. }
                | Query::LockWait(_),
            ) => Ok(controller::serve(context, &read.query)),
            (Self::Controller(keys) | Self::Redis(keys), _) => keys.serve(context, view, read),
            (Self::KeySpace(shard), Query::RawBackup { start, step }) => {
                let first = Place::Model(shard.model, context.shard.descriptor.space, Bytes::new());
                Ok(context.serve_backup(start, *step, first))
            }
            (Self::Coordinator(_), _) => Ok(Served::answer(Answer::Nil)),
            (Self::KeySpace(shard), query) => {
                let state = (context.shard.descriptor, *context.shard.applied);
                let found = key_space::read(shard.model, view, state, query);
                found.map(|found| context.services.served(found, read.bytes_max))
            }
        };
        if !served.as_ref().is_err_and(EngineError::is_would_block) {
            return served;
        }
        let reading = match self {
            Self::Controller(keys) | Self::Redis(keys) => keys.reading(context, read),
            Self::KeySpace(shard) => {
                let state = (context.shard.descriptor, *context.shard.applied);
                key_space::reading(shard.model, context.engine, state, &read.query)
            }
            Self::Coordinator(_) => unreachable!("a coordinator's shard reads no rows"),
        };
        Ok(Served::Job(reading, JobKind::after(view)))
    }

    /// T2: a read-only script has met this expired key of a database.
    pub(crate) fn remove_expired(&mut self, shard: &ShardState<'_>, key: (u8, Bytes)) -> Served {
        (self.keys_mut()).map_or(Served::ELSEWHERE, |keys| keys.remove_expired(shard, key))
    }

    /// Finishes a read with the result of its `Reading`. The replica has led since the snapshot was taken, and has not
    /// split.
    pub(crate) fn conclude(
        &mut self,
        context: &mut Context<'_>,
        read: &PendingRead,
        reading: &Reading,
        found: Found,
    ) -> Served {
        self.keys_mut().map_or(Served::ELSEWHERE, |keys| {
            keys.conclude(context, read, reading, found)
        })
    }
}

/// Background work and snapshots.
impl Model {
    /// Writes that the leader is to propose now, and for which nobody waits.
    pub(crate) fn background_work(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        self.keys_mut()
            .map_or(Ok(Vec::new()), |keys| keys.sweeps(searcher, shard, tick))
    }

    /// Whether [`Model::further_sweeps`] may have something once more entries are applied.
    #[inline]
    pub(crate) fn has_sweep_backlog(&self) -> bool {
        self.keys().is_some_and(Redis::has_sweep_backlog)
    }

    /// For how many ticks the leader has had garbage left to remove.
    pub(crate) fn sweep_backlog_ticks(&self) -> u64 {
        self.keys().map_or(0, Redis::sweep_backlog_ticks)
    }

    /// Like [`Model::background_work`], between two ticks. `version` is that of the cluster.
    pub(crate) fn further_sweeps(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        wall_ms: u64,
        version: u16,
    ) -> Result<Vec<Op>, EngineError> {
        self.keys_mut().map_or(Ok(Vec::new()), |keys| {
            keys.further_sweeps(searcher, shard, wall_ms, version)
        })
    }

    /// Whether the model can do without ticks, so that its shard may hibernate (Z1).
    pub(crate) fn is_idle(&self) -> bool {
        match self {
            Self::Redis(keys) => keys.sequencer.is_idle(),
            Self::KeySpace(shard) => shard
                .leading
                .as_ref()
                .is_none_or(|leading| leading.next_work_ms().is_some()),
            // A coordinator's batches and timers are the worker's, which ticks them while the shard hibernates too.
            Self::Coordinator(_) => true,
            Self::Controller(_) => false,
        }
    }

    /// The steady time of the leader's next background work; `None` while it has some, or does not know.
    pub(crate) fn next_work_ms(&self, shard: &ShardState<'_>) -> Option<u64> {
        match self {
            Self::Controller(keys) | Self::Redis(keys) => keys.next_sweep_ms(shard),
            Self::KeySpace(own) => own.next_work_ms(shard.raft.term()),
            Self::Coordinator(_) => Some(u64::MAX),
        }
    }

    /// Whether the leader may still find large keys in old encodings.
    pub(crate) fn is_converting(&self) -> bool {
        matches!(self, Self::Redis(keys) if keys.is_converting())
    }

    /// The move of a database to a dedicated shard that this leader is carrying out.
    pub(crate) fn database_move(&self) -> Option<DatabaseMove> {
        self.keys()?.database_move()
    }

    /// Reports that the proposed background writes may never be applied.
    pub(crate) fn proposals_failed(&mut self) {
        if let Some(keys) = self.keys_mut() {
            keys.proposals_failed();
        }
    }

    /// Resets the model after a Raft snapshot was installed. A new replica learns its model only from its first
    /// snapshot.
    pub(crate) fn snapshot_installed(&mut self, models: Models, descriptor: &Descriptor, applied: Applied) {
        match self.keys_mut() {
            _ if descriptor.span.is_coordinator() => *self = Self::of(models, descriptor, applied),
            Some(keys) if descriptor.span.key_space().is_none() => {
                keys.snapshot_installed(descriptor, applied)
            }
            _ => *self = Self::of(models, descriptor, applied),
        }
    }
}

/// Bounds what the models of a worker keep in memory together. Called at each tick.
pub(crate) fn bound_memory<'a>(
    models: impl Iterator<Item = (&'a mut Model, ShardState<'a>)>,
    ticks: u64,
    now_us: u64,
) {
    let mut all: Vec<_> = models
        .filter_map(|(model, shard)| Some((model.sequencer_mut()?, shard)))
        .collect();
    bound_watches(&mut all, ticks, now_us);
}
