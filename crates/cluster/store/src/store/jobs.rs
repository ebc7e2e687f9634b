//! Delivers the result of a finished background job, and resumes the component that waits for it.

use super::Store;
use crate::error::StoreError;
use crate::pending::jobs::{JobDone, Wake};
use crate::time::Times;

impl Store {
    /// Takes the result of a job from [`Effects::jobs`](crate::Effects::jobs).
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn job_ended(&mut self, times: Times, done: JobDone) -> Result<(), StoreError> {
        self.host.counters.jobs -= 1;
        match done.deliver() {
            Wake::Nobody => {}
            Wake::Merges => {
                self.copies.job_ended(&mut self.host)?;
                self.assemble(times)?;
            }
            Wake::Snapshot(shard, peer) => self.snapshots.pump(&mut self.host, shard, peer)?,
            Wake::Read(place, kind) => {
                let (mut context, queue, _) = self.read_context();
                queue.job_ended(&mut context, times, place, kind)?;
            }
            Wake::Sweeps(shard) => {
                if let Some(at) = self.shards.find(shard) {
                    self.shards[at].continue_sweeps(&mut self.host, times)?;
                }
            }
            Wake::Replica(shard) => {
                if let Some(at) = self.shards.find(shard) {
                    self.shards[at].mark_dirty(&mut self.host);
                }
            }
        }
        self.run_queues(times)
    }
}
