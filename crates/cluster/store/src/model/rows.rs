//! Operations on all rows of a shard: size, split, export, import and digest. They need no replica.

use bytes::Bytes;
use quorate_model_common::{Exported, Space, Spaces, Txn};
use quorate_model_redis::{self as kv, Stored, database_ranges};
use quorate_proto::Feature;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};

use super::data_model::{KeyRanges, Models, ShardData};
use super::key_space::{self, data_of};
use super::{redis, unsplittables};
use crate::records::descriptor::Descriptor;

/// The ranges of the engine that count towards a shard's size.
pub(super) fn data_ranges(models: Models, of: &Descriptor) -> KeyRanges {
    if let Some(model) = models.of(&of.span) {
        model.ranges(data_of(of))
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
pub(super) fn address_of_row(models: Models, of: &Descriptor, row: &[u8]) -> Address {
    let is_in = |(start, end): (Vec<u8>, Vec<u8>)| (&start[..]..&end[..]).contains(&row);
    let address = match of.span.key_space() {
        Some(space) => models.0(space)
            .key_of_row(row)
            .map(|key| Address::from_key(space, &key)),
        None if is_in(kv::data_range(of.space)) || is_in(kv::element_range(of.space)) => {
            kv::slot_of_data_key(row).map(Address::from_slot)
        }
        None => None,
    };
    address.unwrap_or_else(|| of.span.start().clone())
}

/// Writes the rows that the new shard of a split needs besides the data, which stays where it is.
pub(crate) fn split_off(
    models: Models,
    txn: &mut Txn<'_>,
    parent: &Descriptor,
    child: &Descriptor,
) -> Result<(), EngineError> {
    unsplittables::split_off(txn, parent, child)?;
    match models.of(&parent.span) {
        Some(model) => model.split(txn, data_of(parent), data_of(child)),
        None => redis::split_off(txn, parent, child),
    }
}

/// Exports about `bytes_max` bytes of the rows after `after` for a Raft snapshot, without their key prefix.
pub(crate) fn export(
    models: Models,
    view: &dyn View,
    spaces: Spaces,
    span: &Span,
    after: Option<&[u8]>,
    bytes_max: usize,
) -> Result<Exported, EngineError> {
    if let Some(model) = models.of(span) {
        let shard = ShardData {
            space: spaces.data,
            span,
        };
        let pairs = key_space::export(model, view, shard, after, bytes_max)?;
        // The exactly-once session table sorts after these rows, and is exported by later calls.
        if let Some((last, _)) = pairs.last() {
            let more = Some(last.clone());
            return Ok(Exported { pairs, more });
        }
    }
    kv::export(view, spaces, after, bytes_max)
}

/// The engine's key of an exported row of a shard with this span; `None` if its model has no such row.
pub(crate) fn import_key(models: Models, span: &Span, space: Space, exported: &[u8]) -> Option<Vec<u8>> {
    kv::import_key(space, exported).or_else(|| key_space::import_key(models.of(span)?, space, exported))
}

/// The feature that has introduced rows like this one, of a shard with this span.
pub(crate) fn feature_of_row(models: Models, span: &Span, row: &[u8], value: &Bytes) -> Option<Feature> {
    kv::feature_of_pair(row, value).or_else(|| models.of(span)?.feature_of_row(row, value))
}

/// A digest of a shard's content: equal on replicas that have applied the same. Reads the whole shard.
///
/// # Errors
///
/// If the engine cannot be read.
pub fn digest(models: Models, view: &dyn View, of: &Descriptor) -> Result<u64, EngineError> {
    let rows = match models.of(&of.span) {
        Some(model) => key_space::digest(model, view, of)?,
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
