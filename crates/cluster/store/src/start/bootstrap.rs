//! Writes the initial state of a new cluster from its list of stores. Every store independently computes the same
//! shards and writes its own replicas, so their logs agree from the first entry on.
//!
//! All shards start as if a snapshot at [`FIRST`] had been installed. A replica that is added later therefore always
//! gets a snapshot, and never just the log, which does not contain the initial state.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Space, Txn};
use quorate_proto::{Answer, ControlCommand, FirstState, PlacementCommand};
use quorate_raft::{HardState, ReplicaId};
use quorate_request::{SLOTS, Span};
use quorate_storage::engine::{Engine, EngineError};
use quorate_storage::log::{LogBatch, LogOp, Recovered};
use quorate_storage::{ClusterId, ShardId, StoreId};

use crate::error::StoreError;
use crate::model::rsm::{CONTROLLER, StateMachine, apply};
use crate::records::descriptor::{Applied, Descriptor, FIRST, formatted_record};
use crate::records::listing;
use crate::records::marks::mark_record;
use crate::repair::losses::mark_in_new_engine;
use crate::start::first_placement::first_placement;

/// The first span of a shard, in a cluster that began with `shards` data shards. These are numbered from 1. The
/// controller's shard has no slots.
#[must_use]
pub fn first_span(shard: ShardId, shards: u16) -> Span {
    let bound = |shard: u64| (shard * u64::from(SLOTS) / u64::from(shards)) as u16;
    match shard.0 {
        0 => Span::NONE,
        shard => Span::from_slots(bound(shard - 1)..bound(shard)),
    }
}

/// The parameters of a new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bootstrap {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its stores, in ascending order.
    pub stores: Vec<StoreId>,
    /// The number of data shards, 1 to 16384. Shard 0, the controller's, is not counted.
    pub shards: u16,
    /// Replicas of each data shard, 1 to 9; fewer if there are fewer stores. Shard 0 has up to three, on the first
    /// stores.
    pub replicas: u8,
    /// Whether the data shards begin as if the scheduler had merged them (M10). Shard 1 then has all slots, and the
    /// controller knows the borders as removed, so that it restores them when they are needed.
    pub is_merged: bool,
}

impl Bootstrap {
    /// The number of data shards that have replicas.
    #[must_use]
    pub fn held_shards(&self) -> u16 {
        if self.is_merged { 1 } else { self.shards }
    }

    /// The members of each shard: the controller's first, then the others in the order of their slots. Replica ids
    /// count up from 1, shard by shard.
    #[must_use]
    pub fn members(&self) -> Vec<Vec<(ReplicaId, StoreId)>> {
        let mut placed = first_placement(self.stores.len(), self.held_shards(), usize::from(self.replicas));
        if self.is_merged {
            // Makes the first store the preferred leader instead of the second. Most clients use the first address.
            placed[1].rotate_right(1);
        }
        let mut last = 0;
        let mut member = |place: usize| {
            last += 1;
            (ReplicaId(last), self.stores[place])
        };
        let placed = placed.into_iter();
        placed
            .map(|places| places.into_iter().map(&mut member).collect())
            .collect()
    }

    /// The descriptors of the shards that `store` holds.
    #[must_use]
    pub fn descriptors(&self, store: StoreId) -> Vec<Descriptor> {
        (0..)
            .zip(self.members())
            .filter_map(|(shard, members)| {
                let replica = members.iter().find(|(_, on)| *on == store)?.0;
                let (span, space) = (
                    first_span(ShardId(shard), self.held_shards()),
                    Space(shard as u32 + 1),
                );
                Some(Descriptor {
                    is_new: false,
                    ..Descriptor::initial((ShardId(shard), replica), span, members, space)
                })
            })
            .collect()
    }

