//! All that the store asks the model of one shard.

use quorate_model_common::Txn;
use quorate_model_redis::EntryTime;
use quorate_proto::{
    Answer, BatchId, Command, CommandError, EntryMark, ForwardBody, KeySpace, Op, Outcome, Prepare,
    Publication, Query, SessionTotals, Unsplittable,
};
use quorate_raft::{Index, Term};
use quorate_storage::StoreId;
use quorate_storage::engine::{EngineError, View};

use super::context::{Applying, Changes, Context, ShardState, Tick};
use super::coordinator::decisions;
use super::following::reading_as_follower;
use super::notes::{Lookups, Note};
use super::reading::{Found, Reading};
use super::redis::Redis;
use super::redis::participant::holds::LockCounts;
use super::redis::pubsub::{Outbox, unknown_through};
use super::redis::round::{Round, Rounded};
use super::redis::size_scan::{Part, Sizes};
use super::redis::summary::Summary;
use super::redis::watching::bound_watches;
use super::rsm::{self, CONTROLLER};
use super::split_search::SplitSearch;
use super::verdicts::{Admission, Proposals, Released, Returned, Served};
use super::{controller, ordered, unsplittables};
use crate::pending::deadlines::Deadlines;
use crate::pending::search::Searcher;
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::records::descriptor::{Applied, Descriptor};
use crate::time::Times;

/// What a replica keeps in memory for its data model.
pub(crate) enum Model {
    /// Shard 0. It has no span, but keeps the keys of requests that name it by its id. By those the simulator judges its
    /// reads and writes like any other shard's.
    Controller(Redis),
    Redis(Redis),
    /// It holds nothing back, adopts no reads and has no background work.
    Ordered(KeySpace),
    /// The log of decisions. Its leader's work is that of [`Coordinator`](super::coordinator::Coordinator).
    /// No applied entry behind this one has published anything.
    Coordinator(EntryMark),
}

/// Writes and reads.
impl Model {
    pub(crate) fn of(descriptor: &Descriptor, applied: Applied) -> Self {
        if let Some(space) = descriptor.span.key_space() {
            return Self::Ordered(space);
        }
        if descriptor.span.as_unsplittable() == Some(Unsplittable::Coordinator) {
            return Self::Coordinator(unknown_through(applied));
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
            Self::Ordered(_) | Self::Coordinator(_) => None,
        }
    }

    /// For calls that follow from an answer that only Redis's model gives.
    #[inline]
    fn holder(&mut self) -> &mut Redis {
        self.keys_mut()
            .unwrap_or_else(|| unreachable!("an ordered shard keeps no requests"))
    }

