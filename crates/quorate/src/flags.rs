//! Allows the flags that many commands share to appear anywhere on the command line.
//!
//! clap's global flags would be offered by every command, including `serve` and `sim`, which have no use for them. So
//! each command declares the flags that it takes, and shared flags that precede its name are moved after it before
//! parsing.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command};

use crate::kv::Connection;

/// The shared flags, for the help of the program as a whole and for its completions.
pub(crate) fn shared() -> Vec<Arg> {
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    let flags = Connection::augment_args(Command::new("")).arg(json.help("Print JSON"));
    let flags = flags.get_arguments().cloned();
    // Only the command that uses a variable may object to its value.
    flags.map(|flag| flag.global(false).env(None)).collect()
}

/// Parses the words of the command line. Ends the process if they are invalid or ask for help.
pub(crate) fn parse(definition: &mut Command, words: Vec<OsString>) -> ArgMatches {
    let words = after_the_command(definition, words);
    let has_host = words.windows(2).any(|pair| {
        let is_command = definition.find_subcommand(&pair[1]).is_some();
        pair[0] == "-h" && !is_command && !pair[1].as_encoded_bytes().starts_with(b"-")
    });
    definition
        .try_get_matches_from_mut(words)
        .unwrap_or_else(|error| {
            // There is nobody to tell if this fails.
            let _ = error.print();
            if has_host && error.kind() == ErrorKind::DisplayHelp {
                eprintln!(
                    "\nquorate: nothing was done: -h asks for this help; a host is given as --host HOST"
                );
            }
            std::process::exit(error.exit_code())
        })
}

/// Moves the shared flags that appear before or between subcommand names to after the last name.
fn after_the_command(definition: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let shared = shared();
    let mut words = words.into_iter().peekable();
    let (mut names, mut flags) = (Vec::from_iter(words.next()), Vec::new());
    let mut command = definition;
    while command.has_subcommands()
        && let Some(word) = words.peek()
    {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            names.extend(words.next());
        } else if let Some(count) = shared
            .iter()
            .find_map(|flag| length(flag, &word.to_string_lossy()))
        {
            flags.extend(words.by_ref().take(count));
        } else {
            break;
        }
    }
    names.into_iter().chain(flags).chain(words).collect()
}

/// If the word is this flag, the number of words that it takes with its value.
fn length(flag: &Arg, word: &str) -> Option<usize> {
    let is_alone = match word.strip_prefix("--") {
        Some(long) => {
            let rest = long.strip_prefix(flag.get_long()?)?;
            (rest.is_empty() || rest.starts_with('=')).then_some(rest.is_empty())?
        }
        None => word
            .strip_prefix('-')?
            .strip_prefix(flag.get_short()?)?
            .is_empty(),
    };
    Some(1 + usize::from(is_alone && flag.get_action().takes_values()))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::cli::definition;
    use crate::kv::Target;

    fn moved(line: &str) -> Vec<OsString> {
        let words = format!("quorate {line}");
        after_the_command(&definition(), words.split(' ').map(OsString::from).collect())
    }

    #[test]
    fn shared_flags_move_behind_the_command_and_nothing_else_moves() {
        for (line, wanted) in [
            ("-p 1 --json get k", "get -p 1 --json k"),
            ("-p1 --timeout-ms=5 get k", "get -p1 --timeout-ms=5 k"),
            ("--user get get k", "get --user get k"),
            (
                "--cert-key f ctl --json replica -p 1 abort 3",
                "ctl replica abort --cert-key f --json -p 1 3",
            ),
            ("put -- --json get", "put -- --json get"),
            ("--jsonl get k", "--jsonl get k"),
            ("--endpoints", "--endpoints"),
        ] {
            assert_eq!(moved(line)[1..].join(" ".as_ref()), wanted);
        }
    }

    #[test]
    fn host_and_port_name_one_node() {
        let endpoints = |line| {
            let matches = definition().try_get_matches_from(moved(line)).ok()?;
            let target = Target::from_arg_matches(matches.subcommand()?.1).ok()?;
            Some(target.endpoints.join(","))
        };
        for (line, wanted) in [
            ("-p 9 get k", Some("127.0.0.1:9")),
            ("get k --host a", Some("a:7001")),
            ("--host ::1 ctl stores -p 9", Some("[::1]:9")),
            ("-p 9 bench", Some("127.0.0.1:9")),
            ("--endpoints a:1 ctl stores --endpoints b:2", Some("a:1,b:2")),
            ("--endpoints a:1 ctl stores -p 9", None),
            ("--host a:1 get k", None),
            ("-p 9 serve", None),
        ] {
            assert_eq!(endpoints(line).as_deref(), wanted, "{line}");
        }
    }
}
