//! Hashes an element to a HyperLogLog register and a value for it.

/// Redis's seed.
const SEED: u64 = 0xadc8_3b19;

/// The number of hash bits that select the register.
const INDEX_BITS: u32 = REGISTERS.trailing_zeros();

/// How many registers there are.
pub(super) const REGISTERS: usize = 1 << 14;

/// `MurmurHash64A`, by Austin Appleby.
fn murmur(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = u64::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash ^= (word ^ word >> 47).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(FACTOR);
    hash ^ hash >> 47
}

/// An element's register, and the position of the first bit that is set in the rest of its hash, from 1 to 51.
pub(super) fn place(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    let register = hash as usize % REGISTERS;
    let rest = hash >> INDEX_BITS | 1 << (u64::BITS - INDEX_BITS);
    (register, rest.trailing_zeros() as u8 + 1)
}
