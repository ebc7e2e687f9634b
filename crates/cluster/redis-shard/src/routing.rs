//! Decides whether a Redis request goes to a shard, or to a coordinator of cross-shard transactions, and where it goes next
//! if it is returned. The rules are in the router of `quorate-model-redis`; this file applies them to encoded requests.
//!
//! The two destinations take different encodings. Converting changes only the body, so a request keeps its exactly-once
//! session and its order within its connection. `question_about` builds the request that finds out whether a write took
//! effect.
//!
//! Codes such as Q3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_model_redis::request::wire::BodyView;
use quorate_model_redis::request::{ScriptMode, View, router, wire};
use quorate_proto::{Attempt, COORDINATOR_SLOT, CoordinatorReason, Destination, ForwardBody, Op};
use quorate_store::{ClientRequest, RouteMode, Target};

/// The destination of an attempt. `None` if the request has only one form, so that there is nothing to choose.
pub(crate) fn route(body: &ForwardBody, attempt: &Attempt<'_>) -> Option<Destination> {
    Some(router::route(&BodyView::of(body)?, attempt))
}

/// The next destination of a request that was returned. `None` if the store cannot send it anywhere else.
///
/// A connection that has foreseen the refusal reroutes the request itself, because it must reorder its pipeline (Q3). It
/// cannot foresee that the store tries a shard in place of a coordinator, or that a database moves.
pub(crate) fn after_refusal(request: &ClientRequest, reason: CoordinatorReason) -> Option<Destination> {
    let is_unforeseen = request.target == Target::Slot(COORDINATOR_SLOT)
        || reason == CoordinatorReason::StoredCode
        || expects_one_shard(&request.body);
    // Transactions that compete for a key meet in one batch at the first coordinator, instead of taking turns.
    let is_conflict = reason == CoordinatorReason::Conflict;
    ((is_unforeseen || is_conflict) && BodyView::of(&request.body).is_some())
        .then_some(Destination::Coordinator(0))
}

/// Gives a request the form for a destination that the router has chosen.
pub(crate) fn readdress(request: &mut ClientRequest, destination: Destination) {
    wire::readdress(&mut request.body, destination, request.stream);
    // A redirect would name the slot of the request's target, which this destination does not have.
    request.mode = RouteMode::Proxy;
}

/// Whether a write has a script that was sent on the assumption that the databases 1 to 15 are all in one shard.
pub(crate) fn expects_one_shard(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Write(Op::RunIn(_)))
        && BodyView::of(body).is_some_and(|request| {
            request
                .scripts()
                .any(|call| call.mode == ScriptMode::Run && !call.may_cross())
        })
}

/// Builds the request that asks whether a write has been applied. `None` for a write on the whole shard.
pub(crate) fn question_about(op: &Op) -> Option<Op> {
    if let (Op::RunIn(_), Some(space)) = (op, kv::dedicated::database_of_op(op)) {
        return Some(Op::SettleAt(space.address()));
    }
    let key = match op {
        // The question must reach the same shard. Databases from 1 on are stored at the slot of the empty key, whatever
        // their keys are called.
        Op::RunIn(_) | Op::FlushDatabases => Some(Bytes::new()),
        Op::CrossShard(cross_shard) => return kv::cross_shard::question_about(cross_shard),
        // It has an answer for each key.
        Op::Each(_) => return None,
        op => op.keys().next().cloned(),
    };
    key.map(|key| Op::Settle { key })
}

#[cfg(test)]
mod tests {
    use quorate_proto::addressing::address_of_op;
    use quorate_proto::{Run, RunIn};

    use super::*;

    /// Another shard would keep refusing to answer for the slot.
    #[test]
    fn what_became_of_a_write_is_asked_at_its_own_shard() {
        let run = Run {
            keys: vec![Bytes::from_static(b"k")],
            commands: vec![vec![Bytes::from_static(b"incr"), Bytes::from_static(b"k")]],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        };
        let in_database = RunIn {
            database: 3,
            run: run.clone(),
        };
        for op in [
            Op::Run(run.into()),
            Op::RunIn(in_database.into()),
            Op::FlushDatabases,
        ] {
            assert_eq!(address_of_op(&question_about(&op).unwrap()), address_of_op(&op));
        }
    }
}
