//! Reads a consistent view of a shard as a sequence of snapshot chunks.
//!
//! `send` calls this for a Raft snapshot. The shard's data model exports the key-value pairs of the shard's
//! *span* (its range of slots or keys) from its *spaces* (its key prefixes in the storage engine).

use bytes::Bytes;
use quorate_model_common::{Exported, Spaces};
use quorate_proto::encode_pair;
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View};

use crate::model::Models;

/// The content of a chunk.
pub(super) struct Chunk {
    /// The chunk begins after this key; `None` for the first chunk.
    pub(super) after: Option<Bytes>,
    /// The encoded key-value pairs. Their keys lack the shard's prefix in the engine, which differs at the receiver.
    pub(super) pairs: Bytes,
    pub(super) crc: u32,
    /// The key after which the next chunk begins; `None` for the last chunk.
    pub(super) more: Option<Bytes>,
}

/// Reads up to `count` chunks of about `bytes` each, or fewer if large values make them oversized.
pub(super) fn read_chunks(
    models: Models,
    view: &dyn View,
    (spaces, span): (Spaces, &Span),
    mut after: Option<Bytes>,
    (count, bytes): (usize, usize),
) -> Result<Vec<Chunk>, EngineError> {
    let (mut chunks, mut total) = (Vec::new(), 0);
    loop {
        let Exported { pairs, more } =
            models
                .of(span)
                .export(view, (spaces, span), after.as_deref(), bytes)?;
        let mut encoded = Vec::new();
        for (key, value) in &pairs {
            encode_pair(&mut encoded, key, value);
        }
        total += encoded.len().max(bytes);
        chunks.push(Chunk {
            after: std::mem::replace(&mut after, more.clone()),
            crc: crc32c::crc32c(&encoded),
            pairs: encoded.into(),
            more,
        });
        if after.is_none() || total >= count.saturating_mul(bytes) {
            return Ok(chunks);
        }
    }
}
