//! A replica: this node's member of one shard's Raft group, together with the state machine that the group replicates.
//!
//! A write is admitted (`admission`), taken (`writes`), proposed with the other writes of the same event-loop iteration (a "turn"), and
//! appended to the log (`persist`). Once committed it waits in the `backlog`, is executed against the storage engine
//! (`execute`), and takes effect and is answered (`apply`). A read skips the log: the leader confirms its leadership by
//! a lease or a read index (`reads`). A plain SET of a local client usually takes the fast path (`store/fast_path.rs`):
//! if the leader has room for it, it goes straight to `writes`, and never enters the admission queue.
//!
//! In these files "the core" is the Raft state machine of `quorate_raft`, "the model" gives commands their meaning, a
//! "row" is a key-value pair in the engine, and a "job" runs on a thread pool. Codes such as (L1) name rules in
//! docs/internals.
//!
//! | file | duty |
//! | --- | --- |
//! | `admission`, `admission_queue`, `window` | let writes wait before the log, and decide how many may be in it (rules A6 to A11) |
//! | `progress`, `log_progress` | whether the log moves, for timeouts and for the pace of the followers |
//! | `writes`, `proposed` | take and propose writes, and keep them until their outcome is known |
//! | `new_entries` | gathers the writes of a turn into entries |
//! | `reads` | decides whether a read is served under the lease or needs a read index (rules R) |
//! | `persist`, `log_durability` | append to the Raft log, and track what log compaction may remove |
//! | `backlog` | committed entries that are not applied yet |
//! | `deferral` | lets a follower apply them in batches |
//! | `execute`, `operations`, `split` | compute the rows that entries and splits write, on any thread |
//! | `execute_ahead` | executes uncommitted entries, for a model that runs requests before it proposes them |
//! | `merge`, `merge_plan` | applies the steps of a merge, keeps the leader's plan, and computes the merged shard's first state (rules F) |
//! | `apply_job`, `fetched` | execute entries in background jobs (rules A) |
//! | `early_answers` | answers blind writes while such a job waits for the disk |
//! | `apply` | updates the replica with the result, and decides the outcome of writes |
//! | `detached` | applies entries to a state that belongs to no Raft group |
//! | `model_calls` | calls the model, and ends the requests that cannot go on waiting |
//! | `stage` | whether the replica takes part, and what it waits for if not |
//! | `overheard` | who leads, while the replica takes no part |
//! | `transitions` | state changes for creation, snapshots, repair and splits |
//! | `steps` | the next step from the present members to the wanted ones (rules M) |
//! | `lease` | leader leases (rules L) |
//! | `session_expiry` | removes old client sessions (S3) |
//! | `lag` | whether the replica and its followers keep up with the log |
//! | `idle` | whether the replica may hibernate (rules Z) |
//! | `reconfiguration` | the state of splits, merges and membership changes in progress |
//! | `consensus` | sets up the consensus core |
//! | `size`, `load`, `load_sample`, `usage`, `members` | what is reported about the shard |
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

pub(crate) mod admission;
mod admission_queue;
pub(crate) mod apply;
pub(crate) mod apply_job;
pub(crate) mod backlog;
pub(crate) mod consensus;
mod deferral;
mod description;
pub(crate) mod detached;
mod early_answers;
pub(crate) mod execute;
pub(crate) mod execute_ahead;
pub(crate) mod fetched;
mod idle;
mod lag;
mod lease;
pub(crate) mod load;
mod load_sample;
mod log_durability;
mod log_progress;
pub(crate) mod long_answers;
pub(crate) mod members;
pub(crate) mod merge;
mod merge_plan;
mod model_calls;
mod new_entries;
mod operations;
mod overheard;
mod persist;
mod progress;
pub(crate) mod proposed;
pub(crate) mod reads;
pub(crate) mod reconfiguration;

mod session_expiry;
pub(crate) mod size;
pub(crate) mod split;
pub(crate) mod stage;
pub(crate) mod steps;
mod transitions;
mod usage;
mod window;
pub(crate) mod writes;

use std::collections::BTreeMap;

use quorate_member::Member;
use quorate_model_common::Space;
use quorate_model_common::sessions::OpenSession;
use quorate_proto::{AnswerId, Membership, SessionTotals, ShardInfo, SnapshotHeader, UnsplittableSet};
use quorate_raft::{Index, ReplicaId, Role, Term};
use quorate_storage::StoreId;
use rustc_hash::FxHashMap;

