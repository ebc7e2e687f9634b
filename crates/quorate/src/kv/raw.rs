//! `raw`: reads and writes the keys of TiKV's raw API, which are sorted and have no transactions.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use clap::{Args, Subcommand};
use quorate_client::ordered::{Pair, Range, Raw};
use quorate_client::{Client, Error};
use serde_json::json;

use super::read::{absent, print_value};
use super::{Target, connect, failure_of, unanswered_as, write};
use crate::cli::{FAILED, Failure, NO_ANSWER};
use crate::{output, replies};

/// `raw get|put|del|scan`
#[derive(Args, Debug)]
#[command(
    after_help = "These keys are separate from Redis's. Exit codes are those of `quorate get`, `set` and `scan`."
)]
pub struct RawArgs {
    #[command(subcommand)]
    command: RawCommand,
    /// The column family
    #[arg(long, global = true, default_value = "default", value_parser = ["default", "write", "lock"], value_name = "NAME")]
    cf: String,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Subcommand, Debug)]
enum RawCommand {
    /// Print the value of a key
    Get {
        /// The key
        key: OsString,
    },
    /// Set a key to a value
    #[command(visible_alias = "set")]
    Put {
        /// The key
        key: OsString,
        /// The value, or - to read it from standard input (any bytes)
        #[arg(allow_hyphen_values = true)]
        value: OsString,
    },
    /// Delete a key, if it exists
    #[command(visible_alias = "delete")]
    Del {
        /// The key
        key: OsString,
    },
    /// Print keys in order, each with a tab and its value; what is not plain text is quoted
    Scan(RangeArgs),
}

#[derive(Args, Debug)]
struct RangeArgs {
    /// Only keys that begin with this
    #[arg(long)]
    prefix: Option<OsString>,
    /// Only this key and greater ones
    #[arg(long, value_name = "KEY")]
    from: Option<OsString>,
    /// Only keys below this one
    #[arg(long, value_name = "KEY")]
    to: Option<OsString>,
    /// From the greatest key down
    #[arg(long)]
    reverse: bool,
    /// At most this many keys
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

/// Runs the subcommand.
pub fn raw(args: &RawArgs) -> Result<(), Failure> {
    match &args.command {
        RawCommand::Get { key } => {
            let found = args.run(NO_ANSWER, async |raw| raw.get(key.as_bytes()).await)?;
            print_value(key.as_bytes(), found.as_deref(), args.json);
            found.map(drop).ok_or_else(|| absent(key.as_bytes()))
        }
        RawCommand::Put { key, value } => {
            let value = write::value(value.clone())?;
            args.write(async |raw| raw.put(key.as_bytes(), value).await)
        }
        RawCommand::Del { key } => args.write(async |raw| raw.delete(key.as_bytes()).await),
        RawCommand::Scan(range) => args.run(NO_ANSWER, async |raw| {
            let mut range = range.range();
            while let Some(pairs) = raw.page(&mut range).await? {
                output::print_bytes(String::from_iter(pairs.iter().map(|pair| args.line(pair))).as_bytes());
            }
            Ok(())
        }),
    }
}

impl RawArgs {
    fn run<T>(
        &self,
        unanswered: u8,
        command: impl AsyncFnOnce(Raw<Client>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let client = connect(&self.target).map_err(|failure| unanswered_as(unanswered, failure))?;
        let result = client.run(async |client| command(client.raw().column(&self.cf)).await);
        result.map_err(|error| failure_of(error, unanswered))
    }

    fn write(&self, command: impl AsyncFnOnce(Raw<Client>) -> Result<(), Error>) -> Result<(), Failure> {
        self.run(FAILED, command)?;
        println!("{}", if self.json { r#"{"ok":true}"# } else { "OK" });
        Ok(())
    }

    fn line(&self, (key, value): &Pair) -> String {
        if self.json {
            return format!(
                "{}\n",
                json!({"key": replies::bytes_json(key), "value": replies::bytes_json(value)})
            );
        }
        let shown = |bytes: &[u8]| match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains(char::is_control) && !text.starts_with('"') => text.to_owned(),
            _ => replies::quoted(bytes),
        };
        format!("{}\t{}\n", shown(key), shown(value))
    }
}

impl RangeArgs {
    fn range(&self) -> Range {
        let mut range = Range::prefix(self.prefix.as_deref().unwrap_or_default().as_bytes())
            .starting_at(self.from.as_deref().unwrap_or_default().as_bytes())
            .limit(self.limit.unwrap_or(usize::MAX));
        if let Some(to) = &self.to {
            range = range.below(to.as_bytes());
        }
        if self.reverse { range.reversed() } else { range }
    }
}
