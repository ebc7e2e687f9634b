//! How large the values of a request are, so that a leader can estimate its work before it admits it.
//!
//! A command of three words, such as COPY, may read and write millions of rows. The head of a value tells how many it
//! has, at the price of one lookup. An element counts as a row even where it shares one, since many commands work on each.

use bytes::{Buf as _, Bytes};
use quorate_model_common::budget::BYTES_PER_ROW;
use quorate_storage::engine::View;

use crate::collections::stream::Stream;
use crate::collections::{Collection as _, List, Members, Rows};
use crate::commands::{self, spec::KeySpec};
use crate::layout::databases::Databases;
use crate::layout::{FieldTimes, Kind, LARGE, Location, Spaces, Stored};
use crate::txn::Txn;

/// Only so many keys of a request are looked up, and stand for the others.
const KEYS_MAX: usize = 16;

/// The bytes of a typical element in a small collection, which has no count in its head.
const ELEMENT_BYTES: usize = 16;

/// The rows that one chunk of a JSON document is worth, because its text is parsed.
const ROWS_PER_CHUNK: u64 = 32;

/// Whether the work of the command with this name may grow with the size of its keys' values. Redis marks the commands
/// whose work does not as `fast`. Nor does the work of overwriting or removing a key, since sweeps remove its elements.
#[must_use]
#[inline]
pub fn may_use_whole_values(name: &[u8]) -> bool {
    let is_read = |keys: &KeySpec| !keys.flags.starts_with("OW") && !keys.flags.starts_with("RM");
    commands::find(name).is_some_and(|spec| spec.keys.iter().any(is_read) && !spec.flags.contains("fast"))
}

/// About how many rows the values of these keys have together. `None` if `view` cannot tell at once.
#[must_use]
pub fn rows_of_keys(view: &dyn View, spaces: Spaces, database: u8, keys: &[Bytes]) -> Option<u64> {
    let location = match database {
        0 => Location::Sharded(spaces.data),
        _ => (Databases::load(&Txn::new(view), spaces.sessions).ok()?).location(database),
    };
    let (seen, mut rows) = (&keys[..keys.len().min(KEYS_MAX)], 0_u64);
    for key in seen {
        if let Some(value) = view.get(&location.data_key(key)).ok()? {
            rows = rows.saturating_add(rows_of(&Stored::decode(&value).ok()?)?);
        }
    }
    Some(rows.saturating_mul(keys.len() as u64) / seen.len().max(1) as u64)
}

fn rows_of(stored: &Stored) -> Option<u64> {
    if stored.kind == Kind::String {
        return Some((stored.string_len() / BYTES_PER_ROW) as u64);
    }
    let with_deadlines = FieldTimes::split(&stored.payload).filter(|_| stored.kind == Kind::Hash);
    let payload = with_deadlines.map_or(&stored.payload[..], |(_, [fields, _])| fields);
    let Some(head) = payload.strip_prefix(&[LARGE]) else {
        return Some((payload.len() / ELEMENT_BYTES) as u64);
    };
    let (payload, head) = (stored.payload.slice_ref(payload), stored.payload.slice_ref(head));
    let first_number = || Rows::decode(&head, 0).ok()?.1.try_get_u64_le().ok();
    match stored.kind {
        Kind::List => Some(List::decode(&payload, 0).ok()?.len()),
        Kind::Stream => Some(Stream::decode(&payload, 0).ok()?.size()),
        Kind::Set | Kind::SortedSet | Kind::Hash => Some(Members::decode_front(&payload, 0).ok()?.0.len()),
        // These begin their own part of the head with a count.
        Kind::Json => Some(first_number()?.saturating_mul(ROWS_PER_CHUNK)),
        _ => first_number(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader looks up the keys of these commands before it admits them, which costs a short one a tenth of its time.
    #[test]
    fn only_commands_that_read_a_value_may_use_all_of_it() {
        for name in ["copy", "sunionstore", "rename", "sort", "ltrim", "json.arrappend"] {
            assert!(may_use_whole_values(name.as_bytes()), "{name}");
        }
        for name in ["mset", "msetex", "setex", "del", "zadd", "publish"] {
            assert!(!may_use_whole_values(name.as_bytes()), "{name}");
        }
    }
}
