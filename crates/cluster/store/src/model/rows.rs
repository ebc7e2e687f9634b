//! Operations on all rows of a shard: size, split, export, import and digest. A row's first byte identifies its model,
//! so they need no replica.

use bytes::Bytes;
use quorate_model_common::{Exported, Space, Spaces, Txn};
use quorate_model_redis::{self as kv, Stored, database_ranges};
use quorate_proto::Feature;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};

use super::{ordered, redis, unsplittables};
use crate::records::descriptor::Descriptor;

/// The ranges of the engine that count towards a shard's size.
pub(super) fn data_ranges(of: &Descriptor) -> Vec<(Vec<u8>, Vec<u8>)> {
    if of.span.key_space().is_some() {
        ordered::ranges(of.space, &of.span)
    } else if of.span.is_coordinator() {
        Vec::new()
    } else {
        vec![
            kv::own_keys(&of.spaces()),
            kv::own_elements(&of.spaces()),
            database_ranges::keys(of.sessions),
            database_ranges::elements(of.sessions),
        ]
    }
}

/// The address that decides on which side of a split a row of [`data_ranges`] ends up. The databases from 1 on stay
/// with the shard's start.
pub(super) fn address_of_row(of: &Descriptor, row: &[u8]) -> Address {
    let is_in = |(start, end): (Vec<u8>, Vec<u8>)| (&start[..]..&end[..]).contains(&row);
    let address = match of.span.key_space() {
        Some(space) => quorate_model_ordered::key_of_row(row).map(|key| Address::from_key(space, &key)),
        None if is_in(kv::data_range(of.space)) || is_in(kv::element_range(of.space)) => {
            kv::slot_of_data_key(row).map(Address::from_slot)
        }
        None => None,
    };
    address.unwrap_or_else(|| of.span.start().clone())
}

/// Writes the rows that the new shard of a split needs besides the data, which stays where it is.
pub(crate) fn split_off(
    txn: &mut Txn<'_>,
    parent: &Descriptor,
    child: &Descriptor,
) -> Result<(), EngineError> {
    unsplittables::split_off(txn, parent, child)?;
    match parent.span.key_space() {
        Some(_) => ordered::split_off(txn, parent, child),
        None => redis::split_off(txn, parent, child),
    }
}

/// Exports about `bytes_max` bytes of the rows after `after` for a Raft snapshot, without their key prefix.
pub(crate) fn export(
    view: &dyn View,
    spaces: Spaces,
    span: &Span,
    after: Option<&[u8]>,
    bytes_max: usize,
) -> Result<Exported, EngineError> {
    if span.key_space().is_some() {
        let pairs = ordered::export(view, spaces.data, span, after, bytes_max)?;
        // The exactly-once session table sorts after these rows, and is exported by later calls.
        if let Some((last, _)) = pairs.last() {
            let more = Some(last.clone());
            return Ok(Exported { pairs, more });
        }
    }
    kv::export(view, spaces, after, bytes_max)
}

/// The engine's key of an exported row; `None` if no model has such a row.
pub(crate) fn import_key(space: Space, exported: &[u8]) -> Option<Vec<u8>> {
    kv::import_key(space, exported).or_else(|| ordered::import_key(space, exported))
}

/// The feature that has introduced rows like this one.
#[must_use]
pub fn feature_of_pair(key: &[u8], value: &Bytes) -> Option<Feature> {
    kv::feature_of_pair(key, value).or_else(|| quorate_model_ordered::feature_of_pair(key, value))
}

/// A digest of a shard's content: equal on replicas that have applied the same. Reads the whole shard.
///
/// # Errors
///
/// If the engine cannot be read.
pub fn digest(view: &dyn View, of: &Descriptor) -> Result<u64, EngineError> {
    let rows = match of.span.key_space() {
        Some(_) => ordered::digest(view, of)?,
        None => 0,
    };
    Ok(kv::digest(view, of.spaces())? ^ rows)
}

/// The stored value of a key, even if it has expired.
///
/// # Errors
///
/// If the engine cannot be read, or the value is damaged.
pub fn value(view: &dyn View, of: &Descriptor, key: &[u8]) -> Result<Option<Stored>, EngineError> {
    kv::whole_value(view, of.space, key)
}
