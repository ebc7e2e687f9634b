//! Decides how long requests wait while their shard has no reachable leader. At each tick `Shards::outage_tick` renews
//! a replica's `Outage`, and the code that times requests out asks `ends_wait_of`.
//!
//! A shard without a majority cannot elect a leader. Clients give up after a few seconds, usually without learning what
//! happened to their write. It is more useful to fail the request shortly before that, with what is known. If a
//! majority is reachable, a leader will be elected, but votes can wait for busy disks, so requests wait longer. Once an
//! outage has lasted for a while, new requests fail immediately.

use crate::options::StoreOptions;

/// Election timeouts that a request waits for a majority: 1.5 s at default settings. Common clients give up after 2 s.
const MAJORITY_TIMEOUTS: u64 = 3;
/// Election timeouts that a request waits while a majority elects a leader: 4 s, less than the default request timeout.
const ELECTION_TIMEOUTS: u64 = 8;

/// A period in which a shard has no reachable leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    since_us: u64,
    /// Whether a majority is reachable, so that an election can succeed.
    has_majority: bool,
    /// When a member's disk was last busy with writes that the election waits for, or 0. Set by `follow`.
    progress_us: u64,
}

impl Outage {
    /// Starts or continues an outage. Its clock restarts when a majority becomes reachable again, to leave time for an
    /// election. `progress_us` is not carried over, because the replica has its own record, which the caller passes to
    /// `follow`.
    pub(crate) fn update(before: Option<Self>, has_majority: bool, now_us: u64) -> Self {
        let is_back = |before: &Self| has_majority && !before.has_majority;
        Self {
            since_us: before
                .filter(|before| !is_back(before))
                .map_or(now_us, |before| before.since_us),
            has_majority,
            progress_us: 0,
        }
    }

    /// Restarts the outage's clock at `progress_us`: the last time that a member's disk was busy with what it must
    /// store before it can vote, namely its log or the first state of a new replica. That delay does not count against
    /// the election. Without a majority it is ignored, since no election could succeed.
    pub(crate) fn follow(self, progress_us: u64) -> Self {
        if !self.has_majority {
            return self;
        }
        Self {
            since_us: self.since_us.max(progress_us),
            progress_us,
            ..self
        }
    }

    /// When a member's disk was last busy with writes that the election waits for, or 0.
    pub fn progress_us(&self) -> u64 {
        self.progress_us
    }

    /// The outage of a shard that this store does not hold, and whose members know no leader or cannot be reached. Its
    /// beginning is not known, so each request waits for its full time.
    pub(crate) fn elsewhere(has_majority: bool, options: &StoreOptions, now_us: u64) -> Self {
        let began_now = Self::update(None, has_majority, now_us);
        Self {
            // Backdated by one full wait, so that in `ends_wait_of` only the request's own waiting time decides.
            since_us: now_us.saturating_sub(began_now.wait_us_max(options)),
            ..began_now
        }
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.has_majority
    }

    fn wait_us_max(&self, options: &StoreOptions) -> u64 {
        let timeouts = if self.has_majority {
            ELECTION_TIMEOUTS
        } else {
            MAJORITY_TIMEOUTS
        };
        options.election_timeout_us() * timeouts
    }

    /// Whether a request that arrived, or last saw progress, at `came_us` should stop waiting.
    pub fn ends_wait_of(&self, came_us: u64, options: &StoreOptions, now_us: u64) -> bool {
        let wait_us_max = self.wait_us_max(options);
        let lasted_us = now_us.saturating_sub(self.since_us);
        let waited_us = now_us.saturating_sub(came_us);
        // Once the outage has lasted for two full waits, even a new request fails. Before that, each gets its full
        // wait. One that has spent it on something else before the outage began still gives the outage a quarter of a
        // wait to end.
        lasted_us >= 2 * wait_us_max || waited_us >= wait_us_max && lasted_us >= wait_us_max / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1000;

    fn is_over(outage: Outage, came_ms: u64, now_ms: u64) -> bool {
        outage.ends_wait_of(came_ms * MS, &StoreOptions::default(), now_ms * MS)
    }

    #[test]
    fn without_a_majority_a_request_is_answered_before_clients_give_up() {
        let outage = Outage::update(None, false, 10_000 * MS);
        assert!(!is_over(outage, 10_000, 11_400), "the others may come back");
        assert!(is_over(outage, 10_000, 11_500));
        assert!(
            !is_over(outage, 12_000, 12_900),
            "one that came later waits as long"
        );
        assert!(
            is_over(outage, 13_000, 13_000),
            "but not for an outage that lasts"
        );
        assert!(
            !is_over(outage, 1_000, 10_300),
            "what waited before the leader was lost waits for the next one"
        );
    }

    #[test]
    fn a_majority_that_is_back_has_time_to_elect() {
        let alone = Outage::update(None, false, 0);
        let alone = Outage::update(Some(alone), false, 60_000 * MS);
        assert!(is_over(alone, 60_000, 60_000));
        let back = Outage::update(Some(alone), true, 60_100 * MS);
        assert!(!is_over(back, 60_100, 64_000), "busy disks delay an election");
        assert!(is_over(back, 60_100, 64_100));
        let again = Outage::update(Some(back), false, 61_000 * MS);
        assert_eq!(again.since_us, back.since_us);
    }
}