use crate::host::Host;
use crate::model::databases::GivenUp;
use crate::model::redis::UnappliedWrites;
use crate::model::{Models, Outdated, ShardModel};
use crate::outage::Outage;
use crate::pending::search::Search;
use crate::pending::waiters::{OrderingQueueId, PendingRead, Waiter};
use crate::records::descriptor::{Applied, Descriptor};
use crate::records::forced::Forced;
use crate::replica::admission_queue::AdmissionQueue;
use crate::replica::backlog::Backlog;
use crate::replica::lag::Lag;
use crate::replica::lease::Lease;
use crate::replica::load::ShardLoad;
use crate::replica::log_durability::LogDurability;
use crate::replica::log_progress::LogProgress;
use crate::replica::new_entries::NewEntries;
use crate::replica::proposed::ProposedWrites;
use crate::replica::reconfiguration::{MergePlan, Reconfiguration};
use crate::replica::size::Size;
use crate::replica::stage::{OverheardLeader, Stage, Untrusted};
use crate::replica::window::Window;
use crate::time::NothingDue;

/// What a leader keeps in order to take writes.
#[derive(Default)]
struct Writes {
    /// The writes of this turn, not yet proposed.
    new: NewEntries,

    /// The session that was looked up last, and the applied index at that time. A node forwards many writes of one
    /// session in a row.
    last_session: Option<(Index, OpenSession)>,
    /// Set while entries are unapplied whose writes may have been answered (A12).
    early: Option<Box<EarlyAnswers>>,
    /// The highest timestamp of any proposal so far (T1).
    stamp_ms: u64,
    /// The memory budget of new entries, and the tick in which it was computed.
    budget: Option<(u64, u64)>,
    awaited_by_queues: FxHashMap<OrderingQueueId, AwaitedEntries>,
}

/// The last entries that the requests of an ordering queue wait for.
#[derive(Clone, Copy, Default)]
struct AwaitedEntries {
    /// It has one of its forwarded writes, or one of its reads needs it.
    required: Index,
    /// One of its reads waits for it, but only for a while (R8).
    optional: Index,
}

/// What a leader knows of the entries at the front of its backlog (A12).
struct EarlyAnswers {
    /// The last entry whose commands are in `writes` and `sessions`.
    examined: Index,
    /// The last entry with a write that was answered early.
    answered: Index,
    /// An entry of which the leader cannot tell what it will do. Nothing after it is examined until it is applied.
    obstacle: Index,
    writes: Box<dyn UnappliedWrites>,
    /// For each exactly-once session with an unapplied write: the highest sequence number, and the last entry.
    sessions: FxHashMap<u128, (u64, Index)>,
}

/// The leader's state for expiring exactly-once sessions (S3).
#[derive(Default)]
struct SessionExpiry {
    /// How many `ExpireSessions` entries are proposed and not yet applied.
    unapplied: usize,
    /// How often the number of such entries per tick has doubled, because the table stayed too large.
    doublings: u32,
    none_due: Option<NothingDue>,
    search: Search<SessionsToExpire>,
    /// Until this time the table counts as full of small sessions, because a search has found no oversized answer.
    crowded_until_ms: u64,
    /// The applied index of the last search that found nothing, and when the oldest session expires.
    first_end: Option<(Index, u64)>,
}

/// The result of a search for what to remove from the session table.
struct SessionsToExpire {
    /// The applied index at which it began.
    index: Index,
    /// When the oldest session expires.
    end_ms: u64,
    /// The answers to drop, if it has looked for any.
    answers: Option<Vec<AnswerId>>,
    /// The sessions to forget.
    clients: Vec<u128>,
    /// Whether the table is within its limits without them.
    is_enough: bool,
}

/// Tracks how long the replica has been idle, for hibernation (Z1).
#[derive(Default)]
struct IdleState {
    /// The replica's activity mark at the last tick.
    mark: ActivityMark,
    /// Consecutive ticks in which the replica was idle and the mark did not change.
    ticks: u64,
    is_asleep: bool,
}

/// A value that changes with every request and every election, and so reveals activity between two ticks.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct ActivityMark {
    position: (Term, Index),
    leader: Option<ReplicaId>,
    served: u64,
}

/// What a replica must know if the shard loses its majority.
#[derive(Default)]
pub(crate) struct RecoveryState {
    /// Set if a forced recovery once made this replica the only member.
    pub(crate) forced: Option<Forced>,
    /// The highest log index that a leader has named.
    pub(crate) heard_index: Option<Index>,
    /// The newest membership that other stores have reported, and its version.
    pub(crate) newer: Option<(u64, Membership)>,
}

