//! The controller's state machine, and what this store exchanges with the controller.

use std::collections::BTreeMap;

use quorate_proto::{Answer, ControlQuery};
use quorate_storage::engine::{EngineError, Pair, View};
use quorate_storage::{ShardId, StoreId};

use super::client::ControllerClient;
use super::collector::Collector;
use super::key_spaces::WantedKeySpaces;
use super::sent::{Heartbeats, Led};
use crate::model::rsm::{CONTROLLER, Leadership, StateMachine, rows};
use crate::records::descriptor::{Descriptor, damaged};
use crate::workers::notes::Report;

pub(crate) struct Control {
    /// The state machine. It is in use if this store has a replica of shard 0.
    pub(super) machine: Box<dyn StateMachine>,
    pub(crate) client: ControllerClient,
    pub(crate) key_spaces: WantedKeySpaces,
    pub(crate) collector: Collector,
    pub(super) heartbeats: Heartbeats,
    pub(super) led: Led,
    /// The newest report of each other worker, with the tick in which it came.
    pub(super) reports: BTreeMap<usize, (u64, Report)>,
    /// The tick in which a peer last connected.
    pub(super) peer_connected: u64,
    /// This store's copy of the setting; see `atomic`. The first worker keeps it up to date.
    pub(super) atomic: Option<bool>,
}

impl Control {
    pub(crate) fn new(machine: Box<dyn StateMachine>, atomic: Option<bool>) -> Self {
        Self {
            machine,
            client: ControllerClient::default(),
            key_spaces: WantedKeySpaces::default(),
            collector: Collector::default(),
            heartbeats: Heartbeats::default(),
            led: Led::default(),
            reports: BTreeMap::new(),
            peer_connected: 0,
            atomic,
        }
    }

    pub(crate) fn machine(&mut self) -> &mut dyn StateMachine {
        &mut *self.machine
    }

    /// Loads the machine from its rows, if this is a replica of shard 0. It was opened, or has got a snapshot.
    pub(crate) fn load(&mut self, view: &dyn View, of: &Descriptor) -> Result<(), EngineError> {
        if of.shard != CONTROLLER {
            return Ok(());
        }
        let rows: Vec<Pair> = rows(view, of.sessions)?;
        self.machine.load(&rows).map_err(|reason| EngineError {
            reason: format!("the controller's rows: {reason}"),
            ..damaged("controller")
        })
    }

    /// The machine's answer, without a check that this replica still leads.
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

    /// Takes the first worker's copy.
    pub(crate) fn follow_atomic(&mut self, is_on: bool) {
        self.atomic = Some(is_on);
    }

    /// A peer has connected. It may be the last store that a switch of the cluster's version waited for.
    pub(crate) fn peer_connected(&mut self, tick: u64) {
        self.peer_connected = tick;
    }
}
