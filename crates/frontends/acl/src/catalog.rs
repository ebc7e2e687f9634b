//! The commands that ACL rules can name, with their categories. There are three classes:
//!
//! | class | commands | allowed, unless a rule names the command |
//! | --- | --- | --- |
//! | [`COMMANDS`], the *catalog* | those of Redis 7.0 | by the rules for its categories |
//! | [`OWN`] | a fixed list of others, such as `QUORATE` and `SENTINEL` | if one similar command of the catalog is |
//! | [`LATER`] | newer commands on keys, such as `HGETDEL` and `JSON.GET` | if all similar commands of the catalog are |
//!
//! The catalog includes the commands that Quorate lacks, so that rules written for Redis are accepted and listed in
//! the same way. Commands on keys declare their own categories; the others are in `categories.txt`.
//!
//! Stored rules are a compressed description relative to the catalog, and all releases must decode them alike. So the
//! catalog never grows, and a new command joins one of the other classes.

use std::sync::LazyLock;

use quorate_model_redis::commands::spec::Addition;
use quorate_model_redis::commands::{self, Spec};

/// The categories, in Redis's order.
pub const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// The categories of Redis 8's modules. A rule that names one is stored as a rule for each of its commands.
pub const MODULE_CATEGORIES: [&str; 3] = ["json", "bloom", "search"];

/// The bits of the categories from `set` to `stream`, each of which is a data type.
const DATA_TYPES: u32 = (1 << 12) - (1 << 3);

/// The rules `+sentinel` and `-sentinel` are stored as one rule for each subcommand except this one: older nodes could
/// not decode its name, and `+sentinel` is given to applications, which must not move the master.
pub(crate) const SENTINEL_FAILOVER: &str = "sentinel|failover";

/// Commands that Redis 7.0 lacks, each with its counterpart. Unless a rule names such a command, it is allowed if its
/// counterpart is.
pub(crate) const OWN: [(&str, &str); 36] = [
    ("cas", "getset"),
    ("client|no-touch", "client|setname"),
    ("client|setinfo", "client|setname"),
    ("once", "set"),
    ("quorate|backup", "sync"),
    ("quorate|config", "info"),
    ("quorate|digest", "debug"),
    ("quorate|join", "failover"),
    ("quorate|map", "info"),
    ("quorate|merge", "failover"),
    ("quorate|moves", "info"),
    ("quorate|place", "failover"),
    ("quorate|plan", "info"),
    ("quorate|recover", "failover"),
    ("quorate|registry", "info"),
    ("quorate|replica", "failover"),
    ("quorate|restore", "replicaof"),
    ("quorate|shards", "cluster|slots"),
    ("quorate|split", "failover"),
    ("quorate|status", "info"),
    ("quorate|store", "failover"),
    ("quorate|stores", "info"),
    ("quorate|token", "acl|setuser"),
    ("quorate|transfer", "failover"),
    ("quorate|tso", "time"),
    ("quorate|warnings", "info"),
    ("sentinel|ckquorum", "cluster|slots"),
    (SENTINEL_FAILOVER, "failover"),
    ("sentinel|get-master-addr-by-name", "cluster|slots"),
    ("sentinel|help", "cluster|slots"),
    ("sentinel|master", "cluster|slots"),
    ("sentinel|masters", "cluster|slots"),
    ("sentinel|myid", "cluster|slots"),
    ("sentinel|replicas", "cluster|slots"),
    ("sentinel|sentinels", "cluster|slots"),
    ("sentinel|slaves", "cluster|slots"),
];

pub(crate) struct Command {
    /// A subcommand is named `container|subcommand`.
    pub(crate) name: &'static str,
    /// A bit for each of [`CATEGORIES`].
    categories: u32,
}

impl Command {
    fn of(spec: &Spec) -> Self {
        let indexes = (0..CATEGORIES.len()).filter(|at| spec.is_in(CATEGORIES[*at]));
        Self {
            name: spec.name,
            categories: indexes.map(|at| 1 << at).sum(),
        }
    }

    pub(crate) fn is_in(&self, category: usize) -> bool {
        self.categories >> category & 1 == 1
    }
}

