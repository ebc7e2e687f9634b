//! Backs up and restores function libraries, in the format of FUNCTION DUMP.

use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::{Existing, Failure};
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::dump::libraries;

use crate::cluster::unexpected;
use crate::cluster::{Cluster, Settings, block_on};
use crate::reading::{about, verify};

/// Fetches the cluster's function libraries. `None` if there are none.
pub(super) async fn dump(cluster: &Cluster) -> Result<Option<Bytes>, Failure> {
    let command = Command::read("QUORATE").arg("BACKUP").arg("FUNCTIONS");
    let dump = match cluster.ask(&command.slot(DATABASES_SLOT)).await? {
        Reply::Bulk(dump) => Bytes::from(dump),
        other => return Err(unexpected(&other)),
    };
    let all = libraries::read(&dump).map_err(|_| Failure::new("the cluster's libraries cannot be read"))?;
    Ok((!all.is_empty()).then_some(dump))
}

/// Restores the function libraries atomically.
pub(super) async fn restore(cluster: &Cluster, dump: &[u8], existing: Existing) -> Result<(), Failure> {
    // The command is idempotent, so it is retried like a read, without a session.
    let command = Command::read("QUORATE")
        .arg("RESTORE")
        .arg("FUNCTIONS")
        .slot(DATABASES_SLOT)
        .arg(dump);
    let command = match existing {
        Existing::Keep => command,
        Existing::Replace => command.arg("REPLACE"),
    };
    cluster.ask(&command).await.map(drop).map_err(|failure| Failure {
        message: format!("cannot restore the libraries of functions: {}", failure.message),
        ..failure
    })
}

/// Restores the function libraries of a backup, and no keys.
///
/// # Errors
/// If the backup is damaged or has no libraries, or the cluster refuses them.
pub fn restore_functions(
    settings: &Settings,
    (input, path): (impl Read, &Path),
    existing: Existing,
) -> Result<(), Failure> {
    let dump = verify(input, path)?.functions;
    let dump = dump.ok_or_else(|| about(path, "it has no libraries of functions"))?;
    block_on(async { restore(&Cluster::connect(settings).await?, &dump, existing).await })
}
