//! The keys of rows and of index entries. A row's *handle* is its integer primary key, or else a hidden row id.
//!
//! ```text
//! row:          't' table "_r" handle
//! index entry:  't' table "_i" index datum...
//! ```
//!
//! Table, index and handle have eight bytes each, which sort like the signed number.

use bytes::Bytes;

use super::datum;
use crate::error::Error;

/// Where `_r` or `_i` ends.
const PREFIX_BYTES: usize = 11;

/// The handle in a row's key.
pub(crate) fn handle(key: &[u8]) -> Result<i64, Error> {
    let handle = after_prefix(key, b"_r").and_then(|handle| datum::int(handle).ok());
    handle.ok_or(Error::Data("a key in the range is not that of a row"))
}

/// The datums in an index entry's key.
pub(crate) fn index_datums(key: &[u8]) -> Result<&[u8], Error> {
    let datums = after_prefix(key, b"_i").and_then(|rest| rest.get(8..));
    datums.ok_or(Error::Data("a key in the range is not that of an index entry"))
}

/// The keys of all rows that can be in `[start, end)`, if the bounds are rows of one table and at most `keys_max` apart.
pub(crate) fn row_keys(start: &[u8], end: &[u8], keys_max: u64) -> Option<Vec<Bytes>> {
    let position = |key| datum::uint(after_prefix(key, b"_r")?).ok();
    let (first, last) = (position(start)?, position(end)?);
    let prefix = &start[..PREFIX_BYTES];
    let key = |position: u64| [prefix, &position.to_be_bytes()].concat().into();
    (end.starts_with(prefix) && last.checked_sub(first)? <= keys_max)
        .then(|| (first..last).map(key).collect())
}

fn after_prefix<'a>(key: &'a [u8], separator: &[u8]) -> Option<&'a [u8]> {
    let (prefix, rest) = key.split_at_checked(PREFIX_BYTES)?;
    (prefix[0] == b't' && prefix.ends_with(separator)).then_some(rest)
}
