//! Prefixes as ranges of keys.

/// The least key above all that begin with `prefix`, if there is one.
#[must_use]
pub fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greatest_byte_carries_over() {
        assert_eq!(end_of_prefix(b"ab").unwrap(), b"ac");
        assert_eq!(end_of_prefix(b"a\xff\xff").unwrap(), b"b");
        assert_eq!((end_of_prefix(b"\xff"), end_of_prefix(b"")), (None, None));
    }
}
