//! `get`, `put`, `append`, `delete` and `settle`: single commands through the client library.

use std::io::{IsTerminal as _, Read as _, Write as _};
use std::time::Duration;

use clap::Args;
use quorate_client::blocking::Client;
use quorate_client::resp::Reply;
use quorate_client::{Command, Error, Options, Reason, SessionId, Status, WriteId};

use crate::cli::{FAILED, Failure, NO_ANSWER, UNKNOWN};
use crate::credentials::with_advice;
use crate::output;

mod target;

pub use target::Target;

impl Target {
    /// A connection to one node of the cluster.
    pub(crate) fn node(&self, address: &str) -> Result<crate::client::Client, Failure> {
        let (_, mut common) = self.credentials.with(&self.endpoints, 0)?;
        common.database = 0;
        crate::client::Client::open(&common.at(address), Duration::from_millis(self.timeout_ms.max(1)))
            .map_err(|error| Failure::new(with_advice(&error.to_string())))
    }
}

/// The nodes to ask, and the database of the keys.
#[derive(Args, Clone, Debug)]
pub struct Place {
    #[command(flatten)]
    target: Target,
    /// The database whose keys are meant, 0 to 15
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..16), value_name = "N")]
    database: u8,
}

/// `get KEY`
#[derive(Args, Debug)]
#[command(
    after_help = "Prints the bytes of the value unchanged, and a line break after them only on a terminal.\n\nExit \
                  codes: 0 the key exists; 1 it does not exist, or the command was refused; 4 there was no answer."
)]
pub struct GetArgs {
    #[command(flatten)]
    place: Place,
    /// The key
    key: String,
}

/// `put KEY VALUE`
#[derive(Args, Debug)]
pub struct PutArgs {
    #[command(flatten)]
    place: Place,
    /// The key
    key: String,
    /// The value, or - to read it from standard input (any bytes)
    #[arg(allow_hyphen_values = true)]
    value: String,
}

/// `append KEY VALUE`
#[derive(Args, Debug)]
#[command(after_help = "Prints the length of the new value in bytes.")]
pub struct AppendArgs {
    #[command(flatten)]
    place: Place,
    /// The key
    key: String,
    /// The bytes to append, or - to read them from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
}

/// `delete KEY…`
#[derive(Args, Debug)]
#[command(after_help = "Prints the number of deleted keys. It is no error if a key does not exist.")]
pub struct DeleteArgs {
    #[command(flatten)]
    place: Place,
    /// The keys
    #[arg(required = true)]
    keys: Vec<String>,
}

/// `settle SESSION SEQ KEY`
#[derive(Args, Debug)]
#[command(
    after_help = "A write with an unknown outcome prints the `quorate settle` command to use. If the write has not run yet, \
                  it never will.\n\nExit codes: 0 the write ran; 1 it did not run and never will; 3 this cannot be known."
)]
pub struct SettleArgs {
    #[command(flatten)]
    place: Place,
    /// Session of the write, 32 hexadecimal digits
    session: SessionId,
    /// Number of the write in its session
    seq: u64,
    /// The key that the write changes
    key: String,
}

/// Prints the value. The exit code tells whether the key is absent or there was no answer.
pub fn get(args: GetArgs) -> Result<(), Failure> {
    let unanswered = |mut failure: Failure| {
        if failure.code == FAILED {
            failure.code = NO_ANSWER;
        }
        failure
    };
    let client = connect_to(&args.place).map_err(unanswered)?;
    let found = client
        .run(async |client| client.get(&args.key).await)
        .map_err(|error| match error {
            Error::Refused(_) => Failure::from(error),
            _ => unanswered(error.into()),
        })?;
    match found {
        Some(value) => {
            print_value(&value).unwrap_or_else(|error| output::stdout_failed(&error));
            Ok(())
        }
        None => Err(Failure::new(format!("no such key: {}", args.key))),
    }
}

/// Sets the key.
pub fn put(args: PutArgs) -> Result<(), Failure> {
    let value = value(args.value)?;
    run(&args.place, async |client| client.set(&args.key, &value).await)?;
    println!("OK");
    Ok(())
}

/// Appends to the key.
pub fn append(args: AppendArgs) -> Result<(), Failure> {
    let value = value(args.value)?;
    let length = run(&args.place, async |client| client.append(&args.key, &value).await)?;
    println!("{length}");
    Ok(())
}

