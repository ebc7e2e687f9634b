//! Tells how commands and changed rows affect *awaited* keys: those on which clients are blocked, by BLPOP and the like
//! (W5).
//!
//! Redis serves blocked clients between any two commands. So whatever runs several commands in one go (a round of
//! scripts, a gathered pipeline, a cross-shard batch) must stop where a client may have been woken.
//!
//! Codes such as W5 name rules in `docs/internals/rules.md`.

use std::cell::Cell;

use bytes::Bytes;
use quorate_proto::Run;

use crate::commands::{self, Spec};
use crate::layout::{DATA, FLUSHED, HEADER_BYTES, unsharded};
use crate::request::ScriptCall;
use crate::waits::{Changed, changed};

/// So many pushes to awaited keys at once are a *burst*, and do not wait for the clients that each of them wakes.
/// Otherwise a queue with many idle workers would take only one job for each commit.
pub const BURST_PUSHES: usize = 8;

/// Whether a client is blocked on a key of this name, in any database.
pub type IsAwaited<'a> = &'a dyn Fn(&[u8]) -> bool;

/// The awaited keys, as running commands see them.
#[derive(Clone, Copy)]
pub struct Awaited<'a> {
    /// Tells them from other keys.
    pub contains: IsAwaited<'a>,
    /// Is cleared when a command uses one in another way than by a push.
    pub are_only_pushed: &'a Cell<bool>,
}

impl Awaited<'_> {
    /// Records that these commands run.
    pub(super) fn note(self, commands: &[Vec<Bytes>]) {
        if self.are_only_pushed.get() && pushes(commands, self.contains).is_none() {
            self.are_only_pushed.set(false);
        }
    }
}

impl std::fmt::Debug for Awaited<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Awaited").finish_non_exhaustive()
    }
}

fn spec_of(args: &[Bytes]) -> Option<&'static Spec> {
    commands::find(args.first()?)
}

/// Whether one of the commands flushes or swaps databases.
#[must_use]
pub fn replace_databases(commands: &[Vec<Bytes>]) -> bool {
    let mut specs = commands.iter().filter_map(|args| spec_of(args));
    specs.any(|spec| spec.replaces_databases)
}

/// Whether the commands may end the wait of a client that is blocked on their keys. Those that only remove or
/// acknowledge elements cannot.
#[must_use]
pub fn may_wake(commands: &[Vec<Bytes>]) -> bool {
    let wakes = |spec: &Spec| match spec.group {
        "list" | "sorted-set" | "stream" => spec.has_flag("denyoom") || spec.name == "xgroup",
        _ => spec.writes,
    };
    (commands.iter()).any(|args| ScriptCall::of(args).is_some() || spec_of(args).is_some_and(wakes))
}

/// How many of the commands push to an awaited key. `None` if one of them may use such a key in another way.
pub(super) fn pushes(commands: &[Vec<Bytes>], is_awaited: IsAwaited<'_>) -> Option<usize> {
    let trims = |word: &Bytes| word.eq_ignore_ascii_case(b"maxlen") || word.eq_ignore_ascii_case(b"minid");
    let count = |args: &Vec<Bytes>| {
        let name = spec_of(args).map_or("", |spec| spec.name);
        if matches!(name, "lpush" | "rpush" | "zadd") || name == "xadd" && !args.iter().any(trims) {
            return Some(usize::from(is_awaited(args.get(1)?)));
        }
        // Whatever a command's syntax is, the keys that it writes are among its arguments.
        let may_use = ScriptCall::of(args).is_some() || args.iter().skip(1).any(|word| is_awaited(word));
        (!may_use).then_some(0)
    };
    (commands.iter().map(count).sum::<Option<_>>()).filter(|_| !replace_databases(commands))
}

/// How many pushes a request adds to a burst; 0 if it cannot be part of one. A single script that declares an awaited key
/// counts, but may pass with the burst only if [`Awaited::are_only_pushed`] holds after its run.
#[must_use]
pub fn pushes_for_burst(run: &Run, is_awaited: IsAwaited<'_>) -> usize {
    match &run.commands[..] {
        [only] if ScriptCall::of(only).is_some() => run.keys.iter().any(|key| is_awaited(key)).into(),
        commands => pushes(commands, is_awaited).unwrap_or(0),
    }
}

/// The keys and databases that these changes of engine rows affect.
pub fn changed_by(changes: &[(Bytes, Option<Bytes>)]) -> impl Iterator<Item = Changed> {
    changes.iter().filter_map(|(row, _)| match *row.first()? {
        FLUSHED => Some(Changed::Database),
        _ => changed(row),
    })
}

/// Whether these changes of engine rows may affect an awaited key.
#[must_use]
pub fn is_changed_by(changes: &[(Bytes, Option<Bytes>)], is_awaited: IsAwaited<'_>) -> bool {
    changed_by(changes).any(|change| match change {
        Changed::Key(key) => is_awaited(&key),
        Changed::Database => true,
    })
}

/// Like [`changed`], for a row without its space (a shard's row prefix), as entries and messages name it.
#[must_use]
pub fn named_by(row: &[u8]) -> Option<Changed> {
    match row.split_first()? {
        (kind @ (&DATA | &unsharded::KEY | &unsharded::TABLE), body) => {
            changed(&[&[*kind; HEADER_BYTES], body].concat().into())
        }
        _ => None,
    }
}
