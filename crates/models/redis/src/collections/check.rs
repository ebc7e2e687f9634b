//! Checks the packed elements of a list or a stream, for tests and the simulator.
//!
//! A large one packs many elements into each *page* of a B+tree (see `sequence`), and a page is a *row*
//! (key-value pair) of the storage engine. The *payload* is the part of the key's value that has the links to
//! the topmost of those pages.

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
