//! The common part of the commands that use the client library: connecting, and mapping errors to messages and exit
//! codes. The commands on keys are in `read`, `write` and `raw`. `target` has the flags that name the cluster, and
//! `numbering` converts database numbers.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use quorate_client::blocking::Client;
use quorate_client::plain::resolved_first;
use quorate_client::resp::Reply;
use quorate_client::{Command, Error, Options, WriteId};

use crate::cli::{FAILED, Failure};
use crate::credentials::with_advice;

mod numbering;
mod raw;
mod read;
mod target;
mod write;

pub(crate) use numbering::is_single;
pub use raw::{RawArgs, raw};
pub use read::{GetArgs, PingArgs, ScanArgs, get, ping, scan};
pub use target::Target;
pub use write::{
    AppendArgs, CasArgs, DeleteArgs, IncrArgs, PutArgs, SettleArgs, append, cas, delete, incr, put, settle,
};

impl Target {
    /// The time limit for a request.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(1))
    }

    /// A connection to one node of the cluster.
    pub(crate) fn node(&self, address: &str) -> Result<crate::client::Client, Failure> {
        let (_, mut common) = self.credentials.with(&self.endpoints, 0)?;
        common.database = 0;
        crate::client::Client::open(&common.at(address), self.timeout())
            .map_err(|error| Failure::new(with_advice(&error.to_string())))
    }
}

/// Does `work` with one node after the other until it succeeds. A name that is slow to resolve lets later nodes go first.
/// The failure has the cause for each node, and the exit code of the last.
pub(crate) fn with_any_node<T>(
    nodes: &[String],
    timeout: Duration,
    mut work: impl FnMut(&str) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut failures = Vec::new();
    for node in resolved_first(nodes, timeout) {
        match node.map_err(Failure::from).and_then(&mut work) {
            Ok(done) => return Ok(done),
            Err(failure) => failures.push(failure),
        }
    }
    let all = failures.into_iter().reduce(|all, last| Failure {
        message: format!("{}; {}", all.message, last.message),
        ..last
    });
    Err(all.unwrap_or_else(|| Failure::usage("--endpoints is empty")))
}

/// The nodes to ask, and the database of the keys.
#[derive(Args, Clone, Debug)]
pub struct Connection {
    #[command(flatten)]
    pub(crate) target: Target,
    /// The database whose keys are meant, 0 to 15
    #[arg(long, help_heading = "Connection", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..16), value_name = "N")]
    pub(crate) database: u8,
}

/// What all commands on keys take.
#[derive(Args, Debug)]
struct KeyFlags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// The database as Redis clients number it, like `redis-cli -n`; differs from --database in single mode
    #[arg(long, help_heading = "Connection", value_parser = clap::value_parser!(u8).range(..16), value_name = "N")]
    select: Option<u8>,
    #[command(flatten)]
    place: Connection,
}

impl KeyFlags {
    /// Runs a command on keys. `unanswered` is the exit code if the cluster did not answer and nothing was changed.
    fn run<T>(
        &self,
        unanswered: u8,
        command: impl AsyncFnOnce(&quorate_client::Client) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let silent = |failure| unanswered_as(unanswered, failure);
        let place = self.place().map_err(silent)?;
        let client = connect_to(&place).map_err(silent)?;
        if std::io::stderr().is_terminal() {
            self.note_numbering();
        }
        client.run(command).map_err(|error| {
            let mut failure = failure_of(error, unanswered);
            if place.database != 0 {
                let settle = format!("`quorate settle --database {} ", place.database);
                failure.message = failure.message.replace("`quorate settle ", &settle);
            }
            failure
        })
    }

    /// Prints the result in the form that was asked for.
    fn print(&self, text: impl std::fmt::Display, json: &serde_json::Value) {
        if self.json {
            println!("{json}");
        } else {
            println!("{text}");
        }
    }
}

/// Gives the failure of a command that had no answer, and changed nothing, this exit code.
fn unanswered_as(code: u8, failure: Failure) -> Failure {
    match failure.code {
        FAILED => failure.with_code(code),
        _ => failure,
    }
}

fn failure_of(error: Error, unanswered: u8) -> Failure {
    match error {
        Error::Refused(_) => Failure::new(with_advice(&error.to_string())),
        _ => unanswered_as(unanswered, error.into()),
    }
}

pub(crate) fn text_of(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => format!("{other:?}"),
    }
}

/// Whether a command can be repeated if it may have run already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Read,
    Write,
}

/// Sends any node a command without a key.
pub(crate) fn ask(target: &Target, effect: Effect, words: &[&[u8]]) -> Result<Reply, Failure> {
    let begun = match effect {
        Effect::Read => Command::read(words[0]),
        Effect::Write => Command::plain(words[0]),
    };
    let command = words[1..].iter().fold(begun, Command::arg);
    Ok(connect(target)?.run(async |client| client.command(&command).await)?)
}

fn connect(target: &Target) -> Result<Client, Failure> {
    connect_to(&Connection {
        target: target.clone(),
        database: 0,
    })
}

fn connect_to(Connection { target, database }: &Connection) -> Result<Client, Failure> {
    if target.endpoints.is_empty() {
        return Err(Failure::usage("--endpoints is empty"));
    }
    let deadline = target.timeout();
    let (nodes, common) = target.credentials.with(&target.endpoints, *database)?;
    let options = Options::default()
        .deadline(deadline)
        .connect_max(deadline)
        .outage_ends(true)
        .credentials(common.credentials)
        .database(common.database);
    Client::connect(nodes, options).map_err(|error| {
        Failure::new(with_advice(&match error {
            Error::Refused(why) => why.to_string(),
            error => format!("no node answers: {error}"),
        }))
    })
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut failure = Failure::from(quorate_migrate::Failure::from(error.clone()));
        if let Error::Unknown {
            write: Some(WriteId { session, seq, key }),
            ..
        } = &error
        {
            let key = shell_word(key);
            failure.message += &format!("; `quorate settle {session} {seq} {key}` tells whether it ran");
        }
        failure.cause = Some(Box::new(error));
        failure
    }
}

/// Quotes a word for a shell.
fn shell_word(word: &[u8]) -> String {
    // `--` is needed if the key looks like a flag.
    let dashes = if word.starts_with(b"-") { "-- " } else { "" };
    let Ok(text) = std::str::from_utf8(word) else {
        return format!("{dashes}$'{}'", word.escape_ascii());
    };
    let is_plain = |c: char| c.is_alphanumeric() || "_-./:@%+,".contains(c);
    if !text.is_empty() && !text.starts_with('-') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("{dashes}'{}'", text.replace('\'', "'\\''"))
}

pub(crate) fn unexpected(reply: &Reply) -> Failure {
    Failure::new(format!("unexpected reply from the server: {reply:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_quoted_for_a_shell() {
        for (key, word) in [
            ("user:1", "user:1"),
            ("a b", "'a b'"),
            ("", "''"),
            ("it's", r"'it'\''s'"),
            ("--json", "-- '--json'"),
        ] {
            assert_eq!(shell_word(key.as_bytes()), word);
        }
        assert_eq!(shell_word(b"a\xff"), r"$'a\xff'");
    }
}