    /// The commands that make the first state of the controller.
    #[must_use]
    pub fn first_commands(&self) -> Vec<ControlCommand> {
        let mut commands = vec![ControlCommand::Bootstrap(self.first_state())];
        if self.is_merged {
            let (shard, span) = (ShardId(1), Span::from_slots(0..SLOTS));
            let border = |shard| first_span(ShardId(shard), self.shards).first_slot();
            commands.extend([
                ControlCommand::Place(PlacementCommand::Merge { shard, span }),
                ControlCommand::SetRemovedBorders((2..=u64::from(self.shards)).map(border).collect()),
            ]);
        }
        commands
    }

    fn first_state(&self) -> FirstState {
        let members = self.members();
        let replicas = members.iter().flatten().map(|(id, _)| id.0);
        let stores = self.stores.iter().map(|store| store.0);
        let greatest = replicas.chain(stores).fold(u64::from(self.shards), u64::max);
        FirstState {
            cluster: self.cluster,
            stores: self.stores.clone(),
            shards: self.shards,
            replicas: self.replicas,
            next_id: greatest + 1,
        }
    }

    /// Writes the first state into an empty engine. The caller makes it durable, then writes and syncs
    /// [`Bootstrap::log_batch`], and only then lets the store send messages (P4). `machine` is the controller's state
    /// machine before its first command.
    pub fn write(
        &self,
        engine: &mut dyn Engine,
        store: StoreId,
        machine: &mut dyn StateMachine,
    ) -> Result<(), EngineError> {
        self.write_beside(engine, store, machine, &[])
    }

    /// Like [`Bootstrap::write`], for a store that has lost its engine but still has `logs`. Replicas that cannot be
    /// restored from the logs are quarantined (P3). The caller makes the engine durable, and leaves the logs unchanged.
    ///
    /// Writes nothing, and fails with [`StoreError::ReplicasForgotten`], if damage may have erased a replica from the logs.
    /// The store would take that replica for a new one, and vote without its entries (P10).
    pub fn restore(
        &self,
        engine: &mut dyn Engine,
        store: StoreId,
        machine: &mut dyn StateMachine,
        logs: &[&Recovered],
    ) -> Result<(), StoreError> {
        if !logs.iter().all(|log| log.lists_all_replicas()) {
            return Err(StoreError::ReplicasForgotten);
        }
        Ok(self.write_beside(engine, store, machine, logs)?)
    }

    fn write_beside(
        &self,
        engine: &mut dyn Engine,
        store: StoreId,
        machine: &mut dyn StateMachine,
        logs: &[&Recovered],
    ) -> Result<(), EngineError> {
        let mut txn = Txn::new(engine);
        let listed = logs.iter().flat_map(|log| &log.shards);
        let listed = listed.map(|(shard, log)| listing::record(*shard, log));
        for (key, value) in [formatted_record()].into_iter().chain(listed) {
            txn.put(key, value);
        }
        for descriptor in self.descriptors(store) {
            let applied = Applied::first(0);
            for (key, value) in [descriptor.record(), applied.record(descriptor.shard)] {
                txn.put(key, value);
            }
            if let (key, Some(value)) = mark_record(descriptor.shard, mark_in_new_engine(&descriptor, logs)) {
                txn.put(key, value);
            }
            if descriptor.shard == CONTROLLER {
                for command in self.first_commands() {
                    let answer = apply(&mut txn, machine, descriptor.sessions, 0, &command);
                    assert!(!matches!(answer, Answer::Error(_)), "{command:?} gave {answer:?}");
                }
            }
        }
        let batch = txn.into_batch();
        engine.write(batch).map(|_| ())
    }

    /// The first records of the Raft log.
    #[must_use]
    pub fn log_batch(&self, store: StoreId) -> LogBatch {
        let mut ops = Vec::new();
        for descriptor in self.descriptors(store) {
            let shard = descriptor.shard;
            ops.push(LogOp::Reset {
                shard,
                index: FIRST.0,
                term: FIRST.1,
            });
            ops.push(LogOp::HardState {
                shard,
                replica: descriptor.replica,
                state: HardState {
                    term: FIRST.1,
                    vote: None,
                    commit: FIRST.0,
                },
            });
        }
        let sync = !ops.is_empty();
        LogBatch { ops, sync }
    }
}
