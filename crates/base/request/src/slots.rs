//! The hash slots of Redis Cluster.

/// The number of hash slots.
pub const SLOTS: u16 = 16384;

/// The slot whose shard stores the databases 1 to 15. A split gives away the upper slots, so it never moves them.
pub const DATABASES_SLOT: u16 = 0;

/// Tables for CRC-16/XMODEM (polynomial 0x1021, most significant bit first, no inversion), for slicing-by-8. Table `n`
/// has the checksum of a byte followed by `n` zeros.
static CRC16: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 64 {
            crc = if crc & 0x8000 == 0 {
                crc << 1
            } else {
                (crc << 1) ^ 0x1021
            };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// The slot of a key: `crc16(key or its {tag}) mod 16384`.
#[must_use]
pub fn slot_of(key: &[u8]) -> u16 {
    let (words, rest) = hashed_part(key).as_chunks();
    let crc = words.iter().fold(0, add_word);
    rest.iter().fold(crc, add_byte) % SLOTS
}

fn add_word(crc: u16, word: &[u8; 8]) -> u16 {
    let first =
        CRC16[7][usize::from((crc >> 8) as u8 ^ word[0])] ^ CRC16[6][usize::from(crc as u8 ^ word[1])];
    (2..8).fold(first, |crc, at| crc ^ CRC16[7 - at][usize::from(word[at])])
}

fn add_byte(crc: u16, byte: &u8) -> u16 {
    (crc << 8) ^ CRC16[0][usize::from((crc >> 8) as u8 ^ byte)]
}

/// The hash tag: the bytes between the first `{` and the next `}`. If there is none or it is empty, the whole key.
fn hashed_part(key: &[u8]) -> &[u8] {
    let Some(open) = first_brace(key) else {
        return key;
    };
    let rest = &key[open + 1..];
    match rest.iter().position(|byte| *byte == b'}') {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

/// Finds the first `{`. Most keys have none, so eight bytes are tested at a time.
fn first_brace(key: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::MAX / 0xff;
    let has_none = |word: &&[u8; 8]| {
        // Braces become zeros, and only a zero gains its highest bit when one is subtracted.
        let word = u64::from_le_bytes(**word) ^ (ONES * u64::from(b'{'));
        word.wrapping_sub(ONES) & !word & (ONES << 7) == 0
    };
    let from = 8 * key.as_chunks().0.iter().take_while(has_none).count();
    Some(from + key[from..].iter().position(|byte| *byte == b'{')?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eight_bytes_at_once_give_the_sum_of_single_ones() {
        let key: Vec<u8> = (0..=255).filter(|byte| *byte != b'{').collect();
        for part in (1..40).flat_map(|length| key.windows(length)) {
            assert_eq!(slot_of(part), part.iter().fold(0, add_byte) % SLOTS);
        }
    }

    #[test]
    fn a_brace_is_found_at_any_place_among_any_bytes() {
        for other in (0..=255).filter(|byte| *byte != b'{') {
            let mut key = [other; 20];
            assert_eq!(first_brace(&key), None);
            for at in (0..key.len()).rev() {
                key[at] = b'{';
                assert_eq!(first_brace(&key), Some(at));
            }
        }
    }

    #[test]
    fn slots_are_those_of_redis_cluster() {
        let vectors: [(&[u8], u16); 10] = [
            (b"", 0),
            (b"123456789", 12739),
            (b"foo", 12182),
            (b"bar", 5061),
            (b"{user1000}.following", slot_of(b"user1000")),
            (b"{user1000}.followers", slot_of(b"user1000")),
            (b"foo{{bar}}zap", slot_of(b"{bar")),
            (b"foo{bar}{zap}", slot_of(b"bar")),
            (b"a}{foo}", slot_of(b"foo")),
            (b"{}.{foo}", slot_of(b"{}.{foo}")),
        ];
        for (key, slot) in vectors {
            assert_eq!(slot_of(key), slot, "{}", key.escape_ascii());
        }
        // An empty or unclosed tag is no tag.
        assert_ne!(slot_of(b"foo{}{bar}"), slot_of(b"bar"));
        assert_ne!(slot_of(b"foo{bar"), slot_of(b"bar"));
    }
}
