//! The checksum of DUMP payloads and RDB files: CRC-64/Jones, reflected, with initial value 0.

/// The polynomial, bit-reversed.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

/// The CRC of each byte value.
static TABLE: [u64; 256] = table();

const fn table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut rest = byte as u64;
        let mut bit = 0;
        while bit < 8 {
            rest = if rest & 1 == 1 {
                rest >> 1 ^ POLYNOMIAL
            } else {
                rest >> 1
            };
            bit += 1;
        }
        table[byte] = rest;
        byte += 1;
    }
    table
}

pub(super) fn of(bytes: &[u8]) -> u64 {
    extend(0, bytes)
}

/// Continues a checksum over more bytes. The checksum of no bytes is 0.
#[must_use]
pub fn extend(checksum: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(checksum, |checksum, byte| {
        TABLE[usize::from(checksum as u8 ^ byte)] ^ checksum >> 8
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_checksum_is_redis_own() {
        assert_eq!(super::of(b""), 0);
        assert_eq!(super::of(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }
}
