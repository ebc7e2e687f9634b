//! Guesses the replies of commands in a cross-shard script or transaction, to save round trips (C13).
//!
//! Its coordinator executes it in *passes*, on the rows fetched from the shards so far. A command that reads an element that
//! is not fetched has a *miss*, and fails. With a guessed reply the script can continue, so that one pass finds many misses.
//!
//! Codes such as C13 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter};
use quorate_random::{hash_bytes, mix};
use quorate_storage::engine::{EngineError, Pairs, View};

use crate::commands;
use crate::error::{Done, Stop};
use crate::keys::Keys;
use crate::keys::misses::is_missed_element;
use crate::txn::Txn;

/// A script is aborted once it has repeated missed commands this many times more than it has distinct ones.
const REPEATS_MAX: usize = 16;

/// Limits on the replies that a script keeps as examples.
const EXAMPLES_MAX: usize = 32;
const EXAMPLE_BYTES_MAX: usize = 256 << 10;

/// A loop over the elements of one collection may never end on guessed replies, so each true reply allows only this
/// many guesses. The first guess for each key is free.
const GUESSES_PER_REPLY: usize = 16;

/// The commands of one script that have missed an element, and the replies from which theirs are guessed.
#[derive(Default)]
pub(crate) struct MissedCommands {
    hashes: BTreeSet<u64>,
    repeats: usize,
    /// The latest reply for each shape of command.
    examples: Vec<(Shape, Reply)>,
    /// How many commands have run without such a miss.
    replies: usize,
    /// The hashes of the keys for which a reply was guessed.
    guessed_keys: BTreeSet<u64>,
    /// The guesses after the first one for a key.
    guesses: usize,
}

impl MissedCommands {
    /// Runs a command, and writes its reply to an empty writer. If the command misses an element, it changes nothing
    /// and its reply is guessed, so that later commands can find their own misses. The pass will be repeated, so no
    /// client sees that reply.
    pub(crate) fn run(&mut self, keys: &mut Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
        match commands::run(keys, args, reply) {
            Ok(()) if keys.spans_shards => self.keep_example(args, reply),
            Err(Stop::Engine(error)) if is_missed_element(&error) => {
                // A script that pops until a list is empty would never end, since each pop is rolled back.
                let is_new = self
                    .hashes
                    .insert(args.iter().fold(0, |hash, arg| mix(hash, hash_bytes(arg))));
                self.repeats += usize::from(!is_new);
                if self.repeats > self.hashes.len() + REPEATS_MAX {
                    return Err(error.into());
                }
                match is_new.then(|| self.guess(args)).flatten() {
                    Some(example) => reply.reply(example),
                    None => return run_on_nothing(keys, args, reply),
                }
            }
            done => return done,
        }
        Ok(())
    }

    fn keep_example(&mut self, args: &[Bytes], reply: &mut ReplyWriter) {
        self.replies += 1;
        // A plain command of a transaction is the only one here, and need not pay for a copy.
        if self.replies == 1 || reply.len() > EXAMPLE_BYTES_MAX {
            return;
        }
        let example = (Shape::of(args), std::mem::take(reply).finish());
        reply.reply(&example.1);
        match self.examples.iter().position(|(shape, _)| *shape == example.0) {
            Some(at) => self.examples[at] = example,
            None if self.examples.len() < EXAMPLES_MAX => self.examples.push(example),
            None => self.examples[self.replies % EXAMPLES_MAX] = example,
        }
    }

    /// The reply of the most similar command. Scripts often fail on an empty reply where they expect data.
    fn guess(&mut self, args: &[Bytes]) -> Option<&Reply> {
        let shape = Shape::of(args);
        let alike = self.examples.iter().filter(|(other, _)| other.name == shape.name);
        let (_, reply) = alike.max_by_key(|(other, _)| (other.rest == shape.rest, other.key == shape.key))?;
        let is_first = self.guessed_keys.insert(hash_bytes(args.get(1)?));
        self.guesses += usize::from(!is_first);
        (is_first || self.guesses <= GUESSES_PER_REPLY * self.replies).then_some(reply)
    }
}

/// Hashes of a command's name, of its key and of its next arguments, without their digits.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Shape {
    name: u32,
    key: u32,
    rest: u32,
}

impl Shape {
    fn of(args: &[Bytes]) -> Self {
        let hash = |skipped: usize, count: usize| {
            let starts = args
                .iter()
                .skip(skipped)
                .take(count)
                .flat_map(|arg| arg.iter().take(32));
            let letters = starts.filter(|byte| !byte.is_ascii_digit());
            letters.fold(0_u32, |hash, byte| {
                hash.wrapping_mul(31).wrapping_add(u32::from(*byte))
            })
        };
        Self {
            name: hash(0, 1),
            key: hash(1, 1),
            rest: hash(2, 3),
        }
    }
}

/// Writes the reply that a command has in an empty database.
fn run_on_nothing(keys: &Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
    let (mut txn, mut generations) = (Txn::new(&Empty), keys.generations.clone());
    let mut empty = Keys {
        time: keys.time,
        database: keys.database,
        location: keys.location,
        spans_shards: true,
        ..Keys::for_write(&mut txn, Default::default(), 0u64, &mut generations, 0)
    };
    commands::run(&mut empty, args, reply)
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