    #[inline]
    fn keys_mut(&mut self) -> Option<&mut Redis> {
        match self {
            Self::Controller(keys) | Self::Redis(keys) => Some(keys),
            Self::Ordered(_) | Self::Coordinator(_) => None,
        }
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

    /// Completes and checks a write by what only the leader knows.
    #[inline]
    pub(crate) fn admit(&self, context: &Context<'_>, op: &mut Op) -> Admission {
        match (self, op) {
            (Self::Controller(_), Op::Control(command)) => controller::admit(context, command),
            (Self::Controller(_) | Self::Redis(_) | Self::Ordered(_) | Self::Coordinator(_), _) => {
                Admission::Now
            }
        }
    }

    /// Returns a write as it goes into the log, at the next index.
    #[inline]
    pub(crate) fn propose(&mut self, shard: &ShardState<'_>, op: Op, now_ms: u64) -> Op {
        match self.keys_mut() {
            Some(keys) => keys.propose(shard, op, now_ms),
            None => op,
        }
    }

    /// A SET goes into the entry at `index`, which it shares with others.
    #[inline]
    pub(crate) fn set_proposed(&mut self, key: &[u8], index: Index) {
        self.holder().set_proposed(key, index);
    }

    /// Applies a command at the shard's time. Rows and answer depend only on the state and the entry. In the model it
    /// changes only what [`Model::forget_cached`] drops, because it may be undone, or run on a copy.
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
                let machine = batch.machine.as_deref_mut().ok_or_else(EngineError::postponed)?;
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
            (Self::Ordered(_), op) => ordered::apply(&mut batch.txn, descriptor, op),
            (Self::Controller(keys) | Self::Redis(keys), op) => {
                keys.apply(batch, descriptor, EntryTime::of(stamp_ms, command), op)
            }
        }
    }

    /// Whether its commands change only rows. The controller's change its machine too, after which they read nothing.
    #[inline]
    pub(crate) fn can_be_undone(&self) -> bool {
        !matches!(self, Self::Controller(_))
    }

    /// Drops its copies of rows, because entries were undone or applied elsewhere.
    pub(crate) fn forget_cached(&mut self, of: &Descriptor) {
        if let Some(keys) = self.keys_mut() {
            keys.forget_cached(of);
        }
    }

    /// The command that has left this note takes effect.
    pub(crate) fn take_note(&mut self, outbox: &mut Outbox, shard: &ShardState<'_>, note: Note) {
        match (self, note) {
            (Self::Controller(keys) | Self::Redis(keys), note) => keys.take_note(outbox, shard, note),
            (Self::Coordinator(last), Note::Published(entry, publications)) => {
                outbox.add(shard.descriptor.shard, shard.raft, last, entry, publications);
            }
            (Self::Coordinator(_) | Self::Ordered(_), _) => {}
        }
    }

    /// What must still be read before a run with these notes takes effect.
    #[inline]
    pub(crate) fn lookups(&self, descriptor: &Descriptor, notes: &[Note]) -> Option<Lookups> {
        match self {
            Self::Redis(keys) => keys.lookups(descriptor, notes).map(Lookups),
            Self::Controller(_) | Self::Ordered(_) | Self::Coordinator(_) => None,
        }
    }

    /// As [`Model::note_changes`], for the batch of a job.
    pub(crate) fn note_summary(
        &mut self,
        descriptor: &Descriptor,
        summary: &mut Summary,
        has_flushed: bool,
    ) -> Result<(), EngineError> {
        self.keys_mut()
            .map_or(Ok(()), |keys| keys.note_summary(descriptor, summary, has_flushed))
    }

    /// No applied entry behind this one has published anything.
    pub(crate) fn last_published(&self) -> EntryMark {
        match self {
            Self::Coordinator(last) => *last,
            _ => self.keys().map(Redis::last_published).unwrap_or_default(),
        }
    }

    /// A batch with entries of this shard is about to be written.
    pub(crate) fn note_changes(
        &mut self,
        descriptor: &Descriptor,
        changes: &Changes<'_>,
    ) -> Result<(), EngineError> {
        self.keys_mut()
            .map_or(Ok(()), |keys| keys.note_changes(descriptor, changes))
    }

    /// Serves a read from the applied state. The leadership is confirmed, and the shard has the read's address.
    /// If `view` postpones it, nothing has changed.
    #[inline]
    pub(crate) fn serve(
        &mut self,
        context: &mut Context<'_>,
        view: &dyn View,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        match (self, &read.query) {
            (
                Self::Controller(_),
                Query::Control(_) | Query::Timestamps { .. } | Query::TxnTimestamps { .. },
            ) => Ok(controller::serve(context, &read.query)),
            (Self::Controller(keys) | Self::Redis(keys), _) => keys.serve(context, view, read),
            (Self::Ordered(_), Query::RawBackup { start, step }) => {
                Ok(ordered::serve_backup(context, start, *step))
            }
            (Self::Coordinator(_), _) => Ok(Served::Done(Outcome::Done(Answer::Nil))),
            (Self::Ordered(_), _) => ordered::serve(view, context.shard.descriptor, read),
        }
    }

    /// What a job is to do for a read that was postponed just now.
    #[cold]
    pub(crate) fn reading(&mut self, context: &Context<'_>, read: &PendingRead) -> Box<Reading> {
        let (shard, wall_ms) = (&context.shard, context.times.wall_ms);
        match self.keys_mut() {
            Some(keys) => keys.reading(context, read),
            // Ordered keys are read alike by all replicas.
            None => reading_as_follower(
                context.engine,
                shard.descriptor,
                *shard.applied,
                wall_ms,
                &read.query,
            ),
        }
    }

    /// Goes on with what a reading has found. The replica has led ever since the view was taken, and was not split.
    pub(crate) fn conclude(
        &mut self,
        context: &mut Context<'_>,
        read: &PendingRead,
        reading: &Reading,
        found: Found,
    ) -> Served {
        self.holder().conclude(context, read, reading, found)
    }

    /// The reads that waited for an index were sent back.
    pub(crate) fn reads_abandoned(&mut self) {
        if let Some(keys) = self.keys_mut() {
            keys.reads_abandoned();
        }
    }
}

