//! Leases on the code of functions, at the leader of the shard that stores the libraries (X5).
//!
//! A node that has a lease runs a function from its `code_cache`, without asking this shard. In return the leader takes no
//! change of a library until all leases have run out. It sends such a write back to be tried again, and stops granting
//! leases, so that the write succeeds within [`LEASE_US`]. Without a lease a node reads the code for each call.
//!
//! Leases are not replicated. A new leader assumes that its predecessor has granted one at the last moment.
//!
//! Codes such as X5 name rules in `docs/internals/rules.md`.

use quorate_proto::Answer;
use quorate_raft::Term;
use quorate_store::redis_hooks::{Admission, PendingRead, Served, ShardState};

use crate::scripts::code_cache::LEASE_US;

/// No lease is granted for this long after a change was tried. So its next attempt finds none, and a series of changes
/// waits only once.
const PAUSE_US: u64 = 2 * LEASE_US;

#[derive(Debug, Default)]
pub(crate) struct FunctionLeases {
    /// The last term in which this replica has led.
    term: Term,
    /// All leases have run out by this time.
    until_us: u64,
    /// A request that has arrived before this time gets no lease.
    paused_until_us: u64,
}

impl FunctionLeases {
    /// Notices that the replica has become the leader. The sooner this is called, the less a change waits.
    pub(crate) fn follow_term(&mut self, shard: &ShardState<'_>, now_us: u64) {
        if self.term != shard.raft.term() && shard.serves() {
            (self.term, self.until_us) = (shard.raft.term(), now_us + LEASE_US);
        }
    }

    /// Whether the leader may take a write that changes libraries.
    pub(crate) fn admit_change(&mut self, shard: &ShardState<'_>, now_us: u64) -> Admission {
        self.follow_term(shard, now_us);
        self.paused_until_us = now_us + PAUSE_US;
        if now_us >= self.until_us {
            Admission::Now
        } else {
            Admission::Later
        }
    }

    /// Grants the lease that a confirmed read asks for, or else returns what becomes of the read.
    pub(crate) fn grant(
        &mut self,
        shard: &ShardState<'_>,
        read: &PendingRead,
        now_us: u64,
    ) -> Result<(), Served> {
        self.follow_term(shard, now_us);
        // A read that is in order may skip the sequencer's queue when it is served again.
        if read.since_us < self.paused_until_us || read.in_order {
            return Err(Served::answer(Answer::Nil));
        }
        // An earlier change may still be in that queue or in the log, however long ago it was admitted.
        if !read.has_awaited_write {
            return Err(Served::AfterQueue(None));
        }
        self.until_us = now_us + LEASE_US;
        Ok(())
    }
}
