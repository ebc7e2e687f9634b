//! `archive`: the flags, logs and signals of the archiver. The work is done by `quorate_archive`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `s3` | the flags by which all commands reach a bucket |
//! | `verify` | what `backup verify` prints of an archive |

mod s3;
mod verify;

use std::fmt::Display;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use quorate_archive::{Archive, Writer, WriterOptions, follow};
use quorate_client::{Client, Options};
use quorate_server::config::LogFormat;
use tokio::time::timeout;

use crate::cli::Failure;
use crate::credentials::with_advice;
use crate::kv::Target;
use crate::serve::{init_logs, watch_signals};
pub(crate) use s3::S3Args;
pub(crate) use verify::verify;

/// How long a stopping archiver tries to write its last piece.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// `archive DESTINATION`
#[derive(Args, Debug)]
#[command(
    after_help = "Copies all data once, and from then on the changes, until SIGTERM or SIGINT. Started again, it resumes. \
                  `quorate backup verify DESTINATION` lists the times that can be restored, and `quorate restore DESTINATION \
                  --at TIME` restores one.\n\nExit codes: 0 stopped by a signal; 1 the destination or the cluster has failed, \
                  or another archiver is running; 2 the flags are invalid."
)]
pub struct ArchiveArgs {
    /// A directory of its own, or s3://BUCKET/PREFIX
    #[arg(required_unless_present = "forget")]
    destination: Option<PathBuf>,
    /// How far back times stay restorable, such as 36h or 30d. What only older times need is deleted
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = parse_duration)]
    retention: Duration,
    /// Include the users, with the hashes of their passwords
    #[arg(long)]
    users: bool,
    /// Begin with a new copy of all data, for example because the archive is damaged
    #[arg(long)]
    new_bases: bool,
    /// How long to retry a destination that fails, before exiting
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    retry_for: Duration,
    /// Tell the cluster that it is not archived any more, so that it keeps no log for that and reports no age
    #[arg(long, conflicts_with_all = ["destination", "users", "new_bases"])]
    forget: bool,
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

fn parse_duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration < Duration::from_secs(1) => Err("the least is 1s".to_owned()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// Keeps the archive until a signal or a failure.
pub fn run(args: &ArchiveArgs) -> Result<(), Failure> {
    let (stop, starting) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(true)));
    watch_signals(&stop, &starting)
        .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
    init_logs(
        &args.log_level,
        if args.json {
            LogFormat::Json
        } else {
            LogFormat::Text
        },
    )?;
    let Some(destination) = &args.destination else {
        return block_on(async {
            follow::forget(&connect(&args.target).await?)
                .await
                .map_err(|error| Failure::new(error.to_string()))?;
            tracing::info!("the cluster has forgotten its archive");
            Ok(())
        });
    };
    let archive = args.s3.open_or_new(destination)?;
    block_on(async {
        let client = connect(&args.target).await?;
        let mut writer = start(args, &archive, &client).await?;
        starting.store(false, Ordering::SeqCst);
        let options = follow::Options { users: args.users };
        if let Some(Err(error)) = until_set(&stop, follow::follow(&client, &mut writer, options)).await {
            return Err(about(&archive, error));
        }
        match timeout(CLOSE_MAX, writer.close()).await {
            Ok(closed) => closed.map_err(|error| about(&archive, error))?,
            Err(_) => tracing::warn!("the archive was not closed in time; that loses nothing"),
        }
        tracing::info!("stopped");
        Ok(())
    })
}

async fn start(args: &ArchiveArgs, archive: &Archive, client: &Client) -> Result<Writer, Failure> {
    let cluster = follow::cluster_id(client)
        .await
        .map_err(|error| Failure::new(with_advice(&error.to_string())))?;
    let options = WriterOptions {
        retention: args.retention,
        retry_for: args.retry_for,
        checkpoint_at_start: args.new_bases,
        ..WriterOptions::default()
    };
    let writer = archive
        .writer(cluster, options)
        .await
        .map_err(|error| about(archive, error))?;
    let retention = humantime::format_duration(args.retention);
    tracing::info!(%archive, %cluster, %retention, next_piece = writer.next(), "archiving");
    Ok(writer)
}

async fn connect(target: &Target) -> Result<Client, Failure> {
    // An archive covers all databases, so a database in a URL is ignored.
    let (nodes, common) = target.credentials.with(&target.endpoints, 0)?;
    let limit = target.timeout();
    // An attempt can carry a very large value.
    let options = Options::default()
        .connect_max(limit)
        .attempt_max(limit * 3)
        .deadline(limit * 10);
    match Client::connect_with(nodes, options.credentials(common.credentials)).await {
        Ok(client) => Ok(client),
        Err(quorate_client::Error::Refused(why)) => Err(Failure::new(with_advice(&why.to_string()))),
        Err(error) => Err(Failure::new(with_advice(&format!("no node answers: {error}")))),
    }
}

/// The result of `work`, or none if the flag is set first.
async fn until_set<T>(flag: &AtomicBool, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    while !flag.load(Ordering::SeqCst) {
        if let Ok(result) = timeout(Duration::from_millis(200), &mut work).await {
            return Some(result);
        }
    }
    None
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