/// The catalog. Sorted by name, so a container such as `client` comes before its subcommands.
pub(crate) static COMMANDS: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let declared =
        commands::all().filter(|spec| !is_later(spec) && OWN.iter().all(|(own, _)| *own != spec.name));
    let mut all: Vec<Command> = declared.map(Command::of).collect();
    for (categories, names) in include_str!("categories.txt")
        .lines()
        .filter_map(|line| line.split_once(": "))
    {
        let categories = categories.split(' ').filter_map(category).map(|at| 1 << at).sum();
        all.extend(names.split(' ').map(|name| Command { name, categories }));
    }
    all.sort_by_key(|command| command.name);
    all
});

/// A command on keys that is newer than the catalog. Unless a rule names it, it is allowed if all its `peers` are. So
/// category rules treat it as Redis does, and it never bypasses a rule that forbids a similar command.
pub(crate) struct Later {
    pub(crate) command: Command,
    /// The indexes in [`COMMANDS`] of the commands with exactly the same categories. For a module's command, those
    /// of all data types whose other categories are the same: `+@read` allows JSON.GET, and `+@string` does not.
    pub(crate) peers: Vec<usize>,
    /// Its entry of [`MODULE_CATEGORIES`], if any.
    pub(crate) module: Option<&'static str>,
    /// The cluster version that brought it.
    pub(crate) version: u16,
}

/// Whether a command was implemented after the catalog was frozen. Each command declares the `Addition` (a set of
/// features) that brought it, and `Queues`, of cluster version 7, is the last whose commands enter the catalog by
/// their declarations. A command of Redis 7.0 that was implemented later is in the catalog through `categories.txt`.
fn is_later(spec: &Spec) -> bool {
    spec.added.version() > Addition::Queues.version()
}

/// The commands on keys that the catalog lacks.
pub(crate) static LATER: LazyLock<Vec<Later>> = LazyLock::new(|| {
    let later = |spec: &Spec| {
        let command = Command::of(spec);
        let module = MODULE_CATEGORIES
            .into_iter()
            .find(|category| spec.is_in(category));
        let is_peer = |categories: u32| match module {
            Some(_) => categories & DATA_TYPES != 0 && categories & !DATA_TYPES == command.categories,
            None => categories == command.categories,
        };
        let peers = Vec::from_iter((0..COMMANDS.len()).filter(|at| is_peer(COMMANDS[*at].categories)));
        assert!(!peers.is_empty(), "no rule would forbid {}", spec.name);
        Later {
            command,
            peers,
            module,
            version: spec.added.version(),
        }
    };
    commands::all()
        .filter(|spec| is_later(spec) && find(spec.name).is_none())
        .map(later)
        .collect()
});

/// Finds a [`Later`] command by name, ignoring case.
pub(crate) fn later(name: &[u8]) -> Option<&'static Later> {
    LATER
        .iter()
        .find(|later| name.eq_ignore_ascii_case(later.command.name.as_bytes()))
}

/// The commands in one of the [`MODULE_CATEGORIES`]; `None` for any other name.
pub(crate) fn of_module(category: &[u8]) -> Option<impl Iterator<Item = &'static str> + use<>> {
    let category = MODULE_CATEGORIES
        .into_iter()
        .find(|known| category.eq_ignore_ascii_case(known.as_bytes()))?;
    Some(
        LATER
            .iter()
            .filter(move |later| later.module == Some(category))
            .map(|later| later.command.name),
    )
}

pub(crate) fn category(name: &str) -> Option<usize> {
    CATEGORIES
        .iter()
        .position(|known| known.eq_ignore_ascii_case(name))
}

/// The index in [`COMMANDS`] of a lower-case name.
pub(crate) fn find(name: &str) -> Option<usize> {
    COMMANDS.binary_search_by_key(&name, |command| command.name).ok()
}

/// The indexes of a command's subcommands.
pub(crate) fn subcommands(at: usize) -> impl Iterator<Item = usize> {
    let container = COMMANDS[at].name;
    let alike = (at + 1..COMMANDS.len()).take_while(move |at| COMMANDS[*at].name.starts_with(container));
    alike.filter(move |at| is_subcommand(COMMANDS[*at].name, container))
}

pub(crate) fn is_subcommand(name: &str, container: &str) -> bool {
    name.strip_prefix(container)
        .is_some_and(|rest| rest.starts_with('|'))
}

/// Redis's commands in a category; `None` if there is no such category.
#[must_use]
pub fn commands_in(name: &str) -> Option<Vec<&'static str>> {
    if let Some(commands) = of_module(name.as_bytes()) {
        return Some(commands.collect());
    }
    let category = category(name)?;
    let commands = COMMANDS.iter().filter(|command| command.is_in(category));
    Some(commands.map(|command| command.name).collect())
}
