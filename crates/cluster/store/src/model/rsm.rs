//! The interface to the replicated state machine of the *controller*, which shard 0 runs. It manages the cluster: stores
//! report to its leader in heartbeats, and get orders in the answers, such as to move a replica.
//!
//! A machine keeps its state both in memory and as rows. The rows are stored in the shard's part of the engine, under a key
//! prefix of their own. So they are written atomically with the applied index and included in snapshots and digests,
//! without the machine knowing of any of these.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::layout::{control_key, control_range};
use quorate_model_common::metrics::Counters;
use quorate_model_common::{Space, Txn};
use quorate_proto::ordered::LockWait;
use quorate_proto::{
    Answer, CLUSTER_VERSION_FIRST, CommandError, ControlCommand, ControlQuery, Copies, FirstRegion,
    Heartbeat, Order, Recovery, Survivor, UnsplittableSet, Users,
};
use quorate_raft::Term;
use quorate_request::Address;
use quorate_storage::engine::{EngineError, Pair, View};
use quorate_storage::{ShardId, StoreId};

pub use crate::options::{Limits, Policy};

/// The shard that hosts the controller.
pub const CONTROLLER: ShardId = ShardId(0);

/// Rows that a command changed; `None` removes the row.
pub type RowChanges = Vec<(Bytes, Option<Bytes>)>;

/// The leadership term of the machine's shard, and the time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// The term in which this replica leads.
    pub term: Term,
    /// Monotonic microseconds of this process.
    pub now_us: u64,
}

/// The machine's response to a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// The answer.
    Answer(Answer),
    /// There is no answer yet: this command must be applied first, and the read repeated after it.
    After(ControlCommand),
}

/// A state machine that a shard's log drives.
pub trait StateMachine: Send {
    /// Replaces the state by the one in these rows, which come in ascending order of their keys. Without rows that is
    /// the state before the first command.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read: they are damaged, or a newer version wrote them.
    fn load(&mut self, rows: &[Pair]) -> Result<(), String>;

    /// Applies a command at the shard's time `stamp_ms` (T1). The result depends on nothing but the state and the
    /// arguments, so it is the same on every replica. Pushes the rows that changed to `rows`; their keys must not be
    /// empty. An [`Answer::Error`] changes nothing.
    fn apply(&mut self, stamp_ms: u64, command: &ControlCommand, rows: &mut RowChanges) -> Answer;

    /// Shows the leader a command before it is checked. The leader may add what only it knows, and take note of what is
    /// about to happen. Like heartbeats, its notes are neither replicated nor stored.
    fn prepare(&mut self, _leadership: Leadership, _command: &mut ControlCommand) {}

    /// Checks a command before the leader proposes it. This check can use what heartbeats have reported, which
    /// [`StateMachine::apply`] cannot, since that is not replicated. If it refuses, the refusal is the command's
    /// answer, and nothing is proposed.
    ///
    /// `leadership` is `None` if the replica may not act as the leader. Commands that change groups, or what stores are
    /// used for, are checked one at a time, each after those before it are applied. Other commands may be overtaken by a
    /// change between check and application. So `apply` must itself refuse whatever must never happen.
    ///
    /// # Errors
    ///
    /// Why the command is refused.
    fn precheck(
        &self,
        _leadership: Option<Leadership>,
        _command: &ControlCommand,
    ) -> Result<(), CommandError> {
        Ok(())
    }

    /// Takes a store's heartbeat, on the leader. What the machine learns from it is neither replicated nor stored: a
    /// leader of another term starts from nothing. Returns how many of the reported shards it refused as out of date,
    /// or `None` if the store is to get no response.
    fn take_heartbeat(&mut self, leadership: Leadership, beat: &Heartbeat) -> Option<u64>;

    /// Runs the schedulers if that is due. Returns orders for the shards that `store` leads, which has just sent a
    /// heartbeat, and counts the operators that were begun and ended. Like heartbeats, none of this is replicated or
    /// stored.
    fn orders(
        &mut self,
        leadership: Leadership,
        store: StoreId,
        schedule: Option<Policy>,
        split_bytes: u64,
        counters: &mut Counters,
    ) -> Vec<Order>;

