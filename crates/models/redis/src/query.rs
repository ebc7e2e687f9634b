//! The entry point for reads: answers a query from a view (snapshot) of a shard's state.
//!
//! A read has two times: the wall clock, and the *shard's time*, which is the highest timestamp in its log. `Spaces`
//! are the prefixes of the shard's keys in the storage engine.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Query, Run, ScanIn};
use quorate_storage::engine::{EngineError, View};

use crate::commands;
use crate::counts::KeyCounts;
use crate::error::Stop;
use crate::keys::Keys;
use crate::keys::strings::{self, sub_range};
use crate::layout::{Clock, Generations, Kind, Location, ReadTime, Space, Spaces, Stored, data_key};
use crate::ops::scan::scan;
use crate::txn::Txn;

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Read {
    /// The answer.
    Answer(Answer),
    /// The key or one of its fields has expired by the wall clock, but is still stored. The caller removes it
    /// through the log and reads again (T2). Answering "absent" at once could be contradicted by a later read
    /// on a node whose clock is behind.
    ExpiredByWall {
        /// The key's database.
        database: u8,
        /// The key.
        key: Bytes,
    },
}

/// Answers a read.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data, which stops the replica.
pub fn query(
    view: &dyn View,
    spaces: impl Into<Spaces>,
    time: ReadTime,
    query: &Query,
) -> Result<Read, EngineError> {
    query_counting(view, spaces.into(), time, query, &mut KeyCounts::default())
}

/// Like [`query`], and adds the hits and misses to `counts`.
///
/// # Errors
///
/// As [`query`].
#[inline]
pub fn query_counting(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    query: &Query,
    counts: &mut KeyCounts,
) -> Result<Read, EngineError> {
    let space = spaces.data;
    match query {
        Query::Get { key } => string(view, space, time, key, counts, |stored| match stored {
            None => Ok(Answer::Nil),
            Some(stored) if stored.is_chunked => get_range(view, space, key, &stored, (0, -1)),
            Some(stored) => Ok(Answer::Bulk(stored.payload)),
        }),
        Query::Exists { key } => one_key(view, space, time, key, counts, |stored| {
            Ok(Answer::Int(i64::from(stored.is_some())))
        }),
        Query::StrLen { key } => string(view, space, time, key, counts, |stored| {
            Ok(Answer::Int(stored.map_or(0, |stored| stored.string_len() as i64)))
        }),
        Query::GetRange { key, start, end } => {
            string(view, space, time, key, counts, |stored| match stored {
                None => Ok(Answer::Bulk(Bytes::new())),
                Some(stored) => get_range(view, space, key, &stored, (*start, *end)),
            })
        }
        Query::Deadline { key } => one_key(view, space, time, key, counts, |stored| {
            Ok(Answer::Int(deadline(stored)))
        }),
        Query::Scan {
            from,
            end_slot,
            limit,
            pattern,
            count_only,
        } => {
            let all = ScanIn {
                database: 0,
                kind: None,
                from: *from,
                end_slot: *end_slot,
                limit: *limit,
                pattern: pattern.clone(),
                count_only: *count_only,
            };
            scan(view, spaces, time, &all).map(Read::Answer)
        }
        Query::ScanIn(asked) | Query::Listing { page: asked, .. } => {
            scan(view, spaces, time, asked).map(Read::Answer)
        }
        Query::Run(run) => run_all(view, spaces, time, 0, run, counts),
        Query::RunIn(run_in) => run_all(view, spaces, time, run_in.database, &run_in.run, counts),
        // The controller answers these.
        Query::Control(_)
        | Query::Timestamps { .. }
        | Query::TxnTimestamps { .. }
        | Query::Oracle(_)
        | Query::LockWait(_) => Ok(Read::Answer(Answer::Error(CommandError::NotController))),
        // The store answers these from a view that it keeps open.
        Query::Rest(_) | Query::Backup(_) | Query::Archive(_) | Query::Search(_) => {
            Ok(Read::Answer(Answer::Nil))
        }
        // These belong to the ordered data model.
        Query::Ordered(_) | Query::Opaque(_) | Query::RawBackup { .. } | Query::InView { .. } => {
            Ok(Read::Answer(Answer::Nil))
        }
        // The leader answers these from what it keeps in memory.
        Query::Wait(_)
        | Query::LockSlots(_)
        | Query::Release(_)
        | Query::Decision(_)
        | Query::CrossShard(_)
        | Query::OptimisticRead(_)
        | Query::ValidateRead(_)
        | Query::Leave { .. }
        | Query::Replicas { .. }
        | Query::KillScript
        | Query::ConfirmMerge(_)
        | Query::ReadIndex => Ok(Read::Answer(Answer::Nil)),
        Query::Barrier => Ok(Read::Answer(Answer::Ok)),
    }
}

