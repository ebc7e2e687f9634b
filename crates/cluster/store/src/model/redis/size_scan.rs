//! Measures the size of each slot of a shard, to decide whether and where to split. It works in slices that are short
//! enough not to stall the event loop.
//!
//! The check for an oversized shard counts every key-value pair. A manual split needs only the approximate middle, and
//! an operator is waiting. So it counts the first slices, which cover all of a small shard, and then samples.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Spaces;
use quorate_model_redis::{self as kv, database_ranges};
use quorate_storage::engine::{EngineError, View};

use crate::records::descriptor::Descriptor;

/// Pairs, and bytes of pairs, in a slice.
const SLICE_PAIRS: usize = 2_048;
const SLICE_BYTES: u64 = 1 << 20;
/// Slices that are counted before sampling begins, and slots that are sampled then. A sample has at most one slice.
const SLICES_COUNTED: u32 = 16;
const SAMPLES: u16 = 32;

/// The kinds of engine ranges that hold a shard's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Keys,
    /// Elements of large collections.
    Elements,
    /// The keys and elements of the databases from 1 on, which stay with slot 0.
    DatabaseKeys,
    DatabaseElements,
}

impl Part {
    pub(crate) const ALL: [Self; 4] = [
        Part::Keys,
        Part::Elements,
        Part::DatabaseKeys,
        Part::DatabaseElements,
    ];

    /// `[start, end)` in the engine.
    pub(crate) fn range(self, spaces: &Spaces) -> (Vec<u8>, Vec<u8>) {
        match self {
            Part::Keys => kv::own_keys(spaces),
            Part::Elements => kv::own_elements(spaces),
            Part::DatabaseKeys => database_ranges::keys(spaces.sessions),
            Part::DatabaseElements => database_ranges::elements(spaces.sessions),
        }
    }

    fn slot_of(self, key: &[u8]) -> Option<u16> {
        match self {
            Part::Keys | Part::Elements => kv::slot_of_data_key(key),
            Part::DatabaseKeys | Part::DatabaseElements => Some(kv::DATABASES_SLOT),
        }
    }

    /// Whether the part spans several slots, so that it can be sampled.
    fn has_slots(self) -> bool {
        matches!(self, Part::Keys | Part::Elements)
    }
}

/// The sizes of a shard's parts. All parts advance together, because a request may be waiting for the end.
#[derive(Debug)]
pub(crate) struct Sizes {
    ended: Vec<SizeScan>,
    scans: Vec<SizeScan>,
}

impl Sizes {
    pub(crate) fn new() -> Self {
        Self {
            ended: Vec::new(),
            scans: Part::ALL.map(SizeScan::new).into(),
        }
    }

    /// Counts the next slice of each part. Returns whether all are complete.
    pub(crate) fn slice(
        &mut self,
        view: &dyn View,
        descriptor: &Descriptor,
        may_sample: bool,
    ) -> Result<bool, EngineError> {
        for mut scan in std::mem::take(&mut self.scans) {
            let (start, end) = scan.range(descriptor);
            let has_ended = scan.slice(view.scan(&start, &end), descriptor.span.slots().end, may_sample)?;
            let list = if has_ended {
                &mut self.ended
            } else {
                &mut self.scans
            };
            list.push(scan);
        }
        Ok(self.scans.is_empty())
    }

    pub(crate) fn total(&self) -> u64 {
        self.by_slot().values().sum()
    }

    /// The slot at which the two parts of the data are nearest to equal. `None` if all data is in one slot.
    pub(crate) fn halfway(&self) -> Option<u16> {
        halfway(&self.by_slot())
    }

    fn by_slot(&self) -> BTreeMap<u16, u64> {
        let mut sizes = BTreeMap::new();
        for (slot, bytes) in self.ended.iter().flat_map(|scan| &scan.sizes) {
            *sizes.entry(*slot).or_default() += bytes;
        }
        sizes
    }
}

