//! `get`, `scan` and `ping`.

use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_client::plain::resolved_first;
use serde_json::{Map, Value, json};

use super::{KeyFlags, Target, text_of};
use crate::cli::{FAILED, Failure, NO_ANSWER};
use crate::client::{Client, ClientError, Reply};
use crate::credentials::with_advice;
use crate::{output, replies};

/// `get KEY`
#[derive(Args, Debug)]
#[command(
    after_help = "Prints the bytes of the value unchanged, and a line break after them only on a terminal.\n\nExit \
                  codes: 0 the key exists; 1 it does not exist, or the command was refused; 4 there was no answer."
)]
pub struct GetArgs {
    /// The key
    key: OsString,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `scan [PATTERN]`
#[derive(Args, Debug)]
#[command(
    after_help = "Prints one key a line, in no particular order. A key that exists all the time is listed exactly once.\n\n\
                  Exit codes: 0 the list is complete, even if it is empty; 1 the command was refused; 4 there was no answer."
)]
pub struct ScanArgs {
    /// List only keys that match this glob pattern, such as 'user:*'
    pattern: Option<OsString>,
    /// End each key with a zero byte instead of a line break, for `xargs -0`
    #[arg(long, short = '0', conflicts_with = "json")]
    null: bool,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `ping`
#[derive(Args, Debug)]
#[command(
    after_help = "Asks each of the endpoints. A node answers even if the cluster has no majority; `quorate ctl status` tells \
                  whether all is well.\n\nExit codes: 0 all have answered; 1 one has refused the login; 4 one did not answer."
)]
pub struct PingArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Prints the value. The exit code tells whether the key is absent or there was no answer.
pub fn get(args: GetArgs) -> Result<(), Failure> {
    let key = args.key.as_bytes();
    let found = args.flags.run(NO_ANSWER, async |client| client.get(key).await)?;
    print_value(key, found.as_deref(), args.flags.json);
    // On a terminal, the note was already printed.
    if found.is_none() && !std::io::stderr().is_terminal() {
        args.flags.note_numbering();
    }
    found.map(drop).ok_or_else(|| absent(key))
}

pub(super) fn print_value(key: &[u8], found: Option<&[u8]>, as_json: bool) {
    if as_json {
        let value = found.map_or(Value::Null, replies::bytes_json);
        println!("{}", json!({"key": replies::bytes_json(key), "value": value}));
    } else if let Some(value) = found {
        output::print_bytes(value);
        if std::io::stdout().is_terminal() {
            print!("\n");
        }
    }
}

pub(super) fn absent(key: &[u8]) -> Failure {
    Failure::new(format!("no such key: {}", String::from_utf8_lossy(key)))
}

/// Prints the keys as they come.
pub fn scan(args: ScanArgs) -> Result<(), Failure> {
    let is_terminal = std::io::stdout().is_terminal();
    let line = |key: &[u8]| {
        let is_printable = std::str::from_utf8(key).is_ok_and(|key| !key.contains(char::is_control));
        if args.flags.json {
            format!("{}\n", json!({"key": replies::bytes_json(key)})).into_bytes()
        } else if args.null {
            [key, b"\0"].concat()
        } else if is_terminal && !is_printable {
            format!("{}\n", replies::quoted(key)).into_bytes()
        } else {
            [key, b"\n"].concat()
        }
    };
    if args.pattern.as_ref().is_some_and(|pattern| pattern == "0") {
        eprintln!(
            "quorate: warning: 0 is taken as a pattern; `quorate scan` lists all keys without a cursor"
        );
    }
    args.flags.run(NO_ANSWER, async |client| {
        let mut scan = client.scan();
        if let Some(pattern) = &args.pattern {
            scan = scan.matching(pattern.as_bytes());
        }
        while let Some(keys) = scan.next_page().await? {
            output::print_bytes(&keys.iter().flat_map(|key| line(key)).collect::<Vec<u8>>());
        }
        Ok(())
    })
}

/// Prints a line for each endpoint.
pub fn ping(args: &PingArgs) -> Result<(), Failure> {
    let target = &args.target;
    let (nodes, common) = target.credentials.with(&target.endpoints, 0)?;
    let mut failures = Vec::new();
    for resolved in resolved_first(&nodes, target.timeout()) {
        let node = match &resolved {
            Ok(node) => (*node).to_owned(),
            Err(ClientError::Connect { addr, .. } | ClientError::Broken { addr, .. }) => addr.clone(),
        };
        let answer = resolved
            .and_then(|node| Client::open(&common.at(node), target.timeout()))
            .map_err(Failure::from)
            .and_then(round_trip);
        let mut row = Map::from_iter([("endpoint".to_owned(), json!(node))]);
        match answer {
            Ok(time) if args.json => row.extend([("latency_us".to_owned(), json!(time.as_micros() as u64))]),
            Ok(time) => println!("PONG from {node} in {:.2} ms", time.as_secs_f64() * 1e3),
            Err(failure) => {
                row.insert("error".to_owned(), json!(failure.message));
                failures.push(failure);
            }
        }
        if args.json {
            println!("{}", Value::Object(row));
        }
    }
    let all = failures.into_iter().reduce(|all, next| Failure {
        message: format!("{}; {}", all.message, next.message),
        code: all.code.max(next.code),
        cause: None,
    });
    all.map_or(Ok(()), Err)
}

fn round_trip(mut client: Client) -> Result<Duration, Failure> {
    let began = Instant::now();
    match client.command(&[b"PING"])? {
        Reply::Error(why) => Err(Failure::new(with_advice(&format!("{}: {why}", client.addr())))),
        reply if text_of(&reply) == "PONG" => Ok(began.elapsed()),
        reply => Err(super::unexpected(&reply)),
    }
}

/// For a command that changes nothing.
impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let is_refused = matches!(&error, ClientError::Connect { source, .. } if source.kind() == ErrorKind::PermissionDenied);
        Self::new(with_advice(&error.to_string())).with_code(if is_refused { FAILED } else { NO_ANSWER })
    }
}
