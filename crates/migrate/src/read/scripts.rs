//! Runs the Lua scripts of an append-only file, while an import replays that locally. Before 7.0, Redis could
//! log a script itself rather than its effects.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_lua::{CutOff, Interpreter, Script, digest};
use quorate_model_redis::KEY_BYTES_MAX;
use quorate_model_redis::commands::Stop;
use quorate_model_redis::commands::dump::replay::Replay;
use quorate_proto::{Reply, ReplyWriter, Token};
use quorate_resp::{Inspected, inspect};
use quorate_storage::engine::LsmEngine;

use crate::item::{parse, weight};

/// The stack that the interpreter needs.
pub(crate) const STACK_BYTES: usize = 8 << 20;
const MEMORY_BYTES_MAX: usize = 512 << 20;
const SOURCES_BYTES_MAX: usize = 256 << 20;
const RUN_TIME_MAX: Duration = Duration::from_secs(60);
/// Redis sorted the replies of these commands for a script that it logged, to make the script deterministic.
const SORTED: [&str; 7] = ["HKEYS", "HVALS", "KEYS", "SDIFF", "SINTER", "SMEMBERS", "SUNION"];

// An interpreter cannot move between threads, as the reader of a source does.
thread_local! {
    static BEGUN: Cell<Instant> = Cell::new(Instant::now());
    static INTERPRETER: RefCell<Interpreter> =
        RefCell::new(Interpreter::new(MEMORY_BYTES_MAX, Rc::new(|| BEGUN.get().elapsed() > RUN_TIME_MAX)));
}

/// The scripts that the file has defined so far.
#[derive(Default)]
pub(super) struct Scripts {
    sources: HashMap<Bytes, Bytes>,
    bytes: usize,
}

impl Scripts {
    /// Replays EVAL, EVALSHA or SCRIPT. A script that fails is [`Stop::Refused`], and keeps what it has written.
    pub(super) fn replay(
        &mut self,
        replay: &mut Replay<LsmEngine>,
        mut database: u64,
        words: &[Bytes],
    ) -> Result<(), Stop> {
        let (source, count, rest) = match (&words[0][..], &words[1..]) {
            (b"SCRIPT", [action, source]) if action.eq_ignore_ascii_case(b"LOAD") => {
                self.define(source);
                return Ok(());
            }
            (b"SCRIPT", _) => return Ok(()),
            (b"EVAL", [source, count, rest @ ..]) => (source.clone(), count, rest),
            (_, [name, count, rest @ ..]) => {
                let source = self.sources.get(&name.to_ascii_lowercase()[..]);
                (
                    source
                        .ok_or_else(|| refused("the script's source is not known"))?
                        .clone(),
                    count,
                    rest,
                )
            }
            _ => return Err(refused("wrong number of arguments")),
        };
        let split = parse(count).and_then(|count| rest.split_at_checked(count));
        let (keys, args) = split.ok_or_else(|| refused("wrong number of keys"))?;
        // Redis gave `math.random` the same seed in every call.
        let seeded = [b"math.randomseed(0); ", &source[..]].concat();
        let script = Script {
            digest: &self.define(&source),
            source: &seeded,
            keys,
            args,
            seed: 0,
        };
        let mut fatal = None;
        let mut host = |words| match call(replay, &mut database, words) {
            Ok(reply) => Some(reply),
            Err(Stop::Refused(refusal)) => Some(Reply::of(|reply| reply.error(refusal.text()))),
            Err(stop) => {
                fatal = Some(stop);
                None
            }
        };
        BEGUN.set(Instant::now());
        match INTERPRETER.with_borrow_mut(|interpreter| interpreter.run(&script, &mut host)) {
            Ok(reply) => match reply.tokens().next() {
                Some(Token::Error(why)) => Err(refused(&String::from_utf8_lossy(&why))),
                _ => Ok(()),
            },
            Err(CutOff::Stopped) => Err(refused("the script runs for more than a minute")),
            Err(_) => Err(fatal.unwrap_or_else(|| refused("the script needs too much memory"))),
        }
    }

    /// Keeps a source for EVALSHA if there is room, and returns its digest.
    fn define(&mut self, source: &Bytes) -> Bytes {
        let name = digest(source);
        if self.bytes < SOURCES_BYTES_MAX && self.sources.insert(name.clone(), source.clone()).is_none() {
            self.bytes += weight(4, source.len());
        }
        name
    }
}

/// Runs a `redis.call`.
fn call(replay: &mut Replay<LsmEngine>, database: &mut u64, mut words: Vec<Bytes>) -> Result<Reply, Stop> {
    words[0] = words[0].to_ascii_uppercase().into();
    let is_long = |at: &usize| words.get(*at).is_some_and(|key| key.len() > KEY_BYTES_MAX);
    match (&words[0][..], inspect(&words)) {
        (_, Inspected::Malformed) => return Err(refused("ERR wrong number of arguments")),
        (_, Inspected::Write(keys)) if keys.iter().any(is_long) => {
            return Err(refused("ERR the key is too long"));
        }
        (_, Inspected::Read) if is_long(&1) => return Err(refused("ERR the key is too long")),
        (b"SELECT", _) => {
            *database = parse(&words[1]).ok_or_else(|| refused("ERR invalid DB index"))?;
            return Ok(Reply::of(ReplyWriter::ok));
        }
        // A server that loads its file has no subscribers.
        (b"PUBLISH", _) => return Ok(Reply::of(|reply| reply.int(0))),
        _ => {}
    }
    let reply = replay.call(*database, &words)?;
    if !SORTED.iter().any(|name| words[0] == *name) {
        return Ok(reply);
    }
    let mut strings = Vec::from_iter(reply.tokens().filter_map(|token| match token {
        Token::Bulk(string) => Some(string),
        _ => None,
    }));
    strings.sort();
    Ok(Reply::of(|reply| {
        reply.array(strings.len());
        strings.iter().for_each(|string| reply.bulk(string));
    }))
}

fn refused(why: &str) -> Stop {
    Stop::Refused(why.to_owned().into())
}
