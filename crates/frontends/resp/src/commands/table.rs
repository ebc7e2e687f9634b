//! The command table: collects the declarations of this crate and of the Redis model, and finds the one for a request.

use std::ops::Deref;
use std::sync::LazyLock;

use quorate_model_redis::commands;
use quorate_model_redis::commands::Spec;
use quorate_model_redis::commands::spec::{Command, Index};

use super::Handler;
use crate::command_stats::CommandCounters;
use crate::failure::{self, Failure, Text};
use crate::latency::{Access, Class};
use crate::wire::Args;

/// The declarations of this crate. A file with a `commands!` block must be listed here.
static FILES: &[&[Command<Handler>]] = &[
    super::server::acl::COMMANDS,
    super::blocking::COMMANDS,
    super::client::COMMANDS,
    super::client::kill::COMMANDS,
    super::client::pause::COMMANDS,
    super::cluster::COMMANDS,
    super::server::command_info::COMMANDS,
    super::server::config::COMMANDS,
    super::server::memory::COMMANDS,
    super::server::modules::COMMANDS,
    super::client::basic::COMMANDS,
    super::data::COMMANDS,
    super::diagnosis::monitor::COMMANDS,
    super::diagnosis::slow_log::COMMANDS,
    super::diagnosis::latency_monitor::COMMANDS,
    super::scripts::functions::COMMANDS,
    super::once::COMMANDS,
    super::ordered::COMMANDS,
    super::pubsub::COMMANDS,
    super::admin::COMMANDS,
    super::data::all_keys::COMMANDS,
    super::scripts::COMMANDS,
    super::cluster::sentinel::COMMANDS,
    super::server::info::COMMANDS,
    super::tracking::COMMANDS,
    super::transactions::COMMANDS,
    super::transactions::watch::COMMANDS,
];

/// A command's declaration, with the data derived from it.
#[derive(Debug)]
pub(crate) struct CommandSpec {
    declared: Spec,
    /// `None` for a command on keys, and for a container that needs a subcommand.
    pub(crate) handler: Option<Handler>,
    /// The Redis model's command that runs this one in a shard, even if only in transactions and scripts. For a
    /// subcommand, that of its container.
    pub(crate) in_shard: Option<&'static Spec>,
    /// Sorted by name.
    pub(crate) subcommands: &'static [CommandSpec],
    /// Whether it may block its connection.
    pub(crate) blocks: bool,
    /// Whether it is a command of Redis that no shard can run, so that a node answers it even in a transaction or a
    /// script. Quorate's own commands are not among them: they would not be atomic with the others.
    pub(crate) is_for_node: bool,
    counters: CommandCounters,
    class: Option<Class>,
}

impl Deref for CommandSpec {
    type Target = Spec;

    #[inline]
    fn deref(&self) -> &Spec {
        &self.declared
    }
}

impl CommandSpec {
    /// Refuses a command that a node of this cluster version may not know. In a log entry, such a replica would refuse it while
    /// the others run it. The error is the text of the reply.
    pub(crate) fn check_version(&self, cluster_version: u16) -> Result<(), Text> {
        match self.added.is_newer_than(cluster_version) {
            true => Err(commands::NEEDS_UPGRADE.into()),
            false => Ok(()),
        }
    }

    fn new(command: &Command<Handler>, all: &[Command<Handler>]) -> Self {
        let access = if command.has_flag("write") || command.name == "exec" {
            Access::Write
        } else if command.has_flag("readonly") {
            Access::Read
        } else {
            Access::Other
        };
        let container = container_of(command);
        let family = container.unwrap_or(command.name);
        let in_shard = commands::find(family.as_bytes());
        let is_own = matches!(family, "once" | "quorate" | "raw" | "txn" | "watchmark");
        Self {
            declared: command.spec,
            handler: command.function,
            in_shard,
            subcommands: Self::within(Some(command.name), all),
            blocks: command.has_flag("blocking"),
            is_for_node: command.function.is_some() && (in_shard.is_none() || container.is_some()) && !is_own,
            counters: CommandCounters::allocate(),
            class: Class::of(command.group, access),
        }
    }

    /// Builds the subcommands of a container, or with `None` the top-level commands. Called once for each, so the leak
    /// is bounded.
    fn within(container: Option<&str>, all: &[Command<Handler>]) -> &'static [Self] {
        let within = all.iter().filter(|command| container_of(command) == container);
        Vec::from_iter(within.map(|command| Self::new(command, all))).leak()
    }

    /// Whether the command may change data or publish a message.
    pub(crate) fn may_write(&self) -> bool {
        self.writes || self.has_flag("write")
    }

    /// Whether this request is served as a read, although the command is a write for permissions and CLIENT PAUSE.
    #[inline]
    pub(crate) fn is_read_only_form(&self, args: &Args) -> bool {
        self.only_reads.holds(args)
    }

    /// The counters of the command's calls.
    #[inline]
    pub(crate) fn counters(&self) -> CommandCounters {
        self.counters
    }

    /// The histogram in which the command's latency is recorded.
    #[inline]
    pub(crate) fn class(&self) -> Option<Class> {
        self.class
    }

    fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        let skip = self.name.len() + 1;
        self.subcommands
            .iter()
            .find(|spec| spec.name.as_bytes()[skip..].eq_ignore_ascii_case(name))
    }
}

fn container_of(spec: &Spec) -> Option<&'static str> {
    spec.name.split_once('|').map(|(container, _)| container)
}

/// Every command, sorted by name.
pub(crate) fn all() -> impl Iterator<Item = &'static CommandSpec> {
    static ALL: LazyLock<&[CommandSpec]> = LazyLock::new(|| {
        let mut all = FILES.concat();
        all.extend(commands::all().map(|&spec| Command { spec, function: None }));
        all.sort_unstable_by_key(|command| command.name);
        CommandSpec::within(None, &all)
    });
    ALL.iter()
}

