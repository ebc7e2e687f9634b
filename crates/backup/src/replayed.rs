//! Makes an ordinary backup from an archive, so that a restore to a time has the options and checks of any restore.
//!
//! An *archive* is a continuous copy of the shards' Raft logs, with occasional snapshots. It is replayed into a
//! temporary storage engine, whose keys are then written to a temporary backup file.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Seek as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use indicatif::ProgressBar;
use quorate_archive::replay::{Fault, Part, State, Users, When, format_time};
use quorate_archive::{Archive, replay};
use quorate_migrate::Failure;
use quorate_model_redis::backup::{DryRun, decode};
use quorate_proto::Record;
use quorate_proto::ordered::OrderedPiece;
use quorate_storage::engine::LsmEngine;

use super::cluster::block_on;
use super::contents::Contents;
use super::format::Writer;
use super::ordered::Tally;

/// Why the state of a replay cannot be written as a backup.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Replay(#[from] Fault),
    #[error("cannot write to TMPDIR: {0}")]
    Io(#[from] io::Error),
    #[error("the replayed keys are inconsistent: {0}")]
    Keys(String),
    #[error(
        "the users of that time are unknown: they changed, or were not archived, at some moment between {} and {}; choose \
         a time outside that period, or restore the keys with --no-users, and then the users of another time with --users",
        format_time(*.from_ms), format_time(*.to_ms)
    )]
    Users { from_ms: u64, to_ms: u64 },
}

/// A backup that was made from an archive.
pub struct Replayed {
    /// A temporary file with the backup.
    pub file: File,
    /// The time that it shows.
    pub time_ms: u64,
    /// Whether the cluster was in *single mode*, in which clients number the databases differently, if the archive
    /// knows.
    pub was_single_mode: Option<bool>,
}

/// Replays an archive up to a time.
///
/// # Errors
/// If the archive lacks that time, or the users of that time although they are wanted.
pub fn replay(archive: &Archive, when: When, wants_users: bool) -> Result<Replayed, Failure> {
    if when == When::Newest {
        block_on(check_not_rebuilt(archive))?;
    }
    with_replay(archive, when, |state| {
        if let (&Users::Unknown { from_ms, to_ms }, true) = (state.users(), wants_users) {
            return Err(Error::Users { from_ms, to_ms });
        }
        Ok(Replayed {
            file: file_of(state)?,
            time_ms: state.time_ms(),
            was_single_mode: state.settings().map(|settings| settings.is_single_mode),
        })
    })
}

/// Refuses to choose a time if the newest one may be that of an empty cluster, which has replaced a lost one.
async fn check_not_rebuilt(archive: &Archive) -> Result<(), Failure> {
    let failed = |error: quorate_archive::Error| Failure::new(error.to_string());
    let catalog = archive.catalog().await.map_err(failed)?;
    let times_ms = archive.times_before_rebuilds(&catalog).await.map_err(failed)?;
    if times_ms.is_empty() {
        return Ok(());
    }
    let choices = Vec::from_iter(
        times_ms
            .iter()
            .map(|time_ms| format!("--at {}", format_time(*time_ms))),
    );
    Err(Failure::new(format!(
        "the cluster may have been rebuilt while it was archived, so choose a time: {} for what it had before, or --at {} \
         for what it has had since",
        choices.join(" or "),
        format_time(catalog.time_ms)
    )))
}

/// Does all that a restore of the archive's newest time does before it writes to a cluster.
///
/// # Errors
/// If such a restore would fail.
pub fn check_newest_time(archive: &Archive) -> Result<(), Failure> {
    let mut dry_run = DryRun::new().map_err(|error| Failure::new(error.to_string()))?;
    with_replay(archive, When::Newest, |state| {
        write(state, &mut io::sink(), |record| dry_run.check(record))
    })
}

/// Replays an archive into a temporary directory, and passes the result to `work`.
fn with_replay<T>(
    archive: &Archive,
    when: When,
    work: impl FnOnce(&State) -> Result<T, Error>,
) -> Result<T, Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::new(error.to_string());
    let directory = tempfile::Builder::new()
        .prefix("quorate-replay")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory = directory.map_err(|error| failed(&Error::Io(error)))?;
    let engine = LsmEngine::open(directory.path()).map_err(|error| failed(&error))?;
    let spinner = ProgressBar::new_spinner().with_message("replaying the archive");
    spinner.enable_steady_tick(Duration::from_millis(200));
    let done = block_on(async {
        let state = replay::replay(archive, when, Box::new(engine)).await;
        work(&state.map_err(|error| failed(&error))?).map_err(|error| failed(&error))
    });
    spinner.finish_and_clear();
    done
}

fn file_of(state: &State) -> Result<File, Error> {
    let mut out = BufWriter::new(tempfile::tempfile()?);
    // The records are checked when the file is read.
    write(state, &mut out, |_| Ok(()))?;
    let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

/// Writes the state as a backup. `check` may refuse a record.
fn write(
    state: &State,
    out: &mut impl Write,
    mut check: impl FnMut(&Record) -> Result<(), String>,
) -> Result<(), Error> {
    let (spaces, functions) = (state.key_spaces()?, state.functions()?);
    let users = match state.users() {
        Users::Known(dump) => Some(&dump[..]),
        Users::Absent | Users::Unknown { .. } => None,
    };
    let mut writer = Writer::begin(out, users, functions.as_deref(), &spaces)?;
    let (mut tally, mut contents) = (spaces.first().map(|_| Tally::default()), Contents::new(0));
    let mut indexes = state.indexes()?;
    let encoded = |piece: &OrderedPiece| {
        let mut bytes = Vec::new();
        piece.encode(&mut bytes);
        bytes
    };
    state.read(&spaces, |part| -> Result<(), Error> {
        match part {
            Part::Ordered(piece) => {
                tally.get_or_insert_default().add(&piece).map_err(Error::Keys)?;
                writer.ordered(out, &encoded(&piece))?;
            }
            Part::Shard(moment) => {
                // The ordered key spaces come first, and end with their summary before the first shard of Redis's
                // keys.
                if let Some(tally) = tally.take() {
                    writer.ordered(out, &encoded(&tally.end()))?;
                }
                writer.shard(out, &moment)?;
                contents.begin_shard(moment).map_err(Error::Keys)?;
                for index in std::mem::take(&mut indexes) {
                    contents.add_index(&index).map_err(Error::Keys)?;
                    writer.index(out, &index)?;
                }
            }
            Part::Page(page) if page.is_empty() => {}
            Part::Page(page) => {
                decode(&page)
                    .and_then(|records| {
                        contents
                            .add(&records)
                            .and_then(|()| records.iter().try_for_each(&mut check))
                    })
                    .map_err(Error::Keys)?;
                writer.page(out, &page)?;
            }
        }
        Ok(())
    })?;
    Ok(writer.end(out, contents.end().map_err(Error::Keys)?)?)
}
