//! Encodes a byte string so that more can follow it in an engine key. Each zero byte becomes `0 255`, and `0 1` ends the
//! string. Encoded strings sort like the originals, and none is a prefix of another.

/// Appends a string.
pub fn put_terminated(out: &mut Vec<u8>, bytes: &[u8]) {
    for (nth, part) in bytes.split(|byte| *byte == 0).enumerate() {
        if nth > 0 {
            out.extend_from_slice(&[0, 255]);
        }
        out.extend_from_slice(part);
    }
    out.extend_from_slice(&[0, 1]);
}

/// The string with which `encoded` begins, and what follows; `None` if it has no end.
#[must_use]
pub fn split_terminated(mut encoded: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut bytes = Vec::new();
    loop {
        let (byte, rest) = match encoded {
            [0, 1, rest @ ..] => return Some((bytes, rest)),
            [0, 255, rest @ ..] => (0, rest),
            [] | [0, ..] => return None,
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        encoded = rest;
    }
}