fn halfway(sizes: &BTreeMap<u16, u64>) -> Option<u16> {
    let total: u64 = sizes.values().sum();
    let mut before = 0;
    let mut cuts = Vec::with_capacity(sizes.len());
    for (slot, bytes) in sizes {
        cuts.push((before.max(total - before) - total / 2, *slot));
        before += bytes;
    }
    cuts.into_iter().skip(1).min().map(|(_, slot)| slot)
}

/// Where the next slice begins.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Cursor {
    /// At the shard's first pair.
    #[default]
    First,
    /// After this engine key.
    After(Vec<u8>),
    /// At the first pair of this slot.
    Slot(u16),
}

/// The sizes found so far in one part, in the order of the slots.
#[derive(Debug)]
struct SizeScan {
    part: Part,
    cursor: Cursor,
    /// Slots that have data, with its bytes. A sample stands for all slots up to the next one.
    sizes: Vec<(u16, u64)>,
    slices: u32,
    /// Once sampling has begun: the distance between two sampled slots.
    stride: Option<u16>,
}

impl SizeScan {
    fn new(part: Part) -> Self {
        Self {
            part,
            cursor: Cursor::First,
            sizes: Vec::new(),
            slices: 0,
            stride: None,
        }
    }

    /// `[start, end)` of what is to be counted.
    fn range(&self, descriptor: &Descriptor) -> (Vec<u8>, Vec<u8>) {
        let spaces = descriptor.spaces();
        let (mut start, end) = self.part.range(&spaces);
        match &self.cursor {
            Cursor::First => {}
            Cursor::After(key) => {
                start.clone_from(key);
                start.push(0); // the least key after it
            }
            Cursor::Slot(slot) => {
                let slots = descriptor.span.slots();
                let only = Some((slots.end.min(*slot), slots.end));
                start = self.part.range(&Spaces { only, ..spaces }).0;
            }
        }
        (start, end)
    }

