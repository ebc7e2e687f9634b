//! The in-memory state and background work of the leader of a shard that holds an etcd key space.
//!
//! It keeps the timers of leases and proposes their expiry. It also starts automatic compaction, the *sweep*, which removes
//! the rows of compacted revisions, and the *purge*, which removes those of a deleted key space. For each kind of work
//! (`Task`) it has at most one request of its own under way.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use quorate_model_etcd::messages::etcd::Empty;
use quorate_model_etcd::messages::inner::{
    Expire, ImportStep, LeaderTime, LeaseCall, LeasesPage, LeasesQuery, Recoveries, Retain, Retained, State,
    StoredRetention,
};
use quorate_model_etcd::{
    Error, GRACE_MS, Read, TTL_MIN, Write, decode_answer, id_of, is_for_leader, may_make_revision,
};
use quorate_proto::{Call, Feature, Retention};
use quorate_store::plugin::{Leader, LeaderAction, LeaderEvent, LeaderRequest, LeaderState, OwnRequest};
use quorate_store::{ClientOutcome, Target};
use siphasher::sip::SipHasher13;

use crate::creations::Creations;
use crate::retaining::Schedule;
use crate::timers::Timers;
use crate::unapplied::Unapplied;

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
    unapplied: Unapplied,
    /// Whether the key space is known to have taken account of its shard's forced recoveries.
    is_recovered: bool,
    /// The requests that wait until the revision has been raised after a forced recovery.
    held: VecDeque<LeaderRequest>,
    phase: Phase,
    /// The next lease to list.
    next_id: u64,
    creations: Creations,
    /// When the sweep may go on, if it has work.
    sweep_us: Option<u64>,
    /// When the last compaction passed.
    compacted_us: u64,
    retention: Schedule,
    recovering: Task,
    retaining: Task,
    listing: Task,
    expiring: Task,
    sweeping: Task,
    purging: Task,
    splitting: Task,
    asked: u64,
}

/// What the leader knows of its key space.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    /// Nothing yet. It is reading the stored leases.
    #[default]
    Listing,
    /// The key space has this id, and all its leases have timers.
    Serving(u64),
    /// A restore or an import is under way, during which there is no work.
    Restoring,
    /// The key space is deleted or was never created, but may have rows.
    Purging,
    /// No row is left, and the shard's border is to be released.
    Purged,
    /// The shard waits to be merged, or for a new key space.
    Vacant,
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

fn raises_revisions(shard: &LeaderState<'_>) -> bool {
    shard.cluster_version >= Feature::RaisedRevisions.since()
}

fn counts_overhead(shard: &LeaderState<'_>) -> bool {
    shard.cluster_version >= Feature::VersionOverhead.since()
}

/// The retention of this node's settings, as a key space stores it.
fn cluster_retention(shard: &LeaderState<'_>) -> Option<StoredRetention> {
    let is_known = shard.cluster_version >= Feature::EtcdAdministration.since();
    (is_known && shard.etcd_retention != Retention::Forever).then(|| shard.etcd_retention.into())
}

fn is_recover(request: &LeaderRequest) -> bool {
    matches!(request.call(), Some(Call::Opaque(call)) if matches!(Write::decode(call), Some(Write::Recover(_))))
}

impl EtcdLeader {
    /// Whether clients must wait, because they could see a revision that has had another meaning before a forced recovery.
    fn awaits_recovery(&self, shard: &LeaderState<'_>) -> bool {
        shard.recoveries > 0 && raises_revisions(shard) && !self.is_recovered
    }

    /// The time by which leases expire, at a reading of the clock. It lags by their grace.
    fn expiry_us(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(GRACE_MS * 1000).max(self.start_us)
    }

