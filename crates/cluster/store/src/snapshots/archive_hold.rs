//! Keeps log compaction from removing the entries that the cluster's archive lacks, up to a limit (Y6).
//!
//! Stores know only the archive's newest time, not its position in each log. So every replica, leader or not, holds the
//! entries that are stamped after that time, and the archiver can go on after a change of leader.
//!
//! At the limit the oldest entries go, a few at a time. An archiver that stays away for longer takes new bases.
//!
//! Codes such as Y6 name rules in `docs/internals/rules.md`.

use quorate_member::Log;
use quorate_proto::{Copies, stamp_of};
use quorate_raft::{Index, Payload};

use super::log_hold::SHARE;
use super::state::Snapshots;
use crate::host::Host;
use crate::shards::Shards;

/// Entries that are stamped this long before the archive's time are held too. They may have been applied after it, and
/// the clocks of their leader and of the archiver may differ.
const MARGIN_MS: u64 = 5_000;
/// The most entries that are examined at once. A log with more archived entries is cut in several steps.
const STEP_ENTRIES: u64 = 8_192;

impl Snapshots {
    /// The highest index up to which the archive lets a log be compacted. `None` if it needs none of the entries that
    /// the engine has made durable.
    pub(crate) fn log_archived_to(
        &mut self,
        host: &Host,
        shards: &Shards,
        at: usize,
        copies: Copies,
    ) -> Option<Index> {
        let archive = copies.archive.filter(|_| !host.health.is_full())?;
        let (shard, log) = (shards[at].descriptor().shard, shards[at].raft.log());
        let budget = host.options.log_retention_store_bytes;
        let even_share = budget / shards.len() as u64;
        if log.bytes() <= even_share {
            self.long_logs.remove(&shard);
        } else if self.long_logs.insert(shard) {
            self.long_logs.retain(|shard| shards.find(*shard).is_some());
        }
        let time_ms = archive.time_ms.saturating_sub(MARGIN_MS);
        let archived = stamped_before(log, time_ms, shards[at].durable_index())?;
        let bytes_max = even_share.saturating_add(budget / SHARE / self.long_logs.len().max(1) as u64);
        let entries_max = host.options.log_retention_entries.saturating_mul(2);
        if log.bytes() <= bytes_max && log.len() <= entries_max {
            return Some(archived);
        }
        // A little below the limit, so that this does not run for each entry.
        let below = |max: u64| max - max / 32;
        Some(archived.max(log.excess(below(bytes_max), below(entries_max))))
    }
}

/// The last entry that is known to be stamped before `time_ms`, or else the log's base. `None` if no entry up to `last`
/// is stamped later. An entry without a stamp, such as a membership change, may be as new as the next one that has one.
fn stamped_before(log: &Log, time_ms: u64, last: Index) -> Option<Index> {
    let mut before = log.base().0;
    for entry in log.iter().take_while(|entry| entry.index <= last) {
        let stamp_ms = match &entry.payload {
            Payload::Normal(data) => stamp_of(data),
            Payload::ConfChange(_) => None,
        };
        match stamp_ms {
            Some(stamp_ms) if stamp_ms >= time_ms || before.0 - log.base().0.0 >= STEP_ENTRIES => {
                return Some(before);
            }
            Some(_) => before = entry.index,
            None => {}
        }
    }
    None
}
