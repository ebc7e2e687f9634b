//! The timers of etcd leases at a shard's leader. A timer fires when its lease may have expired, or needs a *checkpoint*: a
//! log entry that records how much of its TTL is used, so that a new leader does not start it over.
//!
//! Only the times of renewals must be right. Everything else is a hint: the log entry decides from the lease's row whether
//! it has expired, so a timer that fires too early does no harm. That matters, because the leader sees grants and
//! revocations before they are applied, and does not learn whether they succeed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model_etcd::TTL_MIN;
use quorate_model_etcd::messages::inner::{Lease, Renewed};

/// After so long without a renewal, the used time of a lease is recorded. A change of leader prolongs it by no more.
const CHECKPOINT_US: u64 = 30_000_000;
/// A new leader makes its first checkpoints this early, and then doubles the interval. Otherwise a lease would never expire
/// under leaders that each last for less than its TTL.
const FIRST_CHECKPOINT_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct Timers {
    by_id: BTreeMap<i64, Timer>,
    by_time: BTreeSet<(u64, i64)>,
}

#[derive(Clone, Copy, Default)]
struct Timer {
    due_us: u64,
    /// How long after a renewal it is due. Never more than the TTL.
    period_us: u64,
    /// The last renewal, and the last attempt to grant it; 0 if this leader has seen none.
    renewed_us: u64,
    granted_us: u64,
}

fn period_us(seconds: i64) -> u64 {
    (seconds.max(TTL_MIN).cast_unsigned().saturating_mul(1_000_000)).min(CHECKPOINT_US)
}

impl Timers {
    fn remove(&mut self, id: i64) -> Option<Timer> {
        let timer = self.by_id.remove(&id)?;
        self.by_time.remove(&(timer.due_us, id));
        Some(timer)
    }

    fn insert(&mut self, id: i64, timer: Timer) {
        self.by_time.insert((timer.due_us, id));
        self.by_id.insert(id, timer);
    }

    /// Makes sure that a lease has a timer, which fires at most one period from now.
    pub(crate) fn note_grant(&mut self, id: i64, ttl: i64, now_us: u64) {
        let period_us = period_us(ttl);
        let new = Timer {
            due_us: now_us + period_us,
            period_us,
            renewed_us: 0,
            granted_us: now_us,
        };
        let merged = self.remove(id).map_or(new, |old| Timer {
            due_us: old.due_us.min(new.due_us),
            period_us: old.period_us.min(period_us),
            ..Timer {
                renewed_us: old.renewed_us,
                ..new
            }
        });
        self.insert(id, merged);
    }

    pub(crate) fn has(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    /// The timer is moved only when it fires, which keeps renewals cheap.
    pub(crate) fn renew(&mut self, id: i64, now_us: u64) {
        if let Some(timer) = self.by_id.get_mut(&id) {
            timer.renewed_us = timer.renewed_us.max(now_us);
        }
    }

    pub(crate) fn renewed_us(&self, id: i64) -> u64 {
        self.by_id.get(&id).map_or(0, |timer| timer.renewed_us)
    }

    /// Takes a lease as it was at `as_of_us`, with the TTL 0 if it was gone. A later grant may have replaced it.
    /// `start_us` is when this leader began.
    pub(crate) fn learn(&mut self, lease: &Lease, as_of_us: u64, start_us: u64) {
        let is_granted_here =
            lease.used_ms == 0 && lease.at.as_ref().is_some_and(|at| at.start_us == start_us);
        let checkpoint_us = match is_granted_here {
            true => CHECKPOINT_US,
            false => (as_of_us - start_us).clamp(FIRST_CHECKPOINT_US, CHECKPOINT_US),
        };
        let old = self.remove(lease.id).unwrap_or_default();
        let known = (lease.ttl > 0).then(|| Timer {
            due_us: as_of_us + lease.left_ms().saturating_mul(1000).min(checkpoint_us),
            period_us: period_us(lease.ttl),
            ..old
        });
        let granted = Some(old).filter(|old| old.granted_us >= as_of_us.max(1));
        let timer = match (known, granted) {
            (Some(known), Some(granted)) => Some(Timer {
                due_us: known.due_us.min(granted.granted_us + granted.period_us),
                period_us: known.period_us.min(granted.period_us),
                ..known
            }),
            (known, granted) => known.or(granted),
        };
        if let Some(timer) = timer {
            self.insert(lease.id, timer);
        }
    }

    pub(crate) fn next_us(&self) -> Option<u64> {
        self.by_time.first().map(|(due_us, _)| *due_us)
    }

    /// Up to `most` leases that are due. They stay due until [`Timers::learn`] has news of them.
    pub(crate) fn due(&mut self, now_us: u64, most: usize) -> Vec<Renewed> {
        let (mut due, mut renewed) = (Vec::new(), Vec::new());
        for &(_, id) in self.by_time.range(..=(now_us, i64::MAX)) {
            let timer = self.by_id[&id];
            let due_us = timer.renewed_us + timer.period_us;
            if timer.renewed_us > 0 && due_us > now_us {
                renewed.push((id, Timer { due_us, ..timer }));
            } else if due.len() < most {
                due.push(Renewed {
                    id,
                    at_us: timer.renewed_us,
                });
            } else {
                break;
            }
        }
        for (id, timer) in renewed {
            self.remove(id);
            self.insert(id, timer);
        }
        due
    }
}
