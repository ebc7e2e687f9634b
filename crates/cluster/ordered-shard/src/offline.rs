//! Reads ordered shards that an archive's replay has rebuilt, and that no replica serves.

use quorate_model_common::Txn;
use quorate_model_ordered::{self as ordered, BackupCursor};
use quorate_proto::ordered::{OrderedAnswer, OrderedPiece, OrderedRead, OrderedWrite};
use quorate_storage::ShardId;
use quorate_store::StoreError;
use quorate_store::replay::Replay;

use crate::data_model::shard_of;

/// The pairs of a shard of `raw`, as a backup has them.
pub fn raw_pieces(replay: &Replay, shard: ShardId) -> impl Iterator<Item = Result<OrderedPiece, StoreError>> {
    let (view, data) = replay.rows(shard);
    let mut cursor = Some(BackupCursor::default());
    std::iter::from_fn(move || {
        let read = cursor.take()?.read(view, shard_of(data));
        Some(read.map_err(StoreError::from).map(|(piece, next)| {
            cursor = next;
            piece
        }))
    })
}

/// Answers a read.
///
/// # Errors
/// If the engine cannot be read, or a row is damaged.
pub fn read(replay: &Replay, shard: ShardId, read: &OrderedRead) -> Result<OrderedAnswer, StoreError> {
    let (view, data) = replay.rows(shard);
    Ok(ordered::read(view, shard_of(data), read)?)
}

/// The answer that a write would get. Nothing is changed.
///
/// # Errors
/// As [`read`].
pub fn dry_run(replay: &Replay, shard: ShardId, write: &OrderedWrite) -> Result<OrderedAnswer, StoreError> {
    let (view, data) = replay.rows(shard);
    Ok(ordered::apply(&mut Txn::new(view), shard_of(data), write)?)
}
