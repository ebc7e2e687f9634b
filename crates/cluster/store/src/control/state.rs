//! `Control`: this store's state towards the controller (shard 0, which places the shards, like TiKV's Placement Driver).
//! It has the heartbeats and commands that the store sends there, and the controller's own state machine, which is in use
//! if this store has a replica of shard 0.

use std::collections::BTreeMap;

use quorate_proto::{Answer, ControlQuery, Copies};
use quorate_storage::engine::{EngineError, Pair, View};
use quorate_storage::{ShardId, StoreId};

use super::client::ControllerClient;
use super::key_spaces::WantedKeySpaces;
use super::sent::{Heartbeats, LedShards};
use crate::model::rsm::{CONTROLLER, Leadership, StateMachine, rows};
use crate::records::descriptor::{Descriptor, damaged};
use crate::workers::notes::Report;

pub(crate) struct Control {
    /// The state machine. It is in use if this store has a replica of shard 0.
    pub(super) machine: Box<dyn StateMachine>,
    pub(crate) client: ControllerClient,
    pub(crate) key_spaces: WantedKeySpaces,
    pub(super) heartbeats: Heartbeats,
    pub(super) led: LedShards,
    /// The latest report of each other worker, with the tick in which it arrived.
    pub(super) reports: BTreeMap<usize, (u64, Report)>,
    /// The tick in which a peer last connected.
    pub(super) peer_connected: u64,
    /// How recent the archive and the last backup are; see `copies`. Other workers follow the first.
    pub(crate) copies: Copies,
}

impl Control {
    pub(crate) fn new(machine: Box<dyn StateMachine>, copies: Copies) -> Self {
        Self {
            machine,
            client: ControllerClient::default(),
            key_spaces: WantedKeySpaces::default(),
            heartbeats: Heartbeats::default(),
            led: LedShards::default(),
            reports: BTreeMap::new(),
            peer_connected: 0,
            copies,
        }
    }

    pub(crate) fn machine(&mut self) -> &mut dyn StateMachine {
        &mut *self.machine
    }

    /// Loads the state machine from the engine if `descriptor` describes a replica of shard 0. Called at startup and after a
    /// snapshot.
    pub(crate) fn load(&mut self, view: &dyn View, descriptor: &Descriptor) -> Result<(), EngineError> {
        if descriptor.shard != CONTROLLER {
            return Ok(());
        }
        let rows: Vec<Pair> = rows(view, descriptor.sessions)?;
        self.machine.load(&rows).map_err(|reason| EngineError {
            reason: format!("the controller's rows: {reason}"),
            ..damaged("controller")
        })
    }

    /// Queries the state machine without confirming that this replica still leads, so the answer may be stale.
    pub(crate) fn unconfirmed_answer(&self, leadership: Leadership, query: &ControlQuery) -> Answer {
        self.machine.query(leadership, query)
    }

    /// How many replicas each shard should have; `None` until the controller has told this store.
    pub(crate) fn replicas(&self) -> Option<u8> {
        self.machine.replicas().or(self.client.replicas())
    }

    /// Whether a worker of this store leads a shard, and has reported its member on `store` as pending. Only the first
    /// worker has the reports.
    pub(crate) fn is_pending(&self, shard: ShardId, store: StoreId) -> bool {
        self.led.is_pending(shard, store)
    }

    /// Notes that a peer has connected. It may be the last store that a switch of the cluster version was waiting for.
    pub(crate) fn peer_connected(&mut self, tick: u64) {
        self.peer_connected = tick;
    }
}
