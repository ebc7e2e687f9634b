//! The one rule for timeouts (O5): a request fails when what it waits for has made no progress for its timeout.
//!
//! A request carries a [`Deadline`]. Each component in which requests wait knows when its own work last moved, and
//! renews their deadlines from that time at every tick. So a busy shard makes its clients wait, while a dead or cut-off
//! one fails them after one timeout.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_proto::Sender;

/// The time at which a request fails, unless it is renewed before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deadline {
    at_us: u64,
    /// How long the request waits without progress.
    timeout_ms: u32,
    /// How much later `at_us` may still become; [`UNLIMITED`] if the request waits as long as there is progress.
    spare_ms: u32,
}

const UNLIMITED: u32 = u32::MAX;

fn micros(ms: u32) -> u64 {
    u64::from(ms) * 1000
}

impl Deadline {
    pub(crate) const NEVER: Self = Self {
        at_us: u64::MAX,
        timeout_ms: u32::MAX,
        spare_ms: 0,
    };

    /// The deadline of a request that arrives now, and that ends after `limit_ms` whatever the progress.
    #[inline]
    pub(crate) fn new(now_us: u64, timeout_ms: u32, limit_ms: Option<u32>) -> Self {
        Self {
            at_us: now_us.saturating_add(micros(timeout_ms)),
            timeout_ms,
            spare_ms: limit_ms.map_or(UNLIMITED, |limit_ms| limit_ms.saturating_sub(timeout_ms)),
        }
    }

    /// The deadline of a forwarded request that has `left_ms`. `sender` has the timeout and the limit by which it is
    /// renewed.
    #[inline]
    pub(crate) fn of_forwarded(now_us: u64, left_ms: u32, sender: Option<Sender>) -> Self {
        Self {
            at_us: now_us.saturating_add(micros(left_ms)),
            timeout_ms: sender.map_or(left_ms, |sender| sender.timeout_ms),
            spare_ms: sender.and_then(|sender| sender.spare_ms).unwrap_or(UNLIMITED),
        }
    }

    /// What a forwarded request tells its leader, which is given `reserve_us` less time than this node has (O3).
    #[inline]
    pub(crate) fn sender(self, client: Option<u64>, reserve_us: u64) -> Sender {
        Sender {
            client,
            timeout_ms: self.timeout_ms.saturating_sub((reserve_us / 1000) as u32),
            spare_ms: (self.spare_ms != UNLIMITED).then_some(self.spare_ms),
        }
    }

    /// When the request times out, unless its wait makes progress.
    #[inline]
    pub fn at_us(self) -> u64 {
        self.at_us
    }

    #[inline]
    pub(crate) fn timeout_us(self) -> u64 {
        micros(self.timeout_ms)
    }

    #[inline]
    pub(crate) fn left_ms(self, now_us: u64) -> u32 {
        (self.at_us.saturating_sub(now_us) / 1000)
            .try_into()
            .unwrap_or(u32::MAX)
    }

    /// When the request arrived, or last saw progress.
    pub(crate) fn since_us(self) -> u64 {
        self.at_us.saturating_sub(self.timeout_us())
    }

    /// Whether that time has come.
    #[inline]
    pub fn has_passed(self, now_us: u64) -> bool {
        self.at_us <= now_us
    }

    /// Whether a write may share this deadline with an earlier one, and so time out up to `spread_us` early.
    #[inline]
    pub(crate) fn is_within(self, spread_us: u64, earlier: Self) -> bool {
        self.at_us.wrapping_sub(earlier.at_us) <= spread_us
    }

    /// Moves the deadline towards `until_us`, as far as its limit allows. Returns whether it has moved.
    pub(crate) fn extend_to(&mut self, until_us: u64) -> bool {
        let wanted_ms = until_us.saturating_sub(self.at_us) / 1000;
        let gained_ms = wanted_ms.min(self.spare_ms.into()) as u32;
        self.at_us += micros(gained_ms);
        if self.spare_ms != UNLIMITED {
            self.spare_ms -= gained_ms;
        }
        gained_ms > 0
    }

    /// Begins the timeout anew at `progress_us`, if that is later than its last beginning.
    pub(crate) fn follow(&mut self, progress_us: u64) -> bool {
        self.extend_to(progress_us.saturating_add(self.timeout_us()))
    }

    /// Like [`Self::follow`], but only once a third of the timeout has passed, because the request's node must be told of
    /// each renewal. Called at every tick, it lets the request fail at the same time as `follow` would.
    #[inline]
    pub(crate) fn renew(&mut self, progress_us: u64, now_us: u64) -> bool {
        self.at_us.saturating_sub(now_us) <= self.timeout_us() / 3 * 2 && self.follow(progress_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    /// Ticks until the deadline has passed, with progress up to `progress_ms`. Returns the time and the renewals.
    fn run(mut deadline: Deadline, progress_ms: u64) -> (u64, usize) {
        let mut renewals = 0;
        for now_ms in (50..).step_by(50) {
            renewals += usize::from(deadline.renew(now_ms.min(progress_ms) * MS, now_ms * MS));
            if deadline.has_passed(now_ms * MS) {
                return (now_ms, renewals);
            }
        }
        unreachable!()
    }

    #[test]
    fn a_request_fails_one_timeout_after_the_last_progress() {
        let deadline = Deadline::new(0, 3_000, None);
        assert_eq!(run(deadline, 0), (3_000, 0));
        assert_eq!(run(deadline, 100), (3_100, 1));
        assert_eq!(run(deadline, 60_400), (63_400, 61));
    }

    #[test]
    fn a_limit_ends_a_request_despite_progress_also_at_the_leader() {
        assert_eq!(run(Deadline::new(0, 3_000, Some(3_000)), 60_000), (3_000, 0));
        let deadline = Deadline::new(0, 3_000, Some(7_000));
        assert_eq!(run(deadline, 60_000).0, 7_000);
        let at_leader = Deadline::of_forwarded(0, 2_750, Some(deadline.sender(None, 250 * MS)));
        assert_eq!(run(at_leader, 60_000).0, 6_750);
        assert_eq!(run(at_leader, 1_000).0, 3_750);
    }
}
