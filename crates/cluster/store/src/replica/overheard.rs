//! Lets a node route requests while its replica is new or quarantined.
//!
//! Such a replica ignores Raft messages, so its core knows no leader. Nor does its node get the reports that leaders send
//! to stores without a replica. But the leader keeps sending heartbeats, and their sender is where requests must go.

use quorate_raft::Term;
use quorate_storage::StoreId;

use crate::host::Host;
use crate::replica::Replica;
use crate::replica::stage::OverheardLeader;

impl Replica {
    /// The store to which requests for the shard are routed. Unlike [`Self::leader_store`], it is also known while the
    /// replica takes no part in Raft.
    pub(crate) fn leader_for_requests(&self) -> Option<StoreId> {
        self.leader_store().or_else(|| {
            let overheard = self.overheard.filter(|leader| leader.term >= self.raft.term());
            overheard.map(|leader| leader.store)
        })
    }

    /// Records the sender of an ignored append or heartbeat. Returns whether requests now go to another store.
    pub(crate) fn overhear(&mut self, store: StoreId, term: Term, tick: u64) -> bool {
        let before = self.leader_for_requests();
        if self.overheard.is_none_or(|known| known.term <= term) {
            self.overheard = Some(OverheardLeader { store, term, tick });
        }
        self.leader_for_requests() != before
    }

    /// Forgets an overheard leader after an election timeout of silence, as a follower would.
    pub(crate) fn forget_silent_leader(&mut self, host: &mut Host) {
        let timeout = u64::from(host.options.election_ticks);
        if self
            .overheard
            .take_if(|leader| host.ticks() > leader.tick + timeout)
            .is_some()
        {
            host.routes_changed();
        }
    }
}
