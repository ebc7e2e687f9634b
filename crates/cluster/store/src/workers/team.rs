//! One worker's connection to the other workers of its store: shared state, their last known status, and
//! outgoing messages. A *store* is one node, and its *workers* are the threads among which its shards are
//! divided.

use super::division::Worker;
use super::notes::{Condition, Note, WorkerMessage};
use super::registry::Registry;
use super::undeleted::Undeleted;
use crate::shared::Shared;

pub(crate) struct Team {
    worker: Worker,
    common: Common,
    /// The last status reported by each worker, indexed by worker number.
    others: Vec<Condition>,
    /// Outgoing messages, each with the number of its receiver.
    mail: Vec<(usize, WorkerMessage)>,
}

/// The state that the workers of a store share, apart from the engine.
#[derive(Clone)]
pub(crate) struct Common {
    /// The replicas of all workers, and their ranges.
    pub(crate) registry: Shared<Registry>,
    /// This space (key prefix) and all above it have never been used in the engine.
    pub(crate) next_space: Shared<u32>,
    /// The data that belongs to no shard any more, and is not deleted yet.
    pub(crate) undeleted: Undeleted,
    /// The highest version of the cluster that a worker has written to the engine.
    pub(crate) version: Shared<u16>,
}

impl Team {
    pub(crate) fn new(worker: Worker, common: Common) -> Self {
        Self {
            worker,
            common,
            others: vec![Condition::default(); worker.count],
            mail: Vec::new(),
        }
    }

    pub(crate) fn worker(&self) -> Worker {
        self.worker
    }

    pub(crate) fn common(&self) -> &Common {
        &self.common
    }

    pub(crate) fn others(&self) -> &[Condition] {
        &self.others
    }

    pub(crate) fn note_condition(&mut self, of: usize, condition: Condition) {
        self.others[of] = condition;
    }

    pub(crate) fn tell(&mut self, to: usize, note: Note) {
        let from = self.worker.number;
        debug_assert_ne!(from, to, "{note:?} is for the worker that sends it");
        self.mail.push((to, WorkerMessage { from, note }));
    }

    /// Tells all other workers.
    pub(crate) fn tell_all(&mut self, note: Note) {
        for to in self.worker.others() {
            self.tell(to, note.clone());
        }
    }

    /// The messages that the driver (the server or the simulator) has not taken yet.
    pub(crate) fn mail(&mut self) -> &mut Vec<(usize, WorkerMessage)> {
        &mut self.mail
    }
}
