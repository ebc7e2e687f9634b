//! The leader's support for blocking commands such as BLPOP: which keys a write has changed, and whether a blocked command
//! would now find something. A `Wait` is a node's request to be told when that is so. A *row* is a key-value pair of the
//! storage engine.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{Answer, Run, Token, Wait};
use quorate_storage::engine::EngineError;

use crate::commands::{self, Spec};
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{self, EntryTime, Generations, Location, Space, Spaces, malformed, unsharded};
use crate::txn::Txn;

/// What a changed row means for blocked clients and watches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changed {
    /// This key has changed, in some database.
    Key(Bytes),
    /// A database was flushed or swapped.
    Database,
}

/// Interprets a change of this engine row; `None` if the row is neither a key nor the table of databases.
#[must_use]
pub fn changed(row: &Bytes) -> Option<Changed> {
    // The offset of the user key does not depend on the space (a shard's row prefix).
    let location = match *row.first()? {
        layout::DATA => Location::Sharded(Space(0)),
        unsharded::KEY => Location::Unsharded(Space(0), 0),
        unsharded::TABLE => return Some(Changed::Database),
        _ => return None,
    };
    location.split_key(row).map(|(_, key)| Changed::Key(key))
}

/// The keys on which a client waits.
#[must_use]
pub fn sources(wait: &Wait) -> &[Bytes] {
    match (spec(wait).map(|spec| spec.keys), &wait.run.keys[..]) {
        // A second key that is declared separately is a destination, as in BLMOVE.
        (Some([_, _]), [source, _]) => std::slice::from_ref(source),
        (_, keys) => keys,
    }
}

/// Splits a wait into one wait for each group of its source keys, such as those of a shard. `group_of` takes a slot. Each wait
/// succeeds if the whole command would find something in its keys, and comes with the slot of its first key.
#[must_use]
pub fn divide<G: Ord>(wait: &Wait, group_of: impl Fn(u16) -> G) -> Vec<(u16, Wait)> {
    let mut groups: BTreeMap<G, Vec<usize>> = BTreeMap::new();
    for (at, key) in sources(wait).iter().enumerate() {
        groups.entry(group_of(layout::slot_of(key))).or_default().push(at);
    }
    let part = |positions: Vec<usize>| {
        let slot = layout::slot_of(&wait.run.keys[positions[0]]);
        let pick = |words: &[Bytes]| Vec::from_iter(positions.iter().map(|at| words[*at].clone()));
        let run = Run {
            keys: pick(&wait.run.keys),
            commands: vec![narrowed(wait, pick)],
            watched: Vec::new(),
            ..wait.run
        };
        // If the command is an exactly-once write, its answer is stored in the slot of the first key.
        let session = wait.session.filter(|_| positions[0] == 0);
        (
            slot,
            Wait {
                run,
                session,
                ..*wait
            },
        )
    };
    groups.into_values().map(part).collect()
}

/// The command of a wait, with only the keys that `pick` chooses.
fn narrowed(wait: &Wait, pick: impl Fn(&[Bytes]) -> Vec<Bytes>) -> Vec<Bytes> {
    let (args, all, keys) = (&wait.run.commands[0], wait.run.keys.len(), pick(&wait.run.keys));
    if let Some(read) = commands::stream_read(args) {
        return [
            &args[..read.first_key],
            &keys,
            &pick(&args[read.first_key + read.keys..]),
        ]
        .concat();
    }
    let is_end = |word: &Bytes| word.eq_ignore_ascii_case(b"left") || word.eq_ignore_ascii_case(b"right");
    match spec(wait).map_or("", |spec| spec.name) {
        "blmpop" | "bzmpop" => [
            &args[..2],
            &[keys.len().to_string().into()],
            &keys,
            &args[3 + all..],
        ]
        .concat(),
        // The command is invalid, and its error ends the wait.
        "blmove" if !args[3..5].iter().all(is_end) => [&args[..2], &keys, &args[3..]].concat(),
        "blmove" | "brpoplpush" => vec!["blpop".into(), args[1].clone(), args[args.len() - 1].clone()],
        _ => [&args[..1], &keys, &args[1 + all..]].concat(),
    }
}

fn spec(wait: &Wait) -> Option<&'static Spec> {
    commands::find(wait.run.commands.first()?.first()?)
}

/// What a blocking command would find if it ran now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prospect {
    /// An element, or an error.
    Something,
    /// Nothing.
    Nothing,
    /// A key of another type. That is an error for a new command, but does not wake a blocked one.
    OtherType,
}

/// Does a dry run of a blocked command. The caller must discard `txn`.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn try_out(
    txn: &mut Txn<'_>,
    spaces: Spaces,
    time: EntryTime,
    wait: &Wait,
) -> Result<Prospect, EngineError> {
    let mut generations = Generations::new(spaces.sessions);
    let mut keys = Keys::for_write(txn, spaces.data, time, &mut generations, 0);
    if wait.database > 0 {
        keys.enter(wait.database)?;
    }
    match prospect(&mut keys, wait) {
        Ok(prospect) => Ok(prospect),
        Err(Stop::Engine(error)) => Err(error),
        Err(Stop::Refused(_) | Stop::Expired(_)) => Err(malformed("wait")),
    }
}

fn prospect(keys: &mut Keys<'_, '_>, wait: &Wait) -> Result<Prospect, Stop> {
    let Answer::Reply(reply) = commands::run_all(keys, &wait.run)? else {
        return Ok(Prospect::Something);
    };
    match reply.tokens().next() {
        Some(Token::Nil | Token::NilArray) => return Ok(Prospect::Nothing),
        Some(Token::Error(text)) if text.starts_with(b"WRONGTYPE") => {}
        _ => return Ok(Prospect::Something),
    }
    let awaited = match spec(wait).map(|spec| (spec.group, spec.writes)) {
        // The group of an XREADGROUP is gone.
        Some(("stream", true)) => return Ok(Prospect::Something),
        Some(("stream", false)) => "stream",
        Some(("sorted-set", _)) => "zset",
        _ => "list",
    };
    for key in sources(wait) {
        if keys
            .find(key)?
            .is_some_and(|stored| stored.kind.name() == awaited)
        {
            return Ok(Prospect::Something);
        }
    }
    Ok(Prospect::OtherType)
}
