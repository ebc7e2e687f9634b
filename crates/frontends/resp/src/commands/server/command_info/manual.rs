//! The content of COMMAND DOCS as Rust values, for the hints and help of `quorate shell`.

use super::syntax;
use crate::commands::admin::SUBCOMMANDS;
use crate::commands::table::{self, CommandSpec};

/// A command or a subcommand.
#[derive(Debug)]
#[non_exhaustive]
pub struct CommandHelp {
    /// In upper case: `SET`, `CLIENT LIST`.
    pub name: String,
    /// Redis's group, such as `string`.
    pub group: &'static str,
    /// What it does, in one line.
    pub summary: &'static str,
    /// Its time complexity. May be empty.
    pub complexity: &'static str,
    /// Whether it certainly changes nothing but the state of its connection.
    pub changes_nothing: bool,
    /// Its arguments, in order.
    pub arguments: Vec<ArgumentHelp>,
}

/// An argument, or a group of them.
#[derive(Debug)]
#[non_exhaustive]
pub struct ArgumentHelp {
    /// As Redis's manual writes it: `[EX seconds|KEEPTTL]`.
    pub text: String,
    /// The alternative ways to write the argument, word by word and without optional words: `EX seconds`, `KEEPTTL`.
    /// There is at least one, and none is empty. Placeholders for values are in lower case.
    pub forms: Vec<Vec<&'static str>>,
    /// Whether it can be left out.
    pub is_optional: bool,
    /// Whether it can be repeated.
    pub is_multiple: bool,
}

/// All commands and subcommands.
#[must_use]
pub fn manual() -> Vec<CommandHelp> {
    let specs = table::with_subcommands();
    let own = SUBCOMMANDS
        .iter()
        .map(|(usage, summary)| of_quorate(usage, summary));
    specs.map(of_spec).chain(own).collect()
}

fn of_spec(spec: &CommandSpec) -> CommandHelp {
    let arguments = syntax::parse(spec.syntax);
    let is_harmless =
        ["connection", "transactions"].contains(&spec.group) && !spec.writes && spec.name != "quorate";
    CommandHelp {
        name: spec.name.replace('|', " ").to_uppercase(),
        group: spec.group,
        summary: spec.summary,
        complexity: spec.complexity,
        changes_nothing: spec.has_flag("readonly") || is_harmless || spec.name == "info",
        arguments: arguments.iter().map(syntax::help).collect(),
    }
}

fn of_quorate(usage: &'static str, summary: &'static str) -> CommandHelp {
    let mut words = usage.split(' ');
    let name = words.next().unwrap_or_default();
    let argument = |text: &'static str| ArgumentHelp {
        text: text.to_owned(),
        forms: text
            .trim_matches(['[', ']', '.'])
            .split('|')
            .map(|word| vec![word])
            .collect(),
        is_optional: text.starts_with('['),
        is_multiple: text.contains("..."),
    };
    CommandHelp {
        name: format!("QUORATE {name}"),
        group: "connection",
        summary,
        complexity: "",
        changes_nothing: false,
        arguments: words.map(argument).collect(),
    }
}
