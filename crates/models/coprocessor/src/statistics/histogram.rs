//! Builds an equi-depth histogram in one pass over sorted values, whose number is not known in advance.
//!
//! Buckets start with room for one value. When all are full, neighbours are merged and the room doubles. Equal values
//! always share a bucket, even beyond its room.

use bytes::Bytes;

use crate::context::Context;
use crate::error::Error;
use crate::messages;

pub(super) struct Histogram {
    buckets: Vec<Bucket>,
    buckets_max: usize,
    /// How many values a bucket has room for.
    depth: u64,
    distinct: u64,
    /// The longest value so far. Memory is reserved as if all bounds were that long.
    bound_bytes: usize,
}

struct Bucket {
    lower: Vec<u8>,
    upper: Vec<u8>,
    count: u64,
    /// How often `upper` occurs.
    repeats: u64,
}

impl Histogram {
    pub(super) fn new(buckets_max: usize) -> Self {
        assert!(buckets_max > 0);
        Self {
            buckets: Vec::new(),
            buckets_max,
            depth: 1,
            distinct: 0,
            bound_bytes: 0,
        }
    }

    pub(super) fn push(&mut self, value: &[u8], context: &mut Context) -> Result<(), Error> {
        if value.len() > self.bound_bytes {
            context.reserve(2 * self.buckets_max * (value.len() - self.bound_bytes))?;
            self.bound_bytes = value.len();
        }
        if let Some(last) = self.buckets.last_mut().filter(|last| last.upper == value) {
            last.count += 1;
            last.repeats += 1;
            return Ok(());
        }
        self.distinct += 1;
        while self.buckets.len() == self.buckets_max && self.last_with_room().is_none() {
            self.merge_neighbours();
        }
        match self.last_with_room() {
            Some(last) => {
                value.clone_into(&mut last.upper);
                last.count += 1;
                last.repeats = 1;
            }
            None => self.buckets.push(Bucket {
                lower: value.to_vec(),
                upper: value.to_vec(),
                count: 1,
                repeats: 1,
            }),
        }
        Ok(())
    }

    fn last_with_room(&mut self) -> Option<&mut Bucket> {
        self.buckets.last_mut().filter(|last| last.count < self.depth)
    }

    fn merge_neighbours(&mut self) {
        let mut old = std::mem::take(&mut self.buckets).into_iter();
        while let Some(left) = old.next() {
            self.buckets.push(match old.next() {
                Some(right) => Bucket {
                    lower: left.lower,
                    count: left.count + right.count,
                    ..right
                },
                None => left,
            });
        }
        self.depth *= 2;
    }

    pub(super) fn finish(&mut self) -> messages::Histogram {
        let mut count = 0;
        let buckets = self.buckets.drain(..).map(|bucket| {
            count += bucket.count;
            messages::Bucket {
                count,
                lower: Bytes::from(bucket.lower),
                upper: Bytes::from(bucket.upper),
                repeats: bucket.repeats,
            }
        });
        messages::Histogram {
            distinct: self.distinct,
            buckets: buckets.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    #[test]
    fn buckets_stay_within_their_number_and_count_exactly() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let (buckets_max, distinct_max) = (rng.range(1, 9) as usize, rng.range(1, 255));
            let mut values: Vec<_> = (0..rng.below(300))
                .map(|_| rng.below(distinct_max) as u8)
                .collect();
            values.sort_unstable();
            let mut histogram = Histogram::new(buckets_max);
            for value in &values {
                histogram.push(&[*value], &mut Context::default()).unwrap();
            }
            let histogram = histogram.finish();
            assert!(histogram.buckets.len() <= buckets_max, "seed {seed}");
            let mut start = 0;
            for bucket in &histogram.buckets {
                let end = values.partition_point(|&value| value <= bucket.upper[0]);
                let repeats = values.iter().filter(|&&value| value == bucket.upper[0]).count();
                let expected = (values[start], end as u64, repeats as u64);
                assert_eq!(
                    (bucket.lower[0], bucket.count, bucket.repeats),
                    expected,
                    "seed {seed}"
                );
                start = end;
            }
            assert_eq!(start, values.len(), "seed {seed}");
            values.dedup();
            assert_eq!(histogram.distinct, values.len() as u64, "seed {seed}");
        }
    }
}
