//! The log thread's writes to the Raft log. [`LogQueue`] chooses their order: it writes a very large batch in steps, and
//! lets small batches of other shards pass it. This wrapper takes the log's lock, syncs, and records the statistics.

use quorate_member::{Durable, LogQueue, LogWrite};
use quorate_storage::log::LogError;

use super::Shared;
use crate::clock;

#[derive(Default)]
pub(super) struct Queue(LogQueue);

impl Queue {
    /// Whether a large batch is being written.
    pub(super) fn is_busy(&self) -> bool {
        self.0.is_busy()
    }

    /// Writes these batches and syncs once, but leaves out large ones and those that must wait.
    pub(super) fn write(&mut self, shared: &Shared, writes: Vec<LogWrite>) -> Result<Vec<Durable>, LogError> {
        let mut log = shared.lock();
        let started_us = clock::mono_us();
        let mut sync = false;
        for write in writes {
            shared.count(&write.1);
            sync |= self.0.write(&mut log, write)?;
        }
        if sync {
            shared.sync(&mut log, started_us)?;
        }
        Ok(self.0.take_written())
    }

    /// Writes the next step of the large batch. After the last step, writes the batches that waited for it, and syncs.
    pub(super) fn step(&mut self, shared: &Shared) -> Result<Vec<Durable>, LogError> {
        let mut log = shared.lock();
        if !self.0.step(&mut log)? {
            return Ok(Vec::new());
        }
        shared.sync(&mut log, clock::mono_us())?;
        Ok(self.0.take_written())
    }
}