/// One shard's replica on this store. Other modules change it only through its methods and those of its visible fields.
pub(crate) struct Replica {
    /// The replica's index in `Shards`.
    replica_index: usize,
    pub(crate) raft: Member<PendingRead>,
    descriptor: Descriptor,
    applied: Applied,
    /// The totals of the shard's session table (S3).
    sessions: SessionTotals,
    models: Models,
    pub(crate) model: Box<dyn ShardModel>,
    pub(crate) backlog: Backlog,
    session_expiry: SessionExpiry,
    stage: Stage,
    /// Set while the replica catches up after its log was damaged. It does not vote meanwhile (P3).
    untrusted: Option<Untrusted>,
    /// The search for the mark that an earlier rebuild attempt left in the engine (P3).
    pub(crate) earlier_mark: Search<Option<Term>>,
    /// The search for the key spaces that a forced recovery gives up, with the applied index and the request that it is for.
    pub(crate) giving_up: Search<((Index, UnsplittableSet), GivenUp)>,
    pub(crate) lease: Lease,
    /// The last term in which this leader gave a read index to a follower (R5).
    shares_reads_in: Term,
    /// The stores of replicas that this one does not know as members. A configuration takes effect when it is applied,
    /// and messages of new members may come earlier.
    addresses: BTreeMap<ReplicaId, StoreId>,
    pub(crate) admission: AdmissionQueue,
    window: Window,
    progress: LogProgress,
    writes: Writes,
    pub(crate) proposed: ProposedWrites,
    pub(crate) durability: LogDurability,
    pub(crate) reconfiguration: Reconfiguration,
    /// The merge that this leader is driving, and the term in which it does.
    merge_plan: Option<(Term, MergePlan)>,
    pub(crate) size: Size,
    pub(crate) load: ShardLoad,
    recovery: RecoveryState,
    idle: IdleState,
    pub(crate) lag: Lag,
    overheard: Option<OverheardLeader>,
    /// The term for which an operator has chosen this replica as the leader.
    pub(crate) chosen_for: Option<Term>,
    /// The term in which this leader has proposed to make the border at its start automatic.
    pub(crate) released_border_in: Option<Term>,
    /// Set while no leader of the shard can be reached.
    outage: Option<Outage>,
    /// The leader and role when `Store::advance` last processed the replica.
    seen: (Option<ReplicaId>, Role),
    /// Whether the replica is on the list of those that the next `Store::advance` processes.
    dirty: bool,
}

impl Replica {
    pub(crate) fn new(
        models: Models,
        raft: Member<PendingRead>,
        descriptor: Descriptor,
        applied: Applied,
        sessions: SessionTotals,
    ) -> Self {
        Self {
            replica_index: 0,
            durability: LogDurability::new(applied.index),
            proposed: ProposedWrites::default(),
            writes: Writes {
                stamp_ms: applied.stamp_ms,
                ..Writes::default()
            },
            admission: AdmissionQueue::default(),
            window: Window::default(),
            progress: LogProgress::default(),
            models,
            model: models.of(&descriptor.span).open(&descriptor, applied),
            backlog: Backlog::default(),
            session_expiry: SessionExpiry::default(),
            raft,
            descriptor,
            applied,
            sessions,
            stage: Stage::Serving,
            untrusted: None,
            earlier_mark: Search::default(),
            giving_up: Search::default(),
            lease: Lease::default(),
            shares_reads_in: Term(0),
            addresses: BTreeMap::new(),

            reconfiguration: Reconfiguration::default(),
            merge_plan: None,
            size: Size::default(),
            load: ShardLoad::default(),
            recovery: RecoveryState::default(),
            idle: IdleState::default(),
            lag: Lag::default(),
            overheard: None,
            chosen_for: None,
            released_border_in: None,
            outage: None,
            seen: (None, Role::Follower),
            dirty: false,
        }
    }

    pub(crate) fn index(&self) -> usize {
        self.replica_index
    }

    pub(crate) fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    pub(crate) fn applied(&self) -> Applied {
        self.applied
    }

    pub(crate) fn sessions(&self) -> SessionTotals {
        self.sessions
    }

