//! `backup`, `backup verify` and `restore`. `docs/adr/0011-backup.md` says why they work as they do.
//!
//! | file | what it does |
//! | --- | --- |
//! | `format` | writes and reads the frames of a file |
//! | `contents` | checks that records are a whole backup, and counts them |
//! | `cluster` | connects to the cluster and asks it |
//! | `views`, `walk` | open views of all shards, and read one after the other |
//! | `snapshot` | keeps the keys of one moment for an export |
//! | `take`, `restore` | make a file from a cluster, and the reverse |
//! | `ordered` | reads and restores the ordered key spaces |
//! | `partial` | restores some keys into a cluster that has others |
//! | `time`, `replayed` | parse a time, and make a backup of it from an archive |
//! | `users`, `functions` | read and restore the users, and the libraries of functions |
//! | `destination` | where a backup is written until it is whole |
//! | `pace`, `report` | the rate limit and the progress bar; what is printed at the end |

mod cluster;
mod contents;
mod destination;
mod format;
mod functions;
mod ordered;
mod pace;
mod partial;
mod replayed;
mod report;
mod restore;
mod snapshot;
mod take;
#[cfg(test)]
mod tests;
mod time;
mod users;
mod views;
mod walk;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, Subcommand};
use quorate_migrate::UserData;
use quorate_model_etcd::Name;
use quorate_server::config::ByteSize;

use crate::archive::{Checks, S3Args, Source};
use crate::cli::{Failure, UNKNOWN};
use crate::kv::Target;
use crate::migrate::{Existing, INCOMPLETE};
use cluster::Cluster;
use destination::Destination;
use format::{Piece, Reader};
use pace::Pace;
pub(crate) use replayed::check_newest_time;
use report::Report;
pub(crate) use snapshot::snapshot;
pub(crate) use users::USERS_ADVICE;
use walk::Timing;

/// `backup FILE`
#[derive(Args, Debug)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "Reads all databases as they are at one moment, while the cluster serves. Every write that was \
                  acknowledged before the backup began is in it, and so are the users.\n\nExit codes: 0 backed up; 1 there is \
                  no new backup; 5 it lacks the users, or one of etcd's key spaces whose restore or import has not ended."
)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// The file to write, s3://BUCKET/KEY, or - for standard output. An older file is replaced once the new one is whole
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// Take no backup at all if the users cannot be read
    #[arg(long, hide = true)]
    users: bool,
    /// Leave out the users and the hashes of their passwords. A cluster that is restored then has none
    #[arg(long, conflicts_with = "users")]
    no_users: bool,
    /// Take each shard at a moment of its own; needs no coordinator, but may catch only part of a cross-shard transaction
    #[arg(long)]
    shard_by_shard: bool,
    /// Take only this one of etcd's key spaces, and no other keys
    #[arg(long, value_name = "NAME", value_parser = crate::ctl::etcd::parse_name, conflicts_with_all = ["users", "shard_by_shard"])]
    etcd_key_space: Option<Name>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    s3: S3Args,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Check that a backup or an archive is whole and undamaged, and say what it holds; needs no cluster
    Verify {
        /// The backup: a file, s3://BUCKET/KEY, or - for standard input; or an archive: a directory, or s3://BUCKET/PREFIX
        file: PathBuf,
        /// Exit with 1 if an archive lacks some times between its first and its last
        #[arg(long)]
        fail_on_holes: bool,
        /// Only check that an archive is whole. Otherwise its newest time is replayed too, which needs room for the data in TMPDIR
        #[arg(long)]
        no_replay: bool,
    },
}

