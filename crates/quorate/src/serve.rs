//! `serve`: runs one node.

use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use quorate_server::RunError;
use quorate_server::config::{ConfigLayer, LogFormat, ServerConfig};
use signal_hook::consts::{SIGINT, SIGTERM};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::cli::{self, Failure};
use crate::malformed_calls::MalformedCalls;
use crate::{log_level, variables};

mod check;

pub(crate) use check::check;

const FIRST_START: &str = "A first start:
  alone               quorate serve --data DIR
  as one of three     quorate serve --data DIR --store-id 1 --bootstrap-token TEXT \\
                          --bootstrap 1=HOST1:7101,2=HOST2:7101,3=HOST3:7101 \\
                          --listen HOST1:7001 --peer HOST1:7101
  in a running one    quorate serve --data DIR --join HOST1:7001 \\
                          --listen HOST4:7001 --peer HOST4:7101";

/// `serve`: the settings of [`ConfigLayer`], and where to read more of them.
#[derive(Args, Debug)]
#[command(
    after_help = format!("{FIRST_START}\n\n`quorate serve --help` lists all settings."),
    after_long_help = format!(
        "{FIRST_START}\n\nFlags override environment variables, and these override the --config file (TOML, the same names \
         with _ instead of -). Sizes are numbers of bytes, or have a unit: 64KiB, 16MiB, 1GiB.\n\nOn SIGTERM or SIGINT, the \
         node transfers its leaderships, answers the requests that it has accepted, and exits with 0. This takes a few seconds, \
         or up to two minutes behind slow writes. A second signal ends it at once.\n\ndocs/operations.md explains how to start a cluster."
    )
)]
pub struct ServeArgs {
    /// Read settings from this TOML file
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check the settings, print each with its source, and exit: with 2 if they are invalid. Writes nothing
    #[arg(long)]
    pub(crate) check: bool,
    /// With --check: print JSON
    #[arg(long, requires = "check")]
    json: bool,
    /// Stop when standard input ends: `dev` holds the other end, so that no node outlives it
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
    #[command(flatten)]
    layer: ConfigLayer,
}

/// Runs the node until it is told to stop.
pub fn run(args: ServeArgs) -> Result<(), Failure> {
    let shutdown = Arc::new(AtomicBool::new(false));
    let starting = Arc::new(AtomicBool::new(true));
    // This comes first. The first process of a container ignores a signal that it has no handler for, and loading the
    // configuration may wait for a name server.
    watch_signals(&shutdown, &starting)
        .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
    keep_files_private();
    let config = ServerConfig::load(args.layer, args.config.as_deref())
        .map_err(|error| Failure::usage(error.to_string()))?;
    init_logs(&config.log_level, config.log_format)?;
    for unknown in variables::unknown() {
        tracing::warn!("{unknown}");
    }

    if args.exit_with_stdin {
        watch_stdin(shutdown.clone(), starting.clone())
            .map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
    }
    let started = || starting.store(false, Ordering::SeqCst);
    quorate_server::run_and_notify(config, shutdown, started).map_err(|error| match error {
        RunError::Config(error) => Failure::usage(error.to_string()),
        error => Failure::new(error.to_string()),
    })
}

/// Lets no other user access the files and directories that this process and its children create.
pub(crate) fn keep_files_private() {
    use rustix::fs::Mode;
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

fn log_filter(given: &str) -> Result<EnvFilter, Failure> {
    let wrong = |error: String| {
        Failure::usage(format!(
            "log_level is `{given}`, but it must be a level, or a list such as info,quorate_store=debug: {error}"
        ))
    };
    let filter = log_level::filter(given).map_err(wrong)?;
    EnvFilter::try_new(filter).map_err(|error| wrong(error.to_string()))
}

pub(crate) fn init_logs(level: &str, format: LogFormat) -> Result<(), Failure> {
    let logs = tracing_subscriber::fmt()
        .with_env_filter(log_filter(level)?.add_directive(MalformedCalls::directive()))
        .with_writer(std::io::stderr);
    let malformed = MalformedCalls::default();
    match format {
        LogFormat::Text => {
            logs.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
                .finish()
                .with(malformed)
                .init();
        }
        LogFormat::Json => logs.json().finish().with(malformed).init(),
    }
    Ok(())
}

/// The first SIGTERM or SIGINT sets the flag, and a second one ends the process at once with exit code 1. While the
/// node is starting, which may take a minute, the first one ends it with exit code 0: the node has not acknowledged
/// anything yet.
pub(crate) fn watch_signals(shutdown: &Arc<AtomicBool>, starting: &Arc<AtomicBool>) -> std::io::Result<()> {
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register_conditional_shutdown(signal, 0, starting.clone())?;
        // The order matters: the conditional exit must read the flag before the same signal sets it.
        signal_hook::flag::register_conditional_shutdown(signal, 1, shutdown.clone())?;
        signal_hook::flag::register(signal, shutdown.clone())?;
    }
    Ok(())
}

fn watch_stdin(shutdown: Arc<AtomicBool>, starting: Arc<AtomicBool>) -> std::io::Result<()> {
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || {
            let mut nothing = [0u8; 64];
            let mut stdin = std::io::stdin();
            // The end of the input or an error means that the parent process has gone.
            while matches!(stdin.read(&mut nothing), Ok(n) if n > 0) {}
            tracing::info!("parent process is gone, stopping");
            shutdown.store(true, Ordering::SeqCst);
            if starting.load(Ordering::SeqCst) {
                std::process::exit(i32::from(cli::OK));
            }
        })?;
    Ok(())
}
