//! The framing of a DUMP payload (version and checksum), and how RDB writes lengths and strings.

use bytes::Bytes;

use super::checksum;
use crate::commands::{Done, Failure};

/// The RDB version of Redis 7.0. DUMP writes it, so that older servers can restore the value.
pub(super) const VERSION: u16 = 10;
/// The newest RDB version of Redis that is known: that of Redis 8.8.
pub const REDIS_VERSION_MAX: u16 = 14;
/// The RDB version of Valkey 9.0 and 9.1. Earlier ones have Redis's numbers.
pub const VALKEY_VERSION: u16 = 80;
const VERSION_BYTES: usize = 2;
const CHECKSUM_BYTES: usize = 8;
pub(super) const BAD_FORMAT: Failure = Failure::new("ERR Bad data format");

/// Called with the output after each element. It may write the bytes out and clear the buffer.
pub(super) type Drain<'d> = dyn FnMut(&mut Vec<u8>) -> Done + 'd;

/// Appends the version and the checksum to an encoded type and value, which makes a payload for RESTORE.
#[must_use]
pub fn seal(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend_from_slice(&version.to_le_bytes());
    let checksum = checksum::of(&payload);
    payload.extend_from_slice(&checksum.to_le_bytes());
    payload
}

/// The type byte and the version of a payload, unverified.
pub(super) fn encoding_and_version(payload: &[u8]) -> Option<(u8, u16)> {
    let (value, [low, high, ..]) = payload.split_last_chunk::<{ VERSION_BYTES + CHECKSUM_BYTES }>()?;
    Some((*value.first()?, u16::from_le_bytes([*low, *high])))
}

/// Whether a payload has a version that is known, and newer than that of Redis 7.0.
pub(super) fn is_newer(payload: &[u8]) -> bool {
    encoding_and_version(payload).is_some_and(|(_, version)| {
        version > VERSION && version <= REDIS_VERSION_MAX || version == VALKEY_VERSION
    })
}

/// Verifies the version and checksum of a payload, and returns its type and value.
pub(super) fn checked(payload: &Bytes, version_max: u16) -> Result<Bytes, Failure> {
    let value = || {
        let (rest, checksum) = payload.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (value, version) = rest.split_last_chunk::<VERSION_BYTES>()?;
        let is_right = u16::from_le_bytes(*version) <= version_max
            && checksum::of(rest) == u64::from_le_bytes(*checksum);
        is_right.then(|| payload.slice(..value.len()))
    };
    value().ok_or(Failure::new("ERR DUMP payload version or checksum are wrong"))
}

/// Appends a length-prefixed string.
pub fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// Appends a length or another number. Its highest two bits say how long it is.
pub fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        0..64 => out.push(length as u8),
        64..0x4000 => out.extend_from_slice(&(0x4000 | length as u16).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.extend_from_slice(&(length as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend_from_slice(&length.to_be_bytes());
        }
    }
}
