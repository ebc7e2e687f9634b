//! Computes the rows (key-value pairs of the engine) that the split of a shard writes; `membership/split.rs` describes the
//! whole split. This reads the shard's whole table of exactly-once sessions, so it runs in a background job.

use quorate_model_common::{Txn, sessions};
use quorate_proto::{CommandError, OnDemand, SessionTotals};
use quorate_storage::engine::{EngineError, PreparedBatch, View};

use crate::model::Models;
use crate::records::descriptor::Descriptor;

/// The result of executing a split entry: the two shards, or why the split is refused.
pub(crate) struct PreparedSplit {
    pub(crate) stamp_ms: u64,
    pub(crate) halves: Result<Halves, CommandError>,
}

/// Both shards of a split.
pub(crate) struct Halves {
    pub(crate) child: Descriptor,
    /// The totals of the parent's sessions, and of the child's.
    pub(crate) kept: SessionTotals,
    pub(crate) given: SessionTotals,
    /// The rows to write, except for the store's own records such as descriptors.
    pub(crate) rows: PreparedBatch,
}

/// Removes the child's span from the parent's descriptor.
pub(super) fn narrow(parent: &mut Descriptor, child: &Descriptor) {
    if let Some(whole) = child.span.as_unsplittable() {
        parent.given_away = parent.given_away.with(whole);
    } else {
        parent.span = parent.span.ending_at(child.span.start());
        parent.is_shared = true;
    }
    parent.epoch.version = child.epoch.version;
}

/// Gives the child the sessions of its slots, and the rows that its model needs.
pub(crate) fn halves(
    models: Models,
    view: &dyn View,
    mut parent: Descriptor,
    mut kept: SessionTotals,
    child: Descriptor,
) -> Result<Halves, EngineError> {
    let mut txn = Txn::new(view);
    narrow(&mut parent, &child);
    let tables = (parent.sessions, child.sessions);
    let given = match OnDemand::of(&child.span) {
        None => sessions::divide(&mut txn, view, tables, &mut kept, child.span.first_slot())?,
        Some(_) => {
            sessions::copy(&mut txn, view, tables)?;
            kept
        }
    };
    sessions::put_totals(&mut txn, tables.0, &kept);
    sessions::put_totals(&mut txn, tables.1, &given);
    models.of(&parent.span).split(&mut txn, &parent, &child)?;
    let rows = PreparedBatch::new(txn.into_batch())?;
    Ok(Halves {
        child,
        kept,
        given,
        rows,
    })
}
