//! A helper for the conversion of large keys from old encodings. A conversion takes many log entries, each of which
//! does one bounded *step* on a collection.

use quorate_storage::engine::EngineError;

use crate::collections::Collection;
use crate::keys::Keys;
use crate::layout::{Stored, slot_of};

/// Decodes a collection, lets `step` change it, and writes it back.
pub(super) fn change<T: Collection>(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    stored: &Stored,
    step: impl FnOnce(&mut T, &mut Keys<'_, '_>) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let mut value = T::decode(&stored.payload, slot_of(key))?;
    step(&mut value, keys)?;
    keys.write_collection(key, &value, Some(stored));
    Ok(())
}
