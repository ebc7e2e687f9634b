//! Finds the keys that a write has changed, for invalidating client-side caches (CLIENT TRACKING). It is given the
//! changed *rows*, which are key-value pairs of the storage engine.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::layout::{Databases, HEADER_BYTES, Space, tags, unsharded};
use crate::txn::Txn;
use crate::waits::{Changed, changed};

/// The distinct keys whose rows are among `rows`; `None` if a database was flushed or swapped. `txn` must
/// already contain the changes. `space` is the shard's session space (the row prefix that a flush keeps).
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn changed_keys(txn: &Txn<'_>, space: Space, rows: &[Bytes]) -> Result<Option<Vec<Bytes>>, EngineError> {
    // Rows of the databases 1 to 15 have a *generation* (a unique number) instead of a database number. Only the
    // table of databases tells whether that generation is still in use.
    let is_unsharded = |row: &Bytes| row.first() == Some(&unsharded::KEY);
    let databases = rows
        .iter()
        .any(is_unsharded)
        .then(|| Databases::load(txn, space))
        .transpose()?;
    // Script sources, and the keys of a flushed database that garbage collection removes, belong to no database.
    let database_of = |row: &Bytes| {
        let generation = u64::from_be_bytes(*row.get(HEADER_BYTES..)?.first_chunk()?);
        let dedicated = Some(tags::of(generation)).filter(|tag| *tag > 0);
        dedicated.or(databases.as_ref()?.under(generation))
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
