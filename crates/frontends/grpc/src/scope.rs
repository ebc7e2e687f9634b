//! The scope of a call: the keys of the region that it names, or all keys. Reads and writes go through it.
//!
//! The region is checked against the node's map. If it has been split since, the shard refuses a call with keys on both
//! sides, and a call on a range continues in the new region. Either way the client gets what it expects from the region
//! that it knows.

use bytes::Bytes;
use quorate_api::Done;
use quorate_api::ordered::{Call, ReadFrom};
use quorate_proto::ordered::{
    ANSWER_BYTES_MAX, Found, KeyRange, Limit, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite,
    PessimisticLock, ReadAt, Scan, Stop,
};
use quorate_proto::{Answer, KeySpace};
use tonic::Status;

use crate::budget::Charge;
use crate::errors::{Error, Subject, key_error, locked};
use crate::map::{Map, borders};
use crate::messages::errorpb::{EpochNotMatch, KeyNotInRegion, NotLeader, RegionNotFound, StoreNotMatch};
use crate::messages::kvrpcpb::{APIVersion, Context, KvPair};
use crate::session::Session;
use crate::status::unexpected_answer;

/// A call with a longer answer waits for a permit, and is then repeated without the limit.
const SHORT_BYTES_MAX: u32 = 256 << 10;
/// How many regions an `EpochNotMatch` lists.
const SUCCESSORS_MAX: u64 = 16;

