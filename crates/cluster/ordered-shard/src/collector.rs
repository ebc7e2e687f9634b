//! Drives MVCC garbage collection in the transactional key space, like TiDB's GC worker. It runs on the store that
//! leads the controller, and acts as an ordinary client of the shards.
//!
//! A pass first advances the controller's safe point to the current timestamp minus the retention. It then walks the
//! whole key space three times:
//!
//! 1. Raise each shard's safe point, so that older transactions are refused.
//! 2. Resolve all locks that are older than the safe point.
//! 3. Remove the versions that no read at or after the safe point can see.
//!
//! Step 3 must not begin before step 2 has finished on all shards. Otherwise it could remove the commit record of a
//! primary key while a secondary lock remains, and that lock would be rolled back although its transaction committed.
//!
//! Every step is idempotent and may arrive late, so progress is not stored. A new leader starts a new pass.

use quorate_proto::ordered::{
    CheckStatus, KeyRange, LockInfo, LockKind, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite,
    ScanPage, TxnStatus,
};
use quorate_proto::{
    Answer, ControlQuery, ForwardBody, KeySpace, Query, SafePointCommand, TIMESTAMP_COUNT_BITS,
};
use quorate_store::plugin::{Node, OwnRequest, Service, ServiceAction, ServiceEvent};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, Counters, StoreOptions, Target, Times};

const TIMEOUT_MS: u32 = 2_000;
const LOCKS_PER_SCAN: u32 = 256;
/// The most passes within one retention period. Limited because each pass reads all keys.
const PASSES_PER_RETENTION: u64 = 8;
/// The least time between two passes.
const PAUSE_TICKS: u64 = 40;

#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// `None` between passes.
    step: Option<GcStep>,
    is_under_way: bool,
    /// The safe point of this pass.
    point: u64,
    /// The safe point of the last completed pass.
    collected: u64,
    paused_ticks: u64,
}

/// The next request of a pass. A range is the part of the key space that the current walk has yet to visit.
#[derive(Debug)]
enum GcStep {
    Timestamp,
    Follow {
        now_ts: u64,
    },
    Raise(KeyRange),
    FindLocks(KeyRange),
    /// Asks the primary key for the fate of these locks, which belong to one transaction and one shard. Never empty.
    Status(Vec<LockInfo>),
    Resolve(OrderedWrite),
    FindOld(KeyRange),
    Collect(KeyRange),
}

impl Service for Collector {
    fn on(&mut self, node: &mut dyn Node, _times: Times, event: ServiceEvent<'_>) -> Vec<ServiceAction> {
        let request = match event {
            ServiceEvent::Tick => {
                let safe_point = safe_point_to_collect(node);
                self.report(safe_point, node.counters());
                self.tick(node.options(), safe_point)
            }
            ServiceEvent::Answered(_, outcome) => self.ended(node.options(), outcome.clone()),
            ServiceEvent::EndOfTurn => None,
        };
        Vec::from_iter(request.map(ServiceAction::Ask))
    }
}

/// The safe point, if this store leads the controller and there are transactional keys.
fn safe_point_to_collect(node: &dyn Node) -> Option<u64> {
    match node.ask_own_controller(&ControlQuery::SafePoint)? {
        Answer::Int(point) if node.has_key_space(KeySpace::Txn) => Some(point as u64),
        _ => None,
    }
}

impl Collector {
    /// Starts a pass if one is due, or retries a failed step. `safe_point` is the controller's safe point, or `None` if
    /// this store should not collect.
    fn tick(&mut self, options: &StoreOptions, safe_point: Option<u64>) -> Option<OwnRequest> {
        self.paused_ticks += 1;
        let Some(safe_point) = safe_point else {
            self.step = None;
            return None;
        };
        if self.is_under_way {
            return None;
        }
        let paused_ms = self.paused_ticks * options.tick_us / 1000;
        let is_due =
            options.txn_retention_ms > 0 && paused_ms >= options.txn_retention_ms / PASSES_PER_RETENTION;
        if self.paused_ticks >= PAUSE_TICKS && (is_due || safe_point > self.collected) {
            self.step.get_or_insert(GcStep::Timestamp);
        }
        self.request(options)
    }

    /// Sets the gauges. `safe_point` is as for [`Collector::tick`].
    fn report(&self, safe_point: Option<u64>, counters: &mut Counters) {
        let micros = |ts: u64| (ts >> TIMESTAMP_COUNT_BITS) * 1000;
        counters.safe_point_us = safe_point.map_or(0, micros);
        counters.collected_us = safe_point.map_or(0, |_| micros(self.collected));
    }

