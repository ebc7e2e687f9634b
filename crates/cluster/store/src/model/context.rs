//! The state that the store passes to a data model when it serves a request, applies entries or ticks.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::Member;
use quorate_model_common::Txn;
use quorate_model_redis::{self as kv, EntryTime};
use quorate_proto::{Answer, BackupStep, Command, EntryMark, KeyEvents, Moment, Publication, SessionTotals};
use quorate_raft::{Index, Role, Term};
use quorate_request::Address;
use quorate_storage::engine::{Engine, EngineError, View};

use super::backup_views::{Opener, Place};
use super::notes::Note;
use super::rsm::StateMachine;
use super::services::Services;
use super::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::{Applied, Descriptor};
use crate::time::Times;

/// If a command changes more keys than this, tracking clients drop their whole caches. Naming each would stall the
/// reactor.
const TRACKED_KEYS_MAX: usize = 16_384;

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
                Place::Raw(..) | Place::Rows(..) => self.times.wall_ms,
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

/// The transaction and side effects of a run of entries that is being applied.
pub(crate) struct Applying<'a> {
    pub(crate) txn: Txn<'a>,
    pub(crate) notes: Vec<Note>,
    /// Whether a key was converted. From then on each command needs a journal.
    pub(crate) has_converted: bool,
    /// Whether a database is moving to a dedicated shard; `None` until a command has needed to know.
    pub(super) move_state: Option<kv::dedicated::MoveState>,
    /// The controller's state machine. `None` in a background job.
    pub(super) machine: Option<&'a mut dyn StateMachine>,
    pub(super) key_events: KeyEvents,
    /// The entry of the command that is being applied.
    pub(super) entry: EntryMark,
}

impl<'a> Applying<'a> {
    #[inline]
    pub(crate) fn new(
        view: &'a dyn View,
        machine: Option<&'a mut dyn StateMachine>,
        key_events: KeyEvents,
    ) -> Self {
        Self {
            txn: Txn::new(view),
            notes: Vec::new(),
            has_converted: false,
            move_state: None,
            machine,
            key_events,
            entry: EntryMark::default(),
        }
    }

    /// Updates the key statistics, once for all entries of the run.
    #[inline]
    pub(crate) fn settle(&mut self, descriptor: &Descriptor) -> Result<(), EngineError> {
        kv::key_stats::settle(&mut self.txn, descriptor.spaces())
    }

    /// Begins a command at the shard's time `stamp_ms`. Also called for a duplicate whose exactly-once session already
    /// has the answer.
    #[inline]
    pub(crate) fn begin_command(&mut self, (index, term): (Index, Term), stamp_ms: u64, command: &Command) {
        let wall_ms = command.wall_ms().unwrap_or(stamp_ms);
        self.entry = EntryMark { term, index, wall_ms };
        if let Some((_, run)) = command.op.commands() {
            self.notes.push(Note::Answered(run.seed));
        }
    }

    /// Notes what the command publishes. The commands of an entry share one note, because stores take a second message
    /// for the same entry as a duplicate (E3).
    pub(super) fn publish(&mut self, publications: Vec<Publication>) {
        match self
            .notes
            .iter_mut()
            .rfind(|note| matches!(note, Note::Published(..)))
        {
            Some(Note::Published(entry, earlier)) if entry.index == self.entry.index => {
                earlier.extend(publications)
            }
            _ => self.notes.push(Note::Published(self.entry, publications)),
        }
    }

    /// Ends the transaction's journal. Returns the keys in it, for the clients that track them; `None` stands for all.
    #[cold]
    pub(crate) fn changed_keys(
        &mut self,
        of: &Descriptor,
        begun: usize,
    ) -> Result<Option<Vec<Bytes>>, EngineError> {
        let rows = self.txn.end_journal(begun);
        if self.has_converted {
            // V1: a key that was both converted and written must still break its watches.
            self.notes.retain(|note| !matches!(note, Note::Hidden(kv::watches::Hidden::Converted(row)) if rows.contains(row)));
        }
        Ok(kv::changed_keys(&self.txn, of.sessions, &rows)?.filter(|keys| keys.len() <= TRACKED_KEYS_MAX))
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
}
