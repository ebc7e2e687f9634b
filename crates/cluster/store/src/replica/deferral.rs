//! Lets a follower defer committed entries, and apply them in batches (A16).
//!
//! Usually nobody waits for a follower's state, but its leader waits for its acknowledgements. So the follower syncs and
//! acknowledges new entries first, and applies committed ones once they fill a batch. Within a batch, all writes to one row of
//! the engine become one. Each entry still runs under its own budget, so the result is the same (A13).
//!
//! Entries that may no longer be deferred are *due*. All committed ones become due:
//!
//! - at each tick, and with any Raft message other than an append of entries. So a follower is up to date when its shard
//!   falls idle, and long before it campaigns;
//! - with an entry that changes the shard itself: its term, members or span;
//! - when something waits for them, such as a read. `Store::schedule_apply` finds that out.
//!
//! Codes such as A16 name rules in `docs/internals/rules.md`.

use quorate_raft::{Entry, Role};

use super::Replica;
use super::execute::data_of;
use crate::host::Host;
use crate::model::rsm::CONTROLLER;

/// The size of the entries in a full batch. Larger batches save little more, and delay the next acknowledgement.
const BATCH_BYTES: usize = 8 << 10;

/// A full batch waits for the log's sync, so that the acknowledgement goes first. On a disk that is always busy, it waits only
/// until there are so many batches.
const BATCHES_MAX: usize = 4;

impl Replica {
    /// Adds committed entries to the backlog.
    #[inline]
    pub(crate) fn add_committed(&mut self, entries: Vec<Entry>) {
        if !self.is_leader() {
            if entries.iter().any(changes_shard) {
                self.end_deferral();
            }
            let deferred = entries
                .iter()
                .filter(|entry| entry.index > self.backlog.due_through);
            self.backlog.deferred_bytes += deferred.map(|entry| entry.payload.len()).sum::<usize>();
        }
        self.backlog.add(entries);
    }

    /// Makes all entries due that are known to be committed. They are applied in the replica's next turn.
    #[inline]
    pub(crate) fn end_deferral(&mut self) {
        (self.backlog.due_through, self.backlog.deferred_bytes) = (self.raft.commit(), 0);
    }

    /// Whether the replica's own state lets it go on deferring entries.
    #[inline]
    pub(crate) fn may_defer(&self, host: &Host) -> bool {
        let batches = if self.raft.is_writing() { BATCHES_MAX } else { 1 };
        self.raft.role() == Role::Follower
            && self.backlog.deferred_bytes < batches * BATCH_BYTES
            // Every node acts on the controller's state, for example on its users.
            && self.descriptor.shard != CONTROLLER
            // A former leader owes answers.
            && !self.has_writes()
            && self.lag.has_caught_up()
            && !self.is_being_rebuilt()
            && !host.is_short_of_memory
    }
}

/// Whether an entry begins a term, changes the members, or is a step of a split or a merge.
fn changes_shard(entry: &Entry) -> bool {
    data_of(entry).is_none_or(|data| data.is_empty() || quorate_proto::is_merge_step(data))
}
