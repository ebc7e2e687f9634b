//! The shell's `help`, argument hints and completions, all generated from the table of COMMAND DOCS.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use quorate_resp::wire::split_line;
use quorate_resp::{ArgumentHelp, CommandHelp, manual};

static COMMANDS: LazyLock<Vec<CommandHelp>> = LazyLock::new(manual);
/// The shell's built-in commands. QUIT is already in the table.
const OWN: [&str; 3] = ["clear", "exit", "help"];
/// Only this many words are needed to identify a command. Later ones may be large values.
const NAMES_MAX: usize = 4;
const COLUMNS: usize = 80;

/// The first words of a command, to compare them with names.
pub(super) fn lowercase(words: &[&[u8]]) -> Vec<String> {
    let names = words.iter().take(NAMES_MAX);
    names
        .map(|word| String::from_utf8_lossy(&word[..word.len().min(64)]).to_lowercase())
        .collect()
}

/// The command or subcommand that these words begin with, and the number of words in its name.
fn find(words: &[impl AsRef<str>]) -> Option<(&'static CommandHelp, usize)> {
    (1..=words.len().min(2)).rev().find_map(|count| {
        let name = words[..count]
            .iter()
            .map(AsRef::as_ref)
            .collect::<Vec<_>>()
            .join(" ");
        let command = COMMANDS
            .iter()
            .find(|command| command.name.eq_ignore_ascii_case(&name))?;
        Some((command, count))
    })
}

fn subcommands(of: &CommandHelp) -> impl Iterator<Item = (&'static CommandHelp, &'static str)> {
    let prefix = format!("{} ", of.name);
    COMMANDS
        .iter()
        .filter_map(move |command| Some((command, command.name.strip_prefix(&prefix)?)))
}

/// Whether the command may change something. A newer node may know commands that this program does not.
pub(super) fn may_write(names: &[&str]) -> bool {
    find(names).is_none_or(|(command, _)| !command.changes_nothing)
}

/// The answer to `help TOPIC`.
pub(super) fn text(topic: &str) -> Result<String, String> {
    if topic.is_empty() {
        return Ok(overview());
    }
    let found: Vec<&CommandHelp> = match find(&topic.split(' ').collect::<Vec<_>>()) {
        Some((command, _)) => std::iter::once(command)
            .chain(subcommands(command).map(|(sub, _)| sub))
            .collect(),
        None => {
            let group = topic.trim_start_matches('@').replace('_', "-");
            COMMANDS.iter().filter(|command| command.group == group).collect()
        }
    };
    match found[..] {
        [] => Err(format!(
            "there is no command or group `{topic}`; `help` lists them"
        )),
        [command] if !command.complexity.is_empty() => {
            Ok(format!("{}  Time: {}\n", entry(command), command.complexity))
        }
        _ => Ok(found.into_iter().map(entry).collect()),
    }
}

fn entry(command: &CommandHelp) -> String {
    let arguments = command
        .arguments
        .iter()
        .map(|argument| format!(" {}", argument.text));
    format!(
        "{}{}\n  {}\n",
        command.name,
        arguments.collect::<String>(),
        command.summary
    )
}

fn overview() -> String {
    let mut text = String::new();
    for group in groups() {
        let mut line = format!("@{group:<13}");
        for command in COMMANDS
            .iter()
            .filter(|command| command.group == group && !command.name.contains(' '))
        {
            if line.len() + command.name.len() >= COLUMNS {
                text += &std::mem::replace(&mut line, " ".repeat(14));
                text.push('\n');
            }
            line += &format!(" {}", command.name);
        }
        text += &format!("{line}\n");
    }
    text + "\n`help COMMAND` and `help @GROUP` tell more. `clear` clears the screen, and `exit` ends the shell.\n"
}

fn groups() -> BTreeSet<&'static str> {
    COMMANDS.iter().map(|command| command.group).collect()
}

fn words_of(line: &str) -> Option<Vec<String>> {
    let words = split_line(line.as_bytes())?;
    Some(
        words
            .iter()
            .map(|word| String::from_utf8_lossy(word).into_owned())
            .collect(),
    )
}

/// The arguments that can still follow on this line.
pub(super) fn hint(line: &str) -> Option<String> {
    let words = words_of(line)?;
    let (command, count) = find(&words)?;
    let (due, open) = remaining(command, &words[count..]);
    let open = open.iter().map(|(argument, is_used)| match is_used {
        true => format!("[{} ...]", argument.forms[0].join(" ")),
        false => argument.text.clone(),
    });
    let hint: Vec<String> = due.iter().map(|word| (*word).to_owned()).chain(open).collect();
    let space = if line.ends_with(' ') { "" } else { " " };
    (!hint.is_empty()).then(|| format!("{space}{}", hint.join(" ")))
}

