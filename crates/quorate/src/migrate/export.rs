//! `export`: copies the keys of the cluster to a running Redis or into a file, or keeps a Redis or another cluster current.

use std::io::{self, IsTerminal as _};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args, ValueEnum};
use quorate_archive::replay::format_time;
use quorate_client::Endpoint;
use quorate_migrate::{Choices, Export, FollowingExport};
use quorate_model_redis::DATABASES;
use quorate_server::config::LogFormat;

use super::redis::RedisArgs;
use super::{Existing, Screen, nodes, report, verdict};
use crate::cli::Failure;
use crate::kv::Target;
use crate::serve::{init_logs, watch_signals};

/// `export DESTINATION`
#[derive(Args, Debug)]
#[command(after_help = "Takes all keys as they are at one moment, while the cluster serves. That needs the rights of a backup, and room \
                  for one in TMPDIR.\n\nWith --follow, SIGTERM or \
                  SIGINT makes it catch up with that moment; it exits with 0 only if it has. Started again, it resumes.",
    group = ArgGroup::new("following").conflicts_with_all(["format", "existing", "database", "into", "snapshot", "rate", "no_modules"]))]
pub struct ExportArgs {
    /// A redis[s]:// URL, a file that is not there yet, or - for standard output
    destination: String,
    /// The form of the file [default: rdb if its name ends with .rdb]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// What happens to a key that Redis has already; without this, Redis must have no keys
    #[arg(long, value_name = "WHAT", conflicts_with = "format")]
    existing: Option<Existing>,
    /// Take only this database of the cluster [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..u64::from(DATABASES)))]
    database: Option<u64>,
    /// Give that database this number in the destination
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..u64::from(DATABASES)))]
    into: Option<u64>,
    /// Has no effect. Up to release 0.1.5, an export was of one moment only with it
    #[arg(long, hide = true)]
    snapshot: bool,
    /// Leave out JSON documents, Bloom filters and search indexes, which a server takes only with its modules
    #[arg(long)]
    no_modules: bool,
    /// The most keys a second [default: no limit]
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// Copy into an empty Redis or Quorate cluster, and then keep it current
    #[arg(long, group = "following")]
    follow: bool,
    /// End a following export for good, so that its target may be written; works without the cluster too
    #[arg(long, group = "following")]
    detach: bool,
    /// Where a following export keeps its own copy of the data
    #[arg(
        long,
        default_value = "quorate-export",
        value_name = "DIRECTORY",
        requires = "following"
    )]
    state: PathBuf,
    /// Empty the target of an earlier following export of this cluster, and copy anew
    #[arg(long, requires = "following", conflicts_with = "detach")]
    copy_again: bool,
    /// Accept a Redis Cluster as the target, where a transaction is whole only within each master
    #[arg(long, requires = "following")]
    atomic_per_master: bool,
    /// How long to keep trying while the cluster, or the target of --follow, does not answer, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    retry_s: u64,
    /// Print the counts as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    redis: RedisArgs,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Debug)]
enum Format {
    /// An RDB file, which Redis loads when it starts
    Rdb,
    /// Lines of commands, as redis-cli reads them
    Commands,
    /// Commands in Redis's protocol, for redis-cli --pipe
    Resp,
}

/// Exports, and prints the counts.
pub fn run(args: &ExportArgs) -> Result<(), Failure> {
    let begun = Instant::now();
    let mut named = None;
    let redis = args.redis.endpoint(&args.destination, &mut named)?;
    if args.follow || args.detach {
        let target = redis.filter(|_| named.is_none());
        return follow(
            args,
            target.ok_or_else(|| {
                Failure::usage("a following export needs a redis:// URL without a database")
            })?,
        );
    }
    let choices = Choices {
        existing: args.existing.map(Into::into),
        database: args.database.or(named),
        into: args.into.or(named),
    };
    if choices.into.is_some() && choices.database.is_none() {
        return Err(Failure::usage("--into needs --database"));
    }
    if named.is_some_and(|named| named >= u64::from(DATABASES) || choices.into != Some(named)) {
        return Err(Failure::usage(
            "the database of the URL is above 15, or not that of --into",
        ));
    }
    let screen = Screen::new();
    let is_whole = choices.database.is_none();
    let settings = crate::backup::settings(&args.target, None)?;
    let snapshot =
        || quorate_backup::snapshot(&settings, is_whole).map_err(|failure| Failure::from(failure).message);
    let export = Export {
        nodes: nodes(&args.target, Duration::from_secs(args.retry_s))?,
        choices,
        rate: args.rate,
        skips_module_types: args.no_modules,
        snapshot: &snapshot,
        observer: &screen,
    };
    let ended = match redis {
        Some(_) if args.format.is_some() => return Err(Failure::usage("--format is for files")),
        Some(redis) => export.to_redis(&redis),
        None => export.to_file(Path::new(&args.destination), format_of(args)?),
    };
    screen.clear();
    let tally = ended?;
    let report = report(&tally, "exported", begun.elapsed(), args.json);
    if args.destination == "-" {
        eprintln!("{report}");
    } else {
        println!("{report}");
    }
    verdict(&tally)
}

/// `--follow` and `--detach`
fn follow(args: &ExportArgs, target: Endpoint) -> Result<(), Failure> {
    let screen = Screen::new();
    let export = FollowingExport {
        nodes: nodes(&args.target, Duration::from_secs(args.retry_s))?,
        target,
        directory: &args.state,
        copies_again: args.copy_again,
        accepts_redis_cluster: args.atomic_per_master,
        observer: &screen,
    };
    let announce = |verb: &str, time_ms: u64, json: serde_json::Value| {
        if args.json {
            println!("{json}");
        } else {
            println!(
                "{verb}: {} has the writes before {}",
                export.target.addr,
                format_time(time_ms)
            );
        }
    };
    if args.detach {
        export.detach(|time_ms| announce("detached", time_ms, serde_json::json!({"time_ms": time_ms})))?;
        return Ok(());
    }
    let stop = Arc::default();
    watch_signals(&stop, &Arc::default())
        .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
    // The feed logs why it falls behind.
    init_logs("warn", LogFormat::Text)?;
    let followed = export.run(&stop);
    screen.clear();
    let followed = followed?;
    announce("caught up", followed.time_ms, serde_json::json!(followed));
    Ok(())
}

fn format_of(args: &ExportArgs) -> Result<quorate_migrate::Format, Failure> {
    let by_name = Path::new(&args.destination)
        .extension()
        .is_some_and(|end| end == "rdb")
        .then_some(Format::Rdb);
    let format = args.format.or(by_name).ok_or_else(|| {
        Failure::usage("give a file --format rdb, commands or resp; a running Redis is redis://HOST:PORT")
    })?;
    if args.existing.is_some() {
        return Err(Failure::usage("--existing is for a running Redis"));
    }
    if args.destination == "-" && format == Format::Rdb && io::stdout().is_terminal() {
        return Err(Failure::usage("an RDB file is not for a terminal"));
    }
    Ok(match format {
        Format::Rdb => quorate_migrate::Format::Rdb,
        Format::Commands => quorate_migrate::Format::Commands,
        Format::Resp => quorate_migrate::Format::Resp,
    })
}