    /// Counts the next slice of `pairs`, which begin at the cursor. Returns whether these were the last. `end_slot` is the
    /// shard's.
    fn slice<E>(
        &mut self,
        pairs: impl Iterator<Item = Result<(Bytes, Bytes), E>>,
        end_slot: u16,
        may_sample: bool,
    ) -> Result<bool, E> {
        let (mut count, mut bytes) = (0, 0);
        for pair in pairs {
            let (key, value) = pair?;
            let Some(slot) = self.part.slot_of(&key) else {
                continue;
            };
            let size = (key.len() + value.len()) as u64;
            let weight = u64::from(self.stride.unwrap_or(1));
            match (self.sizes.last_mut(), self.stride) {
                (Some((last, sum)), _) if *last == slot => *sum += size * weight,
                (Some((last, _)), Some(stride)) if count > 0 => {
                    // The sampled slot is complete.
                    self.cursor = Cursor::Slot(last.saturating_add(stride));
                    return Ok(false);
                }
                _ => self.sizes.push((slot, size * weight)),
            }
            count += 1;
            bytes += size;
            if count < SLICE_PAIRS && bytes < SLICE_BYTES {
                continue;
            }
            self.slices += 1;
            let may_sample = may_sample && self.slices >= SLICES_COUNTED;
            if may_sample && !self.part.has_slots() {
                return Ok(true);
            }
            self.cursor = if may_sample {
                let every = (end_slot.saturating_sub(slot) / SAMPLES).max(1);
                Cursor::Slot(slot.saturating_add(*self.stride.get_or_insert(every)))
            } else {
                Cursor::After(key.to_vec())
            };
            return Ok(false);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    /// Scenario PS-06, in slots: a shard is cut where its two parts come nearest to equal, and never inside a slot.
    #[test]
    fn ps_06_a_shard_is_cut_halfway_and_never_inside_a_slot() {
        let halfway = |sizes: &[(u16, u64)]| super::halfway(&sizes.iter().copied().collect());
        let sizes = |slots: &[u16]| -> Vec<(u16, u64)> { slots.iter().map(|slot| (*slot, 21)).collect() };
        assert_eq!(halfway(&sizes(&[0, 1, 2, 3, 4])), Some(2));
        assert_eq!(halfway(&sizes(&[0, 1])), Some(1));
        assert_eq!(halfway(&sizes(&[7])), None, "one slot cannot be divided");
        assert_eq!(halfway(&[]), None);
        assert_eq!(
            halfway(&[(0, 21), (9, 2100), (10, 21)]),
            Some(9),
            "before the large one"
        );
        assert_eq!(halfway(&[(3, 2100), (9, 21)]), Some(9), "behind it");
    }

    /// The `n`th key of a slot.
    fn key_in(slot: u16, n: u16) -> Bytes {
        let only = Some((slot, slot + 1));
        let spaces = kv::Spaces {
            only,
            ..kv::Space(1).into()
        };
        let mut key = kv::own_keys(&spaces).0;
        // The hash, by which the keys of a slot are sorted.
        key.extend_from_slice(&u32::from(n).to_be_bytes());
        key.push(b'k');
        key.into()
    }

    /// Scans slots `[0, end_slot)` to the end. Each holds as many pairs of 4 KiB as `pairs_of` says. Returns the number
    /// of slices too.
    fn scan(end_slot: u16, may_sample: bool, pairs_of: impl Fn(u16) -> u16) -> (Sizes, u32) {
        let value = Bytes::from(vec![0; 4096]);
        let all: Vec<(Bytes, Bytes)> = (0..end_slot)
            .flat_map(|slot| (0..pairs_of(slot)).map(move |n| (slot, n)))
            .map(|(slot, n)| (key_in(slot, n), value.clone()))
            .collect();
        let mut scan = SizeScan::new(Part::Keys);
        for slices in 1.. {
            let from = match &scan.cursor {
                Cursor::First => 0,
                Cursor::After(key) => all.partition_point(|(of, _)| of[..] <= key[..]),
                Cursor::Slot(slot) => all.partition_point(|(of, _)| kv::slot_of_data_key(of) < Some(*slot)),
            };
            let pairs = all[from..].iter().cloned().map(Ok::<_, Infallible>);
            let Ok(ended) = scan.slice(pairs, end_slot, may_sample);
            if ended {
                let sizes = Sizes {
                    ended: vec![scan],
                    scans: Vec::new(),
                };
                return (sizes, slices);
            }
        }
        unreachable!("the numbers do not end")
    }

    /// A request has a deadline, so measuring for a split by hand must end soon, even for a large shard.
    #[test]
    fn a_scan_for_a_split_by_hand_ends_soon_however_large_the_shard_is() {
        let (large, slices) = scan(2048, true, |_| 40);
        assert!(
            slices <= SLICES_COUNTED + u32::from(SAMPLES) + 2,
            "{slices} slices"
        );
        let cut = large.halfway().unwrap();
        assert!((900..1150).contains(&cut), "{cut}");

        let (uneven, slices) = scan(2048, true, |slot| if slot < 1536 { 2 } else { 60 });
        assert!(
            slices <= SLICES_COUNTED + u32::from(SAMPLES) + 2,
            "{slices} slices"
        );
        let cut = uneven.halfway().unwrap();
        assert!((1650..1900).contains(&cut), "{cut}");

        let (one, slices) = scan(64, true, |slot| if slot == 7 { 20_000 } else { 0 });
        assert!(slices <= SLICES_COUNTED + 2, "{slices} slices");
        assert_eq!(one.halfway(), None);
    }

    #[test]
    fn a_small_shard_is_counted_in_full_and_so_is_any_shard_for_the_size_bound() {
        for (end_slot, may_sample, each) in [(300, true, 10), (2048, false, 40)] {
            let (counted, _) = scan(end_slot, may_sample, |_| each);
            assert_eq!(counted.ended[0].stride, None);
            assert_eq!(counted.by_slot().len(), usize::from(end_slot));
            assert!(counted.total() >= u64::from(end_slot) * u64::from(each) * 4096);
            assert_eq!(counted.halfway(), Some(end_slot / 2));
        }
    }
}
