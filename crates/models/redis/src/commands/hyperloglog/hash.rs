//! Hashes an element to a HyperLogLog register and a value for it.

use crate::text::murmur::murmur_64a;

/// Redis's seed.
const SEED: u64 = 0xadc8_3b19;

/// The number of hash bits that select the register.
const INDEX_BITS: u32 = REGISTERS.trailing_zeros();

/// How many registers there are.
pub(super) const REGISTERS: usize = 1 << 14;

/// An element's register, and the position of the first bit that is set in the rest of its hash, from 1 to 51.
pub(super) fn place(element: &[u8]) -> (usize, u8) {
    let hash = murmur_64a(element, SEED);
    let register = hash as usize % REGISTERS;
    let rest = hash >> INDEX_BITS | 1 << (u64::BITS - INDEX_BITS);
    (register, rest.trailing_zeros() as u8 + 1)
}
