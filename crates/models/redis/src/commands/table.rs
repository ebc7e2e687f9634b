//! The table of all commands that shards run, built from the declarations in each file.
//!
//! A command whose behavior has changed has several *revisions*, so that old log entries replay as before. A suffix
//! of its name, the *mark*, selects a later one, and each mark has a table of its own.

use std::sync::LazyLock;

use super::corrected::{self, MARKS};
use super::spec::{Command, Index, PipelineRole, Spec};
use super::{
    Function, bits, blocking, bloom, cached_code, compare, connection, database, dump, functions, geo, hash,
    hyperloglog, json, key, lcs, list, listing, memory, object, publish, random_key, scripts, search, set,
    sort, sorted_set, stream, string, unmarked,
};

static FILES: &[&[Command<Function>]] = &[
    bits::COMMANDS,
    bits::field::COMMANDS,
    bits::scan::COMMANDS,
    blocking::COMMANDS,
    bloom::COMMANDS,
    bloom::inspect::COMMANDS,
    compare::COMMANDS,
    connection::COMMANDS,
    database::COMMANDS,
    dump::COMMANDS,
    functions::COMMANDS,
    geo::COMMANDS,
    geo::search::COMMANDS,
    hash::COMMANDS,
    hash::deadlines::COMMANDS,
    hyperloglog::COMMANDS,
    json::read::COMMANDS,
    json::set_many::COMMANDS,
    json::update::COMMANDS,
    json::write::COMMANDS,
    key::COMMANDS,
    lcs::COMMANDS,
    list::COMMANDS,
    listing::COMMANDS,
    random_key::COMMANDS,
    memory::COMMANDS,
    object::COMMANDS,
    publish::COMMANDS,
    scripts::COMMANDS,
    cached_code::COMMANDS,
    search::COMMANDS,
    set::COMMANDS,
    sort::COMMANDS,
    sorted_set::combine::COMMANDS,
    sorted_set::COMMANDS,
    sorted_set::range::COMMANDS,
    stream::entries::COMMANDS,
    stream::group::COMMANDS,
    stream::idempotence::COMMANDS,
    stream::info::COMMANDS,
    stream::pending::COMMANDS,
    stream::read::COMMANDS,
    stream::references::COMMANDS,
    stream::release::COMMANDS,
    string::COMMANDS,
    string::increment::COMMANDS,
    string::set_many::COMMANDS,
];

static COMMANDS: LazyLock<Vec<Command<Function>>> = LazyLock::new(|| {
    let mut commands = FILES.concat();
    for Command { spec, .. } in &mut commands {
        spec.writes |= spec.has_flag("write");
    }
    commands
});

/// The declarations of the commands that have a later revision, for each of the [`MARKS`].
static MARKED: LazyLock<[Vec<Command<Function>>; MARKS.len()]> = LazyLock::new(|| {
    MARKS.map(|(.., addition)| {
        let mut commands = COMMANDS.clone();
        commands.retain(|command| {
            let options = command.later_options.iter().map(|(addition, _)| addition);
            let mut changes = command.corrections.iter().chain(options);
            changes.any(|change| change.version() == addition.version())
        });
        for Command { spec, .. } in &mut commands {
            (spec.added, spec.corrections, spec.later_options) = (addition, &[], &[]);
        }
        commands
    })
});

/// The commands and subcommands that clients can send.
pub fn all() -> impl Iterator<Item = &'static Spec> {
    COMMANDS
        .iter()
        .map(|command| &command.spec)
        .filter(|spec| !spec.is_inner)
}

/// The command of this name, in any case. Subcommands are not found: their container runs them.
#[must_use]
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    command(name).map(|command| &command.spec)
}

/// If the command of this name [announces](PipelineRole::Announces) work, as a push to a queue does, a number that no
/// other such command has.
///
/// # Panics
///
/// If more than 256 commands are declared so.
#[must_use]
pub fn announcer_number(name: &[u8]) -> Option<u8> {
    static INDEX: LazyLock<Index<u8>> = LazyLock::new(|| {
        let announcing = COMMANDS
            .iter()
            .filter(|command| command.order == PipelineRole::Announces);
        let number = |nth| u8::try_from(nth).expect("the commands that announce work are numbered in a byte");
        Index::new(
            announcing
                .enumerate()
                .map(|(nth, command)| (command.name, number(nth))),
        )
    });
    INDEX.get(unmarked(name))
}

/// The command of this name, with its function.
pub(super) fn command(name: &[u8]) -> Option<&'static Command<Function>> {
    static INDEXES: LazyLock<[Index<&Command<Function>>; 1 + MARKS.len()]> = LazyLock::new(|| {
        std::array::from_fn(|revision| {
            let commands = revision.checked_sub(1).map_or(&*COMMANDS, |mark| &MARKED[mark]);
            let named = commands.iter().map(|command| (command.name, command));
            Index::new(named.filter(|(name, _)| !name.contains('|')))
        })
    });
    let (sent, revision) = corrected::split(name);
    INDEXES[revision as usize].get(sent)
}