    /// Handles the outcome of the collector's request, and returns the next request.
    fn ended(&mut self, options: &StoreOptions, outcome: ClientOutcome) -> Option<OwnRequest> {
        self.is_under_way = false;
        let ClientOutcome::Done(answer) = outcome else {
            return None;
        };
        self.paused_ticks = 0;
        self.step = match (self.step.take()?, answer) {
            (GcStep::Timestamp, Answer::Int(now_ts)) => Some(GcStep::Follow {
                now_ts: now_ts as u64,
            }),
            (GcStep::Follow { now_ts }, Answer::Int(allowed)) => {
                // A client may have set the safe point slightly ahead of the newest timestamp.
                self.point = now_ts.min(allowed as u64);
                (self.point > self.collected).then(|| GcStep::Raise(KeyRange::default()))
            }
            (step, Answer::Ordered(answer)) => self.walk(step, *answer),
            _ => None,
        };
        self.request(options)
    }

    /// Returns the step that follows a shard's answer. A refusal ends the pass, and the next pass starts over.
    fn walk(&mut self, step: GcStep, answer: OrderedAnswer) -> Option<GcStep> {
        let all = KeyRange::default();
        Some(match (step, answer) {
            (GcStep::Raise(_), OrderedAnswer::Step { rest }) => {
                rest.map_or(GcStep::FindLocks(all), GcStep::Raise)
            }
            (GcStep::FindLocks(_), OrderedAnswer::Locks { locks, rest }) if locks.is_empty() => {
                rest.map_or(GcStep::FindOld(all), GcStep::FindLocks)
            }
            (GcStep::FindLocks(_), OrderedAnswer::Locks { locks, .. }) => resolve_first_lock(locks),
            (GcStep::Status(locks), OrderedAnswer::Status(status)) => {
                let commit_ts = match status {
                    TxnStatus::Committed(commit_ts) => Some(commit_ts),
                    TxnStatus::Locked(_) | TxnStatus::PessimisticExpired | TxnStatus::PessimisticMissing => {
                        return None;
                    }
                    TxnStatus::RolledBack
                    | TxnStatus::RolledBackExpired
                    | TxnStatus::RolledBackMissing
                    | TxnStatus::Forgotten => None,
                };
                GcStep::Resolve(OrderedWrite::ResolveKeys {
                    start_ts: locks[0].start_ts,
                    commit_ts,
                    keys: locks.into_iter().map(|lock| lock.key).collect(),
                })
            }
            // A faulty client named a primary key that is not one. Its locks are rolled back, or they would block
            // garbage collection forever.
            (step @ GcStep::Status(_), OrderedAnswer::Refused(errors))
                if matches!(errors[..], [OrderedError::PrimaryMismatch(_)]) =>
            {
                self.walk(step, OrderedAnswer::Status(TxnStatus::RolledBack))?
            }
            // Scan again from the resolved key: the walk moves past a key only after seeing it unlocked.
            (GcStep::Resolve(write), OrderedAnswer::Done) => {
                GcStep::FindLocks(KeyRange::new(write.routing_key(), all.end))
            }
            (GcStep::FindOld(_), OrderedAnswer::Page(page)) if !page.pairs.is_empty() => {
                GcStep::Collect(KeyRange::new(page.pairs[0].0.clone(), all.end))
            }
            (GcStep::FindOld(_), OrderedAnswer::Page(ScanPage { rest, .. }))
            | (GcStep::Collect(_), OrderedAnswer::Step { rest }) => {
                if rest.is_none() {
                    self.collected = self.point;
                }
                GcStep::FindOld(rest?)
            }
            _ => return None,
        })
    }

