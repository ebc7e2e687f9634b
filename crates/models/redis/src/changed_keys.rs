//! Which keys clients must drop from their caches after a write.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::layout::databases::Databases;
use crate::layout::{HEADER_BYTES, Space, unsharded};
use crate::txn::Txn;
use crate::waits::{Changed, changed};

/// The keys whose rows are among these, each once; `None` if a database was flushed or swapped. `txn` has written the rows,
/// and `space` is that of the shard's sessions.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn changed_keys(txn: &Txn<'_>, space: Space, rows: &[Bytes]) -> Result<Option<Vec<Bytes>>, EngineError> {
    let is_unsharded = |row: &Bytes| row.first() == Some(&unsharded::KEY);
    let databases = rows
        .iter()
        .any(is_unsharded)
        .then(|| Databases::load(txn, space))
        .transpose()?;
    // Texts of scripts, and the keys of a flushed database that a sweep removes, are in none.
    let database_of = |row: &Bytes| {
        let generation = u64::from_be_bytes(*row.get(HEADER_BYTES..)?.first_chunk()?);
        databases.as_ref()?.under(generation)
    };
    let mut keys = Vec::new();
    for row in rows {
        match changed(row) {
            Some(Changed::Database) => return Ok(None),
            Some(Changed::Key(key)) if !is_unsharded(row) || database_of(row).is_some() => keys.push(key),
            Some(Changed::Key(_)) | None => {}
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(keys))
}
