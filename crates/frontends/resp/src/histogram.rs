//! A latency histogram with fixed buckets, as Prometheus exports them.

/// The inclusive upper bounds of the buckets. One more bucket takes all longer durations.
pub const BOUNDS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];
/// How many buckets there are.
pub const BUCKETS: usize = BOUNDS_US.len() + 1;

/// Durations since the process started, or of a period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    /// The number of durations in each bucket; not cumulative.
    pub counts: [u64; BUCKETS],
    /// The sum of all durations.
    pub sum_us: u64,
}

impl Histogram {
    /// The bucket of a duration.
    #[inline]
    pub fn bucket(us: u64) -> usize {
        BOUNDS_US.partition_point(|bound| *bound < us)
    }

    /// Records a duration `times` times. Returns its bucket.
    #[inline]
    pub fn record(&mut self, us: u64, times: u64) -> usize {
        let bucket = Self::bucket(us);
        self.counts[bucket] += times;
        self.sum_us += us * times;
        bucket
    }

    /// How many durations there are.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of both histograms.
    pub fn plus(self, other: &Self) -> Self {
        self.combined(other, u64::saturating_add)
    }

    /// What was recorded after `earlier`.
    pub fn since(self, earlier: &Self) -> Self {
        self.combined(earlier, u64::saturating_sub)
    }

    fn combined(self, other: &Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            counts: std::array::from_fn(|at| by(self.counts[at], other.counts[at])),
            sum_us: by(self.sum_us, other.sum_us),
        }
    }

    /// The duration that `share` of all do not exceed, estimated as by Prometheus's `histogram_quantile`. `None` if
    /// there are none.
    pub fn quantile_us(&self, share: f64) -> Option<u64> {
        let mut rank = share * self.count() as f64;
        let mut lower = 0;
        for (count, upper) in self.counts.into_iter().zip(BOUNDS_US) {
            if count > 0 && rank <= count as f64 {
                return Some(lower + ((upper - lower) as f64 * rank / count as f64).round() as u64);
            }
            rank -= count as f64;
            lower = upper;
        }
        (self.count() > 0).then_some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_lie_in_the_bucket_that_has_them() {
        let mut all = Histogram::default();
        assert_eq!(all.quantile_us(0.5), None);
        all.record(1_000, 90);
        let earlier = all;
        all.record(1_001, 10);
        assert_eq!((all.count(), all.sum_us), (100, 100_010));
        assert_eq!(all.quantile_us(0.45), Some(750));
        assert_eq!(all.quantile_us(0.95), Some(1_750));
        assert_eq!(all.since(&earlier).quantile_us(0.5), Some(1_750));
        assert_eq!(all.since(&earlier).plus(&earlier), all);
        all.record(60_000_000, 100);
        assert_eq!(all.quantile_us(0.99), Some(10_000_000), "the highest bound");
    }
}