/// Background work, splits and snapshots.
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

    /// Whether it can do without ticks. The controller and the coordinator never can.
    pub(crate) fn is_idle(&self) -> bool {
        match self {
            Self::Redis(keys) => keys.is_idle(),
            Self::Ordered(_) => true,
            Self::Controller(_) | Self::Coordinator(_) => false,
        }
    }

    /// The steady time of the leader's next background work; `None` while it has some, or does not know.
    pub(crate) fn next_work_ms(&self, shard: &ShardState<'_>) -> Option<u64> {
        self.keys()
            .map_or(Some(u64::MAX), |keys| keys.next_sweep_ms(shard))
    }

    /// Whether its leader may still find large keys in old forms.
    pub(crate) fn is_converting(&self) -> bool {
        matches!(self, Self::Redis(keys) if keys.is_converting())
    }

    /// The writes that it has asked for may never be applied.
    pub(crate) fn proposals_failed(&mut self) {
        if let Some(keys) = self.keys_mut() {
            keys.proposals_failed();
        }
    }

    /// The ranges of the engine that count towards the shard's size.
    pub(crate) fn data_ranges(&self, of: &Descriptor) -> Vec<(Vec<u8>, Vec<u8>)> {
        match self {
            Self::Controller(_) | Self::Redis(_) => Part::ALL.map(|part| part.range(&of.spaces())).into(),
            Self::Coordinator(_) => Vec::new(),
            Self::Ordered(_) => ordered::ranges(of.space, &of.span),
        }
    }

    /// Begins the search for the point at which to split.
    pub(crate) fn split_search(&self) -> SplitSearch {
        match self {
            Self::Controller(_) | Self::Redis(_) | Self::Coordinator(_) => SplitSearch::Slots(Sizes::new()),
            Self::Ordered(space) => SplitSearch::Keys {
                space: *space,
                survey: Default::default(),
                slices: 0,
            },
        }
    }

    /// Writes what the new shard of a split needs beside the data, which stays where it is.
    pub(crate) fn split_off(
        &mut self,
        txn: &mut Txn<'_>,
        parent: &Descriptor,
        child: &Descriptor,
    ) -> Result<(), EngineError> {
        unsplittables::split_off(txn, parent, child)?;
        match self.keys_mut() {
            Some(keys) => keys.split_off(txn, parent, child),
            None => ordered::split_off(txn, parent, child),
        }
    }

    /// The shard's state is that of a snapshot now. Only by its first one does a new replica learn its model.
    pub(crate) fn snapshot_installed(&mut self, of: &Descriptor, applied: Applied) {
        match self.keys_mut() {
            _ if of.span.as_unsplittable() == Some(Unsplittable::Coordinator) => {
                *self = Self::of(of, applied)
            }
            Some(keys) if of.span.key_space().is_none() => keys.snapshot_installed(of.space, applied),
            _ => *self = Self::of(of, applied),
        }
    }

    /// Gives up spare room.
    pub(crate) fn free_buffers(&mut self) {
        if let Some(keys) = self.keys_mut() {
            keys.free_buffers();
        }
    }
}

/// Requests that a leader holds back before it proposes or confirms them.
impl Model {
    /// Whether a write must go to [`Model::hold_write`].
    #[inline]
    pub(crate) fn holds_back(&self, term: Term, op: &Op) -> bool {
        self.keys().is_some_and(|keys| keys.holds_back(term, op))
    }

    /// Whether its entries can publish messages.
    pub(crate) fn publishes(&self) -> bool {
        !matches!(self, Self::Ordered(_))
    }

    /// Keeps a write until it is released or returned.
    pub(crate) fn hold_write(&mut self, shard: &ShardState<'_>, write: QueuedWrite) {
        self.holder().hold_write(shard, write);
    }

    /// Whether a read that must not overtake must go to [`Model::hold_read`].
    #[inline]
    pub(crate) fn holds_any(&self) -> bool {
        self.keys().is_some_and(Redis::holds_any)
    }

    /// Keeps a read behind the writes that are held.
    pub(crate) fn hold_read(&mut self, shard: &ShardState<'_>, read: PendingRead) {
        self.holder().hold_read(shard, read);
    }

    /// Whether this turn is to ask it what it releases.
    #[inline]
    pub(crate) fn may_release(&self) -> bool {
        self.keys().is_some_and(Redis::may_release)
    }

    /// Comes once in such a turn, before [`Model::release`].
    pub(crate) fn begin_release(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
    ) -> Result<(), EngineError> {
        if let Some(keys) = self.keys_mut() {
            keys.inherit_holds(searcher, shard)?;
            keys.queue_due_pops();
        }
        Ok(())
    }

    /// The next that can go now. A split waits, with all behind it, unless `may_split` is set.
    pub(crate) fn release(&mut self, shard: &ShardState<'_>, may_split: bool) -> Option<Released> {
        self.keys_mut()?.release(shard, may_split)
    }

