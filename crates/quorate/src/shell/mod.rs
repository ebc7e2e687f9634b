//! `shell`: any Redis command, typed at a prompt, read from a pipe, or given as arguments.
//!
//! `session` is the connection, `prompt` the line editor, and `help` has the help, hints and completions.

use std::ffi::OsString;
use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::os::unix::ffi::OsStrExt as _;

use clap::Args;
use quorate_resp::wire::split_line;
use rustyline::error::ReadlineError;

use crate::cli::{FAILED, Failure, NO_ANSWER, UNKNOWN};
use crate::client::Reply;
use crate::kv::Connection;
use crate::{output, replies};
use prompt::Prompt;
use session::Session;

mod help;
mod prompt;
mod session;

/// Names the file of the history.
pub(crate) const HISTORY_VARIABLE: &str = "QUORATE_HISTFILE";
/// The longest line from a pipe: the largest command that a node takes, with every byte written as `\xff`.
const LINE_BYTES_MAX: u64 = 256 << 20;

/// `shell [COMMAND…]`
#[derive(Args, Debug)]
#[command(
    after_help = "Without a COMMAND it prompts for commands, or reads one a line from a pipe. Words are quoted as in \
                        redis-cli. `help` lists the commands.

The history is in ~/.quorate_history, or in the file that QUORATE_HISTFILE names; an empty name keeps none. Lines with \
                        passwords, and lines that begin with a space, are left out.

Exit codes, unless it prompts: 0 no reply was an error; 1 one was; 3 it is unknown whether a write was applied; 4 there was \
                        no answer."
)]
pub(crate) struct ShellArgs {
    /// Run only this command; put -- before it if a word begins with a dash and is no number
    #[arg(allow_negative_numbers = true)]
    command: Vec<OsString>,
    /// Print values as they are, without types and quotes [default: if the output is no terminal]
    #[arg(long, group = "form")]
    raw: bool,
    /// Print types and quotes, even if the output is no terminal
    #[arg(long, group = "form")]
    no_raw: bool,
    /// Print each reply as a line of JSON
    #[arg(long, group = "form")]
    json: bool,
    /// With a pipe: go on after a reply that is an error
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    place: Connection,
}

/// Runs commands until the input ends.
pub(crate) fn run(args: &ShellArgs) -> Result<(), Failure> {
    let mut shell = Shell {
        args,
        session: Session::new(&args.place)?,
        has_ended: false,
    };
    if !args.command.is_empty() {
        let words: Vec<&[u8]> = args.command.iter().map(|word| word.as_bytes()).collect();
        shell.command(&words)?.map_or(Ok(()), Err)
    } else if std::io::stdin().is_terminal() {
        shell.prompt()
    } else {
        shell.pipe()
    }
}

struct Shell<'a> {
    args: &'a ShellArgs,
    session: Session,
    has_ended: bool,
}

/// The result of a line. `Ok(Some(_))` is an error reply, which was already printed. `Err` means that there was no
/// reply.
type Ran = Result<Option<Failure>, Failure>;

