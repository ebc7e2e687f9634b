//! A data block in its cached encoding: the newest change of each key, with full keys and a tag (one byte of the key's
//! hash).
//!
//! ```text
//! | count u32 | a tag u8 for each row | where each row begins, and the last one ends, u32 | rows |
//! row   | key length u16 | 1 for a put, 0 for a delete | key | value |
//! ```
//!
//! A lookup finds its row by the tags and touches no other. In the file's prefix-compressed encoding it would decode
//! ten rows on average.

use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::table::{Block, DataBlock};

use super::blocks::Cached;
use super::cache::{Cache, Class};
use crate::engine::lsm::keys::partition;

const ROW_HEADER: usize = 3;
const LARGE_FROM: usize = 128 << 10;

#[derive(Clone)]
pub(super) struct Rows(Arc<[u8]>);

/// The key hash used by Bloom filters and tags.
#[inline]
pub(super) fn hash(key: &[u8]) -> u64 {
    Builder::get_hash(key)
}

impl Rows {
    pub(super) fn len(&self) -> usize {
        self.number(0)
    }

    /// Key and value, which is `None` for a delete.
    #[inline(always)]
    pub(super) fn row(&self, at: usize) -> (&[u8], Option<&[u8]>) {
        let offset = 4 + self.len() + 4 * at;
        let (header, rest) = self.0[self.number(offset)..self.number(offset + 4)].split_at(ROW_HEADER);
        let (key, value) = rest.split_at(u16::from_ne_bytes([header[0], header[1]]).into());
        (key, (header[2] == 1).then_some(value))
    }

    pub(super) fn get(&self, key: &[u8], hash: u64) -> Option<Option<&[u8]>> {
        let tags = self.0[4..4 + self.len()].iter().enumerate();
        let mut alike = tags
            .filter(|(_, tag)| **tag == hash as u8)
            .map(|(at, _)| self.row(at));
        alike.find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// How many rows are before `key`.
    pub(super) fn seek(&self, key: &[u8]) -> usize {
        partition(0, self.len(), |at| self.row(at).0 < key)
    }

    #[inline]
    fn number(&self, at: usize) -> usize {
        u32::from_ne_bytes(*self.0[at..].first_chunk().expect("a whole block")) as usize
    }
}

impl Cached for Rows {
    const TYPE: BlockType = BlockType::Data;

    fn decode(block: Block, after: &[u8], _: &Arc<Cache>) -> Self {
        let block = DataBlock::new(block);
        let (data, count): (&[u8], _) = (block.as_slice(), block.len());
        let mut out = Vec::with_capacity(data.len() + 32 * count);
        out.resize(4 + count + 4 * (count + 1), 0);
        let mut starts = Vec::with_capacity(count + 1);
        let (mut last, mut last_hash) = (None, hash(after));
        for item in block.iter() {
            let prefix = item.prefix.map_or(&[][..], |prefix| &data[prefix.0..prefix.1]);
            let rest = &data[item.key.0..item.key.1];
            let start = out.len();
            let [low, high] = ((prefix.len() + rest.len()) as u16).to_ne_bytes();
            out.extend_from_slice(&[low, high, u8::from(!item.value_type.is_tombstone())]);
            out.extend_from_slice(prefix);
            out.extend_from_slice(rest);
            let key = &out[start + ROW_HEADER..];
            let hash = hash(key);
            // Skip older versions of a key. They follow the newest one, possibly into the next block.
            if hash == last_hash && key == last.map_or(after, |(from, to)| &out[from..to]) {
                out.truncate(start);
                continue;
            }
            (last, last_hash) = (Some((start + ROW_HEADER, out.len())), hash);
            out[4 + starts.len()] = hash as u8;
            starts.push((start as u32).to_ne_bytes());
            out.extend_from_slice(item.value.map_or(&[], |value| &data[value.0..value.1]));
        }
        let count = starts.len();
        starts.push((out.len() as u32).to_ne_bytes());
        out[..4].copy_from_slice(&(count as u32).to_ne_bytes());
        out[4 + count..][..4 * starts.len()].copy_from_slice(starts.as_flattened());
        drop(block);
        Self(out.into())
    }

    fn bytes(&self) -> usize {
        // The allocator rounds up by an eighth on average.
        self.0.len() + self.0.len() / 8
    }

    fn class(&self) -> Class {
        if self.0.len() < LARGE_FROM {
            Class::Rows
        } else {
            Class::Large
        }
    }
}
