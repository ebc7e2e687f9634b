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
        set(&mut bytes, register, *value);
    }
    bytes
}

pub(super) fn get(bytes: &[u8], register: usize) -> u8 {
    (group_of(bytes, register) >> shift_of(register) & MASK) as u8
}

pub(super) fn set(bytes: &mut [u8], register: usize, value: u8) {
    let shift = shift_of(register);
    let group = group_of(bytes, register) & !(MASK << shift) | u32::from(value) << shift;
    bytes[register / 4 * 3..][..3].copy_from_slice(&group.to_le_bytes()[..3]);
}

/// The three bytes that hold a register.
fn group_of(bytes: &[u8], register: usize) -> u32 {
    let group = &bytes[register / 4 * 3..][..3];
    u32::from_le_bytes([group[0], group[1], group[2], 0])
}

fn shift_of(register: usize) -> usize {
    register % 4 * 6
}
