//! The dense encoding of a HyperLogLog: six bits per register, lowest bits first, so four registers take
//! three bytes.

use super::hash::REGISTERS;

pub(super) const BYTES: usize = REGISTERS / 4 * 3;
const MASK: u32 = 63;

/// Each register's value.
pub(super) fn unpack(bytes: &[u8]) -> Vec<u8> {
    let (groups, _) = bytes.as_chunks();
    let values = groups.iter().flat_map(|[a, b, c]| {
        let group = u32::from_le_bytes([*a, *b, *c, 0]);
        [0, 6, 12, 18].map(|shift| (group >> shift & MASK) as u8)
    });
    values.collect()
}

pub(super) fn pack(registers: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; BYTES];
    for (register, value) in registers.iter().enumerate() {
        raise(&mut bytes, register, *value);
    }
    bytes
}

/// Raises a register to `value`. Returns whether it has changed.
pub(super) fn raise(bytes: &mut [u8], register: usize, value: u8) -> bool {
    let group = &mut bytes[register / 4 * 3..][..3];
    let shift = register % 4 * 6;
    let before = u32::from_le_bytes([group[0], group[1], group[2], 0]);
    if u32::from(value) <= before >> shift & MASK {
        return false;
    }
    let after = before & !(MASK << shift) | u32::from(value) << shift;
    group.copy_from_slice(&after.to_le_bytes()[..3]);
    true
}
