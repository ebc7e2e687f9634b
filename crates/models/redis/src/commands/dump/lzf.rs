//! LZF decompression, for strings that Redis has compressed.
//!
//! A control byte below 32 is followed by that many literal bytes plus one. Any other control byte is a back
//! reference: its top three bits are the length, extended by the next byte if all are set. Its other five
//! bits and one more byte are the distance.

use bytes::Bytes;

/// Decompresses a string that must be `length` bytes long. Memory is allocated as the output grows, because
/// `length` is untrusted.
pub(super) fn unpack(packed: &[u8], length: usize) -> Option<Bytes> {
    let mut text: Vec<u8> = Vec::new();
    let mut rest = packed;
    while let Some(control) = next(&mut rest) {
        if control < 32 {
            let (plain, after) = rest.split_at_checked(control + 1)?;
            text.extend_from_slice(plain);
            rest = after;
        } else {
            let mut count = (control >> 5) + 2;
            if control >> 5 == 7 {
                count += next(&mut rest)?;
            }
            let back = ((control & 31) << 8 | next(&mut rest)?) + 1;
            let start = text.len().checked_sub(back)?;
            // The source may overlap the bytes that are being written.
            for at in start..start + count {
                text.push(text[at]);
            }
        }
        if text.len() > length {
            return None;
        }
    }
    (text.len() == length).then(|| text.into())
}

fn next(rest: &mut &[u8]) -> Option<usize> {
    let (first, after) = rest.split_first()?;
    *rest = after;
    Some(usize::from(*first))
}

#[cfg(test)]
mod tests {
    use super::unpack;

    #[test]
    fn repeated_bytes_may_overlap() {
        assert_eq!(unpack(b"\x01ab\x60\x01", 7).unwrap(), "abababa");
        assert_eq!(unpack(b"\x00a\xe0\x05\x00", 15).unwrap(), "a".repeat(15));
    }

    #[test]
    fn damaged_texts_are_refused() {
        for (packed, length) in [
            (&b"\x01ab"[..], 3),
            (b"\x01ab", 1),
            (b"\x05ab", 6),
            (b"\x00a\x20", 4),
            (b"\x00a\x20\x01", 4),
            (b"\x00a\xe0", 4),
        ] {
            assert_eq!(unpack(packed, length), None, "{packed:?}");
        }
    }
}
