//! The command line, and the exit codes.

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_client::Error;
use quorate_proto::CommandError;

use crate::{
    archive, backup, bench, cert, check, credentials, ctl, debug, dev, flags, kv, manuals, migrate, serve,
    shell, sim, variables,
};

/// The command succeeded.
pub const OK: u8 = 0;
/// The command failed and changed nothing, or the key is absent.
pub const FAILED: u8 = 1;
/// The command line, the environment or the configuration file is invalid.
pub const USAGE: u8 = 2;
/// A write may or may not have been applied, now or later.
pub const UNKNOWN: u8 = 3;
/// There was no answer, and nothing was changed. It is for commands of which [`FAILED`] means "no", such as `get`.
pub const NO_ANSWER: u8 = 4;

/// Why a command failed: one line for standard error, and the exit code.
#[derive(Debug)]
pub struct Failure {
    /// One line, without the program's name.
    pub message: String,
    /// See [`FAILED`] and the others.
    pub code: u8,
    /// The error of the client library that has led to it, if any. Decisions look at this, and never at the message.
    pub cause: Option<Box<Error>>,
}

impl Failure {
    /// Exit code 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            code: FAILED,
            cause: None,
        }
    }

    /// Exit code 2.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(message).with_code(USAGE)
    }

    pub(crate) fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Whether a node has refused a command with this error code, such as `BUSY`.
    pub(crate) fn has_error_code(&self, code: &str) -> bool {
        matches!(self.cause.as_deref(), Some(Error::Refused(why)) if why.code() == code)
    }

    /// Whether the controller has refused a command for this reason.
    pub(crate) fn is(&self, refusal: CommandError) -> bool {
        matches!(self.cause.as_deref(), Some(Error::Refused(why)) if why.to_string() == refusal.to_string())
    }
}

/// A replicated key-value store that speaks Redis's protocol. Every acknowledged write is on the disks of a majority,
/// and every read is linearizable.
#[derive(Parser, Debug)]
#[command(
    name = "quorate",
    version = env!("VERSION_AND_COMMIT"),
    propagate_version = true,
    after_help = "To try it: `quorate dev`, then `quorate shell` or `redis-cli -p 7001`.

Exit codes (`check` has its own):
  0  success
  1  the command failed, the key does not exist, or a condition does not hold
  2  the command line or the configuration is invalid
  3  it is unknown whether a write was applied, or a restore was cut off
  4  no answer to get, scan, ping, shell, ctl may-stop or a conditional write; it changed nothing
  5  import, export or restore has left something out"
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run one node
    Serve(Box<serve::ServeArgs>),
    /// Run a cluster on this machine to try Quorate out, by default with three nodes
    Dev(dev::DevArgs),
    /// Print the value of a key
    Get(kv::GetArgs),
    /// Set a key to a value
    #[command(visible_alias = "put")]
    Set(kv::PutArgs),
    /// Set a key to a value if it has an expected one
    Cas(kv::CasArgs),
    /// Append to the value of a key
    Append(kv::AppendArgs),
    /// Add to the integer in a key
    Incr(kv::IncrArgs),
    /// Delete keys
    #[command(visible_alias = "delete")]
    Del(kv::DeleteArgs),
    /// List keys
    Scan(kv::ScanArgs),
    /// Read, write and scan ordered keys
    Raw(kv::RawArgs),
    /// Ask whether nodes answer
    Ping(kv::PingArgs),
    /// Type any Redis command, with history, completion and hints
    Shell(shell::ShellArgs),
    /// Find out whether a write with an unknown outcome has run
    Settle(kv::SettleArgs),
    /// Manage a running cluster: its stores, shards and replicas
    Ctl(ctl::CtlArgs),
    /// Write all keys of a running cluster to a file, or verify such a file
    Backup(backup::BackupArgs),
    /// Keep a continuous archive of a cluster, from which any time can be restored
    Archive(archive::ArchiveArgs),
    /// Fill an empty cluster from a backup or an archive, or bring back some keys
    Restore(backup::RestoreArgs),
    /// Copy keys from a running Redis or etcd, or from an RDB file or a snapshot of etcd, or run a file of commands
    Import(migrate::import::ImportArgs),
    /// Copy all keys to a running Redis, an RDB file, or a file of commands
    Export(migrate::export::ExportArgs),
    /// List the keys that differ between the cluster and a Redis, an etcd or another cluster
    Compare(migrate::compare::CompareArgs),
    /// Make certificates and secrets
    Cert(cert::CertArgs),
    /// Measure the throughput and latency of Quorate or another Redis-compatible server
    Bench(bench::BenchArgs),
    /// Check whether recorded histories are linearizable
    Check(check::CheckArgs),
    /// Inspect the data directory of a stopped node, or recover its shards
    Debug(debug::DebugArgs),
    /// Simulate clusters with random faults, and check that all guarantees hold
    Sim(Box<sim::SimArgs>),
    /// Print the script with which a shell completes commands and flags
    Completions(manuals::CompletionsArgs),
    /// Write the man pages into a directory
    Man(manuals::ManArgs),
}

/// All commands and flags.
pub(crate) fn definition() -> clap::Command {
    Cli::command().args(flags::shared())
}

/// Parses the process's arguments and runs the command.
pub fn run() -> ExitCode {
    let words = std::env::args_os().collect();
    credentials::hide_arguments();
    let mut definition = definition();
    let matches = flags::parse(&mut definition, words);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut definition).exit());
    if !matches!(cli.command, Command::Serve(_)) {
        // A node logs them instead.
        for unknown in variables::unknown()
            .iter()
            .filter(|unknown| unknown.meant.is_some() || matches!(cli.command, Command::Dev(_)))
        {
            eprintln!("quorate: warning: {unknown}");
        }
    }
    let result = match cli.command {
        Command::Cert(args) => cert::run(&args),
        Command::Serve(args) if args.check => serve::check(*args, &matches),
        Command::Serve(args) => serve::run(*args),
        Command::Dev(args) => dev::run(args),
        Command::Get(args) => kv::get(args),
        Command::Set(args) => kv::put(args),
        Command::Cas(args) => kv::cas(args),
        Command::Incr(args) => kv::incr(args),
        Command::Append(args) => kv::append(args),
        Command::Del(args) => kv::delete(args),
        Command::Scan(args) => kv::scan(args),
        Command::Raw(args) => kv::raw(&args),
        Command::Ping(args) => kv::ping(&args),
        Command::Shell(args) => shell::run(&args),
        Command::Settle(args) => kv::settle(args),
        Command::Ctl(args) => ctl::run(args),
        Command::Backup(args) => backup::backup(args),
        Command::Archive(args) => archive::run(&args),
        Command::Restore(args) => backup::restore(args),
        Command::Import(args) => migrate::import::run(&args),
        Command::Export(args) => migrate::export::run(&args),
        Command::Compare(args) => migrate::compare::run(&args),
        Command::Bench(args) => bench::run(args),
        Command::Check(args) => return check::run(&args),
        Command::Debug(args) => debug::run(args),
        Command::Sim(args) => sim::run(*args),
        Command::Completions(args) => manuals::completions(&args),
        Command::Man(args) => manuals::man(&args),
    };
    match result {
        Ok(()) => ExitCode::from(OK),
        Err(failure) => {
            eprintln!("quorate: {}", failure.message);
            ExitCode::from(failure.code)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        definition().debug_assert();
    }
}
