//! Which cluster version a row needs.
//!
//! A store records the newest version that its data may depend on, so that an older release refuses the directory. A
//! log entry usually names its version. Rows that come in a snapshot, as a script's effects or from the coordinator of
//! cross-shard transactions do not, and may arrive before the store has heard of the switch.

use bytes::Bytes;
use quorate_model_common::sessions::has_dropped_answer;
use quorate_proto::{Feature, Prepare, Publication};

use super::is_new;
use crate::collections::stream::{is_redis_8_payload, is_redis_8_row};
use crate::collections::{Rows, split_encoding};
use crate::layout::value::{BY_WALL_CLOCK, HAS_TYPE, type_and_payload};
use crate::layout::{
    CALLS, COLLECTION_BYTES, DATA, ELEMENT, GENERATIONS, HEADER_BYTES, Kind, PREPARED, Stored,
    WITH_DEADLINES, staging, unsharded,
};

/// The feature that a cluster must have enabled if it holds this row.
#[must_use]
pub fn feature_of_pair(key: &[u8], value: &Bytes) -> Option<Feature> {
    let kind = *key.first()?;
    if has_dropped_answer(key, value) {
        return Some(Feature::DroppedAnswers);
    }
    if let Some(feature) = feature_of_module_type(kind, value) {
        return Some(feature);
    }
    if kind == PREPARED && key.len() > HEADER_BYTES {
        return Some(Feature::Coordinators);
    }
    if needs_redis_8(kind, key.get(HEADER_BYTES..).unwrap_or_default(), value) {
        return Some(Feature::Redis8Behavior);
    }
    if kind == GENERATIONS && key.get(HEADER_BYTES..) == Some(staging::STATE) {
        return Some(Feature::MovableKeySpaces);
    }
    // This is the progress of the conversion. The other row of this kind is a single number.
    if kind == GENERATIONS && value.len() > size_of::<u64>() {
        return Some(Feature::LargeKeys);
    }
    if [DATA, unsharded::KEY].contains(&kind) {
        if Stored::decode(value).is_ok_and(|stored| is_new(&stored)) {
            return Some(Feature::LargeKeys);
        }
        match type_and_payload(value) {
            Some([of, ..]) if *of == Kind::Stream as u8 => return Some(Feature::Queues),
            Some([_, WITH_DEADLINES, ..]) => return Some(Feature::FieldDeadlines),
            _ => {}
        }
    }
    if kind == PREPARED {
        return Some(Feature::CrossShard);
    }
    if kind == unsharded::COUNT {
        return Some(Feature::LargeKeys);
    }
    if unsharded::KINDS.contains(&kind) {
        return Some(Feature::Databases);
    }
    let flags = *value.first().filter(|_| kind == DATA)?;
    if flags & HAS_TYPE != 0 {
        Some(Feature::DataTypes)
    } else if flags & BY_WALL_CLOCK != 0 {
        Some(Feature::WallClockDeadlines)
    } else {
        None
    }
}

/// The newest feature that changed rows need beyond that of their log entry. Their keys have no space (key prefix).
#[must_use]
pub fn feature_of_changes(changes: &[(Bytes, Option<Bytes>)]) -> Option<Feature> {
    if changes.first().is_some_and(|(row, _)| row == CALLS) {
        return Some(Feature::Budgets);
    }
    let features = changes.iter().filter_map(|(row, value)| {
        let ((kind, body), value) = row.split_first().zip(value.as_ref())?;
        feature_of_module_type(*kind, value)
            .or_else(|| needs_redis_8(*kind, body, value).then_some(Feature::Redis8Behavior))
    });
    features.max_by_key(|feature| feature.since())
}

/// The feature of a row that is the key of a document or a Bloom filter, or a prepared write of one.
fn feature_of_module_type(kind: u8, value: &Bytes) -> Option<Feature> {
    match kind {
        DATA | unsharded::KEY => match type_and_payload(value)? {
            [of, payload @ ..] if [Kind::Json as u8, Kind::Bloom as u8].contains(of) => {
                match is_extended(&value.slice_ref(payload)) {
                    true => Some(Feature::Redis88Results),
                    false => Some(Feature::ModuleTypes),
                }
            }
            _ => None,
        },
        PREPARED => feature_of_changes(&Prepare::decode(value).ok()?.changes)
            .filter(|feature| feature.since() >= Feature::ModuleTypes.since()),
        _ => None,
    }
}

/// Whether a document has summaries of its chunks, or a filter may have lists for pages.
fn is_extended(payload: &Bytes) -> bool {
    matches!(split_encoding(payload), Ok((true, rest)) if Rows::decode(&rest, 0).is_ok_and(|(rows, _)| rows.is_extended))
}

/// `body` is the row's key after its kind and space.
fn needs_redis_8(kind: u8, body: &[u8], value: &Bytes) -> bool {
    let is_new_element = |name_at| {
        body.get(name_at..)
            .is_some_and(|name| is_redis_8_row(name, value))
    };
    match kind {
        DATA | unsharded::KEY => match type_and_payload(value) {
            Some([of, payload @ ..]) if *of == Kind::Stream as u8 => {
                is_redis_8_payload(&value.slice_ref(payload))
            }
            _ => false,
        },
        ELEMENT => is_new_element(COLLECTION_BYTES),
        unsharded::ELEMENT => is_new_element(unsharded::NUMBER_BYTES),
        PREPARED => Prepare::decode(value).is_ok_and(|prepare| {
            let is_new = |publication: &Publication| matches!(publication, Publication::FieldEvent { .. });
            prepare.publications.iter().any(is_new)
        }),
        _ => false,
    }
}
