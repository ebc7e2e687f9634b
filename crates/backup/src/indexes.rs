//! Restores the search indexes of a backup without its keys.

use std::fs::File;
use std::path::Path;

use quorate_migrate::{Existing, Failure, Tally};

use crate::cluster::Settings;
use crate::reading::{about, indexes, rereadable, verify_file};

/// Creates the search indexes of a backup, which the cluster then fills from the keys that it has.
///
/// # Errors
/// If the backup is damaged or has no indexes, or the cluster refuses one.
pub fn restore_indexes(
    settings: &Settings,
    (file, path): (File, &Path),
    existing: Existing,
) -> Result<Tally, Failure> {
    let file = rereadable(file, path)?;
    match verify_file(&file, path)?.contents.indexes.len() {
        0 => Err(about(path, "it has no search indexes")),
        count => {
            quorate_migrate::restore_indexes(&settings.nodes, existing, indexes(&file, path)?.take(count))
        }
    }
}