/// Deletes the keys, which may be in different shards.
pub fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let deleted = run(&args.place, async |client| {
        let mut deleted = 0;
        for key in &args.keys {
            deleted += u64::from(client.delete(key).await?);
        }
        Ok(deleted)
    })?;
    println!("{deleted}");
    Ok(())
}

/// Reports whether a write ran. If it did not, it never will.
pub fn settle(args: SettleArgs) -> Result<(), Failure> {
    let write = WriteId {
        session: args.session,
        seq: args.seq,
        key: args.key.into_bytes().into(),
    };
    let status = connect_to(&args.place)?.run(async |client| client.status(&write).await);
    let still_unknown = |message: String| Failure {
        message,
        code: UNKNOWN,
    };
    match status {
        Ok(Status::Ran(answer)) => println!("it ran, and was answered: {}", text_of(&answer)),
        Ok(Status::NeverRuns) => {
            return Err(Failure::new(
                "the write did not run and never will; you can send it again",
            ));
        }
        Ok(Status::Forgotten) => {
            return Err(still_unknown(
                "the cluster no longer knows whether the write ran".to_owned(),
            ));
        }
        Err(error @ Error::Refused(_)) => return Err(error.into()),
        Err(error) => return Err(still_unknown(Failure::from(error).message)),
    }
    Ok(())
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

/// Runs a command on keys of a database.
fn run<T>(
    place: &Place,
    command: impl AsyncFnOnce(&quorate_client::Client) -> Result<T, Error>,
) -> Result<T, Failure> {
    let client = connect_to(place)?;
    client.run(command).map_err(|error| {
        let mut failure = Failure::from(error);
        if place.database != 0 {
            let settle = format!("`quorate settle --database {} ", place.database);
            failure.message = failure.message.replace("`quorate settle ", &settle);
        }
        failure
    })
}

fn connect(target: &Target) -> Result<Client, Failure> {
    connect_to(&Place {
        target: target.clone(),
        database: 0,
    })
}

fn connect_to(Place { target, database }: &Place) -> Result<Client, Failure> {
    if target.endpoints.is_empty() {
        return Err(Failure::usage("--endpoints is empty"));
    }
    let deadline = Duration::from_millis(target.timeout_ms.max(1));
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
        let mut failure = Failure::new(error.to_string());
        match &error {
            Error::Unknown { write, .. } => {
                failure.code = UNKNOWN;
                if let Some(WriteId { session, seq, key }) = write {
                    let key = shell_word(&String::from_utf8_lossy(key));
                    failure.message +=
                        &format!("; `quorate settle {session} {seq} {key}` tells whether it ran");
                }
            }
            Error::NotApplied(reason) | Error::Unavailable(reason) => failure.message += way_out(reason),
            _ => {}
        }
        failure
    }
}

/// Advice for the case that the cluster does not serve.
fn way_out(reason: &Reason) -> &'static str {
    match reason {
        Reason::Server(text) if text.contains(" no majority: ") => {
            "; start the other nodes, or see `quorate debug recover` if they are lost for good"
        }
        Reason::Server(text) if !text.contains(" has no leader") => "",
        Reason::Server(_) | Reason::Silence { .. } | Reason::ConnectionLost { .. } => {
            "; `/readyz` on the HTTP port of each node tells its state"
        }
        _ => "",
    }
}

/// Quotes a word for a shell.
fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-./:@%+,".contains(c);
    if !text.is_empty() && !text.starts_with('-') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    // `--` is needed if the key looks like a flag.
    let dashes = if text.starts_with('-') { "-- " } else { "" };
    format!("{dashes}'{}'", text.replace('\'', "'\\''"))
}

fn value(text: String) -> Result<Vec<u8>, Failure> {
    if text != "-" {
        return Ok(text.into_bytes());
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::new(format!("cannot read the value from standard input: {error}")))?;
    Ok(bytes)
}

fn print_value(value: &[u8]) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(value)?;
    if out.is_terminal() {
        out.write_all(b"\n")?;
    }
    out.flush()
}

pub(crate) fn unexpected(reply: &Reply) -> Failure {
    Failure::new(format!("the server's answer does not fit the command: {reply:?}"))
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
            assert_eq!(shell_word(key), word);
        }
    }
}
