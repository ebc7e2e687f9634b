//! Lets a script or transaction at the coordinator continue after a command needed an element that is not
//! fetched yet, so that one pass finds as many missing rows as possible (C13).
//!
//! Codes such as C13 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_random::{hash_bytes, mix};
use quorate_storage::engine::{EngineError, Pairs, View};

use crate::commands;
use crate::error::{Done, Stop};
use crate::keys::Keys;
use crate::keys::misses::is_missed_element;
use crate::txn::Txn;

/// How many more repeats than distinct missed commands a script may have before it is aborted.
const REPEATS_MAX: usize = 16;

/// The commands of one script that have missed an element.
#[derive(Default)]
pub(crate) struct MissedCommands {
    hashes: BTreeSet<u64>,
    repeats: usize,
}

impl MissedCommands {
    /// Runs a command. If it misses an element, it changes nothing and replies as it would in an empty
    /// database, so that later commands can find their own misses. The pass will be repeated, so no client
    /// sees that reply.
    pub(crate) fn run(&mut self, keys: &mut Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
        match commands::run(keys, args, reply) {
            Err(Stop::Engine(error)) if is_missed_element(&error) && self.admits(args) => {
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
            done => done,
        }
    }

    /// Whether the script may continue after this miss. A script that pops until a list is empty would never
    /// end, since each pop is rolled back.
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
