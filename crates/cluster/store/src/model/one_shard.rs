//! The two forms of a request on several keys: a [`CrossShard`] for the coordinator, and an [`Op::Run`], [`Query::Run`]
//! or [`Op::Each`] for a shard that has all the keys. A session records both forms under the same fingerprints and at
//! the same slots, so a retry may use the other form (C10).
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::mem::take;

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{CrossShard, ForwardBody, Op, Query, Run, Unsplittable, Work};

/// Whether one shard has all that a request of either form declares. `shard_of` tells the shards of slots apart.
pub(crate) fn fits<S: PartialEq>(body: &ForwardBody, shard_of: impl Fn(u16) -> Option<S>) -> bool {
    let run_fits = |run: &Run| {
        are_same(kv::slots_of_run(run).map(&shard_of))
            // Commands on one slot are sent to the coordinator only if their shard was not enough.
            && kv::has_several_slots(run)
            && !run.commands.iter().any(|args| kv::cross_shard::reaches_further(0, args))
    };
    let pairs_fit = |pairs: &[(Bytes, Option<Bytes>)]| {
        pairs.len() > 1 && are_same(pairs.iter().map(|(key, _)| shard_of(kv::slot_of(key))))
    };
    match body {
        ForwardBody::Write(Op::Run(run)) => run_fits(run),
        ForwardBody::Read(Query::Run(run)) => run_fits(run),
        ForwardBody::Write(Op::Each(pairs)) => pairs_fit(pairs),
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            let is_read = matches!(body, ForwardBody::Read(_));
            match &request.work {
                // A shard runs a gathered pipeline only as a write.
                Work::Run { run, .. } if is_read && kv::scripts::gathered::steps(run).next().is_some() => {
                    false
                }
                Work::Run {
                    database: 0,
                    watched_in: 0,
                    run,
                } => run_fits(run),
                Work::Each(pairs) => pairs_fit(pairs),
                Work::Run { .. } | Work::Settle { .. } | Work::Moment { .. } => false,
            }
        }
        _ => false,
    }
}

fn are_same<S: PartialEq>(mut shards: impl Iterator<Item = Option<S>>) -> bool {
    let first = shards.next().flatten();
    first.is_some() && shards.all(|shard| shard == first)
}

/// The slot by which a request is routed if it has the form for a shard.
pub(crate) fn slot_of(body: &ForwardBody) -> Option<u16> {
    kv::address_of_body(body).map(|address| address.slot())
}

/// The request, if it has the form for a coordinator.
pub(crate) fn cross_shard(body: &ForwardBody) -> Option<&CrossShard> {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            Some(request)
        }
        _ => None,
    }
}

/// The slot by which a request of either form is routed.
pub(crate) fn destination_of(body: &ForwardBody) -> u16 {
    let number = cross_shard(body).map_or(0, |request| request.coordinator);
    slot_of(body).unwrap_or(Unsplittable::coordinator(number).slot())
}

/// Gives a request that [`fits`] the form for a shard.
pub(crate) fn for_shard(body: &mut ForwardBody) {
    let writes = matches!(body, ForwardBody::Write(_));
    if let ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) = body
    {
        *body = match &mut request.work {
            Work::Run { run, .. } => take(run).into_body(0, writes),
            Work::Each(pairs) => ForwardBody::Write(Op::Each(take(pairs))),
            work => unreachable!("{work:?} fits no shard"),
        };
    }
}

/// Undoes [`for_shard`]. `stream` identifies the client's connection.
pub(crate) fn for_coordinator(body: &mut ForwardBody, stream: u64) {
    *body = match body {
        ForwardBody::Write(Op::Run(run)) => CrossShard::of(stream, 0, take(&mut **run)).into_body(true),
        ForwardBody::Read(Query::Run(run)) => CrossShard::of(stream, 0, take(run)).into_body(false),
        ForwardBody::Write(Op::Each(pairs)) => {
            let work = Work::Each(take(pairs));
            CrossShard::new(stream, work).into_body(true)
        }
        _ => return,
    };
}
