//! Some key spaces, such as `raw` and `txn`, get their first shard only when they are needed. This asks the controller
//! (shard 0) to create those that this store wants, and asks again until a shard of each is known.

use std::collections::BTreeMap;

use quorate_proto::{ControlCommand, OnDemand};

use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::shards::Shards;

/// Ticks between an answer and the next command. The controller refuses until it has heard of the cluster.
const ASK_TICKS: u64 = 10;

/// The wanted key spaces, each with the tick at which to ask next; `None` while a command is in flight.
#[derive(Debug, Default)]
pub(crate) struct WantedKeySpaces(BTreeMap<OnDemand, Option<u64>>);

impl WantedKeySpaces {
    pub(crate) fn want(&mut self, space: OnDemand) {
        self.0.entry(space).or_insert(Some(0));
    }

    pub(crate) fn tick(&mut self, host: &mut Host, shards: &Shards) {
        self.0.retain(|space, _| shards.runs_in(*space).next().is_none());
        if host.is_stopping() {
            return;
        }
        for (&space, due) in &mut self.0 {
            if due.take_if(|due| *due <= host.ticks()).is_some() {
                let command = ControlCommand::MakeKeySpace {
                    space,
                    stores: Vec::new(),
                };
                host.actions.ask_controller(command, Purpose::KeySpace(space));
            }
        }
    }

    pub(crate) fn answered(&mut self, space: OnDemand, ticks: u64) {
        self.0
            .entry(space)
            .and_modify(|due| *due = Some(ticks + ASK_TICKS));
    }
}
