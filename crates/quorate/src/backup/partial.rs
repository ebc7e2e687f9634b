//! `restore` of some keys into a cluster that has data: its flags, and the two passes over the file.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::num::NonZeroU32;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::time::Instant;

use clap::Args;
use quorate_migrate::{Choices, Page, Restore, Tally};

use super::cluster::DEADLINE;
use super::format::{Piece, Reader};
use super::{Common, about, verify};
use crate::cli::Failure;
use crate::migrate::{Existing, Screen, nodes, report, verdict};

pub(super) const HEADING: &str = "Into a cluster that has data";

#[derive(Args, Debug)]
pub(super) struct Selection {
    /// Only this database, as Redis clients number it
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = clap::value_parser!(u64).range(..16))]
    database: Option<u64>,
    /// Put that database into this one
    #[arg(long, help_heading = HEADING, value_name = "N", value_parser = clap::value_parser!(u64).range(..16), requires = "database")]
    into: Option<u64>,
    /// Only keys that match this pattern, as for KEYS; may be repeated
    #[arg(long = "match", help_heading = HEADING, value_name = "PATTERN")]
    patterns: Vec<OsString>,
    /// What happens to a key or a user that the cluster has already [default: keep]
    #[arg(long, help_heading = HEADING, value_name = "WHAT")]
    pub(super) existing: Option<Existing>,
    /// Only count the chosen keys
    #[arg(long, help_heading = HEADING)]
    dry_run: bool,
}

impl Selection {
    pub(super) fn is_given(&self) -> bool {
        self.database.is_some() || !self.patterns.is_empty() || self.existing.is_some() || self.dry_run
    }
}

/// Restores the chosen keys, and prints the counts.
pub(super) fn restore(file: File, path: &Path, selection: Selection, common: &Common) -> Result<(), Failure> {
    let (begun, screen) = (Instant::now(), Screen::new());
    let nodes = nodes(&common.target, common.target.timeout().saturating_mul(DEADLINE))?;
    let file = rereadable(file, path)?;
    if reader(&file, path)?.ordered.is_some() {
        eprintln!(
            "quorate: the backup's ordered keys are left out; only a restore of everything writes them"
        );
    }
    let restore = Restore {
        choices: Choices {
            existing: selection.existing.map(Into::into),
            database: selection.database,
            into: selection.into,
        },
        patterns: selection.patterns.into_iter().map(OsString::into_vec).collect(),
        rate: common
            .rate
            .and_then(|rate| NonZeroU32::new(rate.try_into().unwrap_or(u32::MAX))),
        observer: &screen,
    };
    let run = || -> Result<(Tally, &str), Failure> {
        let survey = restore.survey(&nodes, pages(&file, path)?)?;
        if selection.dry_run {
            return Ok((survey.tally, "read"));
        }
        Ok((restore.write(survey, pages(&file, path)?)?, "restored"))
    };
    let ended = run();
    screen.clear();
    let (tally, verb) = ended?;
    println!("{}", report(&tally, verb, begun.elapsed(), common.json));
    verdict(&tally)
}

/// Returns a file that can be read twice, copying a pipe to a temporary file. The whole backup must be verified first,
/// because writes into a live cluster cannot be undone.
fn rereadable(file: File, path: &Path) -> Result<File, Failure> {
    if file.metadata().is_ok_and(|about| about.is_file()) {
        return Ok(file);
    }
    let copy = tempfile::tempfile().map_err(|error| about(path, not_copied(error)))?;
    // Verify while copying, so that input that is not a backup does not fill the disk.
    verify(
        Tee {
            from: file,
            to: &copy,
        },
        path,
    )?;
    Ok(copy)
}

struct Tee<'a> {
    from: File,
    to: &'a File,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.to.write_all(&buffer[..count]).map_err(not_copied)?;
        Ok(count)
    }
}

fn not_copied(error: io::Error) -> io::Error {
    io::Error::other(format!("cannot copy it to TMPDIR: {error}"))
}

fn reader<'a>(mut file: &'a File, path: &Path) -> Result<Reader<BufReader<&'a File>>, Failure> {
    file.rewind().map_err(|error| about(path, error))?;
    Reader::new(BufReader::new(file), 0).map_err(|error| about(path, error))
}

fn pages(file: &File, path: &Path) -> Result<impl Iterator<Item = Page>, Failure> {
    let mut reader = reader(file, path)?;
    Ok(std::iter::from_fn(move || match reader.next() {
        Ok(Piece::Page(records, _)) => Some(Ok(records)),
        Ok(Piece::Shard | Piece::Ordered(..)) => Some(Ok(Vec::new())),
        Ok(Piece::End) => None,
        Err(refusal) => Some(Err(about(path, refusal).message)),
    }))
}
