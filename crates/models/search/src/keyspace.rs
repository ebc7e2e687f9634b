//! What an index needs to know of the shard that holds it.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::Space;
use quorate_storage::engine::{EngineError, View};

use crate::error::Error;
use crate::schema::Source;

/// A shard of database 0.
#[derive(Clone)]
pub struct Shard<'a> {
    /// The prefix of its rows in the engine. After a split it shares that with other shards.
    pub space: Space,
    /// Its hash slots.
    pub slots: Range<u16>,
    /// Reads its documents.
    pub keyspace: &'a dyn Keyspace,
}

/// Reads a shard's hashes and JSON documents. At the time `now_ms`, the fields of a hash whose deadlines have passed are
/// left out. The deadline of the key itself is only reported.
pub trait Keyspace {
    /// The document at a key, with its values at these fields or JSON paths. `None` unless the key has this type.
    ///
    /// # Errors
    ///
    /// Refuses an invalid path, and values of more than `bytes_max` in all.
    fn document(
        &self,
        view: &dyn View,
        key: (&[u8], Source),
        identifiers: &[Bytes],
        now_ms: u64,
        bytes_max: usize,
    ) -> Result<Option<Document>, Error>;

    /// All fields of a hash, with their values.
    ///
    /// # Errors
    ///
    /// Refuses more than `bytes_max`.
    fn fields(
        &self,
        view: &dyn View,
        key: &[u8],
        now_ms: u64,
        bytes_max: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error>;

    /// The keys of all types in the slots below `end`, from a [position](ListedKey::position) on.
    fn keys<'v>(
        &self,
        view: &'v dyn View,
        from: &[u8],
        end: u16,
    ) -> Box<dyn Iterator<Item = Result<ListedKey, EngineError>> + 'v>;
}

/// The parts of a hash or JSON document that were asked for.
#[derive(Debug, Default)]
pub struct Document {
    /// When the key expires.
    pub deadline_ms: Option<u64>,
    /// When the next of its fields expires.
    pub field_deadline_ms: Option<u64>,
    /// For each field of a hash, its value if it has one. For each JSON path, the JSON texts of its matches.
    pub values: Vec<Vec<Bytes>>,
}

/// A key in a walk over a shard.
#[derive(Debug)]
pub struct ListedKey {
    /// Orders the keys. It begins with the slot, in two big-endian bytes.
    pub position: Bytes,
    /// The key.
    pub key: Bytes,
    /// How much was read for it.
    pub bytes: usize,
}

impl std::fmt::Debug for Shard<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shard")
            .field("space", &self.space)
            .field("slots", &self.slots)
            .finish_non_exhaustive()
    }
}
