//! The memcomparable encoding of keys: encoded keys sort like the originals, even with a timestamp appended. TiKV's
//! clients use the same encoding for region boundaries.

const GROUP: usize = 8;

/// Encodes a key in groups of eight bytes. The last group is padded with at least one zero byte, and each group is
/// followed by 255 minus the length of its padding.
///
/// ```
/// assert_eq!(quorate_model_ordered::encode_key(b"pear"), b"pear\0\0\0\0\xfb");
/// ```
#[must_use]
pub fn encode_key(key: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(encoded_len(key));
    put_encoded(&mut encoded, key);
    encoded
}

/// Decodes the key at the start of `encoded`; `None` if the bytes do not begin with a valid encoding.
#[must_use]
pub fn decode_key(mut encoded: &[u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    loop {
        let ([group @ .., marker], rest) = encoded.split_first_chunk::<{ GROUP + 1 }>()?;
        let (bytes, filler) = group.split_at(GROUP.checked_sub(usize::from(u8::MAX - marker))?);
        key.extend_from_slice(bytes);
        if !filler.is_empty() {
            return filler.iter().all(|byte| *byte == 0).then_some(key);
        }
        encoded = rest;
    }
}

pub(super) fn encoded_len(key: &[u8]) -> usize {
    (key.len() / GROUP + 1) * (GROUP + 1)
}

pub(super) fn put_encoded(out: &mut Vec<u8>, key: &[u8]) {
    let (groups, last) = key.as_chunks::<GROUP>();
    for group in groups {
        out.extend_from_slice(group);
        out.push(u8::MAX);
    }
    let filler = &[0; GROUP][last.len()..];
    out.extend_from_slice(last);
    out.extend_from_slice(filler);
    out.push(u8::MAX - filler.len() as u8);
}