fn run_all(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    database: u8,
    run: &Run,
    counts: &mut KeyCounts,
) -> Result<Read, EngineError> {
    let mut generations = Generations::new(spaces.sessions);
    let read = Txn::new(view).read_within_limit(|txn| {
        let mut keys = Keys::for_read(txn, spaces.data, time, &mut generations, run.seed);
        if database > 0 {
            keys.enter(database)?;
        }
        match commands::run_all(&mut keys, run) {
            Ok(answer) => {
                *counts += keys.counts;
                Ok(Read::Answer(answer))
            }
            Err(Stop::Expired(key)) => Ok(Read::ExpiredByWall { database, key }),
            Err(Stop::Engine(error)) => Err(error),
            Err(Stop::Refused(failure)) => unreachable!("{failure:?} is a reply"),
        }
    })?;
    Ok(read.unwrap_or_else(|excess| Read::Answer(Answer::Error(excess))))
}

fn string(
    view: &dyn View,
    space: Space,
    time: ReadTime,
    key: &[u8],
    counts: &mut KeyCounts,
    answer: impl FnOnce(Option<Stored>) -> Result<Answer, EngineError>,
) -> Result<Read, EngineError> {
    one_key(view, space, time, key, counts, |stored| match stored {
        Some(stored) if stored.kind != Kind::String => Ok(Answer::Error(CommandError::WrongType)),
        stored => answer(stored),
    })
}

fn one_key(
    view: &dyn View,
    space: Space,
    time: ReadTime,
    key: &[u8],
    counts: &mut KeyCounts,
    answer: impl FnOnce(Option<Stored>) -> Result<Answer, EngineError>,
) -> Result<Read, EngineError> {
    let stored = match view.get(&data_key(space, key))? {
        Some(bytes) => Some(Stored::decode(&bytes)?),
        None => None,
    };
    // The shard's time never goes back, so a key that has expired by it stays expired even if its row is not
    // removed.
    let live = stored.filter(|stored| stored.clock == Clock::Wall || !stored.is_expired(time.shard_ms));
    if live
        .as_ref()
        .is_some_and(|stored| stored.is_expired(time.wall_ms) || stored.has_fields_due(time.wall_ms))
    {
        let key = Bytes::copy_from_slice(key);
        return Ok(Read::ExpiredByWall { database: 0, key });
    }
    let is_hit = live.is_some();
    let answer = answer(live)?;
    counts.look_up(is_hit);
    Ok(Read::Answer(answer))
}

#[inline(never)]
fn get_range(
    view: &dyn View,
    space: Space,
    key: &[u8],
    stored: &Stored,
    (start, end): (i64, i64),
) -> Result<Answer, EngineError> {
    let range = sub_range(stored.string_len(), start, end);
    strings::read(view, Location::Sharded(space), key, stored, range).map(Answer::Bulk)
}

/// PEXPIRETIME: -2 without the key, -1 without a deadline.
fn deadline(stored: Option<Stored>) -> i64 {
    match stored.map(|stored| stored.deadline_ms) {
        None => -2,
        Some(None) => -1,
        // Deadlines come from `i64`s, so this never saturates.
        Some(Some(deadline_ms)) => i64::try_from(deadline_ms).unwrap_or(i64::MAX),
    }
}