    fn read_clock(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us).max(1);
        if self.start_us == 0 {
            self.start_us = self.now_us;
        }
    }

    /// The wall clock at the latest reading of the monotonic one.
    fn now_ms(&self) -> u64 {
        let (steady_ms, mono_us) = self.tick;
        steady_ms + self.now_us.saturating_sub(mono_us) / 1000
    }

    fn note_compaction(&mut self) {
        self.sweep_us.get_or_insert(self.now_us + SWEEP_DELAY_US);
        self.compacted_us = self.now_us;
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

    /// Finds out anew whether the key space exists. The answers to earlier requests cannot tell.
    fn list_again(&mut self) {
        (self.phase, self.next_id) = (Phase::Listing, 0);
        (self.listing, self.purging) = Default::default();
    }

    fn renew(&mut self, call: &mut LeaseCall) {
        // The lease may be stored, and not listed yet.
        if !matches!(self.phase, Phase::Serving(_)) && !self.timers.has(call.id) {
            self.timers.note_grant(call.id, TTL_MIN, self.now_us);
        }
        self.timers.renew(call.id, self.now_us);
        self.stamp(call);
    }

    /// Takes note of a write, and adds what only the leader knows. Returns whether it has added anything.
    fn complete(&mut self, shard: &LeaderState<'_>, write: &mut Write) -> bool {
        match write {
            Write::Grant(call) => {
                self.timers.note_grant(call.id, call.ttl, self.now_us);
                self.stamp(call);
            }
            Write::Renew(call) => self.renew(call),
            // The request may be a deposed leader's. Only this one knows the renewals since.
            Write::Expire(expire) => {
                let (start_us, now_us) = (self.start_us, self.expiry_us(self.now_us));
                expire.now = Some(LeaderTime { start_us, now_us });
                expire.leases = self.timers.due(now_us, EXPIRED_MAX);
            }
            Write::Compact(_) => {
                self.note_compaction();
                return false;
            }
            Write::Retain(retain) => {
                (retain.now_ms, retain.cluster_retention) = (self.now_ms(), cluster_retention(shard));
            }
            Write::SetRetention(_) => {
                self.retention.note_new_rule();
                return false;
            }
            Write::Open(step) => {
                step.keeps_revision_short = raises_revisions(shard);
                self.begin_anew();
            }
            Write::Import(ImportStep { ends: true, .. }) => {
                self.begin_anew();
                self.is_recovered = false;
                return false;
            }
            Write::Create(create) => {
                let mut id = SipHasher13::new();
                (shard.span.start_key(), shard.last_taken.0, self.tick, self.now_us).hash(&mut id);
                create.id = id.finish();
                create.recoveries = if raises_revisions(shard) {
                    shard.recoveries
                } else {
                    0
                };
                create.counts_overhead = counts_overhead(shard);
                create.cluster_retention = cluster_retention(shard);
                self.list_again();
            }
            Write::SetQuota(quota) => {
                quota.counts_overhead = counts_overhead(shard);
                self.retention.note_write();
            }
            Write::Delete(_) | Write::Recover(_) => {
                self.list_again();
                return false;
            }
            Write::Txn(_)
            | Write::Sweep(_)
            | Write::Revoke(_)
            | Write::Clear(_)
            | Write::Load(_)
            | Write::Import(_)
            | Write::Purge(_) => return false,
        }
        true
    }

    /// Restored leases get their whole TTL, as under a new leader. Answers to earlier requests are ignored.
    fn begin_anew(&mut self) {
        (self.start_us, self.timers) = (self.now_us, Timers::default());
        (self.expiring, self.sweeping, self.retaining) = Default::default();
        self.list_again();
    }

    /// Takes note of a request, and completes it. Returns it unless it has to wait for a shard.
    fn see(&mut self, shard: &LeaderState<'_>, mut request: LeaderRequest) -> Option<LeaderRequest> {
        if request.opaque_mut().is_some_and(|call| may_make_revision(call)) {
            self.retention.note_write();
        }
        let Some(call) = request.opaque_mut().filter(|call| is_for_leader(call)) else {
            return Some(request);
        };
        let (id, write) = (id_of(call.kind, &call.data), Write::decode(call));
        let (is_creation, mut may_pass) = (matches!(write, Some(Write::Create(_))), false);
        // The model will refuse a call for another key space, which must not renew a lease of this one.
        let is_for_other_id = matches!((self.phase, id), (Phase::Serving(own), Some(id)) if id != own);
        match (write, Read::decode(call)) {
            _ if is_for_other_id || call.at != *shard.span.start() => {}
            (Some(mut write), _) => {
                if self.complete(shard, &mut write) {
                    call.data = write.encode(id).1;
                }
                self.unapplied.add(&write);
            }
            (_, Some(Read::KeepAlive(mut lease))) => {
                self.renew(&mut lease);
                may_pass =
                    matches!(self.phase, Phase::Serving(_)) && !self.unapplied.may_change(shard, lease.id);
                call.data = Read::KeepAlive(lease).encode(id).1;
            }
            (_, Some(Read::Lease(mut lease))) => {
                self.stamp(&mut lease);
                call.data = Read::Lease(lease).encode(id).1;
            }
            _ => {}
        }
        if is_creation {
            self.creations.add(request);
            return None;
        } else if may_pass {
            request.pass_earlier_writes();
        } else {
            request.follow_earlier_writes();
        }
        Some(request)
    }

    fn answered(
        &mut self,
        shard: &LeaderState<'_>,
        number: u64,
        outcome: &ClientOutcome,
    ) -> Result<(), Error> {
        self.splitting.end(number);
        let recovered = self.recovering.end(number);
        let (purged, listed, expired, swept) = (
            self.purging.end(number),
            self.listing.end(number),
            self.expiring.end(number),
            self.sweeping.end(number),
        );
        let retained = self.retaining.end(number);
        let ClientOutcome::Done(answer) = outcome else {
            if retained.is_some() {
                self.retention.note_write();
            }
            return Ok(());
        };
        if recovered.is_some() {
            self.is_recovered = true;
        } else if retained.is_some() {
            let Retained { state, next_ms } = decode_answer(answer.clone())?;
            let state = state.unwrap_or_default();
            let next_us = (next_ms > 0).then(|| self.now_us + next_ms.saturating_sub(self.now_ms()) * 1000);
            self.retention.learn(&state, shard.etcd_retention, next_us);
            if state.has_garbage() {
                self.note_compaction();
            }
        } else if purged.is_some() {
            match decode_answer::<State>(answer.clone()) {
                Err(Error::UnknownKeySpace) => self.phase = Phase::Purged,
                Ok(state) if state.is_deleted => {}
                _ => self.list_again(),
            }
        } else if listed.is_some() {
            let page: LeasesPage = match decode_answer(answer.clone()) {
                Ok(page) => page,
                Err(error) => {
                    self.phase = if error == Error::Restoring {
                        Phase::Restoring
                    } else {
                        Phase::Purging
                    };
                    self.sweep_us = None;
                    return Ok(());
                }
            };
            // The rows do not count the time since this leader's start, and no renewal can make a timer due sooner.
            page.leases
                .iter()
                .for_each(|lease| self.timers.learn(lease, self.start_us, self.start_us));
            self.next_id = page
                .leases
                .last()
                .map_or(0, |last| last.id.cast_unsigned().wrapping_add(1));
            let state = page.state.unwrap_or_default();
            self.listing.may_begin = true;
            if !page.has_more {
                self.phase = Phase::Serving(state.id);
                self.retention
                    .learn(&state, shard.etcd_retention, Some(self.now_us));
            }
            if state.has_garbage() {
                self.sweep_us.get_or_insert(self.now_us + SWEEP_DELAY_US);
            }
        } else if let Some(asked_us) = expired {
            let page: LeasesPage = decode_answer(answer.clone())?;
            let as_of_us = self.expiry_us(asked_us);
            page.leases
                .iter()
                .for_each(|lease| self.timers.learn(lease, as_of_us, self.start_us));
            self.expiring.may_begin |=
                page.leases.len() == EXPIRED_MAX || page.leases.iter().any(|lease| lease.ttl == 0);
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
    fn intercept(&mut self, shard: &mut LeaderState<'_>, request: LeaderRequest) -> Option<LeaderRequest> {
        self.read_clock(request.since_us());
        if self.awaits_recovery(shard) && !is_recover(&request) {
            self.held.push_back(request);
            return None;
        }
        self.see(shard, request)
    }

    fn take_back(&mut self, which: &dyn Fn(&LeaderRequest) -> bool) -> Vec<LeaderRequest> {
        let taken: VecDeque<_>;
        (taken, self.held) = std::mem::take(&mut self.held).into_iter().partition(which);
        taken.into_iter().chain(self.creations.take_back(which)).collect()
    }

    fn on(&mut self, shard: &mut LeaderState<'_>, event: LeaderEvent<'_>) {
        match event {
            LeaderEvent::Tick { steady_ms, mono_us } => {
                self.read_clock(mono_us);
                self.tick = (steady_ms, mono_us);
                self.unapplied.forget_applied(shard);
                for task in [
                    &mut self.recovering,
                    &mut self.retaining,
                    &mut self.listing,
                    &mut self.expiring,
                    &mut self.sweeping,
                    &mut self.purging,
                    &mut self.splitting,
                ] {
                    task.may_begin = true;
                }
            }
            LeaderEvent::Answered(number, outcome) => {
                // The key space refuses work while it is restored or deleted.
                if self.answered(shard, number, outcome).is_err() {
                    self.list_again();
                }
            }
        }
    }

    fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction> {
        self.unapplied.note_entry(shard);
        while !self.awaits_recovery(shard)
            && let Some(held) = self.held.pop_front()
        {
            if let Some(request) = self.see(shard, held) {
                return Some(LeaderAction::Release(request));
            }
        }
        let (name, now_us, expiry_us) = (shard.span.start_key(), self.now_us, self.expiry_us(self.now_us));
        let (task, body) = if self.awaits_recovery(shard) {
            let recover = Write::Recover(Recoveries {
                count: shard.recoveries,
            });
            self.recovering
                .is_ready()
                .then(|| (&mut self.recovering, recover.body(name)))?
        } else if let Some(action) = self.creations.poll(shard.span) {
            return Some(action);
        } else if self.phase == Phase::Purged {
            (self.phase, self.timers) = (Phase::Vacant, Timers::default());
            return Some(LeaderAction::ReleaseStart);
        } else if let Some(split) = self.creations.split()
            && self.splitting.is_ready()
        {
            (&mut self.splitting, split)
        } else if self.phase == Phase::Purging && self.purging.is_ready() {
            (&mut self.purging, Write::Purge(Empty {}).body(name))
        } else if !matches!(self.phase, Phase::Listing | Phase::Serving(_)) {
            return None;
        } else if self.listing.is_ready() && self.phase == Phase::Listing {
            (
                &mut self.listing,
                Read::Leases(LeasesQuery {
                    from_id: self.next_id,
                })
                .body(name),
            )
        } else if self.expiring.is_ready() && !self.timers.due(expiry_us, 1).is_empty() {
            (&mut self.expiring, Write::Expire(Expire::default()).body(name))
        } else if self.sweeping.is_ready() && self.sweep_us.is_some_and(|due_us| due_us <= now_us) {
            (&mut self.sweeping, Write::Sweep(Empty {}).body(name))
        } else if self.retaining.is_ready() && self.retention.begin(shard.cluster_version, now_us) {
            (&mut self.retaining, Write::Retain(Retain::default()).body(name))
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
        if self.recovering.open.is_some() {
            return None;
        } else if matches!(self.phase, Phase::Restoring | Phase::Vacant) {
            return Some(u64::MAX);
        }
        let is_idle = matches!(self.phase, Phase::Serving(_))
            && self.sweep_us.is_none()
            && self.expiring.open.is_none()
            && self.retaining.open.is_none();
        let (steady_ms, mono_us) = self.tick;
        let due_ms = |due_us: u64| steady_ms + due_us.saturating_sub(mono_us) / 1000;
        let expiry_ms = self.timers.next_us().map(|due_us| due_ms(due_us) + GRACE_MS);
        let all = expiry_ms.into_iter().chain(self.retention.due_us().map(due_ms));
        is_idle.then(|| all.min().unwrap_or(u64::MAX))
    }
}
