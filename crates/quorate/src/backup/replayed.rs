//! Makes an ordinary backup from an archive, so that a restore to a time has the options and checks of any restore.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Seek as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use quorate_archive::Archive;
use quorate_archive::replay::{self, Fault, Part, State, format_time};
use quorate_proto::ordered::OrderedPiece;
use quorate_storage::engine::LsmEngine;
use quorate_store::kv::backup::decode;

use super::block_on;
use super::contents::Contents;
use super::format::Writer;
use super::ordered::Tally;
use crate::cli::Failure;

/// Why the state of a replay cannot be written as a backup.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Replay(#[from] Fault),
    #[error("cannot write to TMPDIR: {0}")]
    Io(#[from] io::Error),
    #[error("the replayed keys are inconsistent: {0}")]
    Keys(String),
}

/// Parses a time by RFC 3339 into milliseconds since the Unix epoch, rounding down.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    let time = chrono::DateTime::parse_from_rfc3339(text).map_err(|_| {
        "give a date, a time and its offset from UTC (RFC 3339), such as 2027-03-01T13:05:00Z or 2027-03-01T14:05:00.250+01:00"
    })?;
    u64::try_from(time.timestamp_millis()).map_err(|_| "the time is before 1970".to_owned())
}

/// Replays an archive up to a time, or else its newest, and prints that time. Returns a temporary file with the backup.
pub(super) fn backup(archive: &Archive, time_ms: Option<u64>, is_json: bool) -> Result<File, Failure> {
    let begun = Instant::now();
    let failed =
        |error: &dyn std::fmt::Display| Failure::new(format!("{archive}: {error}; nothing was written"));
    let directory = tempfile::Builder::new()
        .prefix("quorate-replay")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let directory = directory.map_err(|error| failed(&Error::Io(error)))?;
    let engine = LsmEngine::open(directory.path()).map_err(|error| failed(&error))?;
    let spinner = ProgressBar::new_spinner().with_message("replaying the archive");
    spinner.enable_steady_tick(Duration::from_millis(200));
    let replayed = block_on(async {
        let state = replay::replay(archive, time_ms, Box::new(engine)).await;
        let state = state.map_err(|error| failed(&error))?;
        Ok((file_of(&state).map_err(|error| failed(&error))?, state.time_ms()))
    });
    spinner.finish_and_clear();
    let (file, time_ms) = replayed?;
    let line = format!(
        "replayed the archive up to {} in {:.1} s",
        format_time(time_ms),
        begun.elapsed().as_secs_f64()
    );
    if is_json {
        eprintln!("{line}");
    } else {
        println!("{line}");
    }
    Ok(file)
}

fn file_of(state: &State) -> Result<File, Error> {
    let mut out = BufWriter::new(tempfile::tempfile()?);
    write(state, &mut out)?;
    let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

fn write(state: &State, out: &mut impl Write) -> Result<(), Error> {
    let (spaces, functions) = (state.key_spaces()?, state.functions()?);
    let users = state.users().map(|dump| &dump[..]);
    let mut writer = Writer::begin(out, users, functions.as_deref(), &spaces)?;
    let (mut tally, mut contents) = (spaces.first().map(|_| Tally::default()), Contents::new(0));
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
                if let Some(tally) = tally.take() {
                    writer.ordered(out, &encoded(&tally.end()))?;
                }
                writer.shard(out, &moment)?;
                contents.begin_shard(moment).map_err(Error::Keys)?;
            }
            Part::Page(page) if page.is_empty() => {}
            Part::Page(page) => {
                decode(&page)
                    .and_then(|records| contents.add(&records))
                    .map_err(Error::Keys)?;
                writer.page(out, &page)?;
            }
        }
        Ok(())
    })?;
    Ok(writer.end(out, contents.end().map_err(Error::Keys)?)?)
}

#[cfg(test)]
mod tests {
    use super::parse_time;

    #[test]
    fn a_time_needs_its_offset() {
        assert_eq!(parse_time("1970-01-02T00:00:00Z"), Ok(86_400_000));
        assert_eq!(parse_time("1970-01-02 01:30:00.2509+01:30"), Ok(86_400_250));
        for wrong in [
            "1970-01-02T00:00:00",
            "1970-01-02",
            "yesterday",
            "1969-12-31T23:59:59Z",
            "",
        ] {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
    }
}
