//! `archive`: the flags, logs and signals of the archiver. The work is done by `quorate_archive`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `s3` | the flags by which all commands reach a bucket |
//! | `verify` | what `backup verify` prints of an archive |

mod s3;
mod verify;

use std::fmt::Display;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{ArgGroup, Args};
use quorate_archive::replay::format_time;
use quorate_archive::{Archive, Destination, Settings, Writer, WriterOptions, follow};
use quorate_backup::USERS_ADVICE;
use quorate_client::{Client, Command};
use quorate_server::config::LogFormat;
use tokio::time::timeout;

use crate::cli::Failure;
use crate::credentials::with_advice;
use crate::kv::{Target, is_single};
use crate::serve::{init_logs, watch_signals};
pub(crate) use s3::{S3Args, Source};
pub(crate) use verify::{Checks, verify};

/// How long a stopping archiver tries to archive the last writes, and then to write its closing piece. Together that is
/// less than the 30 s after which Kubernetes and our systemd unit kill it.
const STOP_MAX: Duration = Duration::from_secs(20);
const CLOSE_MAX: Duration = Duration::from_secs(5);
/// With a longer interval a healthy archive would set off the alert about its age.
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Destinations that were probably meant as subcommands.
const VERBS: [&str; 10] = [
    "check", "help", "info", "list", "ls", "restore", "start", "status", "stop", "verify",
];

/// `archive DESTINATION`
#[derive(Args, Debug)]
#[command(
    after_help = "Copies all data once, and from then on the changes, until SIGTERM or SIGINT. Started again, it resumes. \
                  `quorate backup verify DESTINATION` lists the times that can be restored, and `quorate restore DESTINATION \
                  --at TIME` restores one.\n\nExit codes: 0 stopped by a signal, and all earlier writes can be restored; 1 they \
                  cannot, the destination or the cluster has failed, or another archiver is running; 2 the flags are invalid.",
    group = ArgGroup::new("archives").args(["destination", "id", "all"]).required(true)
)]
pub struct ArchiveArgs {
    /// A directory of its own, or s3://BUCKET/PREFIX
    destination: Option<PathBuf>,
    /// How far back times stay restorable, such as 36h or 30d. What only older times need is deleted [default: as in
    /// the last run, or 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    retention: Option<Duration>,
    /// Fail if the users cannot be read, even where an archive without them would go on
    #[arg(long, hide = true)]
    users: bool,
    /// Leave out the users and the hashes of their passwords. A cluster that is restored then has none
    #[arg(long, conflicts_with_all = ["users", "forget"])]
    no_users: bool,
    /// Write only this often, up to 20s. That saves requests, and the loss of the cluster loses as many more seconds
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    interval: Option<Duration>,
    /// Begin with a new copy of all data, for example because the archive is damaged
    #[arg(long)]
    new_bases: bool,
    /// How long to retry a destination that fails, before exiting
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    retry_for: Duration,
    /// Tell the cluster that this archive is given up, so that it keeps no log for it
    #[arg(long, conflicts_with_all = ["users", "new_bases"])]
    forget: bool,
    /// Give up only the archive or following export with this id, which `ctl status --json` shows
    #[arg(long, value_name = "ID", requires = "forget", value_parser = parse_id)]
    id: Option<u64>,
    /// Give up every archive and every following export, also those that are running
    #[arg(long, requires = "forget")]
    all: bool,
    /// error, warn, info or debug
    #[arg(long, env = "QUORATE_LOG_LEVEL", value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// Write the log as one JSON object a line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    s3: S3Args,
    #[command(flatten)]
    target: Target,
}

fn parse_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "an id has 16 hexadecimal digits".to_owned())
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration < Duration::from_secs(1) => Err("the least is 1s".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = Some(parse_duration(text)?).filter(|interval| *interval <= INTERVAL_MAX);
    interval.ok_or_else(|| format!("the most is {INTERVAL_MAX:?}"))
}

/// Keeps the archive until a signal or a failure.
pub fn run(args: &ArchiveArgs) -> Result<(), Failure> {
    // Even an archiver that is still starting must not exit with 0 before it has the last writes.
    let (stop, exits_at_once) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicBool::new(args.forget)),
    );
    watch_signals(&stop, &exits_at_once)
        .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
    init_logs(
        &args.log_level,
        if args.json {
            LogFormat::Json
        } else {
            LogFormat::Text
        },
    )?;
    let Some(destination) = args.destination.as_ref().filter(|_| !args.forget) else {
        return block_on(forget(args));
    };
    check_not_a_verb(destination)?;
    block_on(keep(args, &args.s3.open_or_new(destination)?, &stop))
}

async fn forget(args: &ArchiveArgs) -> Result<(), Failure> {
    let destination = args
        .destination
        .as_deref()
        .map(Destination::from_path)
        .transpose();
    let destination = destination.map_err(|error| Failure::usage(error.to_string()))?;
    let client = connect(&args.target).await?;
    let forgotten = match args.id {
        Some(id) => follow::forget_id(&client, id).await,
        None => follow::forget(&client, destination.as_ref()).await,
    };
    forgotten.map_err(|error| Failure::new(error.to_string()))?;
    tracing::info!("the cluster has forgotten its archive");
    Ok(())
}

