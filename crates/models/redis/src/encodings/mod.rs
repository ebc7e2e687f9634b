//! Online conversion of large keys to the encodings of cluster version 11:
//! chunked strings, trees for sorted sets, incremental rehash, and stream indexes (docs/adr/0026).
//!
//! A shard creates the new encodings from its first [`Op::ConversionProgress`](quorate_proto::Op::ConversionProgress) on. Its leader
//! then walks over all keys with [`search`], and proposes a conversion step for each old one. Commands handle
//! both encodings at any time, because a cross-shard transaction can write either.
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

mod scan;
mod sorted_sets;
mod tombstones;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::keys::Keys;
use crate::layout::{self, Generations, Kind, Stored, WHOLE_BYTES_MAX, Walk, unsharded};
use crate::txn::Txn;

pub use crate::layout::walk::Stage;
pub use scan::search;

/// Whether a value is still to be converted.
#[must_use]
pub fn is_old(stored: &Stored) -> bool {
    match stored.kind {
        Kind::String => stored.payload.len() > WHOLE_BYTES_MAX,
        _ => sorted_sets::is_old(stored) || tombstones::is_old(stored),
    }
}

/// Does one bounded step of converting a key. No command can tell the difference.
fn convert(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<(), EngineError> {
    match stored.kind {
        Kind::String => {
            let chunked = keys.put_in_chunks(key, stored)?;
            keys.txn.put(keys.at(key), chunked.encode());
            Ok(())
        }
        _ if sorted_sets::is_old(stored) => sorted_sets::convert(keys, key, stored),
        _ => tombstones::convert(keys, key, stored),
    }
}

impl Keys<'_, '_> {
    /// Applies [`Op::Convert`](quorate_proto::Op::Convert). It expires nothing, since the entry's clock may
    /// be wrong (T3).
    pub(crate) fn convert_key(&mut self, database: u8, key: &[u8]) -> Result<(), EngineError> {
        if database > 0 {
            self.enter(database)?;
        }
        match self.load_even_expired(&self.at(key))? {
            Some(stored) if is_old(&stored) => convert(self, key, &stored),
            _ => Ok(()),
        }
    }

    /// Encodes a value that moves to `key` from elsewhere. The walk may have passed `key` already, so an old
    /// string is converted now, and an old collection requests another pass.
    pub(crate) fn adopt(&mut self, key: &[u8], stored: &Stored) -> Result<Bytes, EngineError> {
        if is_old(stored) && self.has_new_encodings()? {
            if stored.kind == Kind::String {
                return Ok(self.put_in_chunks(key, stored)?.encode());
            }
            if !self.spans_shards {
                Walk::repeat(self.txn, self.generations)?;
            }
        }
        Ok(stored.encode())
    }
}

/// Requests another pass if a cross-shard batch has written a key in an old encoding.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn note_batch(
    txn: &mut Txn<'_>,
    generations: &mut Generations,
    changes: &[(Bytes, Option<Bytes>)],
) -> Result<(), EngineError> {
    let mut values = changes
        .iter()
        .filter(|(row, _)| matches!(row.first(), Some(&(layout::DATA | unsharded::KEY))))
        .filter_map(|(_, value)| Stored::decode(value.as_ref()?).ok());
    if values.any(|stored| is_old(&stored)) {
        Walk::repeat(txn, generations)?;
    }
    Ok(())
}
