//! The dense encoding of a HyperLogLog: six bits per register, lowest bits first, so four registers take
//! three bytes.

use super::hash::REGISTERS;

pub(super) const BYTES: usize = REGISTERS / 4 * 3;
const MASK: u32 = 63;

/// Each register's value.
pub(super) fn unpack(bytes: &[u8]) -> Vec<u8> {
    let mut registers = vec![0; REGISTERS];
    for (values, group) in registers
        .as_chunks_mut::<8>()
        .0
        .iter_mut()
        .zip(bytes.as_chunks().0)
    {
        let &[a, b, c, d, e, f] = group;
        // Spreads eight values of six bits over eight bytes: first the halves, then the pairs, then each.
        let bits = u64::from_le_bytes([a, b, c, 0, d, e, f, 0]);
        let bits = bits & 0x0000_0fff_0000_0fff | (bits & 0x00ff_f000_00ff_f000) << 4;
        *values = (bits & 0x003f_003f_003f_003f | (bits & 0x0fc0_0fc0_0fc0_0fc0) << 2).to_le_bytes();
    }
    registers
}

pub(super) fn pack(registers: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; BYTES];
    for (group, &[a, b, c, d]) in bytes.as_chunks_mut().0.iter_mut().zip(registers.as_chunks().0) {
        *group = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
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

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    #[test]
    fn all_registers_at_once_are_stored_like_each_alone() {
        let mut rng = Rng::new(1);
        let registers = Vec::from_iter((0..REGISTERS).map(|_| rng.below(64) as u8));
        let mut bytes = vec![0; BYTES];
        for (register, value) in registers.iter().enumerate() {
            set(&mut bytes, register, *value);
        }
        assert!(pack(&registers) == bytes);
        assert!(unpack(&bytes) == registers);
    }
}
