//! The *scope* of a TiKV client's call: the keys of the *region* (shard) that it names, or all keys if it names none.
//! Reads and writes go through it. `region` checks the region, and `divide` cuts up writes with too many keys.
//!
//! The region is checked against the node's *map*, its list of regions. If it has been split since, the shard refuses a
//! call with keys on both sides, and a call on a range continues in the new region. Either way the client gets what it
//! expects from the region that it knows.

mod divide;
mod region;

use std::time::Duration;

use bytes::Bytes;
use quorate_api::Done;
use quorate_api::ordered::{Call, ReadFrom};
use quorate_proto::ordered::{
    BATCH_KEYS_MAX, Found, KeyRange, Limit, OnePhase, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite,
    PessimisticLock, ReadAt,
};
use quorate_proto::{Answer, KeySpace};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};
use tonic::Status;

use self::region::{Stale, takes_replica};
use crate::errors::{Error, Subject, key_error, locked};
use crate::map::borders;
use crate::messages::errorpb::KeyNotInRegion;
use crate::messages::kvrpcpb::{Context, IsolationLevel, KvPair};
use crate::session::Session;
use crate::status::unexpected_answer;

/// A call is first made with this limit on its answer. If that is too low, it waits for one of the few *permits* for
/// long answers, which bound their memory, and is repeated without the limit.
pub(crate) const SHORT_BYTES_MAX: u32 = 256 << 10;
/// How long a raw scan waits for the node's map to catch up with the client's, and how often it looks.
const MAP_WAIT_MAX: Duration = Duration::from_secs(2);
const MAP_POLL_EVERY: Duration = Duration::from_millis(10);

pub(crate) struct Scope<'a> {
    session: &'a Session,
    space: KeySpace,
    context: Context,
    keys: KeyRange,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        session: &'a Session,
        space: KeySpace,
        context: Option<Context>,
    ) -> Result<Self, Error> {
        Self::allowing(Stale::Nothing, session, space, context)
    }

    /// Like [`Self::new`], but the store need not lead the region.
    pub(crate) fn for_scan(
        session: &'a Session,
        space: KeySpace,
        context: Option<Context>,
    ) -> Result<Self, Error> {
        Self::allowing(Stale::Leader, session, space, context)
    }

    /// Like [`Self::for_scan`]. But Python's client and older Rust clients never correct their route in a raw scan, so
    /// for them the scope is the range that the region had at their version.
    ///
    /// Other clients get the region error. Java's looks the region's end up after the response, when another thread may
    /// have learned of the split, and would then read some rows again.
    pub(crate) async fn for_raw_scan(session: &'a Session, context: Option<Context>) -> Result<Self, Error> {
        if !session.is_rust_client {
            return Self::for_scan(session, KeySpace::Raw, context);
        }
        let (context, stale) = (context.unwrap_or_default(), Stale::LeaderAndVersion);
        let is_unknown = || {
            matches!(
                region::keys(session, KeySpace::Raw, &context, stale),
                Err(Error::Region(_))
            )
        };
        let deadline = Instant::now() + MAP_WAIT_MAX;
        while is_unknown() && Instant::now() < deadline {
            sleep(MAP_POLL_EVERY).await;
        }
        Self::allowing(stale, session, KeySpace::Raw, Some(context))
    }

    fn allowing(
        stale: Stale,
        session: &'a Session,
        space: KeySpace,
        context: Option<Context>,
    ) -> Result<Self, Error> {
        let context = context.unwrap_or_default();
        Ok(Self {
            keys: region::keys(session, space, &context, stale)?,
            session,
            space,
            context,
        })
    }

    /// Whether reads pass all locks, and see the newest version that is committed at their timestamp.
    pub(crate) fn is_read_committed(&self) -> bool {
        self.context.isolation_level == IsolationLevel::RC
    }

    pub(crate) fn snapshot(&self, ts: u64) -> ReadAt {
        if self.is_read_committed() {
            return ReadAt::from(ts);
        }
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
        if write.keys().count() > BATCH_KEYS_MAX {
            // Boxed, so that this rare case does not enlarge the future of every write.
            return Box::pin(self.write_in_parts(write)).await;
        }
        self.write_whole(write).await
    }

    async fn write_whole(&self, write: OrderedWrite) -> Result<OrderedAnswer, Error> {
        let subject = subject(&write);
        let is_commit = matches!(
            write,
            OrderedWrite::Commit { .. }
                | OrderedWrite::CommitInOnePhase(OnePhase {
                    max_commit_ts: 1..,
                    ..
                })
        );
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
                Err(error) if has_begun => return Err(partly_done("range", error)),
                Err(error) => return Err(error),
            };
            has_begun = true;
        }
        Ok(())
    }

    pub(crate) async fn read(&self, read: OrderedRead) -> Result<OrderedAnswer, Error> {
        self.accepted(self.read_any(read, &mut None).await?)
    }

    /// Makes a read, whose answer may be a refusal. A long answer leaves its permit in `permit`.
    pub(crate) async fn read_any(
        &self,
        read: OrderedRead,
        permit: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<OrderedAnswer, Error> {
        *permit = None;
        match self.read_within(read.clone(), Some(SHORT_BYTES_MAX)).await? {
            Done::TooLong => self.read_long(read, permit).await,
            done => ordered(done),
        }
    }

    /// Like [`Self::read_any`], for an answer that is known to be long.
    pub(crate) async fn read_long(
        &self,
        read: OrderedRead,
        permit: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<OrderedAnswer, Error> {
        if permit.is_none() {
            *permit = self.session.budget.long_answer().await;
        }
        ordered(self.read_within(read, None).await?)
    }

    async fn read_within(&self, read: OrderedRead, bytes_max: Option<u32>) -> Result<Done, Error> {
        read.keys().iter().try_for_each(|key| self.check_key(key))?;
        let from = if takes_replica(&self.context) {
            ReadFrom::Follower
        } else {
            ReadFrom::Leader
        };
        let call = Call::Read {
            read,
            from,
            bytes_max,
        };
        Ok(self.session.node.call(call).await?)
    }

    /// Turns the refusal of a read into an error.
    pub(crate) fn accepted(&self, answer: OrderedAnswer) -> Result<OrderedAnswer, Error> {
        match answer {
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

/// The error of a write whose earlier steps have been applied. It must be a gRPC status, because clients take any other
/// error for "not applied".
fn partly_done(what: &str, error: Error) -> Error {
    let cause = match error {
        Error::Status(_) => return error,
        Error::Region(error) => error.message,
        Error::Keys(errors) => String::from_iter(
            errors
                .into_iter()
                .take(1)
                .map(|error| error.abort + &error.retryable),
        ),
    };
    Status::unknown(format!("only a part of the {what} was done: {cause}")).into()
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
        OrderedWrite::CommitInOnePhase(call) => (call.prewrite.start_ts, &call.prewrite.primary),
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

pub(crate) fn pair((key, found): (Bytes, Found)) -> Option<KvPair> {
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