    /// The work for the driver, after [`Released::Round`]. No other round of this process may have the number.
    pub(crate) fn begin_round(&mut self, context: &Context<'_>, number: u64, version: u16) -> Round {
        self.holder().begin_round(context, number, version)
    }

    /// Takes what a round has done; `None` if it was given up meanwhile.
    pub(crate) fn round_ended(
        &mut self,
        shard: &ShardState<'_>,
        rounded: Rounded,
    ) -> Result<Option<Proposals>, EngineError> {
        self.keys_mut()
            .map_or(Ok(None), |keys| keys.round_ended(shard, rounded))
    }

    /// Gives up all that is held.
    pub(crate) fn return_held(&mut self) -> Vec<Returned> {
        self.keys_mut().map_or(Vec::new(), Redis::return_held)
    }

    /// Gives up what is held or adopted, and whose time is over.
    pub(crate) fn return_late(
        &mut self,
        shard: &ShardState<'_>,
        deadlines: &Deadlines,
        times: Times,
        tick_us: u64,
    ) -> Vec<Returned> {
        self.keys_mut().map_or(Vec::new(), |keys| {
            keys.return_late(shard, deadlines, times, tick_us)
        })
    }
}

/// Its part in batches over shards (rules C).
impl Model {
    /// Whether a leader of this term may have requests to keep from held slots.
    #[inline]
    pub(crate) fn is_guarded(&self, term: Term) -> bool {
        self.keys().is_some_and(|keys| !keys.holds.is_open(term))
    }

    /// Whether [`Model::stops_read`] must be asked.
    #[inline]
    pub(crate) fn may_stop_read(&self, term: Term, query: &Query) -> bool {
        self.is_guarded(term) || matches!(query, Query::LockSlots(_))
    }

    /// Whether a read must go to [`Model::hold_read`], even if it may overtake others.
    pub(crate) fn stops_read(&mut self, shard: &ShardState<'_>, query: &Query) -> bool {
        self.keys_mut().is_some_and(|keys| keys.stops_read(shard, query))
    }

    /// The requests that it was to hold, and has answered or turned away.
    pub(crate) fn take_returned(&mut self) -> Vec<Returned> {
        self.keys_mut()
            .map_or(Vec::new(), |keys| keys.holds.take_returned())
    }

    /// Writes what a batch has prepared.
    pub(crate) fn commit(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        sessions: &mut SessionTotals,
        stamp_ms: u64,
        prepare: Prepare,
    ) -> Result<(), EngineError> {
        self.keys_mut().map_or(Ok(()), |keys| {
            keys.commit(batch, descriptor, sessions, stamp_ms, prepare)
        })
    }

    /// The batch that has been prepared for so long that its coordinator is to be asked.
    pub(crate) fn batch_in_doubt(&self) -> Option<BatchId> {
        self.keys()?.holds.in_doubt()
    }

    /// How many slots a batch has, and for how many ticks it has had them.
    pub(crate) fn held_slots(&self, descriptor: &Descriptor) -> Option<(u32, u64)> {
        self.keys()?.holds.held(descriptor)
    }

    /// What has happened since the last call.
    pub(crate) fn take_hold_counts(&mut self) -> LockCounts {
        self.keys_mut()
            .map(|keys| keys.holds.take_counts())
            .unwrap_or_default()
    }
}

/// Reads that it answers in its own time.
impl Model {
    /// Takes a read for which it has said [`Served::Adopted`].
    pub(crate) fn adopt_read(
        &mut self,
        shard: &ShardState<'_>,
        times: Times,
        read: PendingRead,
    ) -> Vec<Returned> {
        self.holder().adopt_read(shard, times, read)
    }

    /// Whether each turn of the replica is to end with [`Model::wake`].
    #[inline]
    pub(crate) fn has_adopted(&self) -> bool {
        self.keys().is_some_and(Redis::has_waits)
    }

    /// Returns those that have their answer now.
    pub(crate) fn wake(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<Vec<Returned>, EngineError> {
        self.keys_mut()
            .map_or(Ok(Vec::new()), |keys| keys.wake(searcher, shard, times))
    }

    /// Takes out all of them, because they are for another leader or another shard now.
    pub(crate) fn take_adopted(&mut self) -> Vec<PendingRead> {
        self.keys_mut().map_or(Vec::new(), Redis::take_waits)
    }

    /// Forgets those of a store whose connection broke. It asks again.
    pub(crate) fn peer_down(&mut self, store: StoreId) {
        if let Some(keys) = self.keys_mut() {
            keys.peer_down(store);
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
        .filter_map(|(model, shard)| Some((model.keys_mut()?, shard)))
        .collect();
    bound_watches(&mut all, ticks, now_us);
}