/// After these words: the rest of the argument that was begun, and the arguments that can follow it, each with whether
/// it was used already.
fn remaining<'a>(
    command: &'a CommandHelp,
    words: &[String],
) -> (&'a [&'static str], Vec<(&'a ArgumentHelp, bool)>) {
    let mut open: Vec<_> = command
        .arguments
        .iter()
        .map(|argument| (argument, false))
        .collect();
    let mut due: &[&str] = &[];
    for word in words {
        if let [_, rest @ ..] = due {
            due = rest;
            continue;
        }
        let within_reach = || {
            let forms = |(at, (argument, _)): (usize, &(&'a ArgumentHelp, bool))| {
                argument.forms.iter().map(move |form| (at, &form[..]))
            };
            open[..reach(&open)].iter().enumerate().flat_map(forms)
        };
        let by_word =
            within_reach().find(|(_, form)| is_fixed(form[0]) && form[0].eq_ignore_ascii_case(word));
        let Some((at, form)) = by_word.or_else(|| within_reach().find(|(_, form)| !is_fixed(form[0]))) else {
            continue;
        };
        due = &form[1..];
        let (argument, _) = open[at];
        if argument.is_multiple {
            open[at].1 = true;
        } else {
            open.remove(at);
        }
        // Options may come in any order, but not after a required argument that follows them.
        if !argument.is_optional {
            open.drain(..at);
        }
    }
    (due, open)
}

/// The number of arguments that can come next: up to the first one that is required and still missing.
fn reach(open: &[(&ArgumentHelp, bool)]) -> usize {
    let required = open
        .iter()
        .position(|(argument, is_used)| !argument.is_optional && !is_used);
    required.map_or(open.len(), |at| at + 1)
}

/// Whether the word is a literal keyword such as `NX`, rather than a placeholder such as `seconds`.
fn is_fixed(word: &str) -> bool {
    !word.contains(|c: char| c.is_ascii_lowercase())
}

/// Where the last word of the line begins, and what it can become, in the case in which the line is typed.
pub(super) fn completions(line: &str) -> (usize, Vec<String>) {
    let begin = line.rfind(' ').map_or(0, |at| at + 1);
    let before = words_of(&line[..begin]);
    let typed = line[begin..].to_lowercase();
    let sample = if typed.is_empty() { line } else { &line[begin..] };
    let is_lower = sample
        .chars()
        .find(|c| c.is_alphabetic())
        .is_some_and(char::is_lowercase);
    let words = before.map(|before| next_words(&before)).unwrap_or_default();
    let fitting = words
        .iter()
        .filter(|word| word.to_lowercase().starts_with(&typed));
    let cased: BTreeSet<String> = fitting
        .map(|word| {
            if is_lower {
                word.to_lowercase()
            } else {
                word.to_uppercase()
            }
        })
        .collect();
    (begin, cased.into_iter().collect())
}

fn next_words(before: &[String]) -> Vec<String> {
    let names = || {
        COMMANDS
            .iter()
            .map(|command| command.name.clone())
            .filter(|name| !name.contains(' '))
    };
    match before {
        [] => names().chain(OWN.map(str::to_owned)).collect(),
        [help] if help.eq_ignore_ascii_case("help") => names()
            .chain(groups().iter().map(|group| format!("@{group}")))
            .collect(),
        [help, rest @ ..] if help.eq_ignore_ascii_case("help") => next_words(rest),
        _ => {
            let Some((command, count)) = find(before) else {
                return Vec::new();
            };
            let mut words: Vec<&str> = subcommands(command)
                .map(|(_, name)| name)
                .filter(|_| before.len() == 1)
                .collect();
            match remaining(command, &before[count..]) {
                ([], open) => words.extend(
                    open[..reach(&open)]
                        .iter()
                        .flat_map(|(argument, _)| &argument.forms)
                        .map(|form| form[0]),
                ),
                ([next, ..], _) => words.push(next),
            }
            words
                .into_iter()
                .filter(|word| is_fixed(word))
                .map(str::to_owned)
                .collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_leave_out_what_was_typed() {
        for (line, wanted) in [
            ("ge", None),
            ("get", Some(" key")),
            ("get k", None),
            ("get \"a ", None),
            ("set ex nx nx get ex ", Some("seconds")),
            ("del a b ", Some("[key ...]")),
            ("zadd k nx 1 ", Some("member [score member ...]")),
            ("scan 0 count 5 ", Some("[MATCH pattern] [TYPE type]")),
            ("CLIENT setname ", Some("connection-name")),
            ("quorate transfer 1 ", Some("store")),
        ] {
            assert_eq!(hint(line).as_deref(), wanted, "{line}");
        }
    }

    #[test]
    fn names_and_options_are_completed_in_the_case_that_is_typed() {
        for (line, wanted) in [
            ("hgeta", "hgetall"),
            ("HEL", "HELLO HELP"),
            ("set k v e", "ex exat"),
            ("set e", ""),
            ("set k v ex 5 e", ""),
            ("client setn", "setname"),
            ("help @ha", "@hash"),
            ("QUORATE replica A", "ABORT ADD"),
        ] {
            assert_eq!(completions(line).1.join(" "), wanted, "{line}");
        }
    }

    #[test]
    fn every_command_has_help_and_bears_any_words() {
        for command in COMMANDS.iter() {
            assert!(text(&command.name).unwrap().contains(command.summary));
            let words = command
                .arguments
                .iter()
                .flat_map(|argument| argument.forms.concat());
            let mut line = command.name.clone();
            for word in words.chain(["é", "1"]) {
                line += &format!(" {word}");
                assert_ne!(hint(&line).as_deref(), Some(""), "{line}");
                assert!(line.is_char_boundary(completions(&line).0));
            }
        }
    }
}
