//! What the leader of an etcd key space keeps in memory: the clock and the timers of its leases, and whether compacted
//! rows await the sweep. It has at most one request of its own under way for each of these.

use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::{Expire, LeaderTime, LeaseCall, LeasesPage, LeasesQuery, State};
use quorate_model_etcd::{Error, Read, TTL_MIN, Write, decode_answer, is_for_leader};
use quorate_proto::OpaqueCall;
use quorate_store::models::{Leader, LeaderAction, LeaderEvent, LeaderState, OwnRequest, Request};
use quorate_store::{ClientOutcome, Target};

use crate::timers::Timers;

const TIMEOUT_MS: u32 = 2_000;
/// The most leases that one log entry looks at.
const EXPIRED_MAX: usize = 256;
/// The sweep waits this long after a compaction, so that watches that are a moment behind still get their events.
const SWEEP_DELAY_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct EtcdLeader {
    /// See [`LeaderTime::start_us`]. 0 before the first request or tick.
    start_us: u64,
    /// The latest reading of the monotonic clock.
    now_us: u64,
    /// The wall clock in milliseconds and the monotonic clock in microseconds, at the last tick.
    tick: (u64, u64),
    timers: Timers,
    /// Whether all stored leases have timers. Until then, where the listing goes on.
    has_listed: bool,
    next_id: u64,
    /// When the sweep may go on, if it has work.
    sweep_us: Option<u64>,
    /// When the last compaction passed.
    compacted_us: u64,
    /// Whether a restore is under way, during which there is no work.
    is_restoring: bool,
    listing: Task,
    expiring: Task,
    sweeping: Task,
    asked: u64,
}

/// A kind of work.
#[derive(Default)]
struct Task {
    /// The number of its request that is under way, and when that was made.
    open: Option<(u64, u64)>,
    /// Whether it may make a request. Each tick allows one, and so does progress that leaves more to do.
    may_begin: bool,
}

impl Task {
    /// When the request with this number was made, if it is this task's.
    fn end(&mut self, number: u64) -> Option<u64> {
        self.open
            .take_if(|(open, _)| *open == number)
            .map(|(_, asked_us)| asked_us)
    }

    fn is_ready(&mut self) -> bool {
        self.open.is_none() && std::mem::take(&mut self.may_begin)
    }
}

impl EtcdLeader {
    fn read_clock(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us).max(1);
        if self.start_us == 0 {
            self.start_us = self.now_us;
        }
    }

    fn now(&self) -> Option<LeaderTime> {
        Some(LeaderTime {
            start_us: self.start_us,
            now_us: self.now_us,
        })
    }

    fn stamp(&self, call: &mut LeaseCall) {
        (call.now, call.renewed_us) = (self.now(), self.timers.renewed_us(call.id));
    }

    fn renew(&mut self, call: &mut LeaseCall) {
        // The lease may be stored, and not listed yet.
        if !self.has_listed && !self.timers.has(call.id) {
            self.timers.note_grant(call.id, TTL_MIN, self.now_us);
        }
        self.timers.renew(call.id, self.now_us);
        self.stamp(call);
    }

    /// Returns the write as it goes into the log, if that differs.
    fn complete(&mut self, mut write: Write) -> Option<Write> {
        match &mut write {
            Write::Grant(call) => {
                self.timers.note_grant(call.id, call.ttl, self.now_us);
                self.stamp(call);
            }
            Write::Renew(call) => self.renew(call),
            // The request may be a deposed leader's. Only this one knows the renewals since.
            Write::Expire(expire) => {
                (expire.now, expire.leases) = (self.now(), self.timers.due(self.now_us, EXPIRED_MAX))
            }
            Write::Compact(_) => {
                self.sweep_us.get_or_insert(self.now_us + SWEEP_DELAY_US);
                self.compacted_us = self.now_us;
                return None;
            }
            // The restored leases get their whole TTL, as under a new leader. Answers to earlier requests are ignored.
            Write::Open(_) => {
                let Self {
                    now_us, tick, asked, ..
                } = *self;
                *self = Self {
                    start_us: now_us,
                    now_us,
                    tick,
                    asked,
                    ..Self::default()
                };
                return None;
            }
            Write::Txn(_) | Write::Sweep(_) | Write::Revoke(_) | Write::Clear(_) | Write::Load(_) => {
                return None;
            }
        }
        Some(write)
    }

    fn see(&mut self, call: &mut OpaqueCall) {
        let encoded = match (Write::decode(call), Read::decode(call)) {
            (Some(write), _) => self.complete(write).map(|write| write.encode()),
            (_, Some(Read::KeepAlive(mut lease))) => {
                self.renew(&mut lease);
                Some(Read::KeepAlive(lease).encode())
            }
            (_, Some(Read::Lease(mut lease))) => {
                self.stamp(&mut lease);
                Some(Read::Lease(lease).encode())
            }
            _ => None,
        };
        if let Some((_, data)) = encoded {
            call.data = data;
        }
    }

    fn answered(&mut self, number: u64, outcome: &ClientOutcome) -> Result<(), Error> {
        let (listed, expired, swept) = (
            self.listing.end(number),
            self.expiring.end(number),
            self.sweeping.end(number),
        );
        let ClientOutcome::Done(answer) = outcome else {
            return Ok(());
        };
        if listed.is_some() {
            let page: LeasesPage = decode_answer(answer.clone())?;
            // The rows do not count the time since this leader's start, and no renewal can make a timer due sooner.
            page.leases
                .iter()
                .for_each(|lease| self.timers.learn(lease, self.start_us));
            self.next_id = page
                .leases
                .last()
                .map_or(0, |last| last.id.cast_unsigned().wrapping_add(1));
            (self.has_listed, self.listing.may_begin) = (!page.has_more, true);
            if page.state.is_some_and(|state| state.has_garbage()) {
                self.sweep_us.get_or_insert(self.now_us + SWEEP_DELAY_US);
            }
        } else if let Some(asked_us) = expired {
            let page: LeasesPage = decode_answer(answer.clone())?;
            page.leases
                .iter()
                .for_each(|lease| self.timers.learn(lease, asked_us));
            self.expiring.may_begin |= page.leases.iter().any(|lease| lease.ttl == 0);
        } else if let Some(asked_us) = swept {
            let state: State = decode_answer(answer.clone())?;
            // Without writers the sweep need not hold back.
            self.sweeping.may_begin |= state.new_events == 0;
            if !state.has_garbage() {
                self.sweep_us = (self.compacted_us >= asked_us).then_some(self.compacted_us + SWEEP_DELAY_US);
            }
        }
        Ok(())
    }
}

