//! Which keys a command may use.

use bytes::Bytes;

use super::{Args, find, sort};
use crate::databases::DATABASES;

pub(crate) enum Reach {
    NamedKeys,
    /// Any of the selected database.
    OwnDatabase,
    /// The named ones, also in this database.
    Database(u8),
    Everything,
}

pub(crate) fn reach_of(words: &[Bytes]) -> Reach {
    let Some(spec) = words.first().and_then(|name| find(name)) else {
        return Reach::NamedKeys;
    };
    let args = Args(words);
    match (spec.name, spec.databases) {
        ("dbsize" | "flushdb" | "keys" | "randomkey" | "scan", _) => Reach::OwnDatabase,
        ("sort" | "sort_ro", _) if sort::names_other_slots(&args) => Reach::OwnDatabase,
        ("flushall" | "select", _) => Reach::Everything,
        // It never swaps database 0, and the others lie together.
        ("swapdb", _) => Reach::Database(1),
        ("copy" | "move", Some(places)) => {
            let other = places(&args).find_map(|at| u8::try_from(args.int(at).ok()?).ok());
            other
                .filter(|other| *other < DATABASES)
                .map_or(Reach::NamedKeys, Reach::Database)
        }
        _ => Reach::NamedKeys,
    }
}