async fn keep(args: &ArchiveArgs, archive: &Archive, stop: &AtomicBool) -> Result<(), Failure> {
    let mut started = None;
    let work = async {
        let client = connect(&args.target).await?;
        let writer = started.insert(start(args, archive, &client).await?);
        Ok::<_, Failure>(follow::follow(&client, writer, stop).await)
    };
    let outcome = match until_stopped(stop, work).await.transpose()? {
        Some(Ok(())) => Ok(()),
        Some(Err(error @ follow::Error::Clock(_))) => Err(about(archive, error)),
        Some(Err(error)) => return Err(about(archive, error)),
        None => Err(about(
            archive,
            format!(
                "the last writes were not archived within {STOP_MAX:?}; the next archiver continues from here"
            ),
        )),
    };
    if let Some(writer) = &mut started {
        match timeout(CLOSE_MAX, writer.close()).await {
            Ok(closed) => closed.map_err(|error| about(archive, error))?,
            Err(_) => tracing::warn!(
                "the archive was not closed in time, so the next archiver will start a little later"
            ),
        }
        let newest_time = (writer.time_ms() > 0).then(|| format_time(writer.time_ms()));
        tracing::info!(newest_time, "stopped");
    }
    outcome
}

/// Catches `quorate archive status`. A script may mean a directory of that name, so it only gets a warning.
fn check_not_a_verb(destination: &Path) -> Result<(), Failure> {
    let Some(verb) = VERBS
        .iter()
        .find(|verb| destination.as_os_str() == **verb && !destination.exists())
    else {
        return Ok(());
    };
    let hint = format!(
        "`quorate archive` has no subcommand `{verb}`: `quorate ctl status` shows an archive's age, and `quorate backup \
         verify DESTINATION` its times. For a directory of that name, write ./{verb}"
    );
    if std::io::stdin().is_terminal() {
        return Err(Failure::usage(hint));
    }
    tracing::warn!("{hint}");
    Ok(())
}

fn describe(settings: Settings) -> String {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    let retention = match settings.retention_ms {
        // The library would count in months of 30.44 days.
        ms if ms.is_multiple_of(DAY_MS) => format!("{}d", ms / DAY_MS),
        ms => humantime::format_duration(Duration::from_millis(ms)).to_string(),
    };
    let users = if settings.has_users { "with" } else { "without" };
    let mode = if settings.is_single_mode {
        ", single mode"
    } else {
        ""
    };
    format!("retention {retention}, {users} users{mode}")
}

async fn start(args: &ArchiveArgs, archive: &Archive, client: &Client) -> Result<Writer, Failure> {
    let cluster = follow::cluster_id(client)
        .await
        .map_err(|error| Failure::new(with_advice(&error.to_string())))?;
    let refusal = if args.no_users {
        None
    } else {
        refusal_of_users(client).await
    };
    let options = WriterOptions {
        retention: args.retention,
        users: refusal.is_none().then_some(!args.no_users),
        is_single_mode: is_single(&args.target)?,
        interval: args.interval.unwrap_or_default(),
        retry_for: args.retry_for,
        checkpoint_at_start: args.new_bases,
        ..WriterOptions::default()
    };
    let writer = archive
        .writer(cluster, options)
        .await
        .map_err(|error| about(archive, error))?;
    if let Some(refusal) = refusal {
        let problem = format!("the users cannot be archived: {refusal}; {USERS_ADVICE}");
        // Stopping an archive that has run without users so far would also lose the times of its keys.
        if args.users || writer.next() == 1 || writer.settings().has_users {
            return Err(about(archive, problem));
        }
        tracing::warn!("{problem}");
    }
    let settings = describe(writer.settings());
    tracing::info!(%archive, %cluster, settings, next_piece = writer.next(), "archiving");
    Ok(writer)
}

/// The cluster's answer if this user may not read the users. Other errors are left to the archiver, which retries.
async fn refusal_of_users(client: &Client) -> Option<String> {
    match client
        .command(&Command::read("QUORATE").arg("USERS").arg("DUMP"))
        .await
    {
        Err(quorate_client::Error::Refused(why)) if why.code() == "NOPERM" => Some(why.to_string()),
        _ => None,
    }
}

async fn connect(target: &Target) -> Result<Client, Failure> {
    Ok(quorate_backup::connect(&crate::migrate::nodes(target, Duration::ZERO)?).await?)
}

/// The result of `work`, or none if it takes more than [`STOP_MAX`] once the flag is set.
async fn until_stopped<T>(flag: &AtomicBool, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    while !flag.load(Ordering::SeqCst) {
        if let Ok(result) = timeout(Duration::from_millis(200), &mut work).await {
            return Some(result);
        }
    }
    tracing::info!("archiving the last writes; a second signal stops at once");
    timeout(STOP_MAX, work).await.ok()
}

/// A failure that concerns an archive.
pub(crate) fn about(archive: &Archive, error: impl Display) -> Failure {
    Failure::new(format!("{archive}: {error}"))
}

/// Runs `work`, and afterwards does not wait for a disk or a name server that hangs.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(format!("cannot watch sockets: {error}")))?;
    let result = runtime.block_on(work);
    runtime.shutdown_background();
    result
}
