//! Collections: lists, sets, sorted sets, hashes, streams.
//!
//! A small collection lies whole in its key's value. A larger one is spread: each element has a row of its own, under a
//! number that no other collection of the shard ever had, its generation; the key's value holds that and what must be
//! known at once, such as the count. So deleting, renaming or expiring a collection costs one row whatever its size. The rows
//! that it leaves are removed later, a few at a time, by entries of the log ([`sweep_buried`]).
//!
//! An engine passes over removed rows until it has merged its tables. Each type keeps its readers away from them in its own way;
//! docs/adr/0007-collections.md compares these.

mod buried;
mod generations;
mod hash;
mod list;
mod live;
mod members;
mod renewal;
mod rows;
mod sorted_set;
pub(crate) mod stream;
mod tree;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::value::{Kind, Stored, malformed};

pub use buried::element_sweeps;
pub(crate) use buried::{ROWS_SWEPT, remove_marked, sweep_buried};
pub use generations::Generations;
pub(crate) use hash::{ALWAYS_DUE, FIELD_DEADLINE_MS_MAX, FieldTimes, Hash};
pub(crate) use list::{End, List};
pub(crate) use live::Live;
pub(crate) use members::Members;
pub(crate) use rows::Rows;
pub(crate) use sorted_set::{Bulk, Ordered, Ranks, Scored, SortedSet, score_of};
pub use tree::check_tree;
pub(crate) use tree::{Tree, patch};

/// A small collection has at most so many elements,
pub(crate) const SMALL_ELEMENTS_MAX: usize = 128;
/// and so many bytes.
pub(crate) const SMALL_BYTES_MAX: usize = 4096;

/// The most bytes that are copied so that a collection can leave its generation.
const COPIED_BYTES_MAX: usize = 4 << 20;

/// The first byte of a collection's value.
const SMALL: u8 = 0;
pub(crate) const SPREAD: u8 = 1;
pub(crate) const WITH_DEADLINES: u8 = 2;

/// A type of collection.
pub(crate) trait Collection: Default {
    /// Its type.
    const KIND: Kind;

    /// Reads what [`Collection::encode`] writes. `slot` is the key's.
    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError>;

    /// Appends the value of its key.
    fn encode(&self, out: &mut Vec<u8>);

    /// Whether it has nothing for which its key would stay.
    fn is_empty(&self) -> bool;
}

/// A set: members whose values are empty.
#[derive(Default, Debug)]
pub(crate) struct Set(pub(crate) Members);

impl Collection for Set {
    const KIND: Kind = Kind::Set;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        Members::decode(payload, slot).map(Self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn is_empty(&self) -> bool {
        self.0.len() == 0
    }
}

/// The generations under which a value has rows. Only a hash with deadlines can have two.
pub(crate) fn generations_of(stored: &Stored) -> impl Iterator<Item = u64> {
    generation_places(stored).map(|(_, generation)| generation)
}

/// The same, each with its place in the payload.
pub(crate) fn generation_places(stored: &Stored) -> impl Iterator<Item = (usize, u64)> {
    let parts: [&[u8]; 2] = match stored.kind {
        Kind::String if !stored.is_chunked => [&[], &[]],
        _ => FieldTimes::split(&stored.payload).map_or([&stored.payload[..], &[]], |(_, parts)| parts),
    };
    let second = stored.payload.len() - parts[1].len();
    [second - parts[0].len(), second]
        .into_iter()
        .zip(parts)
        .filter_map(|(at, part)| {
            Some((
                at + 1,
                u64::from_le_bytes(*part.strip_prefix(&[SPREAD])?.first_chunk()?),
            ))
        })
}

/// Whether the value of a collection says that it is spread, and the rest of it.
pub(crate) fn form_of(payload: &Bytes) -> Result<(bool, Bytes), EngineError> {
    match payload.first() {
        Some(&SMALL) => Ok((false, payload.slice(1..))),
        Some(&SPREAD) => Ok((true, payload.slice(1..))),
        _ => Err(malformed("collection of an unknown form")),
    }
}

/// Begins the value of a collection that is not spread.
pub(crate) fn begin_small(out: &mut Vec<u8>) {
    out.push(SMALL);
}

/// All these elements, unless they are too large to be copied in passing.
fn to_copy<T>(
    elements: impl Iterator<Item = Result<T, EngineError>>,
    bytes_of: impl Fn(&T) -> usize,
) -> Result<Option<Vec<T>>, EngineError> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for element in elements {
        let element = element?;
        bytes += bytes_of(&element);
        if bytes > COPIED_BYTES_MAX {
            return Ok(None);
        }
        all.push(element);
    }
    Ok(Some(all))
}

/// The items of a result, or its error as the only one.
fn flattened<T>(
    items: Result<impl Iterator<Item = Result<T, EngineError>>, EngineError>,
) -> impl Iterator<Item = Result<T, EngineError>> {
    let (items, error) = match items {
        Ok(items) => (Some(items), None),
        Err(error) => (None, Some(Err(error))),
    };
    items.into_iter().flatten().chain(error)
}