impl Leader for EtcdLeader {
    fn intercept(&mut self, _shard: &mut LeaderState<'_>, mut request: Request) -> Option<Request> {
        self.read_clock(request.since_us());
        if let Some(call) = request.opaque_mut().filter(|call| is_for_leader(call)) {
            self.see(call);
            // A renewal must fail if the expiry of its lease is in the log already, and must notice a checkpoint there.
            request.follow_earlier_writes();
        }
        Some(request)
    }

    fn take_back(&mut self, _which: &dyn Fn(&Request) -> bool) -> Vec<Request> {
        Vec::new()
    }

    fn on(&mut self, _shard: &mut LeaderState<'_>, event: LeaderEvent<'_>) {
        match event {
            LeaderEvent::Tick { steady_ms, mono_us } => {
                self.read_clock(mono_us);
                self.tick = (steady_ms, mono_us);
                for task in [&mut self.listing, &mut self.expiring, &mut self.sweeping] {
                    task.may_begin = true;
                }
            }
            LeaderEvent::Answered(number, outcome) => {
                if self.answered(number, outcome) == Err(Error::Restoring) {
                    self.is_restoring = true;
                }
            }
        }
    }

    fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction> {
        let (name, now_us) = (shard.span.start_key(), self.now_us);
        let (task, body) = if self.is_restoring {
            return None;
        } else if self.listing.is_ready() && !self.has_listed {
            (
                &mut self.listing,
                Read::Leases(LeasesQuery {
                    from_id: self.next_id,
                })
                .body(name),
            )
        } else if self.expiring.is_ready() && !self.timers.due(now_us, 1).is_empty() {
            (&mut self.expiring, Write::Expire(Expire::default()).body(name))
        } else if self.sweeping.is_ready() && self.sweep_us.is_some_and(|due_us| due_us <= now_us) {
            (&mut self.sweeping, Write::Sweep(Empty {}).body(name))
        } else {
            return None;
        };
        self.asked += 1;
        task.open = Some((self.asked, now_us));
        Some(LeaderAction::Ask(OwnRequest {
            number: self.asked,
            target: Target::of_ordered(&body),
            body,
            timeout_ms: TIMEOUT_MS,
        }))
    }

    fn next_work_ms(&self) -> Option<u64> {
        if self.is_restoring {
            return Some(u64::MAX);
        }
        let is_idle = self.has_listed && self.sweep_us.is_none() && self.expiring.open.is_none();
        let (steady_ms, mono_us) = self.tick;
        let due_ms = |due_us: u64| steady_ms + due_us.saturating_sub(mono_us) / 1000;
        is_idle.then(|| self.timers.next_us().map_or(u64::MAX, due_ms))
    }
}