    /// Replaces the applied state by a snapshot's. Returns the waiters of the writes that the snapshot skips, whose
    /// outcome cannot be known here.
    pub(crate) fn adopt_snapshot(
        &mut self,
        space: Space,
        header: SnapshotHeader,
        sessions: SessionTotals,
        given_away: UnsplittableSet,
    ) -> Vec<Waiter> {
        assert!(
            self.backlog.is_empty(),
            "the core takes no snapshot while entries are being applied"
        );
        let SnapshotHeader { meta, .. } = header;
        let learns_span = self.descriptor.span.is_empty() && !header.span.is_empty();
        self.descriptor = Descriptor {
            shard: self.descriptor.shard,
            replica: self.descriptor.replica,
            span: header.span,
            epoch: header.epoch,
            conf_state: meta.conf_state,
            membership: header.membership,
            space,
            sessions: space,
            is_shared: false,
            is_new: false,
            given_away,
            merge_state: header.merge_state,
        };
        self.sessions = sessions;
        assert!(
            self.applied.index < meta.index,
            "shard {}: snapshot at {} would undo what is applied up to {}",
            self.descriptor.shard,
            meta.index,
            self.applied.index
        );
        self.applied.index = meta.index;
        self.applied.term = meta.term;
        self.applied.stamp_ms = self.applied.stamp_ms.max(header.stamp_ms);
        // A new replica learns its key space, and so its model, only from its first snapshot.
        if learns_span {
            self.model = self
                .models
                .of(&self.descriptor.span)
                .open(&self.descriptor, self.applied);
        }
        self.model
            .forget(&self.descriptor, Outdated::Entries(self.applied));
        self.lag.snapshot_installed();
        self.proposed.skip(meta.index)
    }

    /// An opening time that the shard accepts for a session (S1, S3).
    pub(crate) fn session_ms(&self) -> u64 {
        let forgotten_ms = self.sessions.expired_through_ms;
        self.applied.stamp_ms.max(forgotten_ms.saturating_add(1))
    }

    /// The shard as this replica has applied it; `None` before its first snapshot.
    pub(crate) fn info(&self) -> Option<ShardInfo> {
        let descriptor = &self.descriptor;
        self.is_initialized().then(|| ShardInfo {
            shard: descriptor.shard,
            span: descriptor.span.clone(),
            epoch: descriptor.epoch,
            membership: steps::reported(&descriptor.conf_state, &descriptor.membership),
            leader: self.leader_store(),
            term: self.raft.term(),
            session_ms: self.session_ms(),
        })
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == Role::Leader
    }

    /// Whether the replica may take requests as the leader.
    pub(crate) fn serves(&self) -> bool {
        self.is_leader() && !self.is_being_rebuilt()
    }

    /// Whether new requests go to this replica. Those for a shard that changes its leader, or is frozen for a merge (F1),
    /// wait at their own nodes.
    #[inline]
    pub(crate) fn takes_requests(&self) -> bool {
        self.serves() && self.raft.transferring_to().is_none() && self.descriptor.frozen().is_none()
    }

    /// Whether the replica takes part in Raft (P3, P4).
    pub(crate) fn takes_part(&self) -> bool {
        self.stage.takes_part()
    }

    /// Whether the replica is recovering from damaged data, and does not vote yet (P3).
    pub(crate) fn is_being_rebuilt(&self) -> bool {
        self.untrusted.is_some() || matches!(self.stage, Stage::Asking(_) | Stage::StartingOver)
    }

    /// Whether the engine has a snapshot to which the log is not yet reset (P5).
    pub(crate) fn is_installing(&self) -> bool {
        self.stage.is_installing()
    }

    /// Whether the replica has the shard's state, from its creation or from a snapshot.
    pub(crate) fn is_initialized(&self) -> bool {
        self.applied.index > Index(0)
    }

    /// The store of a replica, if known.
    pub(crate) fn address_of(&self, replica: ReplicaId) -> Option<StoreId> {
        self.descriptor
            .store_of(replica)
            .or_else(|| self.addresses.get(&replica).copied())
    }

