//! Replays an append-only file (AOF) as Redis does at startup: no key expires meanwhile, a command may
//! combine any keys and databases, and the commands that Redis 8 and Valkey log are understood.
//!
//! An import does this on a temporary engine, and then saves the result in the RDB format. No replica runs
//! this code.

pub(in crate::commands) mod call;
mod hashes;
mod strings;

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter};
use quorate_storage::engine::{Engine, EngineError, View};

use self::call::{call, counted, position};
use super::{name_restore, stream, writer};
use crate::collections::stream::Stream;
use crate::commands::stream::replay::add_or_trim;
use crate::commands::{Args, Done, Failure, Stop};
use crate::keys::Keys;
use crate::layout::{
    Databases, EntryTime, Generations, Kind, Location, Space, Stored, malformed, slot_of, unsharded,
};
use crate::txn::Txn;

pub use hashes::field_deadline;

const SPACE: Space = Space(1);
/// The generations of databases count from here, far from those of collections.
const FIRST_GENERATION: u64 = 1 << 62;

/// A replay in progress, with the keys that the commands so far have produced.
#[derive(Debug)]
pub struct Replay<E> {
    engine: E,
    now_ms: u64,
    /// The generation of each database that is in use.
    databases: BTreeMap<u64, u64>,
    last_generation: u64,
    /// Each command runs in database 1, and another database that it names becomes 2. These are their current
    /// generations.
    assigned: [u64; 2],
    /// Whether any field has had a deadline. Until then, none is looked up.
    has_field_deadlines: bool,
    seed: u64,
    is_in_doubt: bool,
}

/// Where a command comes from. Those of the log may be in forms that clients and scripts cannot send.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Log,
    Script,
}

/// What precedes a value in an RDB file.
#[derive(Debug)]
pub struct Head<'k> {
    /// The number of the key's database.
    pub database: u64,
    /// The key's deadline, since the Unix epoch.
    pub deadline_ms: Option<u64>,
    /// The RDB type of the value, in Valkey's numbering.
    pub encoding: u8,
    /// The key.
    pub key: &'k [u8],
}

impl<E: Engine> Replay<E> {
    /// Starts a replay on an empty engine. The same commands with the same `now_ms` produce the same bytes.
    pub fn new(engine: E, now_ms: u64) -> Self {
        Self {
            engine,
            now_ms,
            databases: BTreeMap::new(),
            last_generation: FIRST_GENERATION,
            assigned: [0; 2],
            has_field_deadlines: false,
            seed: 0,
            is_in_doubt: false,
        }
    }

    /// Whether the last write was a stream trim after which Redis may have kept more entries.
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Runs a write.
    ///
    /// # Errors
    ///
    /// [`Stop::Refused`] if the command is refused and has changed nothing, or [`Stop::Engine`].
    pub fn run(&mut self, database: u64, words: &[Bytes]) -> Result<(), Stop> {
        self.execute(database, words, Origin::Log).map(drop)
    }

    /// Runs a read or write for a logged script, and returns its reply. Only servers without field deadlines log scripts.
    ///
    /// # Errors
    ///
    /// As [`Replay::run`].
    pub fn call(&mut self, database: u64, words: &[Bytes]) -> Result<Reply, Stop> {
        let reply = self.execute(database, words, Origin::Script)?;
        Ok(reply.unwrap_or_else(|| Reply::of(ReplyWriter::ok)))
    }

    fn execute(&mut self, database: u64, words: &[Bytes], origin: Origin) -> Result<Option<Reply>, Stop> {
        self.is_in_doubt = false;
        let args = Args(words);
        let name = args.name();
        let other_at = match name.as_str() {
            "flushall" => {
                self.databases.clear();
                return Ok(None);
            }
            "flushdb" => {
                self.databases.remove(&database);
                return Ok(None);
            }
            "swapdb" => {
                let (one, other) = (args.positive(1)?, args.positive(2)?);
                let swapped = [(one, self.generation(other)), (other, self.generation(one))];
                self.databases.extend(swapped);
                return Ok(None);
            }
            "cluster" if args.is(1, "flushslot") => {
                return self.flush_slots(&[(args.int(2)?, args.int(2)?)]).map(|()| None);
            }
            "trimslots" => {
                let range = |at| Ok((args.int(at)?, args.int(at + 1)?));
                let ranges: Result<Vec<_>, Failure> = (3..args.len()).step_by(2).map(range).collect();
                return self.flush_slots(&ranges?).map(|()| None);
            }
            "move" => Some(2),
            "copy" => position(args, 3, &["db"]).map(|at| at + 1),
            _ => None,
        };
        let (mut words, mut other) = (words.to_vec(), database);
        if let Some(at) = other_at {
            other = args.positive(at)?;
            words[at] = if other == database { "1" } else { "2" }.into();
        }
        name_restore(&mut words);
        // Deadlines that are set without a wall clock go by the shard's time, which stays at 0.
        let time = EntryTime {
            shard_ms: 0,
            wall_ms: counts_from_now(&name, args).then_some(self.now_ms),
        };
        let wanted = [self.generation(database), self.generation(other)];
        let (mut txn, mut generations) = (Txn::new(&self.engine), Generations::new(SPACE));
        if wanted != self.assigned {
            Databases::load(&txn, SPACE)?.assign(&mut txn, &wanted);
        }
        self.seed += 1;
        let mut keys = Keys::for_write(&mut txn, SPACE, time, &mut generations, self.seed);
        (keys.database, keys.location) = (1, Location::Unsharded(SPACE, wanted[0]));
        let mut reply = None;
        match name.as_str() {
            _ if origin == Origin::Script => reply = Some(call(&mut keys, &[&words])?),
            "xadd" | "xtrim" => self.is_in_doubt = add_or_trim(&mut keys, args)?,
            _ => dispatch(&mut keys, &name, Args(&words), &mut self.has_field_deadlines)?,
        }
        let batch = txn.into_batch();
        self.engine.write(batch)?;
        self.assigned = wanted;
        Ok(reply)
    }

