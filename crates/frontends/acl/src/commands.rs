//! The set of commands that an ACL selector allows: built from rules such as `+@read -get`, and described by
//! them again. The *catalog* is the fixed list of Redis 7.0's commands. Two kinds of commands lie outside it, and follow
//! commands of the catalog unless a rule names them:
//!
//! - `OWN` pairs each command that Quorate adds with one *counterpart*, and it is allowed if that is.
//! - `LATER` has the commands of a newer Redis or a module. Each is allowed if all its *peers* are, which are similar
//!   commands of the catalog.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::catalog::{self, CATEGORIES, COMMANDS, LATER, OWN, SENTINEL_FAILOVER};
use crate::rule::Problem;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Commands {
    /// Whether the rules began with `+@all`, which also allows commands that the catalog does not know.
    has_others: bool,
    /// Indexed like the catalog.
    allowed: Vec<bool>,
    /// Commands that are allowed only with one of these first arguments, such as `+select|0`.
    first_arguments: BTreeMap<usize, Vec<String>>,
    /// The [`OWN`] and [later](catalog::Later) commands that a rule has named explicitly.
    own: BTreeMap<&'static str, bool>,
}

impl Commands {
    /// All commands, or none.
    pub(crate) fn new(allowed: bool) -> Self {
        Self {
            has_others: allowed,
            allowed: vec![allowed; COMMANDS.len()],
            first_arguments: BTreeMap::new(),
            own: BTreeMap::new(),
        }
    }

    pub(crate) fn are_all(&self) -> bool {
        // Each call of a script asks this. Without a short circuit, the loop is vectorized.
        self.has_others
            && self.allowed.iter().fold(true, |all, allowed| all & allowed)
            && self.own.values().all(|allowed| *allowed)
    }

    pub(crate) fn allow(&self, name: &str, first_argument: &[u8]) -> bool {
        if let Some(at) = catalog::find(name) {
            let mut arguments = self.first_arguments.get(&at).into_iter().flatten();
            return self.allowed[at]
                || arguments.any(|word| word.as_bytes().eq_ignore_ascii_case(first_argument));
        }
        match (self.own.get(name), OWN.iter().find(|(own, _)| *own == name)) {
            (Some(allowed), _) => *allowed,
            // `+sentinel` does not grant a failover, so `-sentinel` leaves no entry for it, but one for `sentinel|master`.
            (None, _) if name == SENTINEL_FAILOVER && self.own.get("sentinel|master") == Some(&false) => {
                false
            }
            (None, Some((_, counterpart))) => self.allow(counterpart, b""),
            // No rule can name the commands from here to `script|show`, since older nodes could not read such a rule.
            (None, None) if matches!(name, "ifunchanged" | "watchmark") => self.allow("watch", b""),
            (None, None) if name == "waitaof" => self.allow("wait", b""),
            (None, None) if name == "cluster|myshardid" => self.allow("cluster|myid", b""),
            (None, None) if matches!(name, "client|capa" | "client|import-source") => {
                self.allow("client|setinfo", b"")
            }
            (None, None) if name == "json.debug|help" => self.allow("json.debug|memory", b""),
            // It shows code, as FUNCTION LIST does.
            (None, None) if name == "script|show" => {
                self.allow("script|exists", b"") && self.allow("function|list", b"")
            }
            (None, None) => catalog::later(name.as_bytes()).map_or(self.has_others, |later| {
                later.peers.iter().all(|at| self.allowed[*at])
            }),
        }
    }

    /// Applies `+name` or `-name`.
    pub(crate) fn apply(&mut self, given: &str, allowed: bool) -> Result<(), Problem> {
        let name = given.to_ascii_lowercase();
        if name == "@all" {
            *self = Self::new(allowed);
        } else if let Some(commands) = name.as_bytes().strip_prefix(b"@").and_then(catalog::of_module) {
            self.own.extend(commands.map(|command| (command, allowed)));
        } else if let Some(category) = name.strip_prefix('@') {
            self.set_category(catalog::category(category).ok_or(Problem::Unknown)?, allowed);
        } else if let Some(at) = catalog::find(&name) {
            self.set(at, allowed);
            self.own.retain(|own, _| !catalog::is_subcommand(own, &name));
        } else if let Some(later) = catalog::later(name.as_bytes()) {
            self.own.insert(later.command.name, allowed);
            let subcommands = LATER
                .iter()
                .map(|later| later.command.name)
                .filter(|own| catalog::is_subcommand(own, &name));
            self.own.extend(subcommands.map(|own| (own, allowed)));
        } else {
            if name == "sentinel" && !allowed {
                self.own
                    .retain(|own, is_allowed| *own != SENTINEL_FAILOVER || !*is_allowed);
            }
            let is_named =
                |own: &&str| *own == name || catalog::is_subcommand(own, &name) && *own != SENTINEL_FAILOVER;
            let own: Vec<&str> = OWN.iter().map(|(own, _)| *own).filter(is_named).collect();
            if own.is_empty() {
                let parts = given.rsplit_once('|').filter(|_| allowed);
                let (command, argument) = parts.ok_or(Problem::Unknown)?;
                return self.add_first_argument(command, argument);
            }
            self.own.extend(own.into_iter().map(|own| (own, allowed)));
        }
        Ok(())
    }

