//! Rebuilds the cluster's data as it was just before a time, from an archive (rules Y, `docs/adr/0043-archives.md`).
//!
//! An archive is a sequence of *pieces* (stored objects). A replay begins at a *checkpoint*, where the archive has a
//! *base* (snapshot) of every shard. It loads those into a temporary engine, and applies each shard's log up to a
//! position, the *cut*. The result is read like a backup.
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
//! | `loader` | loads the bases, and spools the entries |
//! | `mirror` | goes on from cut to cut, for a following export |
//! | `spool` | keeps entries in a temporary file until they are applied |
//! | `cut` | cuts the logs by time |
//! | `pause` | checks the clocks if the rounds around the time are far apart |
//! | `users` | finds the users of the time |
//! | `batches` | moves the cut so that every cross-shard batch is whole or absent |
//! | `percolator` | does the same for the transactions of the key space `txn` |
//! | `state` | reads the result as the parts of a backup |
//! | `memory` | replays an archive that is kept in memory, for the simulator |
//! | `fault` | what can go wrong |
//!
//! Codes such as Y1 name rules in `docs/internals/rules.md`.

mod batches;
mod chain;
mod cut;
mod fault;
mod loader;
mod memory;
mod mirror;
mod pause;
mod percolator;
mod replayer;
mod spool;
mod state;
mod times;
mod users;

use std::ops::RangeInclusive;

use quorate_storage::engine::Engine;

use crate::{Archive, Catalog};
pub use fault::Fault;
pub use memory::MemoryArchive;
pub use mirror::{Mirror, Moment, Segment};
use replayer::Replayer;
use spool::Spool;
pub use state::{Part, State};
pub use times::{Times, format_time};
pub use users::Users;

/// The time to restore, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    /// The archive's newest time. It is never refused because of a clock.
    Newest,
    /// Just before this time.
    At(u64),
    /// The same, even if the archive shows that a clock was wrong then.
    IgnoringClocks(u64),
}

/// Why a time cannot be restored, and which times can.
#[derive(Debug, thiserror::Error)]
#[error("cannot restore {}: {fault}; {}{}", format_time(*.time_ms), times::describe(.times), self.advice())]
pub struct Refusal {
    /// The time that was asked for.
    pub time_ms: u64,
    /// The cause.
    pub fault: Fault,
    /// The times that can be restored.
    pub times: Vec<RangeInclusive<u64>>,
}

impl Refusal {
    /// After a mistake, users ask for a time that a running archiver has not reached yet.
    fn advice(&self) -> &'static str {
        const LATE_MS: u64 = 60_000;
        let ahead_ms = (self.times.last()).map_or(0, |last| self.time_ms.saturating_sub(*last.end()));
        if matches!(self.fault, Fault::Outside) && (1..=LATE_MS).contains(&ahead_ms) {
            "; if its archiver is running, try again in a few seconds"
        } else {
            ""
        }
    }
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

/// Replays an archive into an empty engine. Blocks its thread while it applies entries.
///
/// # Errors
///
/// If the archive lacks that time, or it or the temporary files cannot be read.
pub async fn replay(archive: &Archive, when: When, engine: Box<dyn Engine>) -> Result<State, Error> {
    let catalog = archive.catalog().await.map_err(Fault::from)?;
    let all = catalog.earliest_ms().map(|from_ms| from_ms..=catalog.time_ms);
    let all = all.filter(|all| !all.is_empty()).ok_or(Fault::Unfinished)?;
    let time_ms = match when {
        When::Newest => catalog.time_ms,
        When::At(time_ms) | When::IgnoringClocks(time_ms) => time_ms,
    };
    // A mistyped time is refused without reading the whole archive.
    let (fault, times) = if all.contains(&time_ms) {
        match read_up_to(archive, &catalog, when, time_ms, engine).await {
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
    when: When,
    time_ms: u64,
    engine: Box<dyn Engine>,
) -> Result<State, Fault> {
    let mut replayer = Replayer::new(
        (catalog.cluster, &catalog.checkpoints),
        when,
        time_ms,
        engine,
        Spool::in_file(&std::env::temp_dir())?,
    )?;
    let mut reader = archive.reader(catalog, replayer.first_piece());
    while !replayer.has_enough() {
        match reader.next_stored().await {
            Ok(Some(stored)) => replayer.push(&stored.piece, &stored.link)?,
            Ok(None) => break,
            // The pieces after the window only serve to check the clocks.
            Err(error) if error.is_loss() && replayer.has_window() => {}
            Err(error) => return Err(error.into()),
        }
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
