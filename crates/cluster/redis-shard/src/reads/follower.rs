//! Follower reads: which reads need nothing but the applied rows, and how a follower serves them (R6). A
//! *row* is a key-value pair of the storage engine, and a *view* a snapshot of it. The store has already made
//! sure that the follower has applied enough. `Query::Run` has Redis commands for database 0, and `RunIn` for
//! another database.
//!
//! Codes such as R6 name rules in `docs/internals/rules.md`.

use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, Query, RunIn};
use quorate_storage::engine::{EngineError, View};
use quorate_store::redis_hooks::Found;
use quorate_store::{Applied, Descriptor};

/// Whether a follower may try a request. Only a leader keeps watched keys, blocked clients, and the views
/// from which KEYS and backups read.
pub(crate) fn suits_follower(query: &Query) -> bool {
    match query {
        Query::Get { .. }
        | Query::Exists { .. }
        | Query::StrLen { .. }
        | Query::GetRange { .. }
        | Query::Deadline { .. } => true,
        // A cross-shard transaction may lock one of the slots after the read index was given, which only the
        // leader would know (C15).
        Query::Run(run) if kv::has_several_slots(run) => false,
        Query::Run(run) | Query::RunIn(RunIn { run, .. }) => {
            run.watched.is_empty()
                && kv::watches::asked(query).is_none()
                && kv::scripts::scripted_read(query).is_none()
        }
        _ => false,
    }
}

/// Serves a follower read. The result is [`Found::FOR_LEADER`] if it turns out to need the leader.
pub(crate) fn serve_as_follower(
    view: &dyn View,
    (descriptor, applied): (&Descriptor, Applied),
    wall_ms: u64,
    query: &Query,
) -> Result<Found, EngineError> {
    let time = ReadTime {
        shard_ms: applied.stamp_ms,
        wall_ms,
    };
    if let Some(part) = kv::part(view, descriptor.spaces(), time, query, None)? {
        // The further parts of a long reply are asked of the leader, so it must have the view.
        return Ok(match part.next {
            None => Found::Answer(Answer::Reply(part.tokens), part.counts),
            Some(_) => Found::FOR_LEADER,
        });
    }
    let mut counts = KeyCounts::default();
    Ok(
        match kv::query_counting(view, descriptor.spaces(), time, query, &mut counts)? {
            Read::Answer(answer) => Found::Answer(answer, counts),
            // T2: the key or field must be removed through the log first.
            Read::ExpiredByWall { .. } => Found::FOR_LEADER,
        },
    )
}
