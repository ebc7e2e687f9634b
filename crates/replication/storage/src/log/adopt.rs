//! Copies the recovered entries and states of shards into an empty Raft log. Each worker thread has one log for all its
//! shards, so they must be redistributed when the number of workers changes.

use quorate_raft::Entry;

use super::index::ShardState;
use super::{LogBatch, LogError, LogOp, RaftLog, Recovered};
use crate::disk::Disk;

/// A frame is limited to this fraction (1/n) of a segment, so that little space is wasted at segment ends.
const FRAME_PART: u64 = 8;

/// An upper bound on an entry's size without its payload.
const ENTRY_BYTES: u64 = 32;

impl<D: Disk> RaftLog<D> {
    /// Durably writes all of `held`, so that opening this log recovers the same state, including quarantine.
    pub(super) fn adopt(&mut self, held: &Recovered) -> Result<(), LogError> {
        let states = held.shards.iter().map(|(shard, records)| {
            let state = ShardState {
                replica: records.replica,
                hard_state: records.hard_state,
                base: records.base,
                tombstone: records.tombstone,
                suspect_entries: records.quarantined,
                suspect_hard_state: records.is_replica_in_doubt,
            };
            (*shard, state)
        });
        let states: Vec<_> = states.collect();
        if !states.is_empty() || held.unlisted_quarantined {
            self.write_states(&states, held.unlisted_quarantined)?;
        }
        for (&shard, records) in &held.shards {
            let mut rest = &records.entries[..];
            while !rest.is_empty() {
                let entries;
                (entries, rest) = rest.split_at(fitting(rest, self.pool.options.segment_bytes / FRAME_PART));
                let entries = entries.to_vec();
                self.write(&LogBatch {
                    ops: vec![LogOp::Append { shard, entries }],
                    sync: false,
                })?;
            }
        }
        self.sync()
    }
}

/// How many of the leading entries fit into `bytes_max`; at least one.
fn fitting(entries: &[Entry], bytes_max: u64) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += ENTRY_BYTES + entry.payload.len() as u64;
        bytes <= bytes_max
    };
    entries.iter().take_while(fits).count().max(1)
}
