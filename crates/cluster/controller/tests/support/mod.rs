//! A test harness that runs the controller's state machine and keeps its rows, as a store would.

pub(crate) mod heard;
pub(crate) mod view;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_controller::Controller;
use quorate_proto::{
    Answer, CommandError, Config, ControlCommand, FirstState, PlacementCommand, StoreRecord,
};
use quorate_random::SplitMix64;
use quorate_storage::{ClusterId, Incarnation, StoreId};
use quorate_store::rsm::{RowChanges, StateMachine};

/// The initial state of a cluster with this many data shards.
pub(crate) fn first(shards: u16) -> FirstState {
    FirstState {
        cluster: ClusterId(9),
        stores: [1, 2, 5].map(StoreId).to_vec(),
        shards,
        replicas: 3,
        next_id: 16,
    }
}

/// A machine and the rows that it has made, as a store keeps them.
#[derive(Default)]
pub(crate) struct Hosted {
    pub(crate) machine: Controller,
    pub(crate) rows: BTreeMap<Bytes, Bytes>,
}

impl Hosted {
    /// The controller of a new cluster with three stores and this many data shards.
    pub(crate) fn begun(shards: u16) -> Self {
        let mut hosted = Self::default();
        let begin = ControlCommand::Bootstrap(first(shards));
        assert_eq!(hosted.apply(&begin), Answer::Ok);
        hosted
    }

    /// Like `begun`, with all three stores registered. Each uses its id as its incarnation.
    pub(crate) fn registered(shards: u16) -> Self {
        let mut hosted = Self::begun(shards);
        for store in [1, 2, 5] {
            hosted.register(store);
        }
        hosted
    }

    /// A store registers, under its id as its incarnation.
    pub(crate) fn register(&mut self, store: u64) {
        let answer = self.apply(&ControlCommand::Register(StoreRecord {
            store: StoreId(store),
            incarnation: Incarnation(u128::from(store)),
            client: "c".into(),
            peer: "p".into(),
            http: "h".into(),
            labels: Default::default(),
            roles: Default::default(),
        }));
        assert!(matches!(answer, Answer::Bulk(_)), "{answer:?}");
    }

    /// Applies a command, and checks that a machine loaded from the rows is equal.
    pub(crate) fn apply(&mut self, command: &ControlCommand) -> Answer {
        let before = self.machine.clone();
        let mut changes = RowChanges::new();
        let answer = self.machine.apply(7, command, &mut changes);
        if matches!(answer, Answer::Error(_)) {
            assert_eq!(self.machine, before, "{command:?} was refused");
            assert!(changes.is_empty(), "{command:?} was refused");
        }
        for (row, value) in changes {
            match value {
                Some(value) => self.rows.insert(row, value),
                None => self.rows.remove(&row),
            };
        }
        assert_eq!(self.loaded().as_ref(), Ok(&self.machine));
        answer
    }

    /// A machine that loads the rows.
    pub(crate) fn loaded(&self) -> Result<Controller, String> {
        let rows: Vec<_> = self.rows.clone().into_iter().collect();
        // What it had before does not matter.
        let mut machine = Controller::default();
        machine.apply(
            0,
            &ControlCommand::AllocateIds { count: 1 },
            &mut RowChanges::new(),
        );
        machine.load(&rows).map(|()| machine)
    }

    /// The number of the newest config after the command.
    pub(crate) fn place(&mut self, command: PlacementCommand) -> Result<i64, CommandError> {
        match self.apply(&ControlCommand::Place(command)) {
            Answer::Int(num) => Ok(num),
            Answer::Error(error) => Err(error),
            answer => panic!("{answer:?}"),
        }
    }

    pub(crate) fn newest(&self) -> &Config {
        self.machine.history().newest()
    }
}

/// A sequence of numbers that the seed decides.
pub(crate) struct Rng(SplitMix64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0.below(end as u64) as usize
    }
}
