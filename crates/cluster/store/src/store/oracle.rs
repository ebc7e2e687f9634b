//! Answers the queries by which a node fetches transaction timestamps in one round trip, at the replicas of shard 0 (D5).
//!
//! Codes such as D5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, OracleAnswer, OracleQuery, Outcome, Query};

use super::Store;
use crate::error::StoreError;
use crate::model::rsm::{CONTROLLER, Leadership, Response};
use crate::pending::waiters::PendingRead;
use crate::time::Times;

impl Store {
    /// Answers a query from this replica's state, without confirming anything.
    #[inline(never)]
    pub(super) fn answer_for_round(
        &mut self,
        times: Times,
        at: usize,
        query: OracleQuery,
        mut read: PendingRead,
    ) -> Result<(), StoreError> {
        let replica = &self.shards[at];
        let answer = match query {
            OracleQuery::Term(_) => replica.is_readable().then(|| OracleAnswer::Term {
                replica: replica.descriptor().replica,
                term: replica.raft.term(),
            }),
            OracleQuery::Offer { count } => {
                let Some(offer) = self.offer(times, at, count) else {
                    read.query = Query::TxnTimestamps { count };
                    return self.lead_read(times, at, read.in_order, read);
                };
                Some(offer)
            }
        };
        let answer = answer.map_or(Answer::Nil, |answer| {
            let mut encoded = Vec::new();
            answer.encode(&mut encoded);
            Answer::Bulk(encoded.into())
        });
        self.host.answer(read.waiter, Outcome::Done(answer));
        Ok(())
    }

    /// Hands out timestamps, unless the leader must reserve more first, or a majority of its voters is not a quorum.
    fn offer(&mut self, times: Times, at: usize, count: u32) -> Option<OracleAnswer> {
        let replica = &self.shards[at];
        let (descriptor, term) = (replica.descriptor(), replica.raft.term());
        let voters = &descriptor.conf_state;
        let is_simple = voters.voters_outgoing.is_empty() && voters.voters.contains(&descriptor.replica);
        if descriptor.shard != CONTROLLER || !replica.serves() || !is_simple {
            return None;
        }
        let now_us = times.mono_us;
        // A term's window is reserved by an entry of that term, so the leader has applied all earlier changes of members.
        match self
            .control
            .machine()
            .timestamps(Leadership { term, now_us }, count)
        {
            Response::Answer(Answer::Int(first)) => Some(OracleAnswer::Offer {
                first: first as u64,
                term,
                followers: replica.other_voters().collect(),
            }),
            _ => None,
        }
    }
}
