//! Probes the Bloom filter of a table.
//!
//! ```text
//! | "LSM" 3 | filter type 0 | hash type 0 | bits u64le | probes u64le | the bits, highest first in each byte |
//! ```
//!
//! `lsm-tree` writes the filters. Its own reader parses the header for every key, and branches on every bit, so that
//! each probe is a CPU cache miss of its own.

use std::sync::Arc;

use lsm_tree::Slice;
use lsm_tree::table::Block;
use lsm_tree::table::block::BlockType;

use super::blocks::Cached;
use super::cache::Cache;

/// These first probes reject all but one in 64 absent keys. The others are worth their cache misses only if they may
/// save reading a block.
pub(super) const QUICK_PROBES: usize = 6;
/// This many probes are made at once, before their result is examined.
const PARALLEL_PROBES: usize = 3;
const SIGNATURE: &[u8] = b"LSM\x03\0\0";
const HEADER_BYTES: usize = SIGNATURE.len() + 2 * size_of::<u64>();

#[derive(Clone)]
pub(super) struct Filter {
    block: Slice,
    bits: u64,
    /// The bits that each key sets. It is 0 for a filter in an unknown format, which therefore passes every key.
    probes: usize,
}

/// The endless sequence of a key's probes, by double hashing. Each filter takes them modulo its size.
#[inline(always)]
pub(super) fn probes(hash: u64) -> impl Iterator<Item = u64> {
    let stride = (hash >> 32).wrapping_mul(0x517c_c1b7_2722_0a95);
    (1..).scan((hash, stride), |(next, stride), nth| {
        let probe = *next;
        (*next, *stride) = (probe.wrapping_add(*stride), stride.wrapping_mul(nth));
        Some(probe)
    })
}

impl Filter {
    /// Whether a key passes its `nth` probe.
    #[inline(always)]
    pub(super) fn passes(&self, nth: usize, probe: u64) -> bool {
        nth >= self.probes || {
            let bit = probe % self.bits;
            self.block[HEADER_BYTES + (bit / 8) as usize] & 0x80 >> (bit % 8) != 0
        }
    }

    /// False if one of the first `probes_max` probes shows that the table lacks the key with this hash.
    #[inline(always)]
    pub(super) fn may_have(&self, hash: u64, probes_max: usize) -> bool {
        let mut has_passed = true;
        for (nth, probe) in (0..probes_max).zip(probes(hash)) {
            has_passed &= self.passes(nth, probe);
            if (nth + 1) % PARALLEL_PROBES == 0 && (!has_passed || nth + 1 >= self.probes) {
                break;
            }
        }
        has_passed
    }

    fn new(block: Slice) -> Self {
        let header = || {
            let (bits, rest) = block.strip_prefix(SIGNATURE)?.split_first_chunk()?;
            let (probes, rest) = rest.split_first_chunk()?;
            let (bits, probes) = (u64::from_le_bytes(*bits), u64::from_le_bytes(*probes));
            (1..=8 * rest.len() as u64)
                .contains(&bits)
                .then_some((bits, probes as usize))
        };
        let (bits, probes) = header().unwrap_or((0, 0));
        Self { block, bits, probes }
    }
}

impl Cached for Filter {
    const TYPE: BlockType = BlockType::Filter;

    fn decode(block: Block, _: &[u8], _: &Arc<Cache>) -> Self {
        Self::new(block.data)
    }

    fn bytes(&self) -> usize {
        self.block.len()
    }
}

#[cfg(test)]
mod tests {
    use lsm_tree::table::filter::standard_bloom::{Builder, StandardBloomFilterReader};
    use quorate_random::SplitMix64;

    use super::*;

    #[test]
    fn a_filter_answers_as_the_reader_of_its_library_does() {
        let mut dice = SplitMix64::new(1);
        for keys in [1, 7, 1000] {
            let by_size = [2.0, 10.0, 16.0, 24.0].map(|bits| Builder::with_bpk(keys, bits));
            for mut builder in by_size.into_iter().chain([Builder::with_fp_rate(keys, 0.0001)]) {
                let hashes: Vec<_> = (0..keys + 5000).map(|_| dice.next_u64()).collect();
                hashes[..keys]
                    .iter()
                    .for_each(|hash| builder.set_with_hash(*hash));
                let block = builder.build();
                let theirs = StandardBloomFilterReader::new(&block).unwrap();
                let ours = Filter::new(block.clone().into());
                for hash in &hashes {
                    assert_eq!(ours.may_have(*hash, usize::MAX), theirs.contains_hash(*hash));
                }
                assert!(
                    hashes[..keys]
                        .iter()
                        .all(|hash| ours.may_have(*hash, QUICK_PROBES))
                );
            }
        }
    }

    #[test]
    fn a_filter_in_an_unknown_format_passes_every_key() {
        let empty = Builder::with_bpk(100, 10.0).build();
        assert!(!Filter::new(empty.clone().into()).may_have(7, usize::MAX));
        let mut other_type = empty.clone();
        other_type[4] = 1;
        for block in [&other_type, &empty[..empty.len() - 1], &empty[..10]] {
            assert!(Filter::new(block.into()).may_have(7, usize::MAX));
        }
    }
}
