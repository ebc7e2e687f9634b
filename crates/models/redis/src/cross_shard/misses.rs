//! What a command does when it reads an element that is not fetched yet (C13).
//!
//! The elements of a collection must agree with each other and with the counts in its key, and commands rely on that. So an element
//! is never guessed: the read fails, and the command is undone. That alone would take a pass for each element. Three things let
//! one pass find many misses, and none of them shows a command a state that commands could not have left:
//!
//! - A command that names many elements reads them all before it changes any: [`Keys::look_ahead`].
//! - A lookup whose caller is right with any answer may take a miss for absence: [`absent_if_missed`].
//! - The transaction or script goes on behind the command that was undone: [`Undone`].

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_random::{hash_bytes, mix};
use quorate_storage::engine::{EngineError, Pairs, View};

use crate::commands::{self, Done, Stop};
use crate::keys::Keys;
use crate::txn::Txn;

const READ_OF_AN_ELEMENT: &str = "read of an element";

/// How often a script may repeat commands that were undone, beyond once for each.
const REPEATS_MAX: usize = 16;

/// The error of a read behind which the transaction cannot go on.
pub(super) fn missed() -> EngineError {
    EngineError {
        action: "read",
        reason: "the row is not fetched yet".into(),
    }
}

/// The error of a read that ends only its command.
pub(super) fn missed_element() -> EngineError {
    EngineError {
        action: READ_OF_AN_ELEMENT,
        ..missed()
    }
}

/// Whether a command has ended at an element that the coordinator has yet to fetch.
pub(crate) fn is_missed_element(error: &EngineError) -> bool {
    error.action == READ_OF_AN_ELEMENT
}

/// Lets a command go on as if a missed element were absent. Only for a lookup whose answer is neither compared with a count or an
/// index, nor decides how the collection is changed.
#[inline]
pub(crate) fn absent_if_missed<T>(found: Result<Option<T>, EngineError>) -> Result<Option<T>, EngineError> {
    match found {
        Err(error) if is_missed_element(&error) => Ok(None),
        found => found,
    }
}

impl Keys<'_, '_> {
    /// At the coordinator, tries `read` on all items, so that what they miss is fetched in one round trip. Fails if any has missed.
    /// On a shard it does nothing.
    #[inline]
    pub(crate) fn look_ahead<T, R>(
        &self,
        items: impl IntoIterator<Item = T>,
        mut read: impl FnMut(T) -> Result<R, EngineError>,
    ) -> Result<(), EngineError> {
        let mut outcome = Ok(());
        if self.spans_shards {
            for item in items {
                match read(item) {
                    Ok(_) => {}
                    Err(error) if is_missed_element(&error) => outcome = Err(error),
                    Err(error) => return Err(error),
                }
            }
        }
        outcome
    }
}

/// The commands of one script that have missed an element.
#[derive(Default)]
pub(crate) struct Undone {
    hashes: BTreeSet<u64>,
    repeats: usize,
}

impl Undone {
    /// Runs a command. If it misses an element, it changes nothing and replies as it would in an empty database, so that the commands
    /// behind it find their own misses. The pass does not count then, so no client sees that reply.
    pub(crate) fn run(&mut self, keys: &mut Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
        match commands::run(keys, args, reply) {
            Err(Stop::Engine(error)) if is_missed_element(&error) && self.admits(args) => {
                let (mut txn, mut generations) = (Txn::new(&Empty), keys.generations.clone());
                let mut empty = Keys {
                    time: keys.time,
                    database: keys.database,
                    home: keys.home,
                    spans_shards: true,
                    ..Keys::for_write(&mut txn, Default::default(), 0u64, &mut generations, 0)
                };
                commands::run(&mut empty, args, reply)
            }
            done => done,
        }
    }

    /// A script that pops until a list is empty would never end, since each of its pops is undone.
    fn admits(&mut self, args: &[Bytes]) -> bool {
        let hash = args.iter().fold(0, |hash, arg| mix(hash, hash_bytes(arg)));
        self.repeats += usize::from(!self.hashes.insert(hash));
        self.repeats <= self.hashes.len() + REPEATS_MAX
    }
}

/// A view without rows.
struct Empty;

impl View for Empty {
    fn get(&self, _key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(None)
    }

    fn scan(&self, _start: &[u8], _end: &[u8]) -> Pairs<'_> {
        Box::new(std::iter::empty())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.scan(start, end)
    }
}