pub(crate) struct Scope<'a> {
    session: &'a Session,
    space: KeySpace,
    context: Context,
    keys: KeyRange,
    /// The memory charges for the pages that are kept for the response.
    charges: Vec<Charge>,
    kept_bytes: usize,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        session: &'a Session,
        space: KeySpace,
        context: Option<Context>,
    ) -> Result<Self, Error> {
        let context = context.unwrap_or_default();
        if context.api_version == APIVersion::V2 {
            return Err(Error::invalid("API version 2 (keyspaces) is not supported"));
        }
        let keys = match context.region_id {
            0 => KeyRange::default(),
            _ => check_region(&session.node.map(), space, &context)?,
        };
        Ok(Self {
            session,
            space,
            context,
            keys,
            charges: Vec::new(),
            kept_bytes: 0,
        })
    }

    pub(crate) fn snapshot(&self, ts: u64) -> ReadAt {
        ReadAt {
            ts,
            wants_commit_ts: false,
            ignored: self.context.resolved_locks.iter().copied().collect(),
            committed: self.context.committed_locks.iter().copied().collect(),
        }
    }

    /// The part of a range that is in scope, if there is one.
    pub(crate) fn clamp(&self, range: KeyRange) -> Option<KeyRange> {
        let ends = [range.end, self.keys.end.clone()]
            .into_iter()
            .filter(|end| !end.is_empty());
        let part = KeyRange::new(
            range.start.max(self.keys.start.clone()),
            ends.min().unwrap_or_default(),
        );
        (!part.is_empty()).then_some(part)
    }

    pub(crate) async fn write(&self, write: OrderedWrite) -> Result<OrderedAnswer, Error> {
        write.keys().try_for_each(|key| self.check_key(key))?;
        let (subject, is_commit) = (subject(&write), matches!(write, OrderedWrite::Commit { .. }));
        let call = |write| self.session.node.call(Call::Write(write));
        let answer = match with_short_answer(&write) {
            None => ordered(call(write).await?)?,
            Some(short) => match ordered(call(short).await?)? {
                OrderedAnswer::Refused(errors) if errors == [OrderedError::TooLarge(Limit::Answer)] => {
                    let _turn = self.session.budget.long_answer().await;
                    ordered(call(write).await?)?
                }
                answer => answer,
            },
        };
        match answer {
            OrderedAnswer::Refused(errors) => Err(match &errors[..] {
                // The outcome is unknown: an earlier attempt may have committed, and its record may have been
                // garbage-collected.
                [error @ OrderedError::TooOld { .. }] if is_commit => {
                    Status::unknown(error.to_string()).into()
                }
                _ => self.refused(errors, &subject),
            }),
            answer => Ok(answer),
        }
    }

    /// Repeats a write until all of the range that is in scope is done.
    pub(crate) async fn write_range(
        &self,
        range: KeyRange,
        write: &(dyn Fn(KeyRange) -> OrderedWrite + Sync),
    ) -> Result<(), Error> {
        let (mut left, mut has_begun) = (self.clamp(range), false);
        while let Some(range) = left {
            left = match self.write(write(range)).await {
                Ok(OrderedAnswer::Step { rest }) => rest,
                Ok(_) => return Err(unexpected_answer().into()),
                Err(Error::Region(error)) if has_begun => {
                    return Err(Status::unknown(format!(
                        "only a part of the range was done: {}",
                        error.message
                    ))
                    .into());
                }
                Err(error) => return Err(error),
            };
            has_begun = true;
        }
        Ok(())
    }

    pub(crate) async fn read(&self, read: OrderedRead) -> Result<OrderedAnswer, Error> {
        read.keys().iter().try_for_each(|key| self.check_key(key))?;
        let from = if takes_replica(&self.context) {
            ReadFrom::Follower
        } else {
            ReadFrom::Leader
        };
        let call = |read, bytes_max| {
            self.session.node.call(Call::Read {
                read,
                from,
                bytes_max,
            })
        };
        let mut done = call(read.clone(), Some(SHORT_BYTES_MAX)).await?;
        if matches!(done, Done::TooLong) {
            let _turn = self.session.budget.long_answer().await;
            done = call(read, None).await?;
        }
        match ordered(done)? {
            OrderedAnswer::Refused(errors) => Err(self.refused(errors, &Subject::default())),
            answer => Ok(answer),
        }
    }

    /// The keys of a read that have a value or a lock.
    pub(crate) async fn get(&self, read: OrderedRead) -> Result<Vec<KvPair>, Error> {
        let keys = read.keys().to_vec();
        let OrderedAnswer::Values(values) = self.read(read).await? else {
            return Err(unexpected_answer().into());
        };
        Ok(keys.into_iter().zip(values).filter_map(pair).collect())
    }

    /// Scans until the limit or the end of the scope, or fails. It never stops early, because clients take a short
    /// answer for the end of the region.
    pub(crate) async fn scan(
        &mut self,
        mut scan: Scan,
        read: &(dyn Fn(Scan) -> OrderedRead + Sync),
    ) -> Result<Vec<KvPair>, Error> {
        if scan.is_reverse {
            std::mem::swap(&mut scan.range.start, &mut scan.range.end);
        }
        // MVCC pages at one timestamp can be joined. A raw scan is consistent only within one page.
        scan.bytes_max = match self.space {
            KeySpace::Raw => u32::MAX,
            KeySpace::Txn => SHORT_BYTES_MAX / 2,
        };
        let (mut pairs, mut left) = (Vec::new(), self.clamp(std::mem::take(&mut scan.range)));
        while let Some(range) = left.filter(|_| scan.limit > 0) {
            let answer = self.read(read(Scan { range, ..scan })).await?;
            let bytes = answer.bytes();
            let OrderedAnswer::Page(page) = answer else {
                return Err(unexpected_answer().into());
            };
            if self.space == KeySpace::Raw && page.stop == Stop::Budget {
                return Err(too_many_pairs());
            }
            self.keep(bytes + page.pairs.len() * size_of::<KvPair>())?;
            scan.limit = scan.limit.saturating_sub(page.pairs.len() as u32);
            pairs.reserve(page.pairs.len());
            pairs.extend(page.pairs.into_iter().filter_map(pair));
            left = page.rest;
        }
        Ok(pairs)
    }

    /// Accounts for a page that is kept for the response.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), Error> {
        self.kept_bytes += bytes;
        if self.kept_bytes > ANSWER_BYTES_MAX {
            return Err(too_many_pairs());
        }
        self.charges.extend(self.session.budget.charge(bytes)?);
        Ok(())
    }

    fn check_key(&self, key: &Bytes) -> Result<(), Error> {
        if self.keys.contains(key) {
            Ok(())
        } else {
            Err(self.outside(key, &self.keys))
        }
    }

    fn outside(&self, key: &Bytes, region: &KeyRange) -> Error {
        let KeyRange {
            start: start_key,
            end: end_key,
        } = borders(self.space, region);
        let details = KeyNotInRegion {
            key: key.clone(),
            region_id: self.context.region_id,
            start_key,
            end_key,
        };
        Error::region("a key is in another region: group the keys by region", |error| {
            error.key_not_in_region = Some(details);
        })
    }

    fn refused(&self, errors: Vec<OrderedError>, subject: &Subject) -> Error {
        match &errors[..] {
            [] => unexpected_answer().into(),
            [OrderedError::OutsideShard { key, shard }] => self.outside(key, shard),
            _ => {
                let errors = errors.into_iter().map(|error| key_error(error, subject));
                Error::Keys(errors.collect())
            }
        }
    }
}

