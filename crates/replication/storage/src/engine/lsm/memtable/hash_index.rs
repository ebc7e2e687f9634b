//! The hash table of a *stripe* (one hash partition of a memtable), with linear probing. It maps the hash of a key to
//! the place of its record.
//!
//! A lookup touches one cache line, where a SwissTable touches two in sequence. Nothing is ever removed.

use super::arena::{NOWHERE, RecordOffset};

/// What the table takes for a key, on average: it is between three eighths and three quarters full.
pub(super) const KEY_BYTES: usize = 15;
const SLOTS_MIN: usize = 8;
const FREE: Slot = Slot {
    hash: 0,
    place: NOWHERE,
};

#[derive(Clone, Copy)]
struct Slot {
    /// Storing the hash lets the table grow without reading the keys.
    hash: u32,
    place: RecordOffset,
}

#[derive(Default)]
pub(super) struct HashIndex {
    /// Their number is a power of two, or zero.
    slots: Vec<Slot>,
    len: usize,
}

impl HashIndex {
    /// The first place with this hash that `is_match` accepts.
    #[inline(always)]
    pub(super) fn find(&self, hash: u32, is_match: impl Fn(RecordOffset) -> bool) -> Option<RecordOffset> {
        let mut at = hash as usize;
        loop {
            let slot = self.slot(at).filter(|slot| slot.place != NOWHERE)?;
            if slot.hash == hash && is_match(slot.place) {
                return Some(slot.place);
            }
            at = at.wrapping_add(1);
        }
    }

    /// Loads the slots for this hash into the CPU cache.
    #[inline(always)]
    pub(super) fn prefetch(&self, hash: u32) {
        std::hint::black_box(self.slot(hash as usize).map(|slot| slot.hash));
    }

    /// Adds the place of a key that is not in the table yet.
    #[inline]
    pub(super) fn insert(&mut self, hash: u32, place: RecordOffset) {
        self.len += 1;
        if 4 * self.len > 3 * self.slots.len() {
            self.grow();
        }
        self.occupy(Slot { hash, place });
    }

    #[cold]
    fn grow(&mut self) {
        let larger = vec![FREE; SLOTS_MIN.max(2 * self.slots.len())];
        let old = std::mem::replace(&mut self.slots, larger);
        for slot in old.into_iter().filter(|slot| slot.place != NOWHERE) {
            self.occupy(slot);
        }
    }

    #[inline(always)]
    fn occupy(&mut self, slot: Slot) {
        let mask = self.slots.len() - 1;
        let mut at = slot.hash as usize & mask;
        while self.slots[at].place != NOWHERE {
            at = (at + 1) & mask;
        }
        self.slots[at] = slot;
    }

    /// The slot at an index modulo the size. `None` if the table has no slots.
    #[inline(always)]
    fn slot(&self, at: usize) -> Option<&Slot> {
        self.slots.get(at & self.slots.len().wrapping_sub(1))
    }
}
