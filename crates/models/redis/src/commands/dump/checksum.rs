//! The checksum of DUMP payloads and RDB files: CRC-64/Jones, reflected, with initial value 0.

use crc::{CRC_64_REDIS, Crc, Table};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub(super) fn of(bytes: &[u8]) -> u64 {
    extend(0, bytes)
}

/// Continues a checksum over more bytes. The checksum of no bytes is 0.
#[must_use]
pub fn extend(checksum: u64, bytes: &[u8]) -> u64 {
    // The library reflects the initial value.
    let mut digest = CRC.digest_with_initial(checksum.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_checksum_is_redis_own() {
        assert_eq!(super::of(b""), 0);
        assert_eq!(super::of(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(
            super::extend(super::of(b"1234"), b"56789"),
            super::of(b"123456789")
        );
    }
}
