//! The forms of large keys that came with [`LargeKeys`](quorate_proto::Feature::LargeKeys): when a shard may create them, and
//! how it converts the keys that it has (docs/adr/0026).
//!
//! A shard creates new forms from its first [`Op::Walked`](quorate_proto::Op::Walked) on. Its leaders then [`search`] its keys
//! once. Commands handle both forms at any time, because a transaction over shards can bring either.

mod orders;
mod search;
mod walk;
mod wear;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::collections::Generations;
use crate::keys::Keys;
use crate::strings::WHOLE_BYTES_MAX;
use crate::txn::Txn;
use crate::value::{Kind, Stored};
use crate::{home, layout};

pub use search::search;
pub use walk::Stage;
pub(crate) use walk::{WALK, Walk};

/// Whether a value is still to be converted.
#[must_use]
pub fn is_old(stored: &Stored) -> bool {
    match stored.kind {
        Kind::String => stored.payload.len() > WHOLE_BYTES_MAX,
        _ => orders::is_old(stored) || wear::is_old(stored),
    }
}

/// Whether older nodes could not read a value.
pub(crate) fn is_new(stored: &Stored) -> bool {
    match stored.kind {
        Kind::String => stored.is_chunked,
        _ => orders::is_new(stored) || wear::is_new(stored),
    }
}

/// Takes one bounded step towards the new form. No command can tell the difference.
fn convert(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<(), EngineError> {
    match stored.kind {
        Kind::String => {
            let chunked = keys.put_in_chunks(key, stored)?;
            keys.txn.put(keys.at(key), chunked.encode());
            Ok(())
        }
        _ if orders::is_old(stored) => orders::convert(keys, key, stored),
        _ => wear::convert(keys, key, stored),
    }
}

impl Keys<'_, '_> {
    /// Whether new forms may be created. That is replicated state, so it is the same on every replica and in every replay.
    pub(crate) fn has_new_forms(&mut self) -> Result<bool, EngineError> {
        self.generations.has_new_forms(self.txn)
    }

    /// Applies [`Op::Convert`](quorate_proto::Op::Convert). It lets nothing expire, since the entry's clock may be wrong (T3).
    pub(crate) fn convert_key(&mut self, database: u8, key: &[u8]) -> Result<(), EngineError> {
        if database > 0 {
            self.enter(database)?;
        }
        match self.load_even_expired(&self.at(key))? {
            Some(stored) if is_old(&stored) => convert(self, key, &stored),
            _ => Ok(()),
        }
    }

    /// Returns what a key is to hold that gets a value from elsewhere. The walk may have passed that key.
    pub(crate) fn adopt(&mut self, key: &[u8], stored: &Stored) -> Result<Bytes, EngineError> {
        if is_old(stored) && self.has_new_forms()? {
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

/// Has the keys walked again if a batch over shards has written one in an old form. Returns whether it has written a new form.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn note_batch(
    txn: &mut Txn<'_>,
    generations: &mut Generations,
    changes: &[(Bytes, Option<Bytes>)],
) -> Result<bool, EngineError> {
    let values = changes
        .iter()
        .filter(|(row, _)| matches!(row.first(), Some(&(layout::DATA | home::KEY))))
        .filter_map(|(_, value)| Stored::decode(value.as_ref()?).ok());
    let (mut has_old, mut has_new) = (false, false);
    for stored in values {
        has_old |= is_old(&stored);
        has_new |= is_new(&stored);
    }
    if has_old {
        Walk::repeat(txn, generations)?;
    }
    Ok(has_new)
}
