//! How the cross-shard coordinator tells the rows of dedicated shards apart.
//!
//! The shard of slot 0 and each dedicated shard store their databases in rows of the same kinds, and give out the same
//! generations (the numbers in the keys of those rows). The coordinator has the rows of all shards in one view. So
//! there, the rows of a dedicated shard carry a *tag*: the number of its database, XORed into the top byte of their
//! generation. That byte is 0x00 or 0xff in every generation that is stored. The shard's table of databases has the tag
//! as a suffix.
//!
//! Tag 0 is the shard of slot 0, and changes nothing. Rows are named without their space here.

use bytes::Bytes;
use quorate_request::{COORDINATOR_SLOT, DATABASES_SLOT, Unsplittable};

use super::unsharded::{COUNT, ELEMENT, EXPIRY, GARBAGE, KEY, NUMBER_BYTES, TABLE};

/// Adds a tag to a generation, or removes it again.
pub(crate) fn toggle(generation: u64, tag: u8) -> u64 {
    generation ^ u64::from(tag) << 56
}

/// The tag of a generation.
pub(crate) fn of(generation: u64) -> u8 {
    in_top_byte(generation.to_be_bytes()[0])
}

fn in_top_byte(top: u8) -> u8 {
    top.min(!top)
}

/// The slot of the shard whose rows have this tag.
pub(crate) fn slot(tag: u8) -> u16 {
    match tag {
        0 => DATABASES_SLOT,
        _ => COORDINATOR_SLOT + u16::from(tag),
    }
}

/// The tag of the rows of the shard that has this slot.
pub(crate) fn of_slot(slot: u16) -> u8 {
    Unsplittable::database_at(slot).unwrap_or(0)
}

/// The position of the byte that holds the tag; `None` for a row of database 0.
fn place(row: &[u8]) -> Option<usize> {
    let at = match *row.first()? {
        TABLE | KEY | ELEMENT | GARBAGE => 1,
        EXPIRY => 1 + NUMBER_BYTES,
        // The coordinator has no counts, only requests for them, in which the generation follows a slot.
        COUNT => 1 + size_of::<u16>(),
        _ => return None,
    };
    (at < row.len()).then_some(at)
}

/// The tag of a row.
pub(crate) fn of_row(row: &[u8]) -> u8 {
    place(row).map_or(0, |at| in_top_byte(row[at]))
}

/// Adds a tag to the name of a row that has a generation, or removes it again.
pub(crate) fn toggle_row(row: Bytes, tag: u8) -> Bytes {
    let Some(at) = place(&row).filter(|_| tag > 0) else {
        return row;
    };
    let mut toggled = row.to_vec();
    toggled[at] ^= tag;
    toggled.into()
}

/// The name under which its shard stores a row that the coordinator has named.
#[must_use]
pub fn untagged(row: Bytes) -> Bytes {
    match row.first() {
        Some(&TABLE) => row.slice(..1),
        _ => {
            let tag = of_row(&row);
            toggle_row(row, tag)
        }
    }
}
