//! The timestamp oracle, like that of TiKV's Placement Driver: hands out transaction timestamps in one round
//! trip (D5). It runs at the replicas of the *controller*, shard 0, which manages the cluster. The leader
//! *offers* timestamps without confirming its leadership. The asking node confirms it instead: it asks the
//! other replicas for their terms, and uses the offer only if a majority of the voters has no higher term.
//!
//! Codes such as D5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, OracleAnswer, OracleQuery, Query};

use crate::model::rsm::{CONTROLLER, Leadership, Response, StateMachine};
use crate::replica::Replica;
use crate::time::Times;

/// Answers a query from this replica's state, without confirming anything. If no offer is possible, returns
/// as `Err` the ordinary linearizable read that `leader_requests` is to run instead.
#[inline(never)]
pub(super) fn answer(
    machine: &mut dyn StateMachine,
    replica: &Replica,
    times: Times,
    query: OracleQuery,
) -> Result<Answer, Query> {
    let answer = match query {
        OracleQuery::Term(_) => replica.is_readable().then(|| OracleAnswer::Term {
            replica: replica.descriptor().replica,
            term: replica.raft.term(),
        }),
        OracleQuery::Offer { count } => {
            Some(offer(machine, replica, times, count).ok_or(Query::TxnTimestamps { count })?)
        }
    };
    Ok(answer.map_or(Answer::Nil, |answer| {
        let mut encoded = Vec::new();
        answer.encode(&mut encoded);
        Answer::Bulk(encoded.into())
    }))
}

/// Hands out timestamps, unless the leader must first reserve more through its log. Nor does it offer any in
/// a joint configuration or if it is no voter, because the asking node counts a simple majority that includes
/// the leader.
fn offer(
    machine: &mut dyn StateMachine,
    replica: &Replica,
    times: Times,
    count: u32,
) -> Option<OracleAnswer> {
    let (descriptor, term) = (replica.descriptor(), replica.raft.term());
    let voters = &descriptor.conf_state;
    let is_simple = voters.voters_outgoing.is_empty() && voters.voters.contains(&descriptor.replica);
    if descriptor.shard != CONTROLLER || !replica.serves() || !is_simple {
        return None;
    }
    let now_us = times.mono_us;
    // The range of timestamps that a term may hand out is reserved by an entry of that term, so the leader
    // has applied all earlier changes of members.
    match machine.timestamps(Leadership { term, now_us }, count) {
        Response::Answer(Answer::Int(first)) => Some(OracleAnswer::Offer {
            first: first as u64,
            term,
            followers: replica.other_voters().collect(),
        }),
        _ => None,
    }
}