    /// Takes a request to merge the shards that meet at `border`, before [`StateMachine::query`] answers it. Like
    /// heartbeats, it is neither replicated nor stored.
    fn take_merge_request(&mut self, _leadership: Leadership, _border: &Address) {}

    /// Takes a store's report on its replicas that have no leader. Like heartbeats, it is neither replicated nor
    /// stored.
    fn take_survivors(&mut self, _leadership: Leadership, _store: StoreId, _survivors: Vec<Survivor>) {}

    /// The shards that a store is to continue with a single replica, according to the log, as far as this is not known
    /// to be done. The store has just sent a heartbeat.
    fn recoveries(&self, _leadership: Leadership, _store: StoreId) -> Vec<Recovery> {
        Vec::new()
    }

    /// The key spaces that are known to have a shard of their own, whether or not that shard has a leader.
    fn own_shards(&self, _leadership: Leadership) -> UnsplittableSet {
        UnsplittableSet::NONE
    }

    /// New key spaces of which a store is to create a replica. The store has just sent a heartbeat.
    fn first_regions(&self, _leadership: Leadership, _store: StoreId) -> Vec<FirstRegion> {
        Vec::new()
    }

    /// Commands that put into the log what heartbeats have reported. The leader proposes each, and again until it is
    /// applied.
    fn commands_due(&self, leadership: Leadership) -> Vec<ControlCommand>;

    /// How recent the archive and the last backup are; `None` before the first report.
    fn copies(&self) -> Option<Copies> {
        None
    }

    /// The version that the cluster has switched to, as far as this replica has applied.
    fn version(&self) -> u16 {
        CLUSTER_VERSION_FIRST
    }

    /// The users, as far as this replica has applied.
    fn users(&self) -> Option<&Users> {
        None
    }

    /// How many replicas each shard should have, as far as this replica has applied.
    fn replicas(&self) -> Option<u8> {
        None
    }

    /// The stores that were not removed, in ascending order, including first members that have not registered.
    fn remaining_stores(&self) -> Vec<StoreId> {
        Vec::new()
    }

    /// The command that switches the cluster to a newer version, once every store knows one. `version_of` returns the
    /// newest version that a store knows, and `None` for a store that is not connected to this leader.
    fn version_switch(&self, _version_of: &dyn Fn(StoreId) -> Option<u16>) -> Option<ControlCommand> {
        None
    }

    /// Answers a read, on the leader.
    fn query(&self, leadership: Leadership, query: &ControlQuery) -> Answer;

    /// Hands out `count` timestamps, on a leader that was confirmed after the request came (`Query::Timestamps`).
    fn timestamps(&mut self, leadership: Leadership, count: u32) -> Response;

    /// Takes a transaction's report that it waits for locks, and answers whether that is a deadlock. Like heartbeats,
    /// it is neither replicated nor stored.
    fn take_lock_wait(&mut self, _leadership: Leadership, _wait: &LockWait) -> Answer {
        Answer::Nil
    }
}

/// Applies a command to the machine and puts the rows that it changed into the batch.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    machine: &mut dyn StateMachine,
    space: Space,
    stamp_ms: u64,
    command: &ControlCommand,
) -> Answer {
    let mut rows = RowChanges::new();
    let answer = machine.apply(stamp_ms, command, &mut rows);
    assert!(
        rows.is_empty() || !matches!(answer, Answer::Error(_)),
        "{command:?} was refused and changed {} rows",
        rows.len()
    );
    for (row, value) in rows {
        let key = control_key(space, &row);
        match value {
            Some(value) => txn.put(key, value),
            None => txn.delete(key),
        }
    }
    answer
}

/// The rows of a shard's machine, in ascending order.
pub(crate) fn rows(view: &dyn View, space: Space) -> Result<Vec<Pair>, EngineError> {
    let (start, end) = control_range(space);
    let header = control_key(space, &[]).len();
    let pairs = view.scan(&start, &end);
    pairs
        .map(|pair| pair.map(|(key, value)| (key.slice(header..), value)))
        .collect()
}
