//! Reads the payload of a RESTORE command that an import finds in an append-only file or a replication stream.
//! The value is passed on in *parts* of bounded size.

use quorate_model_redis::commands::dump::{self, Input as _, Reader};

use super::foreign;
use super::parts::{Parts, ReadOptions};
use crate::failure::Failure;
use crate::input::Input;
use crate::item::{Item, Key, Reason};
use crate::placeholders::Placeholders;

/// Passes each part of the value to `take`. If it cannot be read, the last item says that the key is left out.
pub(super) fn read(
    key: Key,
    deadline_ms: Option<i64>,
    payload: &[u8],
    options: ReadOptions,
    mut take: impl FnMut(Item) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut reader = Reader::new(Input::new(payload));
    // The last eight bytes are a checksum, or zeros if there is none.
    let is_whole = payload
        .split_last_chunk()
        .is_some_and(|(rest, sum)| [0, dump::checksum(0, rest)].contains(&u64::from_le_bytes(*sum)));
    let parts = match reader.from.byte().filter(|_| is_whole) {
        Some(encoding) if Parts::knows(encoding) => {
            Parts::begin(&mut reader, encoding, key.clone(), deadline_ms)
        }
        Some(encoding) => return take(key.left_out(foreign::reason(encoding))),
        None => None,
    };
    let Some(mut parts) = parts else {
        return take(key.left_out(Reason::Unreadable));
    };
    let mut placeholders = Placeholders::default();
    while !parts.is_done() {
        let Some(item) = parts.next(&mut reader, options) else {
            return take(key.left_out(Reason::Unreadable));
        };
        if let Some(item) = placeholders.push(item)? {
            take(item)?;
        }
    }
    while let Some(item) = placeholders.pop()? {
        take(item)?;
    }
    Ok(())
}