    fn generation(&mut self, database: u64) -> u64 {
        *self.databases.entry(database).or_insert_with(|| {
            self.last_generation += 1;
            self.last_generation
        })
    }

    /// Removes the keys in these ranges of slots, as a cluster node does after migrating them away.
    fn flush_slots(&mut self, ranges: &[(i64, i64)]) -> Done {
        let view = self.engine.snapshot();
        for (database, generation) in self.databases.clone() {
            for found in keys_under(&*view, generation) {
                let (key, _) = found?;
                let slot = i64::from(slot_of(&key));
                if ranges
                    .iter()
                    .any(|(first, last)| (*first..=*last).contains(&slot))
                {
                    self.run(database, &["del".into(), key])?;
                }
            }
        }
        Ok(())
    }

    /// Writes every value in the RDB format, each after the bytes that `head` returns for it. Collections may
    /// have any size.
    ///
    /// # Errors
    ///
    /// Fails if the engine or `out` fails. Both are reported as [`Stop::Engine`].
    pub fn save(&self, out: &mut impl Write, head: impl Fn(Head<'_>) -> Vec<u8>) -> Result<(), Stop> {
        let mut drain = |bytes: &mut Vec<u8>| -> Done {
            out.write_all(bytes).map_err(|error: io::Error| EngineError {
                action: "save",
                reason: error.to_string(),
            })?;
            bytes.clear();
            Ok(())
        };
        for (&database, &generation) in &self.databases {
            for found in keys_under(&self.engine, generation) {
                let (key, stored) = found?;
                let (mut txn, mut generations) = (Txn::new(&self.engine), Generations::new(SPACE));
                let keys = &mut Keys::for_write(&mut txn, SPACE, 0, &mut generations, 0);
                (keys.database, keys.location) = (1, Location::Unsharded(SPACE, generation));
                let is_timed = stored.kind == Kind::Hash && self.has_field_deadlines;
                let bytes = &mut head(Head {
                    database,
                    deadline_ms: stored.deadline_ms,
                    encoding: if is_timed {
                        hashes::ENCODING
                    } else {
                        writer::encoding_of(stored.kind)
                    },
                    key: &key,
                });
                if is_timed {
                    hashes::write(keys, &key, bytes, &mut drain)?;
                } else if stored.kind == Kind::Stream {
                    let value = keys.read::<Stream>(&key)?;
                    stream::write_long(keys, &value, bytes, &mut drain)?;
                } else {
                    writer::put_value(keys, &key, &stored, bytes, &mut drain)?;
                }
                drain(bytes)?;
            }
        }
        Ok(())
    }
}

fn keys_under(
    view: &dyn View,
    generation: u64,
) -> impl Iterator<Item = Result<(Bytes, Stored), EngineError>> {
    let (start, end) = unsharded::under(unsharded::KEY, SPACE, generation);
    view.scan(&start, &end).map(move |pair| {
        let (row, value) = pair?;
        let split = Location::Unsharded(SPACE, generation).split_key(&row);
        let (_, key) = split.ok_or_else(|| malformed("data key is too short"))?;
        Ok((key, Stored::decode(&value)?))
    })
}

/// Whether a command needs the real time: for a relative deadline, or for the ids and deliveries of a stream.
fn counts_from_now(name: &str, args: Args<'_>) -> bool {
    let is_relative = |from| position(args, from, &["ex", "px"]).is_some_and(|at| args.int(at + 1).is_ok());
    match name {
        "expire" | "pexpire" | "setex" | "psetex" => true,
        "getex" => is_relative(2),
        "set" => is_relative(3),
        "cas" => is_relative(4),
        "increx" => is_relative(2),
        "msetex" => counted(args, 1, 2).is_ok_and(|pairs| is_relative(2 + pairs.len())),
        _ => name.starts_with('x'),
    }
}

fn dispatch(keys: &mut Keys<'_, '_>, name: &str, args: Args<'_>, has_field_deadlines: &mut bool) -> Done {
    match name {
        "set" => strings::if_condition_holds(keys, "set", args, 3),
        "delex" => strings::if_condition_holds(keys, "del", args, 2),
        "msetex" => strings::set_many(keys, args),
        "hset" | "hmset" | "hdel" | "hgetdel" | "hsetex" | "hpexpireat" | "hpersist" => {
            hashes::run(keys, name, args, has_field_deadlines)
        }
        // No server logs these, and they would not see the deadlines that `hashes` keeps.
        "hexpire" | "hpexpire" | "hexpireat" | "hgetex" => Err(Failure::UNKNOWN_COMMAND.into()),
        // These commands only change how a value is encoded, or the ids by which producers avoid duplicates.
        "pfdebug" | "xcfgset" | "xidmprecord" => Ok(()),
        _ => call(keys, &[args.0]).map(drop),
    }
}
