//! Rebuilds the cluster's data as it was just before a time, from an archive (rules Y, `docs/adr/0043-archives.md`).
//!
//! A replay loads the bases of one checkpoint into a temporary engine, and applies each shard's log up to a *cut*. The
//! result is read like a backup.
//!
//! The archiver reads all shards in *rounds*, and ends each with a record that says when it began and ended. What was
//! read in a round that ended before the time is applied at once. The next rounds are the *window*, in which the cut is
//! looked for:
//!
//! ```text
//!                                           time
//! ... --[ round ]--[ round ]--[ round ]--  --|--  --[ round ]--[ round ]-- ...
//!          applied at once    |<------------------- window ------------->|
//!                             before the time   by the entries' stamps   after the time
//! ```
//!
//! Shards are read at different moments, and their leaders' clocks differ. So a cut by time alone can have the second
//! phase of a transaction in one shard and lack its first phase in another. Whatever an entry depends on was committed
//! before it, and is therefore in the next round at the latest. That is why the window has a round after the time.
//!
//! | file | what it does |
//! | --- | --- |
//! | `chain` | checks that the records from a checkpoint on have no gap |
//! | `times` | finds the times that can be restored |
//! | `replayer` | takes the pieces, and applies what lies before the window |
//! | `spool` | keeps entries in a temporary file until they are applied |
//! | `cut` | cuts the logs by time |
//! | `batches` | moves the cut so that every cross-shard batch is whole or absent |
//! | `percolator` | does the same for the transactions of the key space `txn` |
//! | `state` | reads the result as the parts of a backup |
//! | `fault` | what can go wrong |
//!
//! Codes such as Y1 name rules in `docs/internals/rules.md`.

mod batches;
mod chain;
mod cut;
mod fault;
mod percolator;
mod replayer;
mod spool;
mod state;
mod times;

use std::ops::RangeInclusive;

use quorate_storage::engine::Engine;

use crate::{Archive, Catalog};
pub use fault::Fault;
use replayer::Replayer;
pub use state::{Part, State};
pub use times::{Times, format_time};

/// Why a time cannot be restored, and which times can.
#[derive(Debug, thiserror::Error)]
#[error("cannot restore {}: {fault}; {}", format_time(*.time_ms), times::describe(.times))]
pub struct Refusal {
    /// The time that was asked for.
    pub time_ms: u64,
    /// The cause.
    pub fault: Fault,
    /// The times that can be restored.
    pub times: Vec<RangeInclusive<u64>>,
}

/// A failed replay.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The archive lacks something that this time needs.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Anything else.
    #[error(transparent)]
    Failed(#[from] Fault),
}

/// Replays an archive into an empty engine, up to just before `time_ms`, or else up to the archive's newest time. Blocks
/// its thread while it applies entries.
///
/// # Errors
///
/// If the archive lacks that time, or it or the temporary files cannot be read.
pub async fn replay(
    archive: &Archive,
    time_ms: Option<u64>,
    engine: Box<dyn Engine>,
) -> Result<State, Error> {
    let catalog = archive.catalog().await.map_err(Fault::from)?;
    let first = catalog.checkpoints.first();
    let Some(first) = first.filter(|first| first.from_ms <= catalog.time_ms) else {
        return Err(Fault::Unfinished.into());
    };
    let (time_ms, all) = (
        time_ms.unwrap_or(catalog.time_ms),
        first.from_ms..=catalog.time_ms,
    );
    // A mistyped time is refused without reading the whole archive.
    let (fault, times) = if all.contains(&time_ms) {
        match read_up_to(archive, &catalog, time_ms, engine).await {
            Ok(state) => return Ok(state),
            Err(fault) if fault.is_hole() => (fault, times(archive, &catalog).await?),
            Err(fault) => return Err(fault.into()),
        }
    } else {
        (Fault::Outside, vec![all])
    };
    Err(Refusal {
        time_ms,
        fault,
        times,
    }
    .into())
}

async fn read_up_to(
    archive: &Archive,
    catalog: &Catalog,
    time_ms: u64,
    engine: Box<dyn Engine>,
) -> Result<State, Fault> {
    let mut replayer = Replayer::new(catalog, time_ms, engine)?;
    let mut reader = archive.reader(catalog, replayer.first_piece());
    while !replayer.has_enough() {
        replayer.push(&reader.next().await?.ok_or(Fault::Outside)?)?;
    }
    replayer.finish()
}

/// Reads the whole archive, to find the times that can be restored.
async fn times(archive: &Archive, catalog: &Catalog) -> Result<Vec<RangeInclusive<u64>>, Fault> {
    let first = catalog.checkpoints.first().map_or(1, |first| first.first);
    let (mut reader, mut times) = (archive.reader(catalog, first), Times::new(catalog));
    loop {
        match reader.next().await {
            // A fault shows in the result, as the end of a range.
            Ok(Some(piece)) => drop(times.push(&piece)),
            Ok(None) => return Ok(times.finish()),
            Err(error) if error.is_loss() => {}
            Err(error) => return Err(error.into()),
        }
    }
}
