//! `restore` of some keys into a cluster that has data: its flags, and the two passes over the file.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::num::NonZeroU32;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::time::Instant;

use clap::{Args, ValueEnum};
use quorate_migrate::{Choices, Page, Restore, Tally, UserData};
use quorate_model_etcd::Name;
use quorate_proto::ordered::OrderedPiece;
use quorate_request::KeySpace;

use super::cluster::{Cluster, DEADLINE};
use super::format::{Piece, Reader};
use super::ordered::{self, OldKeys};
use super::{Common, about, block_on, user_data_of, verify};
use crate::cli::Failure;
use crate::ctl::etcd::parse_name;
use crate::migrate::{Existing, Screen, nodes, report, verdict};

pub(super) const HEADING: &str = "Into a cluster that has data";

#[derive(Args, Debug)]
pub(super) struct Selection {
    /// Only this key space [default with the flags below: redis]
    #[arg(long, help_heading = HEADING, value_name = "NAME", conflicts_with_all = ["users", "functions"])]
    key_space: Option<Space>,
    /// Only this one of etcd's key spaces; it is created if need be
    #[arg(long, help_heading = HEADING, value_name = "NAME", value_parser = parse_name)]
    #[arg(conflicts_with_all = ["key_space", "database", "patterns", "existing", "users", "functions"])]
    etcd_key_space: Option<Name>,
    /// Restore that key space under this name
    #[arg(long = "as", help_heading = HEADING, value_name = "NAME", value_parser = parse_name, requires = "etcd_key_space")]
    new_name: Option<Name>,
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

/// `--key-space`
#[derive(ValueEnum, Clone, Copy, Debug)]
enum Space {
    /// The keys of the 16 databases
    Redis,
    /// The ordered keys without transactions, in all column families
    Raw,
    /// The ordered keys with transactions
    Txn,
    /// All key spaces of etcd, in place of the cluster's; needs --replace-ordered
    Etcd,
}

impl Selection {
    pub(super) fn is_given(&self) -> bool {
        let chooses_keys = self.key_space.is_some() || self.database.is_some() || !self.patterns.is_empty();
        chooses_keys || self.etcd_key_space.is_some() || self.existing.is_some() || self.dry_run
    }

