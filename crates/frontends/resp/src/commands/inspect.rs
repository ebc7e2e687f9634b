//! Classifies a command without running it, for tools such as the importer that must know its keys before they send it.

use bytes::Bytes;

use super::{ordered, table};
use crate::wire::Args;

/// The kind of a command, according to the command table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Inspected {
    /// There is no such command.
    Unknown,
    /// It has too few or too many arguments.
    Malformed,
    /// It reads keys.
    Read,
    /// It writes the keys at these positions, or whole databases if there are none.
    Write(Vec<usize>),
    /// It concerns the connection, the server or ordered keys.
    Other,
}

/// Classifies a command. Its words, of which the first is its name, must be shorter than 4 GiB together.
#[must_use]
pub fn inspect(words: &[Bytes]) -> Inspected {
    let args = Args::of(words);
    match words.first().and_then(|_| table::look_up(&args).ok()) {
        None => Inspected::Unknown,
        Some(spec) if !spec.arity_fits(words.len()) => Inspected::Malformed,
        Some(spec) if spec.has_flag("readonly") => Inspected::Read,
        Some(spec) if ordered::is_ordered(spec) => Inspected::Other,
        Some(spec) if spec.has_flag("write") && spec.name != "once" => spec
            .key_places(&args)
            .map_or(Inspected::Malformed, Inspected::Write),
        Some(_) => Inspected::Other,
    }
}
