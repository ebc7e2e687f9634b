//! `set`, `cas`, `append`, `incr`, `del` and `settle`. Each write runs once, however often it has to be sent.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

use clap::Args;
use quorate_client::{Command, SessionId, Status, WriteId};
use serde_json::json;

use super::read::absent;
use super::{KeyFlags, text_of, unexpected};
use crate::cli::{FAILED, Failure, NO_ANSWER, UNKNOWN};
use crate::client::Reply;
use crate::replies;

/// `set KEY VALUE`
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the key was set; 1 it was not; 3 that is unknown. With NX or XX, 4 means that it was not set \
                  because there was no answer."
)]
pub struct PutArgs {
    /// The key
    key: OsString,
    /// The value, or - to read it from standard input (any bytes)
    #[arg(allow_hyphen_values = true)]
    value: OsString,
    /// Only if the key does not exist
    #[arg(long, conflicts_with = "xx")]
    nx: bool,
    /// Only if the key exists
    #[arg(long)]
    xx: bool,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `cas KEY EXPECTED VALUE`
#[derive(Args, Debug)]
#[command(
    after_help = "`quorate set --nx` creates a key.\n\nExit codes: 0 the key was set; 1 it has another value, or does not \
                  exist; 3 it is unknown whether it was set; 4 it was not set because there was no answer."
)]
pub struct CasArgs {
    /// The key
    key: OsString,
    /// The value that it must have
    #[arg(allow_hyphen_values = true)]
    expected: OsString,
    /// The new value, or - to read it from standard input
    #[arg(allow_hyphen_values = true)]
    value: OsString,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    flags: KeyFlags,
}

/// What follows the value of SET and CAS. Without any of it, the key does not expire.
#[derive(Args, Debug)]
struct Options {
    /// Expire after this many seconds
    #[arg(long, group = "expiry", value_name = "S", value_parser = clap::value_parser!(u64).range(1..))]
    ex: Option<u64>,
    /// Expire after this many milliseconds
    #[arg(long, group = "expiry", value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    px: Option<u64>,
    /// Keep the expiry that the key has
    #[arg(long, group = "expiry")]
    keepttl: bool,
    /// The options in Redis's words instead of flags, such as: EX 60
    #[arg(value_name = "WORD", value_parser = parse_word)]
    words: Vec<String>,
}

/// Accepts an option of SET; the node checks the combination. GET is not accepted, because it changes the reply.
fn parse_word(text: &str) -> Result<String, &'static str> {
    let word = text.to_ascii_uppercase();
    if ["NX", "XX", "EX", "PX", "EXAT", "PXAT", "KEEPTTL"].contains(&&word[..]) || word.parse::<u64>().is_ok()
    {
        return Ok(word);
    }
    Err("NX, XX, EX, PX, EXAT, PXAT or KEEPTTL can follow the value; put a value with spaces in quotes")
}

impl Options {
    fn into_words(mut self) -> Vec<String> {
        for (word, time) in [("EX", self.ex), ("PX", self.px)] {
            self.words
                .extend(time.iter().flat_map(|time| [word.to_owned(), time.to_string()]));
        }
        self.words.extend(self.keepttl.then(|| "KEEPTTL".to_owned()));
        self.words
    }
}

/// `append KEY VALUE`
#[derive(Args, Debug)]
#[command(after_help = "Prints the length of the new value in bytes.")]
pub struct AppendArgs {
    /// The key
    key: OsString,
    /// The bytes to append, or - to read them from standard input
    #[arg(allow_hyphen_values = true)]
    value: OsString,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `incr KEY [BY]`
#[derive(Args, Debug)]
#[command(after_help = "Prints the new value. A key that does not exist counts as 0.")]
pub struct IncrArgs {
    /// The key
    key: OsString,
    /// What to add; it may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `del KEY…`
#[derive(Args, Debug)]
#[command(after_help = "Prints the number of deleted keys. It is no error if a key does not exist.")]
pub struct DeleteArgs {
    /// The keys
    #[arg(required = true)]
    keys: Vec<OsString>,
    #[command(flatten)]
    flags: KeyFlags,
}

/// `settle SESSION SEQ KEY`
#[derive(Args, Debug)]
#[command(
    after_help = "A write with an unknown outcome prints the `quorate settle` command to use. If the write has not run yet, \
                  it never will.\n\nExit codes: 0 the write ran; 1 it did not run and never will; 3 this cannot be known."
)]
pub struct SettleArgs {
    /// Session of the write, 32 hexadecimal digits
    session: SessionId,
    /// Number of the write in its session
    seq: u64,
    /// The key that the write changes
    key: OsString,
    #[command(flatten)]
    flags: KeyFlags,
}