    /// The candidates for a leadership transfer: the other voters and their stores. In a joint configuration, the
    /// incoming ones.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (ReplicaId, StoreId)> + '_ {
        let descriptor = &self.descriptor;
        let members = descriptor.membership.members.iter().copied();
        members.filter(|(id, _)| *id != descriptor.replica && descriptor.conf_state.voters.contains(id))
    }

    /// The stores that may know more about the shard.
    pub(crate) fn stores_to_ask(&self) -> Vec<StoreId> {
        let members = self.descriptor.membership.members.iter().copied();
        let known = members.chain(self.addresses.iter().map(|(id, store)| (*id, *store)));
        let own = self.descriptor.replica;
        let mut stores: Vec<StoreId> = known.filter(|(id, _)| *id != own).map(|(_, on)| on).collect();
        stores.sort_unstable();
        stores.dedup();
        stores
    }

    /// Whether a split was proposed in this term and is not applied yet. Splits of earlier terms are applied before the
    /// term's first entry.
    pub(crate) fn is_splitting(&self) -> bool {
        self.reconfiguration
            .proposed_split()
            .is_some_and(|(term, index)| term == self.raft.term() && index > self.applied.index)
    }

    /// Whether the leader may answer reads without contacting a quorum (L1). It may not before it has applied an entry
    /// of its term, nor between proposing and applying a split (L3).
    pub(crate) fn holds_lease(&self, lease_us: u64, now_us: u64) -> bool {
        let term = self.raft.term();
        !self.is_splitting() && self.applied.term == term && self.lease.holds(term, lease_us, now_us)
    }

    pub(crate) fn leader_store(&self) -> Option<StoreId> {
        self.raft.leader().and_then(|leader| self.address_of(leader))
    }

    pub(crate) fn stage(&self) -> &Stage {
        &self.stage
    }

    pub(crate) fn untrusted(&self) -> Option<Untrusted> {
        self.untrusted
    }

    pub(crate) fn recovery(&self) -> &RecoveryState {
        &self.recovery
    }

    /// The newest membership that other stores have reported and its version, if this replica has not applied it.
    pub(crate) fn newer_membership(&self) -> Option<&(u64, Membership)> {
        let newer = self.recovery.newer.as_ref();
        newer.filter(|(conf_ver, _)| *conf_ver > self.descriptor.epoch.conf_ver)
    }

    pub(crate) fn outage(&self) -> Option<Outage> {
        self.outage
    }

    pub(crate) fn note_outage(&mut self, outage: Option<Outage>) {
        self.outage = outage;
    }

    /// Keeps the stores of replicas that may not be members yet.
    pub(crate) fn note_addresses(&mut self, addresses: impl IntoIterator<Item = (ReplicaId, StoreId)>) {
        self.addresses.extend(addresses);
    }

    /// Records the highest log index that a leader's message has mentioned.
    pub(crate) fn note_index(&mut self, named: Option<Index>) {
        self.recovery.heard_index = self.recovery.heard_index.max(named);
    }

    /// Takes another store's report on the shard's members, which may be newer than what this replica has applied.
    pub(crate) fn note_membership(&mut self, conf_ver: u64, membership: Membership) {
        let newer = &mut self.recovery.newer;
        if newer.as_ref().is_none_or(|(known, _)| *known < conf_ver) {
            *newer = Some((conf_ver, membership));
        }
    }

    /// Forgets which background writes are in flight, because they may never be applied. They will be found and
    /// proposed again.
    pub(crate) fn reset_background_writes(&mut self) {
        self.session_expiry.unapplied = 0;
        self.session_expiry.search = Search::default();
        self.model.forget(&self.descriptor, Outdated::Proposals);
    }

    /// Whether the Raft core has work, or the leader or role has changed since `Store::advance` last saw it.
    pub(crate) fn needs_turn(&self) -> bool {
        self.raft.has_ready() || self.seen != (self.raft.leader(), self.raft.role())
    }

    /// Records the current leader and role, and returns the previous ones.
    pub(crate) fn end_turn(&mut self) -> (Option<ReplicaId>, Role) {
        std::mem::replace(&mut self.seen, (self.raft.leader(), self.raft.role()))
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Lists the replica for the next `Store::advance`, which may still be in this turn.
    pub(crate) fn mark_dirty(&mut self, host: &mut Host) {
        if !self.dirty {
            self.dirty = true;
            host.turn.list(self.replica_index);
        }
    }

    pub(crate) fn set_dirty(&mut self, dirty: bool) {
        self.dirty = dirty;
    }

    pub(crate) fn place_at(&mut self, replica_index: usize) {
        self.replica_index = replica_index;
    }

    /// Asserts that the log's base, and the applied, commit and last index, are in order.
    pub(crate) fn validate(&self) {
        let log = self.raft.log();
        assert!(
            log.base().0 <= self.durability.durable_index()
                && self.applied.index <= self.raft.commit()
                && self.raft.commit() <= self.raft.last_index(),
            "shard {}: base {} <= applied {} <= commit {} <= last {} does not hold",
            self.descriptor.shard,
            log.base().0,
            self.applied.index,
            self.raft.commit(),
            self.raft.last_index()
        );
        self.proposed.validate();
    }
}
