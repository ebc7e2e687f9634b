//! Sketches, which estimate how often a value occurs and how many distinct values there are.
//!
//! TinySQL merges them and looks values up in them, so the hash function and its use are part of the protocol.

use std::collections::BTreeSet;

use super::size;
use crate::context::Context;
use crate::error::{Error, Limit};
use crate::messages;

/// The memory for a hash in a B-tree.
const HASH_BYTES: usize = 16;

/// A count-min sketch (Cormode and Muthukrishnan, 2005): each row counts the value under another hash of it.
pub(super) struct CountMin(Vec<Vec<u32>>);

impl CountMin {
    /// `None` if the request asks for no sketch.
    pub(super) fn new(depth: u32, width: u32, context: &mut Context) -> Result<Option<Self>, Error> {
        if depth == 0 || width == 0 {
            return Ok(None);
        }
        Limit::SketchDepth.check(depth as usize)?;
        let counters = size(u64::from(depth) * u64::from(width), Limit::SketchSize, "counters")?;
        context.reserve(counters * size_of::<u32>())?;
        Ok(Some(Self(vec![vec![0; width as usize]; depth as usize])))
    }

    pub(super) fn insert(&mut self, value: &[u8]) {
        let (mut hash, step) = mur3::murmurhash3_x64_128(value, 0);
        for row in &mut self.0 {
            let at = (hash % row.len() as u64) as usize;
            row[at] = row[at].saturating_add(1);
            hash = hash.wrapping_add(step);
        }
    }

    pub(super) fn finish(self) -> messages::CountMin {
        let rows = self
            .0
            .into_iter()
            .map(|counters| messages::CountMinRow { counters });
        messages::CountMin { rows: rows.collect() }
    }
}

/// A sketch of the distinct values, after Flajolet and Martin. It keeps the hashes whose masked bits are zero, and each
/// bit that is added to the mask halves them.
pub(super) struct FmSketch {
    hashes: BTreeSet<u64>,
    hashes_max: usize,
    mask: u64,
}

impl FmSketch {
    pub(super) fn new(hashes_max: usize) -> Self {
        Self {
            hashes: BTreeSet::new(),
            hashes_max,
            mask: 0,
        }
    }

    pub(super) fn insert(&mut self, value: &[u8], context: &mut Context) -> Result<(), Error> {
        let (hash, _) = mur3::murmurhash3_x64_128(value, 0);
        if hash & self.mask != 0 || !self.hashes.insert(hash) {
            return Ok(());
        }
        context.reserve(HASH_BYTES)?;
        let before = self.hashes.len();
        if before > self.hashes_max {
            self.mask = self.mask << 1 | 1;
            self.hashes.retain(|hash| hash & self.mask == 0);
            context.release((before - self.hashes.len()) * HASH_BYTES);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> messages::FmSketch {
        messages::FmSketch {
            mask: self.mask,
            hashes: self.hashes.into_iter().collect(),
        }
    }
}
