//! The flags of `backup`, `backup verify` and `restore`, and what they print. The work is done by `quorate_backup`.
//!
//! `partial` has the flags that restore only some keys, and `time` parses the time to restore.

mod partial;
mod time;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_archive::Archive;
use quorate_archive::replay::{When, format_time};
use quorate_backup::{Settings, Take, WithUsers};
use quorate_model_etcd::Name;
use quorate_server::config::ByteSize;

use crate::archive::{Checks, S3Args, Source};
use crate::cli::Failure;
use crate::kv::{Target, is_single};
use crate::migrate::{Existing, INCOMPLETE, nodes, report};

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
    #[arg(long, conflicts_with_all = ["database", "into", "patterns", "existing", "dry_run", "users", "functions", "indexes"])]
    replace_ordered: bool,
    #[command(flatten)]
    selection: partial::Selection,
    /// Restore the backup's libraries of functions, and no keys
    #[arg(long, help_heading = partial::HEADING, conflicts_with_all = ["database", "into", "patterns", "dry_run", "users"])]
    functions: bool,
    /// Restore the backup's search indexes, and no keys. They are filled from the keys that the cluster has
    #[arg(long, help_heading = partial::HEADING, conflicts_with_all = ["database", "into", "patterns", "dry_run", "users", "functions"])]
    indexes: bool,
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
        !(self.users || self.functions || self.indexes || self.selection.is_given())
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
                Source::Backup(backup) => quorate_backup::verify(&backup, &file)?,
            };
            println!("{}", report.text("verified", begun, json));
            return Ok(());
        }
        _ => return Err(Failure::usage("give either a file to write or `verify FILE`")),
    };
    let object = args.s3.file(&path)?;
    let what = Take {
        users: match (args.users, args.no_users) {
            (true, _) => WithUsers::Required,
            (_, true) => WithUsers::No,
            _ => WithUsers::IfReadable,
        },
        only_etcd: args.etcd_key_space.as_ref(),
        is_shard_by_shard: args.shard_by_shard,
    };
    let taken = quorate_backup::take(&settings(&target, rate)?, &path, object, &what)?;
    let text = taken.report.text("backed up", begun, json);
    if taken.is_stream {
        eprintln!("{text}");
    } else {
        println!("{text}");
    }
    match taken.gaps[..] {
        [] => Ok(()),
        _ => Err(Failure::new(taken.gaps.join("; ")).with_code(INCOMPLETE)),
    }
}

/// Restores a backup into an empty cluster, or a part of it into any.
pub fn restore(args: RestoreArgs) -> Result<(), Failure> {
    let (begun, json) = (Instant::now(), args.common.json);
    let settings = settings(&args.common.target, args.common.rate)?;
    let file = match (args.s3.open(&args.file, open)?, args.at) {
        (Source::Archive(archive), _) => {
            // The replay may take long, so say now what would fail afterwards.
            if args.is_whole() && quorate_backup::has_keys(&settings)? {
                note("note: the cluster has keys, so it will be refused; checking the archive first");
            }
            replay(&archive, &args)?
        }
        (Source::Backup(file), None) => file,
        (Source::Backup(_), Some(_)) => {
            return Err(Failure::usage(
                "--at needs an archive; a backup has only one moment",
            ));
        }
    };
    let backup = (file, args.file.as_path());
    let existing = args.selection.existing.unwrap_or(Existing::Keep).into();
    if args.users {
        let restored = quorate_backup::restore_users(&settings, backup, existing)?;
        if json {
            println!("{}", serde_json::json!({"users": restored.names}));
        } else {
            println!("{}", restored.lines().join("\n"));
        }
        restored.advise(note);
    } else if args.functions {
        quorate_backup::restore_functions(&settings, backup, existing)?;
        if json {
            println!("{}", serde_json::json!({"has-functions": true}));
        } else {
            println!("restored the libraries of functions");
        }
    } else if args.indexes {
        let tally = quorate_backup::restore_indexes(&settings, backup, existing)?;
        println!("{}", report(&tally, "restored", begun.elapsed(), json));
    } else if args.selection.is_given() {
        partial::restore(&settings, backup, &args.selection, args.replace_ordered, json)?;
    } else {
        let report =
            quorate_backup::restore_all(&settings, backup, args.wants_users(), args.replace_ordered)?;
        println!("{}", report.text("restored", begun, json));
        if let Some(restored) = report.restored_users() {
            restored.advise(note);
        } else if !report.has_users() && !args.no_users {
            note(
                "warning: the backup has no users. Set them up before clients connect: a cluster without a password serves \
                 anybody, and gives etcd's tenants its default key space",
            );
        }
    }
    Ok(())
}

/// Replays an archive, and prints up to which time. Returns a temporary file with the backup.
fn replay(archive: &Archive, args: &RestoreArgs) -> Result<File, Failure> {
    let when = match args.at {
        None => When::Newest,
        Some(time_ms) if args.ignore_clocks => When::IgnoringClocks(time_ms),
        Some(time_ms) => When::At(time_ms),
    };
    let begun = Instant::now();
    let replayed = quorate_backup::replay(archive, when, args.wants_users())
        .map_err(|failure| Failure::new(format!("{archive}: {failure}; nothing was written")))?;
    let line = format!(
        "replayed the archive up to {} in {:.1} s",
        format_time(replayed.time_ms),
        begun.elapsed().as_secs_f64()
    );
    if args.common.json {
        eprintln!("{line}");
    } else {
        println!("{line}");
    }
    if let Some(was_single) = replayed
        .was_single_mode
        .filter(|_| !args.users && !args.functions)
    {
        warn_of_other_mode(was_single, &args.common.target);
    }
    Ok(replayed.file)
}

/// Keys keep the cluster's database numbers, so in another mode applications look for them in the wrong database.
fn warn_of_other_mode(was_single: bool, target: &Target) {
    let (archive, cluster, database) = match (was_single, is_single(target)) {
        (true, Ok(false)) => ("was", "is not", 1),
        (false, Ok(true)) => ("was not", "is", 15),
        _ => return,
    };
    eprintln!(
        "quorate: warning: the archived cluster {archive} in single mode, and this one {cluster}: what Redis clients had in \
         database 0 is database {database} here. Give the nodes the same --redis-mode as before"
    );
}

pub(crate) fn settings(target: &Target, rate: Option<u64>) -> Result<Settings, Failure> {
    Ok(Settings::new(nodes(target, Duration::ZERO)?, rate, note))
}

fn note(text: &str) {
    eprintln!("quorate: {text}");
}

fn open(path: &Path) -> Result<File, Failure> {
    Ok(quorate_backup::open(path)?)
}
