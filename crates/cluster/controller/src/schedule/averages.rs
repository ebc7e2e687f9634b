//! Smooths the measured work (processor time) of shards for the controller's schedulers, which balance it over the stores
//! (M6).
//!
//! The schedulers compare work with many thresholds, and a store may end up close to one. Even after averaging, noise would
//! take it across sooner or later, and cause another move. So once the load has stopped changing, the figures are frozen:
//! the schedulers get the same ones in every run, until the load clearly changes again. With constant figures their moves
//! end.
//!
//! Codes such as M6 name rules in `docs/internals/rules.md`.

use super::usage::{IDLE_US, scale};

/// Reported amounts are cut to this, so that no sum of them overflows.
pub(super) const AMOUNT_MAX: u64 = 1 << 42;
/// The load is steady when it has not changed for this many windows. The averages have then nearly caught up with it.
const SETTLE_WINDOWS: u64 = 4;

/// An exponentially weighted moving average. It uses fixed-point numbers, which give the same result on every machine.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Average(i128);

impl Average {
    const ONE: i128 = 1 << 16;

    /// Takes a value that has held for the last `passed_us` of a window.
    pub(super) fn take(&mut self, value: i128, passed_us: u64, window_us: u64) {
        let window_us = i128::from(window_us.max(passed_us).max(1));
        self.0 += (value * Self::ONE - self.0) * i128::from(passed_us) / window_us;
    }

    /// The rounded average, or 0 if it is negative.
    pub(super) fn get(self) -> u64 {
        u64::try_from((self.0 + Self::ONE / 2) / Self::ONE).map_or(0, |value| value.min(AMOUNT_MAX))
    }
}

/// The work that a shard causes its leader, and each follower.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Work {
    averages: [Average; 2],
    /// The averages when the load last changed, or when it became steady.
    held: [u64; 2],
}

impl Work {
    /// Takes rates that have held for the last `passed_us` of a window.
    pub(super) fn take(&mut self, rates: [u64; 2], passed_us: u64, window_us: u64) {
        for (average, rate) in self.averages.iter_mut().zip(rates) {
            average.take(rate.into(), passed_us, window_us);
        }
    }

    pub(super) fn halved(self) -> Self {
        Self {
            averages: self.averages.map(|average| Average(average.0 / 2)),
            held: self.held.map(|held| held / 2),
        }
    }

    pub(super) fn joined(self, other: Self) -> Self {
        Self {
            averages: [0, 1].map(|at| Average(self.averages[at].0 + other.averages[at].0)),
            held: [0, 1].map(|at| (self.held[at] + other.held[at]).min(AMOUNT_MAX)),
        }
    }

    fn current(self) -> [u64; 2] {
        self.averages.map(Average::get)
    }
}

/// Whether the cluster's load is changing. All shards share this state: if some figures were held while others followed
/// a rising load, equal stores would look unequal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The schedulers get the current averages.
    Changing { last_change_us: u64 },
    /// The schedulers get the averages of the moment when this phase began.
    Steady,
}

impl Phase {
    /// Takes the updated work of all shards.
    pub(super) fn update(&mut self, now_us: u64, window_us: u64, mut all: Vec<&mut Work>) {
        *self = match *self {
            _ if has_changed(&all) => Self::Changing {
                last_change_us: now_us,
            },
            Self::Changing { last_change_us } if now_us >= last_change_us + SETTLE_WINDOWS * window_us => {
                Self::Steady
            }
            Self::Changing { .. } | Self::Steady => return,
        };
        for work in &mut all {
            work.held = work.current();
        }
    }

    /// The work of the leader and of each follower, as the schedulers are to see it.
    pub(super) fn figures(self, work: Work) -> [u64; 2] {
        match self {
            Self::Changing { .. } => work.current(),
            Self::Steady => work.held,
        }
    }
}

/// Whether the total work has doubled or halved, or a shard's share of it has changed. The schedulers go by shares, so
/// clients that all become a little faster or slower make no difference.
fn has_changed(all: &[&mut Work]) -> bool {
    let total = |of: fn(&Work) -> u64| all.iter().map(|work| of(work)).fold(0, u64::saturating_add);
    let (held_us, current_us) = (total(|work| work.held[0]), total(|work| work.current()[0]));
    let mut pairs = all
        .iter()
        .flat_map(|work| work.held.into_iter().zip(work.current()));
    held_us.min(current_us) < held_us.max(current_us) / 2
        || pairs.any(|(held, current)| differ(held, scale(current, held_us, current_us)))
}

/// Whether two averages of work differ by more than chance explains. Requests that arrive at random give each a standard
/// deviation of about its square root.
fn differ(one_us: u64, other_us: u64) -> bool {
    let least_us = one_us.min(other_us);
    one_us.abs_diff(other_us) > least_us / 8 + 10 * least_us.isqrt() + IDLE_US
}
