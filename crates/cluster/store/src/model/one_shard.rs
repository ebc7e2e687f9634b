//! The two forms of a request with commands on several slots: a [`CrossShard`] for the coordinator, and a plain [`Run`]
//! for a shard that has all their keys. A session records both under the same fingerprint, at the first key's slot, so
//! a retry may use the other form (C10).
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_proto::{CrossShard, ForwardBody, Op, Query, Run, Work};

/// Whether one shard has all that a request declares. `shard_of` tells the shards of slots apart.
pub(crate) fn fits<S: PartialEq>(body: &ForwardBody, shard_of: impl Fn(u16) -> Option<S>) -> bool {
    let run = match body {
        ForwardBody::Write(Op::Run(run)) => &**run,
        ForwardBody::Read(Query::Run(run)) => run,
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            match &request.work {
                Work::Run {
                    database: 0,
                    watched_in: 0,
                    run,
                } => run,
                _ => return false,
            }
        }
        _ => return false,
    };
    let mut shards = kv::slots_of_run(run).map(shard_of);
    let first = shards.next().flatten();
    first.is_some()
        && shards.all(|shard| shard == first)
        // Commands on one slot are sent to the coordinator only if their shard was not enough.
        && kv::has_several_slots(run)
        && !run.commands.iter().any(|args| kv::cross_shard::reaches_further(0, args))
}

/// The slot by which a request is routed if it has the form for a shard.
pub(crate) fn slot_of(body: &ForwardBody) -> Option<u16> {
    kv::address_of_body(body).map(|address| address.slot())
}

/// Gives a request that [`fits`] the form for a shard.
pub(crate) fn for_shard(body: &mut ForwardBody) {
    let writes = matches!(body, ForwardBody::Write(_));
    if let ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) = body
        && let Work::Run { run, .. } = &mut request.work
    {
        *body = std::mem::take(run).into_body(0, writes);
    }
}

/// Undoes [`for_shard`]. `stream` identifies the client's connection.
pub(crate) fn for_coordinator(body: &mut ForwardBody, stream: u64) {
    let (run, writes): (&mut Run, _) = match body {
        ForwardBody::Write(Op::Run(run)) => (run, true),
        ForwardBody::Read(Query::Run(run)) => (run, false),
        _ => return,
    };
    *body = CrossShard::of(stream, 0, std::mem::take(run)).into_body(writes);
}
