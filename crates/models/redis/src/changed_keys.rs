//! Which keys clients must drop from their caches after a write.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::databases::Databases;
use crate::home;
use crate::layout::{HEADER_BYTES, Space};
use crate::txn::Txn;
use crate::waits::{Changed, changed};

/// The keys whose rows are among these, each once; `None` if a database was flushed or swapped. `txn` has written the rows,
/// and `space` is that of the shard's sessions.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn changed_keys(txn: &Txn<'_>, space: Space, rows: &[Bytes]) -> Result<Option<Vec<Bytes>>, EngineError> {
    let is_together = |row: &Bytes| row.first() == Some(&home::KEY);
    let databases = rows
        .iter()
        .any(is_together)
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
            Some(Changed::Key(key)) if !is_together(row) || database_of(row).is_some() => keys.push(key),
            Some(Changed::Key(_)) | None => {}
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(keys))
}
