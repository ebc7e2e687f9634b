//! Checks the packed elements of a list or a stream, for tests and the simulator.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::stream::Stream;
use super::{Collection as _, List};
use crate::layout::Kind;

/// Reads the pages of a value with this type and payload, and returns the number of their rows. `row` looks up a row of the
/// value by its name.
///
/// # Errors
///
/// Fails unless each page exists, is used once, is within its size limit, and has the elements that its link says.
pub fn check_pages(
    kind: Kind,
    payload: &Bytes,
    row: &dyn Fn(&[u8]) -> Option<Bytes>,
) -> Result<u64, EngineError> {
    match kind {
        Kind::List => match List::decode(payload, 0)? {
            List::Large(list) => list.check(row),
            List::Small(_) => Ok(0),
        },
        Kind::Stream => Stream::decode(payload, 0)?.entries.check(row),
        _ => Ok(0),
    }
}
