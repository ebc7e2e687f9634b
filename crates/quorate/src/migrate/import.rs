//! `import`: copies keys from a running Redis or etcd, or from their files, or runs a file of commands.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_client::Endpoint;
use quorate_migrate::etcd::{Logins, Sides};
use quorate_migrate::{Choices, Following, Import, Signals, Tally};
use quorate_model_redis::DATABASES;
use signal_hook::consts::SIGUSR1;

use super::etcd::{self, EtcdArgs};
use super::redis::RedisArgs;
use super::report::dry_run;
use super::{Existing, INCOMPLETE, Screen, nodes, report, verdict};
use crate::cli::Failure;
use crate::kv::Target;
use crate::serve::watch_signals;

/// `import SOURCE`
#[derive(Args, Debug)]
#[command(
    after_help = "If an import is interrupted, run the same command again: it goes on, and runs no write twice. A running \
                  Redis is only read, key by key, so stop its writers first, or use --follow.\n\nWith --follow, SIGTERM or \
                  SIGINT is the cutover: the import ends once the source has taken no write for 3 s, and fails if \
                  writes go on. A second signal only \
                  interrupts it. If many keys expire soon, SIGUSR1 prepares a shorter cutover.\n\nExit codes: 0 all was imported; 5 all \
                  but what was named as left out; 1 it has stopped or not begun; 3 it is too late to resume."
)]
pub struct ImportArgs {
    /// A redis[s]:// or etcd[s]:// URL, a snapshot file of etcd, an RDB file, an appendonlydir or append-only file, a file of commands (lines or RESP), or - for standard input
    source: String,
    /// Copy the running Redis or etcd, and apply its changes until SIGTERM or SIGINT
    #[arg(long, conflicts_with_all = ["existing", "dry_run", "rate", "state"])]
    follow: bool,
    /// With --follow, withhold deadlines that are this near until the cutover; a longer interruption may need a new copy
    #[arg(long, default_value_t = 600, value_name = "SECONDS", requires = "follow", value_parser = clap::value_parser!(u64).range(2..=31_536_000))]
    withhold_s: u64,
    /// With --follow or from etcd, replace the copy of an unfinished import, even if the source has lost data since
    #[arg(long)]
    copy_again: bool,
    /// With --follow, do not ask this former replica or master of the source for newer writes; may be repeated
    #[arg(long, value_name = "HOST:PORT", requires = "follow")]
    ignore_server: Vec<String>,
    /// Also copy the users of the running Redis, after the keys; or those of the etcd, with their roles
    #[arg(long)]
    users: bool,
    /// Copy no users and roles of the etcd, even with --etcd-prefix
    #[arg(long, conflicts_with = "users")]
    no_users: bool,
    /// Also create the users of this ACL file, after the keys
    #[arg(long, value_name = "FILE", conflicts_with = "users")]
    acl_file: Option<PathBuf>,
    /// What happens to a key that the cluster has already; without this, the cluster must have no keys. For a snapshot of etcd, `replace` first deletes all keys of its key space
    #[arg(long, value_name = "WHAT")]
    existing: Option<Existing>,
    /// Take only this database of the source [default: all]
    #[arg(long, value_name = "N")]
    database: Option<u64>,
    /// Put that database into this one of the cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..u64::from(DATABASES)))]
    into: Option<u64>,
    /// Only read and count the source, and list the commands that it has run and Quorate lacks; no cluster is needed
    #[arg(long)]
    dry_run: bool,
    /// The most writes a second: keys, commands, or parts of large collections [default: no limit]
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// The file from which an interrupted import goes on; it is removed at the end
    #[arg(long, default_value = "quorate-import.state", value_name = "FILE")]
    state: PathBuf,
    /// How long to keep trying while the cluster takes no writes, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    retry_s: u64,
    /// Print the counts as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    redis: RedisArgs,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// Imports, and prints the counts.
pub fn run(args: &ImportArgs) -> Result<(), Failure> {
    if args.etcd.is_file(&args.source) {
        return from_etcd(args, None);
    } else if let Some(members) = args.etcd.members(&args.source)? {
        return from_etcd(args, Some(members));
    } else if args.copy_again && !args.follow {
        return Err(Failure::usage("--copy-again needs --follow"));
    }
    let mut database = args.database;
    let redis = args.redis.endpoint(&args.source, &mut database)?;
    if args.into.is_some() && database.is_none() {
        return Err(Failure::usage("--into needs --database"));
    }
    let (begun, screen) = (Instant::now(), Arc::new(Screen::new()));
    let import = Import {
        path: args.source.clone(),
        redis,
        choices: Choices {
            existing: args.existing.map(Into::into),
            database,
            into: args.into,
        },
        takes_users: args.users,
        acl_file: args.acl_file.clone(),
        rate: args.rate,
        observer: screen.clone(),
    };
    let print = |tally: &Tally, verb| {
        screen.clear();
        println!("{}", report(tally, verb, begun.elapsed(), args.json));
    };
    let ended = if args.dry_run {
        import.count().and_then(|tally| {
            let unsupported = import.unsupported_commands()?;
            screen.clear();
            println!("{}", dry_run(&tally, &unsupported, begun.elapsed(), args.json));
            Ok(tally)
        })
    } else {
        let nodes = nodes(&args.target, Duration::from_secs(args.retry_s))?;
        if args.follow {
            let signals = signals()?;
            let settings = Following {
                withhold: Duration::from_secs(args.withhold_s),
                copies_again: args.copy_again,
                ignored_servers: args.ignore_server.clone(),
            };
            import
                .follow(&nodes, &settings, &signals)
                .inspect(|tally| print(tally, "imported"))
        } else {
            import.run(&nodes, &args.state, |tally| print(tally, "imported"))
        }
    };
    verdict(&ended.inspect_err(|_| screen.clear())?)
}

fn signals() -> Result<Signals, Failure> {
    let signals = Signals::default();
    watch_signals(&signals.stop, &Arc::default())
        .and_then(|()| signal_hook::flag::register(SIGUSR1, signals.prepare.clone()))
        .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
    Ok(signals)
}

/// Without `members`, the source is a snapshot file.
fn from_etcd(args: &ImportArgs, members: Option<Vec<Endpoint>>) -> Result<(), Failure> {
    let file = members.is_none().then(|| {
        Path::new(if args.source == "-" {
            "/dev/stdin"
        } else {
            &args.source
        })
    });
    let unfit = [
        ("--follow", args.follow && file.is_some()),
        ("--copy-again", args.copy_again && file.is_some()),
        ("--rate", args.rate.is_some() && file.is_some()),
        ("--acl-file", args.acl_file.is_some()),
        ("--existing", args.existing.is_some() && file.is_none()),
        ("--existing keep", args.existing == Some(Existing::Keep)),
        ("--database", args.database.is_some()),
        ("--into", args.into.is_some()),
        ("--ignore-server", !args.ignore_server.is_empty()),
    ];
    if let Some((flag, _)) = unfit.iter().find(|(_, is_given)| *is_given) {
        let source = file.map_or("etcd", |_| "a snapshot of etcd");
        return Err(Failure::usage(format!(
            "{flag} is not for an import from {source}"
        )));
    }
    if args.existing.is_some() && !args.etcd.prefixes().is_all() {
        return Err(Failure::usage(
            "--existing replace would delete all keys outside --etcd-prefix too; import the prefix into a new key space, and copy it from there",
        ));
    }
    let (begun, screen, signals) = (
        Instant::now(),
        Screen::new(),
        args.follow.then(signals).transpose()?,
    );
    let prefixes = args.etcd.prefixes();
    let sides = Sides {
        members: members.unwrap_or_default(),
        takes_users: (args.users || args.no_users || !prefixes.is_all()).then_some(!args.no_users),
        prefixes,
        nodes: nodes(&args.target, Duration::from_secs(args.retry_s))?,
        name: args.etcd.etcd_key_space.clone().unwrap_or_default(),
        rate: args.rate,
        observer: &screen,
    };
    let left_out = |logins: &Option<Logins>| logins.as_ref().map_or(0, |logins| logins.left_out.len());
    let (text, refused, left_out) = if args.dry_run {
        let preview = file.map_or_else(|| sides.preview(), |path| sides.preview_file(path));
        let preview = preview.inspect_err(|_| screen.clear())?;
        let (refused, left_out) = (preview.refused, left_out(&preview.logins));
        (etcd::preview(preview, args.json), refused, left_out)
    } else {
        let imported = match file {
            Some(path) => sides.import_file(path, args.existing.is_some()),
            None => sides.import(signals.as_ref().map(|signals| &*signals.stop), args.copy_again),
        };
        let imported = imported.inspect_err(|_| screen.clear())?;
        (
            etcd::report(&imported, begun.elapsed(), args.json),
            0,
            left_out(&imported.logins),
        )
    };
    screen.clear();
    println!("{text}");
    match (refused, left_out) {
        (0, 0) => Ok(()),
        (0, count) => Err(Failure::new(format!("{count} left out")).with_code(INCOMPLETE)),
        (count, _) => Err(Failure::new(format!(
            "an import would fail, because {count} keys are refused"
        ))),
    }
}
