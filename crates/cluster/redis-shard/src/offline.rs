//! Reads Redis data from a [`Replay`]: shards that were rebuilt by applying their logs outside a cluster. It gives the keys,
//! functions and search indexes in the form in which a backup gets them from a leader, and the state of unfinished cross-shard
//! transactions.

#![allow(
    clippy::missing_errors_doc,
    reason = "each fails if the engine cannot be read, or a row is damaged"
)]

use crate::coordinator::decisions;
use bytes::Bytes;
use quorate_model_common::layout::malformed;
use quorate_model_redis::backup::Cursor;
use quorate_model_redis::commands::dump::libraries;
use quorate_model_redis::request::{Internal, Step, wire};
use quorate_model_redis::{self as kv, Read, ReadTime, backup};
use quorate_model_search::{self as search, Definition};
use quorate_proto::{Answer, BatchId, ForwardBody, Prepare, Token};
use quorate_storage::ShardId;
use quorate_store::replay::Replay;
use quorate_store::{Applied, Descriptor, StoreError};

use crate::participant::prepared;

fn time_of(applied: Applied, wall_ms: u64) -> ReadTime {
    ReadTime {
        shard_ms: applied.stamp_ms,
        wall_ms,
    }
}

/// The pages of records of a shard of Redis's keys, without what has expired at `wall_ms`.
pub fn pages(
    replay: &Replay,
    shard: ShardId,
    wall_ms: u64,
) -> impl Iterator<Item = Result<Bytes, StoreError>> {
    let (view, of, applied) = replay.state(shard);
    let state = (of.spaces(), time_of(applied, wall_ms));
    let mut cursor = Some(Cursor::first(of.span.first_slot()));
    std::iter::from_fn(move || {
        let page = backup::page(view, state, &of.span.slots(), &cursor.take()?);
        Some(page.map_err(StoreError::from).map(|page| {
            cursor = page.next;
            page.records
        }))
    })
}

/// The payload of FUNCTION DUMP, if the shard has any library.
pub fn functions(replay: &Replay, shard: ShardId) -> Result<Option<Bytes>, StoreError> {
    let (view, of, applied) = replay.state(shard);
    let step = Step::on_libraries(Internal::ShowLibraries, false, ["dump".into()]);
    let time = time_of(applied, applied.stamp_ms);
    if let ForwardBody::Read(query) = wire::encode_step(0, step)
        && let Read::Answer(Answer::Reply(reply)) = kv::query(view, of.spaces(), time, &query)?
        && let Some(Token::Bulk(dump)) = reply.tokens().next()
        && let Ok(codes) = libraries::read(&dump)
    {
        return Ok((!codes.is_empty()).then_some(dump));
    }
    Err(malformed("libraries of functions").into())
}

/// The search indexes that all these shards have. They differ only if some of them were flushed alone.
pub fn indexes(replay: &Replay, shards: &[&Descriptor]) -> Result<Vec<Definition>, StoreError> {
    let Some((first, others)) = shards.split_first() else {
        return Ok(Vec::new());
    };
    let view = replay.state(first.shard).0;
    let mut indexes = search::definitions(view, first.space, &first.span.slots())?;
    for of in others {
        if indexes.is_empty() {
            break;
        }
        let names = search::names(view, (of.space, &[of.span.slots()]))?;
        indexes.retain(|index| names.binary_search(&index.name).is_ok());
    }
    Ok(indexes)
}

/// The cross-shard batches that a shard has prepared and not finished.
pub fn prepared(replay: &Replay, shard: ShardId) -> Result<Vec<Prepare>, StoreError> {
    let (view, of, _) = replay.state(shard);
    Ok(prepared::load(view, of)?)
}

/// The batches that a coordinator has committed and not forgotten.
pub fn decisions(replay: &Replay, coordinator: ShardId) -> Result<Vec<BatchId>, StoreError> {
    let (view, of, _) = replay.state(coordinator);
    Ok(decisions::kept((view, of.sessions))?.into_keys().collect())
}