    fn request(&mut self, options: &StoreOptions) -> Option<OwnRequest> {
        let step = self.step.as_ref()?;
        let body = match step {
            GcStep::Timestamp => ForwardBody::Read(Query::TxnTimestamps { count: 1 }),
            GcStep::Follow { now_ts } => {
                let retention = options.txn_retention_ms.saturating_mul(1 << TIMESTAMP_COUNT_BITS);
                let to = if retention == 0 {
                    0
                } else {
                    now_ts.saturating_sub(retention)
                };
                SafePointCommand::Follow { to }.into_body()
            }
            GcStep::Raise(range) => OrderedWrite::RaiseSafePoint {
                range: range.clone(),
                ts: self.point,
            }
            .into(),
            GcStep::FindLocks(range) => OrderedRead::ScanLocks {
                range: range.clone(),
                max_ts: self.point - 1,
                limit: LOCKS_PER_SCAN,
            }
            .into(),
            GcStep::Status(locks) => OrderedWrite::CheckStatus(CheckStatus {
                primary: locks[0].primary.clone(),
                start_ts: locks[0].start_ts,
                current_ts: u64::MAX,
                reader_ts: 0,
                rolls_back_missing: true,
                met_pessimistic_lock: false,
            })
            .into(),
            GcStep::Resolve(write) => write.clone().into(),
            GcStep::FindOld(range) => OrderedRead::FindOld {
                range: range.clone(),
                before_ts: self.point,
            }
            .into(),
            GcStep::Collect(range) => OrderedWrite::Collect {
                range: range.clone(),
                resolved_ts: self.point,
            }
            .into(),
        };
        let target = match step {
            GcStep::Timestamp | GcStep::Follow { .. } => Target::Shard(CONTROLLER),
            _ => Target::of_ordered(&body),
        };
        self.is_under_way = true;
        Some(OwnRequest {
            number: 0,
            target,
            body,
            timeout_ms: TIMEOUT_MS,
        })
    }
}

/// Returns the step that resolves the first lock, together with the other locks of the same transaction and kind.
fn resolve_first_lock(mut locks: Vec<LockInfo>) -> GcStep {
    let holder = |lock: &LockInfo| {
        (
            lock.start_ts,
            lock.primary.clone(),
            lock.kind == LockKind::Pessimistic,
        )
    };
    let first @ (start_ts, _, is_pessimistic) = &holder(&locks[0]);
    locks.retain(|lock| holder(lock) == *first);
    if !is_pessimistic {
        return GcStep::Status(locks);
    }
    GcStep::Resolve(OrderedWrite::PessimisticRollback {
        start_ts: *start_ts,
        for_update_ts: u64::MAX,
        keys: locks.into_iter().map(|lock| lock.key).collect(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::ordered::{Found, LockOptions, Stop};

    use super::*;

    #[test]
    fn versions_go_only_after_the_locks_of_all_shards_even_a_faulty_clients() {
        let (options, mut collector) = (StoreOptions::default(), Collector::default());
        let mut rest = |point| (0..PAUSE_TICKS).find_map(|_| collector.tick(&options, point));
        assert!(rest(None).is_none() && rest(Some(0)).is_none() && rest(Some(50)).is_some());
        let lock = LockInfo {
            key: "z".into(),
            primary: "a".into(),
            start_ts: 7,
            ttl_ms: 1,
            for_update_ts: 0,
            options: LockOptions::default(),
            kind: LockKind::Put,
        };
        let locks = |locks, rest| Answer::from(OrderedAnswer::Locks { locks, rest });
        let walked = Answer::from(OrderedAnswer::Step { rest: None });
        let old = |pairs| {
            Answer::from(OrderedAnswer::Page(ScanPage {
                pairs,
                rest: Some(KeyRange::new("m", "")),
                stop: Stop::End,
            }))
        };
        for (answer, next) in [
            (Answer::Int(40), "Follow { to: 0 }"),
            (Answer::Int(50), "RaiseSafePoint"),
            (walked.clone(), "max_ts: 39"),
            (locks(vec![], Some(KeyRange::new("m", ""))), "start: b\"m\""),
            (locks(vec![lock.clone()], None), "CheckStatus"),
            (
                OrderedAnswer::from(OrderedError::PrimaryMismatch(lock)).into(),
                "commit_ts: None, keys: [b\"z\"]",
            ),
            (OrderedAnswer::Done.into(), "start: b\"z\""),
            (locks(vec![], None), "before_ts: 40"),
            (old(vec![]), "FindOld { range: KeyRange { start: b\"m\""),
            (
                old(vec![("p".into(), Found::Value("".into()))]),
                "resolved_ts: 40",
            ),
        ] {
            let asked = collector
                .ended(&options, ClientOutcome::Done(answer))
                .unwrap()
                .body;
            assert!(format!("{asked:?}").contains(next), "{asked:?}");
        }
        assert!(collector.ended(&options, ClientOutcome::Done(walked)).is_none());
        assert!((0..2 * PAUSE_TICKS).all(|_| collector.tick(&options, Some(40)).is_none()));
    }
}