impl Shell<'_> {
    fn prompt(&mut self) -> Result<(), Failure> {
        let broken = |error: ReadlineError| Failure::new(format!("cannot use the terminal: {error}"));
        let mut prompt = Prompt::open().map_err(broken)?;
        match self.session.connect() {
            Ok(()) => eprintln!("Type `help` for the commands, Tab to complete one, and Ctrl-D to leave."),
            Err(failure) => eprintln!("{}", failure.message),
        }
        while !self.has_ended {
            let text = match prompt.read(&self.session.prompt()) {
                Ok(text) => text,
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => break,
                Err(error) => return Err(broken(error)),
            };
            // What is pasted may have several lines.
            for line in text.lines() {
                prompt.remember(line);
                if line.trim().eq_ignore_ascii_case("clear") {
                    prompt.clear().map_err(broken)?;
                } else if let Err(failure) = self.line(line.as_bytes()) {
                    eprintln!("{}", failure.message);
                    break;
                }
                if self.has_ended {
                    break;
                }
            }
        }
        Ok(())
    }

    fn pipe(&mut self) -> Result<(), Failure> {
        let mut input = std::io::stdin().lock();
        let mut worst: Option<Failure> = None;
        let mut line = Vec::new();
        for number in 1_u64.. {
            let numbered = |failure: Failure| Failure {
                message: format!("line {number}: {}", failure.message),
                ..failure
            };
            line.clear();
            let read = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            match read.map_err(|error| Failure::new(format!("cannot read standard input: {error}")))? as u64 {
                0 => break,
                LINE_BYTES_MAX => return Err(numbered(Failure::new("it is longer than any command can be"))),
                _ => {}
            }
            let text = quorate_text::without_mark(&line).map_err(|why| numbered(Failure::new(why)))?;
            if let Some(error) = self.line(text).map_err(numbered)?.map(numbered) {
                if !self.args.keep_going {
                    return Err(error);
                }
                if worst
                    .as_ref()
                    .is_none_or(|worst| worst.code != UNKNOWN && error.code == UNKNOWN)
                {
                    worst = Some(error);
                }
            }
            if self.has_ended {
                break;
            }
        }
        if self.session.is_queuing() {
            worst.get_or_insert(Failure::new(
                "the input ends after MULTI without EXEC, so those commands did not run",
            ));
        }
        worst.map_or(Ok(()), Err)
    }

    fn line(&mut self, line: &[u8]) -> Ran {
        if line.trim_ascii_start().starts_with(b"#") {
            return Ok(None);
        }
        let words =
            split_line(line).ok_or_else(|| Failure::new("a quote is not closed, or no space follows it"))?;
        self.command(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    fn command(&mut self, words: &[&[u8]]) -> Ran {
        let names = help::lowercase(words);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match names[..] {
            [] => {}
            ["quit" | "exit"] => self.has_ended = true,
            ["help" | "?", ref topic @ ..] => {
                print!("{}", help::text(&topic.join(" ")).map_err(Failure::new)?)
            }
            // As on the command line, where `put` is an alias of `set`.
            ["put", ..] => return self.command(&[&[b"SET".as_slice()], &words[1..]].concat()),
            ["hello", "3", ..] => {
                return Err(Failure::new(
                    "the shell speaks RESP2 only; `redis-cli -3` speaks RESP3",
                ));
            }
            _ => {
                let reply = self.session.command(words)?;
                self.print(&names, &reply);
                if matches!(reply, Reply::Array(_)) {
                    self.follow_up(&names, words.len())?;
                }
                return Ok(failure_of(&reply));
            }
        }
        Ok(None)
    }

    /// Prints the further replies to a (un)subscribe command of `words` words.
    fn follow_up(&mut self, names: &[&str], words: usize) -> Result<(), Failure> {
        let replies = match names[0] {
            "subscribe" | "psubscribe" | "ssubscribe" => {
                if std::io::stderr().is_terminal() {
                    eprintln!("Waiting for messages; Ctrl-C ends the shell.");
                }
                usize::MAX
            }
            // There is one confirmation per channel, and the first was already printed.
            "unsubscribe" | "punsubscribe" | "sunsubscribe" => words.saturating_sub(2),
            _ => 0,
        };
        for _ in 0..replies {
            let reply = self.session.listen()?;
            self.print(names, &reply);
        }
        Ok(())
    }

    fn print(&self, names: &[&str], reply: &Reply) {
        let is_text = matches!(
            names,
            ["info", ..] | ["cluster", "nodes" | "info"] | ["client", "list" | "info", ..]
        );
        let is_raw = self.args.raw || !(self.args.no_raw || std::io::stdout().is_terminal());
        match reply {
            _ if self.args.json => println!("{}", replies::json(reply)),
            Reply::Bulk(text) if is_text => output::print_bytes(text),
            _ if is_raw => output::print_bytes(&replies::raw(reply)),
            _ => print!("{}", replies::formatted(reply)),
        }
    }
}

/// The first error in a reply, including errors nested in the reply to EXEC.
fn failure_of(reply: &Reply) -> Option<Failure> {
    match reply {
        Reply::Error(text) => Some(Failure {
            message: crate::credentials::with_advice(text),
            code: match text.split(' ').next() {
                Some("UNKNOWN") => UNKNOWN,
                Some("NOTAPPLIED" | "TRYAGAIN" | "CLUSTERDOWN") => NO_ANSWER,
                _ => FAILED,
            },
            cause: None,
        }),
        Reply::Array(items) => items.iter().find_map(failure_of),
        _ => None,
    }
}
