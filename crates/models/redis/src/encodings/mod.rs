//! Online conversion of large keys to the encodings of a higher [`EncodingLevel`] (docs/adr/0026).
//!
//! A log entry raises a shard's level: its first [`Op::ConversionProgress`](quorate_proto::Op::ConversionProgress), or
//! [`Op::BeginPacking`](quorate_proto::Op::BeginPacking). From then on the shard creates the new encodings. Its leader
//! walks over all keys with [`search`], and proposes a conversion step for each old one. Commands handle
//! all encodings at any time, because a cross-shard transaction can write any.
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

mod change;
mod packing;
mod scan;
mod sorted_sets;
mod tombstones;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::keys::Keys;
use crate::layout::{self, EncodingLevel, Generations, Kind, Stored, WHOLE_BYTES_MAX, Walk, unsharded};
use crate::txn::Txn;

pub use crate::layout::walk::Stage;
pub use scan::search;

/// Whether a shard of this level has yet to convert a value. For the first level, the answer is that for the second.
#[must_use]
pub fn is_old(stored: &Stored, level: EncodingLevel) -> bool {
    match stored.kind {
        Kind::String => stored.payload.len() > WHOLE_BYTES_MAX,
        _ => {
            sorted_sets::is_old(stored)
                || tombstones::is_old(stored)
                || level >= EncodingLevel::Packed && packing::is_old(stored)
        }
    }
}

/// Like [`is_old`], for this shard's level. That is looked up only if it matters.
fn is_old_here(stored: &Stored, txn: &Txn<'_>, generations: &mut Generations) -> Result<bool, EngineError> {
    Ok(is_old(stored, EncodingLevel::Packed) && is_old(stored, generations.stage(txn)?.level))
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
        _ if tombstones::is_old(stored) => tombstones::convert(keys, key, stored),
        _ => packing::convert(keys, key, stored),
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
            Some(stored) if is_old_here(&stored, self.txn, self.generations)? => convert(self, key, &stored),
            _ => Ok(()),
        }
    }

    /// Encodes a value that moves to `key` from elsewhere. The walk may have passed `key` already, so an old
    /// string is converted now, and an old collection requests another pass.
    pub(crate) fn adopt(&mut self, key: &[u8], stored: &Stored) -> Result<Bytes, EngineError> {
        if is_old_here(stored, self.txn, self.generations)? && self.creates(EncodingLevel::Indexed)? {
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
    let values = changes
        .iter()
        .filter(|(row, _)| matches!(row.first(), Some(&(layout::DATA | unsharded::KEY))))
        .filter_map(|(_, value)| Stored::decode(value.as_ref()?).ok());
    for stored in values {
        if is_old_here(&stored, txn, generations)? {
            return Walk::repeat(txn, generations);
        }
    }
    Ok(())
}