/// Sets the key.
pub fn put(args: PutArgs) -> Result<(), Failure> {
    let key = args.key.as_bytes();
    let mut words = args.options.into_words();
    words.extend(args.nx.then(|| "NX".to_owned()));
    words.extend(args.xx.then(|| "XX".to_owned()));
    let [if_absent, if_present] = ["NX", "XX"].map(|condition| words.iter().any(|word| word == condition));
    let unanswered = if if_absent || if_present {
        NO_ANSWER
    } else {
        FAILED
    };
    let set = Command::write("SET").key(key).arg(value(args.value)?);
    let set = words.iter().fold(set, Command::arg);
    if args
        .flags
        .run(unanswered, async |client| client.command(&set).await)?
        != Reply::Nil
    {
        args.flags.print("OK", &json!({"set": true}));
        return Ok(());
    }
    let why = if if_absent {
        Failure::new("the key exists already")
    } else {
        absent(key)
    };
    Err(not_set(&args.flags, if_absent, why))
}

/// Sets the key if it has the expected value.
pub fn cas(args: CasArgs) -> Result<(), Failure> {
    let key = args.key.as_bytes();
    let cas = Command::write("CAS")
        .key(key)
        .arg(args.expected.as_bytes())
        .arg(value(args.value)?);
    let cas = args.options.into_words().iter().fold(cas, Command::arg);
    match args
        .flags
        .run(NO_ANSWER, async |client| client.command(&cas).await)?
    {
        Reply::Int(1) => args.flags.print("OK", &json!({"set": true})),
        Reply::Int(0) => {
            return Err(not_set(
                &args.flags,
                true,
                Failure::new("the key has another value"),
            ));
        }
        Reply::Int(-1) => return Err(not_set(&args.flags, false, absent(key))),
        other => return Err(unexpected(&other)),
    }
    Ok(())
}

fn not_set(flags: &KeyFlags, exists: bool, why: Failure) -> Failure {
    if flags.json {
        println!("{}", json!({"set": false, "exists": exists}));
    }
    Failure::new(format!("not set: {}", why.message))
}

/// Appends to the key.
pub fn append(args: AppendArgs) -> Result<(), Failure> {
    let (key, value) = (args.key.as_bytes(), value(args.value)?);
    let length = args
        .flags
        .run(FAILED, async |client| client.append(key, &value).await)?;
    args.flags.print(length, &json!({"length": length}));
    Ok(())
}

/// Adds to the key.
pub fn incr(args: IncrArgs) -> Result<(), Failure> {
    let key = args.key.as_bytes();
    let value = args
        .flags
        .run(FAILED, async |client| client.increment(key, args.by).await)?;
    args.flags.print(value, &json!({"value": value}));
    Ok(())
}

/// Deletes the keys, which may be in different shards.
pub fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let deleted = args.flags.run(FAILED, async |client| {
        let mut deleted = 0;
        for key in &args.keys {
            deleted += u64::from(client.delete(key.as_bytes()).await?);
        }
        Ok(deleted)
    })?;
    args.flags.print(deleted, &json!({"deleted": deleted}));
    Ok(())
}

/// Reports whether a write ran. If it did not, it never will.
pub fn settle(args: SettleArgs) -> Result<(), Failure> {
    let write = WriteId {
        session: args.session,
        seq: args.seq,
        key: args.key.into_vec().into(),
    };
    let (outcome, code, message) = match args
        .flags
        .run(UNKNOWN, async |client| client.status(&write).await)?
    {
        Status::Ran(reply) => {
            let text = format!("it ran, and was answered: {}", text_of(&reply));
            args.flags
                .print(text, &json!({"outcome": "ran", "reply": replies::json(&reply)}));
            return Ok(());
        }
        Status::NeverRuns => (
            "never",
            FAILED,
            "the write did not run and never will; you can send it again",
        ),
        Status::Forgotten => (
            "forgotten",
            UNKNOWN,
            "the cluster no longer knows whether the write ran",
        ),
    };
    if args.flags.json {
        println!("{}", json!({"outcome": outcome}));
    }
    Err(Failure::new(message).with_code(code))
}

pub(super) fn value(word: OsString) -> Result<Vec<u8>, Failure> {
    if word != "-" {
        return Ok(word.into_vec());
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::new(format!("cannot read the value from standard input: {error}")))?;
    Ok(bytes)
}