    fn add_first_argument(&mut self, command: &str, argument: &str) -> Result<(), Problem> {
        let at = catalog::find(&command.to_ascii_lowercase()).ok_or(Problem::Unknown)?;
        if command.contains('|') {
            return Err(Problem::FirstArgument);
        }
        if argument.is_empty() || crate::rule::has_spaces(argument.as_bytes()) {
            return Err(Problem::Syntax);
        }
        if catalog::subcommands(at).next().is_some() {
            return Err(Problem::Unknown);
        }
        if !self.allow(COMMANDS[at].name, argument.as_bytes()) {
            self.first_arguments
                .entry(at)
                .or_default()
                .push(argument.to_owned());
        }
        Ok(())
    }

    fn set(&mut self, at: usize, allowed: bool) {
        self.first_arguments.remove(&at);
        for at in catalog::subcommands(at).chain([at]) {
            self.allowed[at] = allowed;
        }
    }

    fn set_category(&mut self, category: usize, allowed: bool) {
        for at in (0..COMMANDS.len()).filter(|at| COMMANDS[*at].is_in(category)) {
            self.set(at, allowed);
        }
        for later in LATER.iter().filter(|later| later.command.is_in(category)) {
            match self.own.get_mut(later.command.name) {
                // A module's command has many peers. If it followed them, a following rule about any of their types would forbid it.
                Some(own) if later.module.is_some() => *own = allowed,
                _ => {
                    self.own.remove(later.command.name);
                }
            }
        }
        for (own, counterpart) in OWN {
            if catalog::find(counterpart).is_some_and(|at| COMMANDS[at].is_in(category)) {
                self.own.remove(own);
            }
        }
    }

    /// Describes the set as rules. Like Redis 7.0, it greedily adds the best-fitting category while that helps, and
    /// then names single commands.
    pub(crate) fn describe(&self) -> String {
        let sign = |allowed| if allowed { '+' } else { '-' };
        let base = self.has_others;
        let mut rules = vec![format!("{}@all", sign(base))];
        let (mut told, mut left) = (Self::new(base), self.clone());
        while let Some(category) = left.best_category() {
            rules.push(format!("{}@{}", sign(!base), CATEGORIES[category]));
            told.set_category(category, !base);
            left.set_category(category, base);
        }
        for (at, (command, &allowed)) in COMMANDS.iter().zip(&self.allowed).enumerate() {
            if told.allowed[at] != allowed {
                rules.push(format!("{}{}", sign(allowed), command.name));
                told.set(at, allowed);
            }
            let arguments = self.first_arguments.get(&at).into_iter().flatten();
            rules.extend(arguments.map(|argument| format!("+{}|{argument}", command.name)));
        }
        rules.extend(
            self.own
                .iter()
                .map(|(name, allowed)| format!("{}{name}", sign(*allowed))),
        );
        rules.join(" ")
    }

    /// Of the categories in which most commands differ from `has_others`, the one with the fewest that do not.
    fn best_category(&self) -> Option<usize> {
        let rank = |category| {
            let members = COMMANDS
                .iter()
                .zip(&self.allowed)
                .filter(|(command, _)| command.is_in(category));
            let misses = members
                .clone()
                .filter(|(_, allowed)| **allowed == self.has_others)
                .count();
            let hits = members.count() - misses;
            (hits > misses).then_some((misses, Reverse(hits), category))
        };
        (0..CATEGORIES.len())
            .filter_map(rank)
            .min()
            .map(|(.., category)| category)
    }
}
