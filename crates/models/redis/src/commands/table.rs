//! The table of all commands that shards run, built from the declarations in each file.

use std::sync::LazyLock;

use quorate_proto::Feature;

use super::spec::{Command, Index, PipelineRole, Spec};
use super::{
    Function, bits, blocking, compare, connection, database, dump, functions, geo, hash, hyperloglog, key,
    lcs, list, listing, memory, publish, scripts, set, sort, sorted_set, stream, string, unmarked,
};

static FILES: &[&[Command<Function>]] = &[
    bits::COMMANDS,
    bits::field::COMMANDS,
    bits::scan::COMMANDS,
    blocking::COMMANDS,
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
    key::COMMANDS,
    lcs::COMMANDS,
    list::COMMANDS,
    listing::COMMANDS,
    memory::COMMANDS,
    publish::COMMANDS,
    scripts::COMMANDS,
    set::COMMANDS,
    sort::COMMANDS,
    sorted_set::combine::COMMANDS,
    sorted_set::COMMANDS,
    sorted_set::range::COMMANDS,
    stream::entries::COMMANDS,
    stream::group::COMMANDS,
    stream::info::COMMANDS,
    stream::pending::COMMANDS,
    stream::read::COMMANDS,
    stream::references::COMMANDS,
    string::COMMANDS,
];

static COMMANDS: LazyLock<Vec<Command<Function>>> = LazyLock::new(|| {
    let mut commands = FILES.concat();
    for Command { spec, .. } in &mut commands {
        spec.writes |= spec.has_flag("write");
    }
    commands
});

/// The declarations of the corrected versions: commands with a bug fix that older replicas lack.
static CORRECTED: LazyLock<Vec<Command<Function>>> = LazyLock::new(|| {
    let mut commands = COMMANDS.clone();
    commands.retain(|command| command.has_correction || command.later_options.is_some());
    for Command { spec, .. } in &mut commands {
        spec.feature = match spec.later_options.take() {
            Some((feature, _)) if !spec.has_correction => feature,
            _ => Feature::Corrections,
        };
        spec.has_correction = false;
    }
    commands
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

/// If the command of this name [announces](PipelineRole::Announces) work, a number that no other such command has.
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
    static INDEXES: LazyLock<[Index<&Command<Function>>; 2]> = LazyLock::new(|| {
        [&*COMMANDS, &*CORRECTED].map(|commands| {
            let named = commands.iter().map(|command| (command.name, command));
            Index::new(named.filter(|(name, _)| !name.contains('|')))
        })
    });
    let sent = unmarked(name);
    INDEXES[usize::from(sent.len() < name.len())].get(sent)
}