/// `restore FILE`
#[derive(Args, Debug)]
#[command(
    after_help = "With --key-space, --database, --match or --existing the cluster may have data, and goes on serving. Each key comes back whole, \
                  and a run that was interrupted can be repeated.\n\nOtherwise the cluster must be empty, and may have any number \
                  of nodes and shards. It forgets all sessions that were opened before the restore ends. At the end the keys are \
                  read back and compared, and the backup's users are added.\n\nExit codes: 0 restored; 1 no key was written; 3 the cluster may hold a part of the \
                  backup; 5 all but what was named as left out."
)]
pub struct RestoreArgs {
    /// The backup: a file, s3://BUCKET/KEY, or - for standard input; or an archive: a directory, or s3://BUCKET/PREFIX.
    /// All but a pipe is verified before anything is written
    file: PathBuf,
    /// Restore the archive's last moment before this time, such as 2027-03-01T14:05:00+01:00, '2027-03-01 13:05 UTC', a
    /// Unix time or '10m ago' [default: its newest time]
    #[arg(long, value_name = "TIME", value_parser = time::parse_time)]
    at: Option<u64>,
    /// Restore that time even if a clock was wrong then. The moment may be off by as much as the clock was
    #[arg(long, requires = "at")]
    ignore_clocks: bool,
    /// First delete all keys of the ordered key spaces, or of the one that --key-space or --etcd-key-space names
    #[arg(long, conflicts_with_all = ["database", "into", "patterns", "existing", "dry_run", "users", "functions"])]
    replace_ordered: bool,
    #[command(flatten)]
    selection: partial::Selection,
    /// Restore the backup's libraries of functions, and no keys
    #[arg(long, help_heading = partial::HEADING, conflicts_with_all = ["database", "into", "patterns", "dry_run", "users"])]
    functions: bool,
    /// Restore the users of the backup, and no keys
    #[arg(long, help_heading = partial::HEADING, conflicts_with_all = ["database", "into", "patterns", "dry_run"])]
    users: bool,
    /// Restore all keys, but not the users. The keys are then open to whoever can use this cluster
    #[arg(long, conflicts_with = "users")]
    no_users: bool,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    s3: S3Args,
}

impl RestoreArgs {
    /// Whether everything is restored, which needs an empty cluster.
    fn is_whole(&self) -> bool {
        !(self.users || self.functions || self.selection.is_given())
    }

    fn wants_users(&self) -> bool {
        self.users || self.is_whole() && !self.no_users
    }
}