/// Every command, each followed by its subcommands.
pub(crate) fn with_subcommands() -> impl Iterator<Item = &'static CommandSpec> {
    all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands))
}

/// Finds a command by its name, a subcommand by `container|subcommand`.
pub(crate) fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let mut parts = name.splitn(2, |byte| *byte == b'|');
    let spec = find_command(parts.next()?)?;
    parts.next().map_or(Some(spec), |name| spec.subcommand(name))
}

#[inline]
fn find_command(name: &[u8]) -> Option<&'static CommandSpec> {
    static INDEX: LazyLock<Index<&CommandSpec>> =
        LazyLock::new(|| Index::new(all().map(|spec| (spec.name, spec))));
    INDEX.get(name)
}

/// Finds the command of a request. The error is Redis's reply to an unknown command.
#[inline(always)]
pub(crate) fn look_up(args: &Args) -> Result<&'static CommandSpec, Text> {
    let Some(mut spec) = find_command(args.get(0)) else {
        return Err(failure::unknown_command(args.get(0), args.iter().skip(1)));
    };
    if args.len() > 1 && !spec.subcommands.is_empty() {
        let subcommand = spec.subcommand(args.get(1));
        spec = subcommand.ok_or_else(|| failure::unknown_subcommand(spec.name, args.get(1)))?;
    }
    Ok(spec)
}

/// Like [`look_up`], but also checks the number of arguments.
#[inline(always)]
pub(crate) fn resolve(args: &Args) -> Result<&'static CommandSpec, Text> {
    let spec = look_up(args)?;
    if spec.arity_fits(args.len()) {
        Ok(spec)
    } else {
        Err(Failure::Arity(spec.name).to_string().into_bytes())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_page_lists_every_command() {
        let page = concat!(
            include_str!("../../../../../docs/commands.md"),
            include_str!("../../../../../docs/reference/differences.md")
        );
        let mut groups = std::collections::BTreeMap::<_, Vec<_>>::new();
        for spec in all() {
            groups
                .entry(spec.group)
                .or_default()
                .push(spec.name.to_uppercase());
        }
        let rows = page
            .lines()
            .skip_while(|row| *row != "| commands | difference |")
            .skip(2);
        let differing: Vec<&str> = rows
            .map_while(|row| row.split('|').nth(1))
            .flat_map(str::split_whitespace)
            .collect();
        for (group, mut names) in groups {
            names.sort_unstable();
            let (other, alike): (Vec<_>, Vec<_>) = names
                .into_iter()
                .partition(|name| differing.contains(&name.as_str()));
            let row = format!("| {group} | {} | {} |\n", alike.join(" "), other.join(" "));
            assert!(page.contains(&row), "docs/commands.md lacks\n{row}");
        }
    }

    #[test]
    fn declarations_are_complete() {
        assert_eq!(
            with_subcommands().count(),
            FILES.concat().len() + commands::all().count(),
            "a subcommand has no container"
        );
        for spec in with_subcommands() {
            let name = spec.name;
            assert!(
                spec.arity != 0 && !spec.since.is_empty() && !spec.complexity.is_empty(),
                "{name}"
            );
            assert!(spec.class().is_some(), "{name}: a new family for latencies");
            assert!(
                spec.acl
                    .split_whitespace()
                    .all(|of| quorate_acl::CATEGORIES.contains(&of)
                        || quorate_acl::MODULE_CATEGORIES.contains(&of)),
                "{name}"
            );
            assert!(
                spec.handler.is_some()
                    || spec.in_shard.is_some()
                    || spec.arity < -1 && !spec.subcommands.is_empty(),
                "{name} has no function"
            );
            // A handler for a command on keys would ignore the selected database.
            let has_keys =
                spec.key_range().0 > 0 && spec.group != "transactions" && spec.keys[0].flags != "not_key";
            assert!(
                !has_keys || spec.handler.is_none(),
                "{name} belongs to the keyspace"
            );
        }
        for spec in commands::all() {
            assert_ne!(
                spec.added,
                commands::spec::Addition::First,
                "{} names no addition",
                spec.name
            );
        }
    }

    #[test]
    fn rules_know_commands_by_their_declared_categories() {
        let members = |category| quorate_acl::commands_in(category).unwrap();
        let known = [members("fast"), members("slow")].concat();
        assert_eq!(
            known.len(),
            366,
            "stored rules depend on the catalog, so it stays that of Redis 7.0"
        );
        for category in quorate_acl::CATEGORIES {
            let members = members(category);
            for spec in with_subcommands().filter(|spec| known.contains(&spec.name)) {
                assert_eq!(
                    spec.is_in(category),
                    members.contains(&spec.name),
                    "{} in {category}",
                    spec.name
                );
            }
        }
    }

    #[test]
    fn commands_are_found_by_their_whole_name_in_any_case() {
        for spec in with_subcommands() {
            assert!(std::ptr::eq(
                find(spec.name.to_uppercase().as_bytes()).unwrap(),
                spec
            ));
            for before in ["?", "\0", "\x01", "\0\0\0\0\0\x01"] {
                assert!(find([before, spec.name].concat().as_bytes()).is_none());
            }
        }
        assert!(
            find(b"zrank 2").is_none() && find(commands::Internal::Fingerprint.name().as_bytes()).is_none()
        );
        assert!(find(b"nope").is_none() && find(b"client|nope").is_none() && find(b"").is_none());
        assert!(find(&[b'a'; 1000]).is_none());
    }
}
