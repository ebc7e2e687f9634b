//! `SizeSample`: an estimate of the bytes in a key range of the storage engine, and of how they are distributed over its
//! keys.

use bytes::Bytes;

use super::{EngineError, Pairs};

/// When a histogram has this many buckets, adjacent ones are merged pairwise.
const BUCKETS_MAX: usize = 512;
/// Reading this many bytes is as much work as reading one more row.
pub(super) const BYTES_PER_ROW: u64 = 4096;

/// The result of [`View::sample_size`](super::View::sample_size).
#[derive(Debug, Default)]
pub struct SizeSample {
    /// Keys of the range in no particular order, each with the bytes of the nearby keys and values that it stands for.
    pub points: Vec<(Bytes, u64)>,
    /// The work that the sample took, in rows read.
    pub rows_read: u64,
    /// So much of the range is dead data that few live rows were found. The estimate may be far off until a compaction
    /// has removed that data.
    pub is_rough: bool,
}

impl SizeSample {
    /// Reads all of `pairs`, which ascend. The total is exact.
    pub fn of_scan(pairs: Pairs<'_>) -> Result<Self, EngineError> {
        let mut histogram = Histogram::default();
        for pair in pairs {
            let (key, value) = pair?;
            histogram.add(&key, value.len());
            histogram.sample.rows_read += value.len() as u64 / BYTES_PER_ROW;
        }
        Ok(histogram.sample)
    }

    /// Bytes of keys and values in the range.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.points.iter().map(|(_, bytes)| bytes).sum()
    }
}

/// Divides ascending rows into buckets of about equal size, in bounded memory. A point is a bucket's first key.
#[derive(Default)]
pub(super) struct Histogram {
    pub(super) sample: SizeSample,
    /// The size at which a bucket ends.
    bucket_bytes: u64,
}

impl Histogram {
    pub(super) fn add(&mut self, key: &[u8], value_bytes: usize) {
        let (sample, bytes) = (&mut self.sample, (key.len() + value_bytes) as u64);
        sample.rows_read += 1;
        match sample.points.last_mut() {
            Some((_, last)) if *last < self.bucket_bytes => *last += bytes,
            _ => sample.points.push((Bytes::copy_from_slice(key), bytes)),
        }
        if sample.points.len() == BUCKETS_MAX {
            let pairs = sample.points.chunks(2);
            sample.points = pairs.map(|two| (two[0].0.clone(), two[0].1 + two[1].1)).collect();
            self.bucket_bytes = sample.bytes() / sample.points.len() as u64;
        }
    }
}