#[derive(Args, Debug)]
struct Common {
    /// The most bytes in a second, such as 20MiB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Print the result as one line of JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

fn parse_rate(text: &str) -> Result<u64, String> {
    match text.strip_suffix("/s").unwrap_or(text).parse()? {
        ByteSize(..1024) => Err("the least is 1KiB".to_owned()),
        ByteSize(rate) => Ok(rate),
    }
}

/// Takes a backup, or verifies one.
pub fn backup(args: BackupArgs) -> Result<(), Failure> {
    let (begun, Common { rate, json, target }) = (Instant::now(), args.common);
    let path = match (args.command, args.file) {
        (None, Some(path)) => path,
        (
            Some(BackupCommand::Verify {
                file,
                fail_on_holes,
                no_replay,
            }),
            None,
        ) => {
            let report = match args.s3.open(&file, open)? {
                Source::Archive(archive) => {
                    return crate::archive::verify(
                        &archive,
                        Checks {
                            fail_on_holes,
                            replay: !no_replay,
                        },
                        json,
                    );
                }
                Source::Backup(backup) => verify(&backup, &file)?,
            };
            println!("{}", report.text("verified", begun, json));
            return Ok(());
        }
        _ => return Err(Failure::usage("give either a file to write or `verify FILE`")),
    };
    let object = args.s3.file(&path)?;
    let mut without_users = None;
    let (report, is_stream) = block_on(async {
        let cluster = Cluster::connect(&target).await?;
        let mut users = None;
        if !args.no_users && args.etcd_key_space.is_none() {
            match users::dump(&cluster).await {
                Ok(dump) => users = Some(dump),
                Err(failure) if args.users => return Err(failure),
                // The keys alone are better than no backup.
                Err(failure) => without_users = Some(failure.message),
            }
        }
        let destination = match object {
            Some(object) => Destination::in_bucket(&path, object).await?,
            None => Destination::create(&path)?,
        };
        let is_stream = destination.is_stream();
        let timing = if args.shard_by_shard {
            Timing::ShardByShard
        } else {
            Timing::OneMomentIfKnown
        };
        Ok((
            take::take(
                &cluster,
                destination,
                users,
                args.etcd_key_space.as_ref(),
                timing,
                rate,
            )
            .await?,
            is_stream,
        ))
    })?;
    let text = report.text("backed up", begun, json);
    if is_stream {
        eprintln!("{text}");
    } else {
        println!("{text}");
    }
    let without_users = without_users.map(|why| {
        let advice = if why.contains("NOPERM") {
            USERS_ADVICE
        } else {
            "--no-users accepts that"
        };
        format!("the backup has no users: {why}; {advice}")
    });
    let left_out = (report.ordered.iter().flat_map(|tally| &tally.left_out)).map(|name| {
        format!("etcd's key space {name} is left out, because its restore or import has not ended")
    });
    let gaps: Vec<_> = left_out.chain(without_users).collect();
    match gaps[..] {
        [] => Ok(()),
        _ => Err(Failure::new(gaps.join("; ")).with_code(INCOMPLETE)),
    }
}

/// Restores a backup into an empty cluster, or a part of it into any.
pub fn restore(args: RestoreArgs) -> Result<(), Failure> {
    let (begun, path) = (Instant::now(), args.file.clone());
    let source = args.s3.open(&path, open)?;
    let mut file = match (source, args.at) {
        (Source::Archive(archive), _) => {
            // The replay may take long, so say now what would fail afterwards.
            let occupied =
                async { restore::occupied_database(&Cluster::connect(&args.common.target).await?).await };
            if args.is_whole() && block_on(occupied)?.is_some() {
                eprintln!(
                    "quorate: note: the cluster has keys, so it will be refused; checking the archive first"
                );
            }
            replayed::backup(&archive, &args)?
        }
        (Source::Backup(file), None) => file,
        (Source::Backup(_), Some(_)) => {
            return Err(Failure::usage(
                "--at needs an archive; a backup has only one moment",
            ));
        }
    };
    if args.users {
        let report = verify(&file, &path)?;
        let dump = report.users.ok_or_else(|| about(&path, "it has no users"))?;
        let (has_ordered_keys, existing) = (report.ordered.is_some(), args.selection.existing);
        return block_on(users::restore(&dump, has_ordered_keys, existing, &args.common));
    }
    if args.functions {
        let dump = verify(&file, &path)?
            .functions
            .ok_or_else(|| about(&path, "it has no libraries of functions"))?;
        let existing = args.selection.existing.unwrap_or(Existing::Keep);
        block_on(async {
            functions::restore(&Cluster::connect(&args.common.target).await?, &dump, existing).await
        })?;
        let text = if args.common.json {
            r#"{"has-functions":true}"#
        } else {
            "restored the libraries of functions"
        };
        println!("{text}");
        return Ok(());
    }
    if args.selection.is_given() {
        return partial::restore(file, &path, args.selection, args.replace_ordered, &args.common);
    }
    let is_file = file.metadata().is_ok_and(|about| about.is_file());
    if args.replace_ordered && !is_file {
        return Err(Failure::usage(
            "--replace-ordered needs a file, which is verified before anything is deleted",
        ));
    }
    let report = block_on(async {
        let cluster = Cluster::connect(&args.common.target).await?;
        let (mut user_data, mut wanted) = (UserData { is_of_import: false }, None);
        if is_file {
            let report = verify(&file, &path)?;
            // This must show before --replace-ordered deletes anything.
            if args.wants_users()
                && report.users.as_ref().is_some_and(|dump| !users::is_empty(dump))
                && args.replace_ordered
            {
                users::check_permitted(&cluster).await?;
            }
            (user_data, wanted) = (user_data_of(&report), report.ordered);
            io::Seek::rewind(&mut file).map_err(|error| about(&path, error))?;
        }
        if let Some(database) = restore::occupied_database(&cluster).await? {
            return Err(restore::not_empty(database, is_file));
        }
        if args.replace_ordered {
            let cleared = ordered::clear(&cluster, &wanted.unwrap_or_default()).await;
            cleared.map_err(|failure| failure.with_code(UNKNOWN))?;
        }
        restore::check_no_ordered_keys(&cluster).await?;
        restore::restore(
            &cluster,
            (file, &path),
            user_data,
            args.wants_users(),
            args.common.rate,
        )
        .await
    })?;
    println!("{}", report.text("restored", begun, args.common.json));
    if let Some(restored) = &report.restored_users {
        restored.advise(report.ordered.is_some());
    } else if report.users.is_none() && !args.no_users {
        eprintln!(
            "quorate: warning: the backup has no users. Set them up before clients connect: a cluster without a password serves \
             anybody, and gives etcd's tenants its default key space"
        );
    }
    Ok(())
}

fn verify(input: impl Read, path: &Path) -> Result<Report, Failure> {
    let mut reader = Reader::new(BufReader::new(input), 0).map_err(|error| about(path, error))?;
    let pace = Pace::new("verify", None);
    while reader.next().map_err(|error| about(path, error))? != Piece::End {
        pace.show(reader.contents());
    }
    Ok(reader.into_report())
}

/// What to restore of a verified backup.
fn user_data_of(report: &Report) -> UserData {
    let is_of_import = report.contents.has_import;
    if is_of_import {
        eprintln!(
            "quorate: note: a following import was unfinished at that time, so the keys are those that it had copied"
        );
    }
    UserData { is_of_import }
}

fn open(path: &Path) -> Result<File, Failure> {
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
fn about(path: &Path, error: impl std::fmt::Display) -> Failure {
    match path.to_str() {
        Some("-") => Failure::new(format!("standard input: {error}")),
        _ => Failure::new(format!("{}: {error}", path.display())),
    }
}

fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("cannot watch sockets: {error}")))?;
    runtime.block_on(work)
}
