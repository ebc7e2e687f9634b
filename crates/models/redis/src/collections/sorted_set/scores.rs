//! How scores are encoded: as the value of a member's row, and as the sortable prefix of a key in the score
//! index.

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use crate::layout::malformed;

/// A member and its score.
pub(crate) type Scored = (Bytes, f64);

/// An iterator over members and their scores.
pub(crate) type Ordered<'k> = Box<dyn Iterator<Item = Result<Scored, EngineError>> + 'k>;

/// Decodes a score from a member's value.
pub(crate) fn score_of(value: &[u8]) -> Result<f64, EngineError> {
    let bytes = value.first_chunk().ok_or_else(|| malformed("score"))?;
    Ok(f64::from_le_bytes(*bytes))
}

pub(super) fn value_of(score: f64) -> Bytes {
    // Adding 0.0 turns -0.0 into 0.0.
    Bytes::copy_from_slice(&(score + 0.0).to_le_bytes())
}

/// Maps a score to an integer that sorts the same way.
pub(super) fn sortable(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

/// The sort key of a member.
pub(super) fn place_of((member, score): &Scored) -> (u64, &[u8]) {
    (sortable(*score), member)
}

/// The key of a member in the tree.
pub(super) fn key_of(score: f64, member: &[u8]) -> Vec<u8> {
    [&sortable(score).to_be_bytes(), member].concat()
}

#[inline]
pub(super) fn scored_of(mut key: Bytes) -> Result<Scored, EngineError> {
    let number = key.try_get_u64().map_err(|_| malformed("score"))?;
    let bits = if number >> 63 == 0 {
        !number
    } else {
        number ^ 1 << 63
    };
    Ok((key, f64::from_bits(bits)))
}
