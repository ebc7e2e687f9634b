//! The messages by which a node gets timestamps for TiKV transactions in one round trip (rule D5). The timestamp
//! *oracle* is the controller, which is shard 0.
//!
//! The oracle's leader hands out timestamps without confirming its leadership. The node that has asked for them does
//! that, by asking the other voters of shard 0 for their terms at the same time.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_raft::{ReplicaId, Term};
use quorate_storage::StoreId;

use crate::codec::{Fixed, wire};

wire! {
    /// See [`Query::Oracle`](crate::Query::Oracle).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum OracleQuery {
        /// Asks the leader for timestamps. Answers [`OracleAnswer::Offer`], or like
        /// [`Query::TxnTimestamps`](crate::Query::TxnTimestamps) if the leader has confirmed its leadership after all.
        Offer {
            /// How many, 1 to [`TIMESTAMPS_MAX`](crate::TIMESTAMPS_MAX).
            count: u32,
        } = 1,
        /// Asks the replica on this store for its term. Answers [`OracleAnswer::Term`], or Nil if the replica may have
        /// forgotten a vote.
        Term(StoreId) = 2,
    }

    /// The answer to an [`OracleQuery`]. It travels encoded, as an [`Answer::Bulk`](crate::Answer::Bulk).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum OracleAnswer {
        /// Timestamps that may be used once a majority of the voters is known to have no higher term.
        Offer {
            /// The first timestamp.
            first: u64 as Fixed,
            /// The leader's term.
            term: Term,
            /// All voters except the leader, and their stores.
            followers: Vec<(ReplicaId, StoreId)>,
        } = 1,
        /// A replica's current term.
        Term {
            /// The replica.
            replica: ReplicaId,
            /// Its term.
            term: Term,
        } = 2,
    }
}