/// The keys of the region that a context names.
fn check_region(map: &Map, space: KeySpace, context: &Context) -> Result<KeyRange, Error> {
    let region_id = context.region_id;
    if let Some(peer) = context.peer.as_ref().filter(|peer| peer.store_id != map.own.0) {
        let details = StoreNotMatch {
            request_store_id: peer.store_id,
            actual_store_id: map.own.0,
        };
        return Err(Error::region("this is another store", |error| {
            error.store_not_match = Some(details)
        }));
    }
    let Some(located) = map.by_id(region_id) else {
        let details = RegionNotFound { region_id };
        return Err(Error::region("this store knows no such region", |error| {
            error.region_not_found = Some(details)
        }));
    };
    if located.space != space {
        let details = match map.address(map.own, space) {
            Some(address) => format!("connect to {address}"),
            None => format!("give the node --grpc-{space}, and connect there"),
        };
        let other = located.space;
        return Err(Error::invalid(format!(
            "region {region_id} has {other} keys; for {space} calls, {details}"
        )));
    }
    let leader = map.leader(located);
    if leader.store_id != map.own.0 && !takes_replica(context) {
        let details = NotLeader {
            region_id,
            leader: Some(leader),
        };
        return Err(Error::region("another store leads the region", |error| {
            error.not_leader = Some(details)
        }));
    }
    let (known, version) = (
        context.region_epoch.as_ref().map_or(0, |epoch| epoch.version),
        located.region.epoch.version,
    );
    if known != version {
        // Each split since the client's version has added one region after this one.
        let count = version.saturating_sub(known).min(SUCCESSORS_MAX) + 1;
        let regions = map
            .regions_from(space, &located.borders.start)
            .iter()
            .take(count as usize);
        let details = EpochNotMatch {
            current_regions: regions.map(|located| map.describe(located)).collect(),
        };
        return Err(Error::region("the region has another version", |error| {
            error.epoch_not_match = Some(details)
        }));
    }
    Ok(located.keys.clone())
}

/// TiKV's stale read promises a whole snapshot, so it is served like a replica read.
fn takes_replica(context: &Context) -> bool {
    context.replica_read || context.stale_read
}

/// For a write that returns values: a copy that the shard refuses if those values are long.
fn with_short_answer(write: &OrderedWrite) -> Option<OrderedWrite> {
    use OrderedWrite::{PessimisticLock as Lock, RawCompareAndSwap as Swap};
    let mut short = matches!(write, Swap { .. } | Lock(_)).then(|| write.clone())?;
    if let Swap { bytes_max, .. } | Lock(PessimisticLock { bytes_max, .. }) = &mut short {
        *bytes_max = SHORT_BYTES_MAX;
    }
    Some(short)
}

fn subject(write: &OrderedWrite) -> Subject {
    let (start_ts, primary) = match write {
        OrderedWrite::Prewrite(call) => (call.start_ts, &call.primary),
        OrderedWrite::PessimisticLock(call) => (call.start_ts, &call.primary),
        OrderedWrite::CheckStatus(call) => (call.start_ts, &call.primary),
        OrderedWrite::Heartbeat {
            start_ts, primary, ..
        } => (*start_ts, primary),
        _ => return Subject::default(),
    };
    Subject {
        start_ts,
        primary: primary.clone(),
    }
}

fn ordered(done: Done) -> Result<OrderedAnswer, Error> {
    match done {
        Done::Answer(Answer::Ordered(answer)) => Ok(*answer),
        _ => Err(unexpected_answer().into()),
    }
}

fn pair((key, found): (Bytes, Found)) -> Option<KvPair> {
    let (error, value, commit_ts) = match found {
        Found::Nothing => return None,
        Found::Value(value) => (None, value, 0),
        Found::Version { value, commit_ts } => (None, value, commit_ts),
        Found::Locked(lock) => (Some(locked(*lock)), Bytes::new(), 0),
    };
    Some(KvPair {
        error,
        key,
        value,
        commit_ts,
    })
}

fn too_many_pairs() -> Error {
    Error::invalid("the scan finds more than a response may have: lower its limit")
}
