//! Joins the rows of two neighboring shards (rules F).
//!
//! Two shards that come from a split still share a data space (key prefix). After a flush or a snapshot they do not, and
//! `row_copy` must first bring the data of one into the other's space. Each store decides that for itself, since spaces
//! are local to it.
//!
//! A shard has a second space for its table of exactly-once sessions, and its *descriptor* names both.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_common::{Txn, sessions};
use quorate_proto::SessionTotals;
use quorate_storage::engine::{EngineError, View};

use super::key_space_model::Model;
use crate::records::descriptor::Descriptor;

/// The bytes that are read of each shard before the two are first compared.
const FIRST_LIMIT_BYTES: u64 = 16 << 10;

/// Whether the right shard begins where the left one ends, in a key space that can have several shards.
pub(crate) fn are_neighbors(left: &Descriptor, right: &Descriptor) -> bool {
    let can_merge = |of: &Descriptor| !of.span.is_empty() && of.span.as_unsplittable().is_none();
    can_merge(left)
        && can_merge(right)
        && left.span.key_space() == right.span.key_space()
        && left.span.end() == right.span.start()
}

/// The bytes of a shard's data, or `None` if they exceed `limit`.
fn bytes_within(
    model: &dyn Model,
    view: &dyn View,
    descriptor: &Descriptor,
    limit: u64,
) -> Result<Option<u64>, EngineError> {
    let mut bytes = 0;
    for (start, end) in model.sized_ranges(descriptor) {
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            bytes += (key.len() + value.len()) as u64;
            if bytes > limit {
                return Ok(None);
            }
        }
    }
    Ok(Some(bytes))
}

/// The shard with less data, unless both have more than `bytes_max`. The work is proportional to its size.
pub(crate) fn smaller<'a>(
    model: &dyn Model,
    view: &dyn View,
    (left, right): (&'a Descriptor, &'a Descriptor),
    bytes_max: u64,
) -> Result<Option<&'a Descriptor>, EngineError> {
    let mut limit = FIRST_LIMIT_BYTES.min(bytes_max);
    loop {
        let of_right = bytes_within(model, view, right, limit)?;
        match (
            bytes_within(model, view, left, of_right.unwrap_or(limit))?,
            of_right,
        ) {
            (Some(_), _) => return Ok(Some(left)),
            (None, Some(_)) => return Ok(Some(right)),
            (None, None) if limit == bytes_max => return Ok(None),
            (None, None) => limit = limit.saturating_mul(4).min(bytes_max),
        }
    }
}

/// Writes the rows of `merged`, which has the session space of `left`, and a data space with the rows of both. Returns the totals of its sessions.
pub(crate) fn join(
    model: &dyn Model,
    txn: &mut Txn<'_>,
    view: &dyn View,
    (left, right): (&Descriptor, &Descriptor),
    merged: &Descriptor,
) -> Result<SessionTotals, EngineError> {
    let totals = sessions::unite(txn, view, (left.sessions, right.sessions))?;
    sessions::put_totals(txn, merged.sessions, &totals);

    model.merge(txn, (left, right), merged)?;
    Ok(totals)
}
