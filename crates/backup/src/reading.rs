//! Opens and verifies a backup file, and iterates over its parts.
//!
//! A backup holds Redis's keys in *pages* of records, and the *ordered* key spaces (`raw`, `txn` and `etcd`) in
//! *pieces*.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use quorate_migrate::{Failure, Page, UserData};
use quorate_model_redis::backup::Definition;
use quorate_proto::ordered::OrderedPiece;

use crate::format::{Piece, Reader};
use crate::pace::Pace;
use crate::report::Report;

/// Reads a whole backup, and says what it holds. `path` names it in errors.
///
/// # Errors
/// If it is cut short or damaged.
pub fn verify(input: impl Read, path: &Path) -> Result<Report, Failure> {
    // The 0 is a start time for comparing keys by their remaining life, which only a full restore does.
    let mut reader = Reader::new(BufReader::new(input), 0).map_err(|error| about(path, error))?;
    let pace = Pace::new("verify", None);
    while reader.next().map_err(|error| about(path, error))? != Piece::End {
        pace.show(reader.contents());
    }
    Ok(reader.into_report())
}

/// The filter that keeps the bookkeeping of imports and exports out of a restore of this verified backup.
pub(crate) fn user_data_of(report: &Report, note: fn(&str)) -> UserData {
    let is_of_import = report.contents.has_import;
    if is_of_import {
        note(
            "note: a following import was unfinished at that time, so the keys are those that it had copied",
        );
    }
    UserData { is_of_import }
}

/// Opens a backup, or standard input for `-`.
///
/// # Errors
/// If it cannot be read.
pub fn open(path: &Path) -> Result<File, Failure> {
    let opened = match path.to_str() {
        Some("-") if io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "standard input is a terminal; name a file or use a pipe",
            ));
        }
        Some("-") => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        _ => File::open(path),
    };
    opened.map_err(|error| about(path, error))
}

/// A failure to read a backup.
pub(crate) fn about(path: &Path, error: impl std::fmt::Display) -> Failure {
    match path.to_str() {
        Some("-") => Failure::new(format!("standard input: {error}")),
        _ => Failure::new(format!("{}: {error}", path.display())),
    }
}

/// Returns a file that can be read twice, copying a pipe to a temporary file. The whole backup must be verified first,
/// because writes into a live cluster cannot be undone.
pub(crate) fn rereadable(file: File, path: &Path) -> Result<File, Failure> {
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

pub(crate) fn pages(
    file: &File,
    path: &Path,
    user_data: UserData,
) -> Result<impl Iterator<Item = Page>, Failure> {
    let mut reader = reader(file, path)?;
    Ok(std::iter::from_fn(move || match reader.next() {
        Ok(Piece::Page(mut records, _)) => {
            user_data.extract(&mut records);
            Some(Ok(records))
        }
        Ok(Piece::Shard | Piece::Index(_) | Piece::Ordered(..)) => Some(Ok(Vec::new())),
        Ok(Piece::End) => None,
        Err(refusal) => Some(Err(about(path, refusal).message)),
    }))
}

/// The pieces of the ordered keys. The rest of the backup is verified before this ends.
pub(crate) fn pieces(
    file: &File,
    path: &Path,
) -> Result<impl Iterator<Item = Result<OrderedPiece, Failure>>, Failure> {
    picked(file, path, |piece| match piece {
        Piece::Ordered(piece, _) => Some(piece),
        _ => None,
    })
}

pub(crate) fn indexes(
    file: &File,
    path: &Path,
) -> Result<impl Iterator<Item = Result<Definition, Failure>>, Failure> {
    picked(file, path, |piece| match piece {
        Piece::Index(index) => Some(index),
        _ => None,
    })
}

fn picked<T>(
    file: &File,
    path: &Path,
    pick: fn(Piece) -> Option<T>,
) -> Result<impl Iterator<Item = Result<T, Failure>>, Failure> {
    let mut reader = reader(file, path)?;
    Ok(std::iter::from_fn(move || {
        loop {
            match reader.next() {
                Ok(Piece::End) => return None,
                Ok(piece) => {
                    if let Some(picked) = pick(piece) {
                        return Some(Ok(picked));
                    }
                }
                Err(refusal) => return Some(Err(about(path, refusal))),
            }
        }
    }))
}

/// Verifies a file from its start, and leaves it there.
pub(crate) fn verify_file(mut file: &File, path: &Path) -> Result<Report, Failure> {
    file.rewind().map_err(|error| about(path, error))?;
    let report = verify(file, path)?;
    file.rewind().map_err(|error| about(path, error))?;
    Ok(report)
}
