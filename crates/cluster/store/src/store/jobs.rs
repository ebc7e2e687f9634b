//! Delivers the result of a finished background job or script, and resumes the component that waits for it.
//!
//! A *job* is work that is too long for the event loop, or needs the disk. The driver (the server or the
//! simulator) runs it on another thread, and then calls a method here. A job's `Wake` names the component
//! that waits.

use quorate_storage::engine::EngineError;

use super::Store;
use super::worker_model::WorkerEvent;
use crate::error::StoreError;
use crate::model::{Found, Occasion};
use crate::pending::jobs::{JobDone, Wake};
use crate::pending::tasks::ScriptTaskRead;
use crate::time::Times;

impl Store {
    /// Takes what a [task](crate::Effects::tasks) has found for a read.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn script_read_ended(
        &mut self,
        times: Times,
        read: &ScriptTaskRead,
        found: Result<Found, EngineError>,
    ) -> Result<(), StoreError> {
        let (mut context, queue, _) = self.read_context();
        queue.task_ended(&mut context, times, read, found)?;
        self.run_queues(times)
    }

    /// Takes the result of a job from [`Effects::jobs`](crate::Effects::jobs).
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn job_ended(&mut self, times: Times, done: JobDone) -> Result<(), StoreError> {
        self.host.counters.jobs -= 1;
        match done.deliver() {
            Wake::Nobody => {}
            Wake::SpilledAnswer => self.send_spilled_answer()?,
            Wake::Merges => {
                self.copies.job_ended(&mut self.host)?;
                self.assemble(times)?;
            }
            Wake::Snapshot(shard, peer) => self.snapshots.pump(&mut self.host, shard, peer)?,
            Wake::Read(place, kind) => {
                let (mut context, queue, _) = self.read_context();
                queue.job_ended(&mut context, times, place, kind)?;
            }
            Wake::Model(shard) => {
                if let Some(replica_index) = self.shards.find(shard) {
                    self.shards[replica_index].let_model_work(&mut self.host, times, Occasion::JobEnded)?;
                }
            }
            Wake::WorkerModel => self.tell_worker_model(times, WorkerEvent::JobEnded)?,
            Wake::Replica(shard) => {
                if let Some(replica_index) = self.shards.find(shard) {
                    self.shards[replica_index].mark_dirty(&mut self.host);
                }
            }
        }
        self.run_queues(times)
    }
}