    fn patterns(&self) -> Vec<Vec<u8>> {
        self.patterns.iter().cloned().map(OsString::into_vec).collect()
    }
}

/// Restores the chosen keys, and prints the counts.
pub(super) fn restore(
    file: File,
    path: &Path,
    selection: Selection,
    replace_ordered: bool,
    common: &Common,
) -> Result<(), Failure> {
    let begun = Instant::now();
    let space = match selection.key_space {
        None => selection.etcd_key_space.as_ref().map(|_| KeySpace::Etcd),
        Some(Space::Redis) => None,
        Some(Space::Raw) => Some(KeySpace::Raw),
        Some(Space::Txn) => Some(KeySpace::Txn),
        Some(Space::Etcd) => Some(KeySpace::Etcd),
    };
    let is_whole = (replace_ordered || selection.dry_run)
        && selection.patterns.is_empty()
        && selection.database.is_none();
    if matches!(selection.key_space, Some(Space::Etcd)) && !is_whole {
        return Err(Failure::usage(
            "etcd's keys share one history, so they are restored only all together, in place of the present ones: give \
             --replace-ordered, and neither --match nor --database. --etcd-key-space restores one key space",
        ));
    }
    if space.is_some() && selection.database.is_some() {
        return Err(Failure::usage(
            "raw and txn have no databases; --database is for Redis's keys",
        ));
    }
    if space.is_none() && replace_ordered {
        return Err(Failure::usage(
            "--replace-ordered is for raw, txn and etcd; --existing replace overwrites Redis's keys",
        ));
    }
    let old_keys = match selection.existing {
        _ if replace_ordered => OldKeys::Delete,
        Some(Existing::Replace) => OldKeys::Replace,
        Some(Existing::Keep) | None => OldKeys::Keep,
    };
    let screen = Screen::new();
    let ended = match space {
        None => redis_keys(file, path, &selection, common, &screen),
        Some(space) => {
            let restore = ordered::Restore {
                space,
                etcd: (selection.etcd_key_space.clone())
                    .map(|name| (name.clone(), selection.new_name.clone().unwrap_or(name))),
                patterns: selection.patterns(),
                old_keys,
                rate: common.rate,
                observer: &screen,
            };
            ordered_keys(file, path, &restore, &selection, common)
        }
    };
    screen.clear();
    let (tally, verb) = (ended?, if selection.dry_run { "read" } else { "restored" });
    println!("{}", report(&tally, verb, begun.elapsed(), common.json));
    verdict(&tally)
}

fn ordered_keys(
    file: File,
    path: &Path,
    restore: &ordered::Restore<'_>,
    selection: &Selection,
    common: &Common,
) -> Result<Tally, Failure> {
    let file = rereadable(file, path)?;
    let survey = restore.survey(pieces(&file, path)?)?;
    if selection.dry_run {
        return Ok(survey.counts());
    }
    block_on(async {
        let cluster = Cluster::connect(&common.target).await?;
        restore.write(&cluster, survey, pieces(&file, path)?).await
    })
}

fn redis_keys(
    file: File,
    path: &Path,
    selection: &Selection,
    common: &Common,
    screen: &Screen,
) -> Result<Tally, Failure> {
    let nodes = nodes(&common.target, common.target.timeout().saturating_mul(DEADLINE))?;
    let file = rereadable(file, path)?;
    if selection.key_space.is_none() && reader(&file, path)?.ordered.is_some() {
        eprintln!(
            "quorate: the backup's ordered keys are left out; --key-space raw, txn or etcd restores them"
        );
    }
    let restore = Restore {
        choices: Choices {
            existing: selection.existing.map(Into::into),
            database: selection.database,
            into: selection.into,
        },
        patterns: selection.patterns(),
        rate: common
            .rate
            .and_then(|rate| NonZeroU32::new(rate.try_into().unwrap_or(u32::MAX))),
        observer: screen,
    };
    // The survey needs the true deadlines, and the key that tells of an import may come last.
    (&file).rewind().map_err(|error| about(path, error))?;
    let user_data = user_data_of(&verify(&file, path)?);
    let survey = restore.survey(&nodes, pages(&file, path, user_data)?)?;
    if selection.dry_run {
        return Ok(survey.tally);
    }
    Ok(restore.write(survey, pages(&file, path, user_data)?)?)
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

fn pages(file: &File, path: &Path, user_data: UserData) -> Result<impl Iterator<Item = Page>, Failure> {
    let mut reader = reader(file, path)?;
    Ok(std::iter::from_fn(move || match reader.next() {
        Ok(Piece::Page(mut records, _)) => {
            user_data.extract(&mut records);
            Some(Ok(records))
        }
        Ok(Piece::Shard | Piece::Ordered(..)) => Some(Ok(Vec::new())),
        Ok(Piece::End) => None,
        Err(refusal) => Some(Err(about(path, refusal).message)),
    }))
}

/// The pieces of the ordered keys. The rest of the backup is verified before this ends.
fn pieces(file: &File, path: &Path) -> Result<impl Iterator<Item = Result<OrderedPiece, Failure>>, Failure> {
    let mut reader = reader(file, path)?;
    Ok(std::iter::from_fn(move || {
        loop {
            match reader.next() {
                Ok(Piece::Ordered(piece, _)) => return Some(Ok(piece)),
                Ok(Piece::Shard | Piece::Page(..)) => {}
                Ok(Piece::End) => return None,
                Err(refusal) => return Some(Err(about(path, refusal))),
            }
        }
    }))
}
