//! Follower reads: which reads need nothing but the applied rows, and how a follower serves them (R6).
//!
//! Codes such as R6 name rules in `docs/internals/rules.md`.

use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, ForwardBody, Query, RunIn};
use quorate_storage::engine::{Engine, EngineError, View};

use super::data_model::Models;
use super::key_space;
use super::reading::{Found, Reading};
use super::requests::needs_quorum;
use crate::records::descriptor::{Applied, Descriptor};

/// Whether a follower may try a request. Only a leader keeps watches, waits, and the views of listings and backups.
pub(crate) fn suits_follower(body: &ForwardBody) -> bool {
    let ForwardBody::Read(query) = body else {
        return false;
    };
    match query {
        Query::Get { .. }
        | Query::Exists { .. }
        | Query::StrLen { .. }
        | Query::GetRange { .. }
        | Query::Deadline { .. } => true,
        // A batch may lock one of the slots after the read index was given, which only the leader would know (C15).
        Query::Run(run) if kv::has_several_slots(run) => false,
        Query::Run(run) | Query::RunIn(RunIn { run, .. }) => {
            run.watched.is_empty()
                && kv::watches::asked(query).is_none()
                && kv::scripts::scripted_read(query).is_none()
        }
        query => query.call().is_some() && !needs_quorum(query),
    }
}

/// Prepares [`serve_as_follower`] for a background job.
pub(crate) fn reading_as_follower(
    models: Models,
    engine: &dyn Engine,
    (descriptor, applied): (&Descriptor, Applied),
    wall_ms: u64,
    query: &Query,
) -> Box<Reading> {
    let (descriptor, query) = (descriptor.clone(), query.clone());
    Reading::now(engine, move |view| {
        serve_as_follower(models, view, (&descriptor, applied), wall_ms, &query)
    })
}

/// Serves a follower read. The result is [`Found::ForLeader`] if it turns out to need the leader.
pub(crate) fn serve_as_follower(
    models: Models,
    view: &dyn View,
    (descriptor, applied): (&Descriptor, Applied),
    wall_ms: u64,
    query: &Query,
) -> Result<Found, EngineError> {
    if let Some(model) = models.of(&descriptor.span) {
        return key_space::read(model, view, (descriptor, applied), query);
    }
    let time = ReadTime {
        shard_ms: applied.stamp_ms,
        wall_ms,
    };
    if let Some(part) = kv::part(view, descriptor.spaces(), time, query, None)? {
        // The further parts of a long reply are asked of the leader, so it must have the view.
        return Ok(match part.next {
            None => Found::Answer(Answer::Reply(part.tokens), part.counts),
            Some(_) => Found::ForLeader,
        });
    }
    let mut counts = KeyCounts::default();
    Ok(
        match kv::query_counting(view, descriptor.spaces(), time, query, &mut counts)? {
            Read::Answer(answer) => Found::Answer(answer, counts),
            // T2: the key or field must be removed through the log first.
            Read::ExpiredByWall { .. } => Found::ForLeader,
        },
    )
}
