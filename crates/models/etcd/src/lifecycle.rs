//! Creates and deletes etcd key spaces. Each looks like an etcd of its own, and has a name; the default one's is empty.
//! `State` is its metadata row, and `Rows` builds the engine keys of all its rows.
//!
//! A deletion takes effect at once, and the shard's leader then purges the rows in small log entries. Only after that can the
//! name be used again. The new key space has another id, so calls that name the old one's are refused.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_storage::engine::EngineError;

use crate::error::{Error, Stop};
use crate::messages::inner::{Create, State};
use crate::name::Name;
use crate::rows::Rows;
use crate::writer::step_of;

const CLEARED_ROWS_MAX: usize = 4_096;
/// A value of [`State::clear_from`] that precedes all rows.
pub(crate) const FIRST_ROW: Bytes = Bytes::from_static(&[0]);

impl State {
    /// The state of a key space that has never been written, as in a new etcd.
    pub(crate) fn new(id: u64, quota_bytes: u64) -> Self {
        Self {
            revision: 1,
            compacted: -1,
            id,
            quota_bytes,
            ..Self::default()
        }
    }

    /// The same key space, as if it had never been written.
    pub(crate) fn emptied(&self) -> Self {
        Self {
            recoveries: self.recoveries,
            overhead_from: self.overhead_after(0),
            retention: self.retention.clone(),
            cluster_retention: self.cluster_retention.clone(),
            ..Self::new(self.id, self.quota_bytes)
        }
    }

    /// Whether a forced recovery (after its shard lost its majority) has left the key space without keys and leases, and
    /// nobody has written to it since.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.revision == self.recovered_at && self.used_bytes() == 0
    }

    /// Whether a restore would replace nothing of value. What an interrupted one has left does not count.
    #[must_use]
    pub fn may_be_restored(&self) -> bool {
        self.import.is_none() && (self.is_unused() || self.is_lost() || self.is_restoring)
    }

    /// Whether the key space has never had a key, and has no lease.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.revision == 1 && self.leases == 0 && !self.is_restoring
    }
}

pub(crate) fn create(txn: &mut Txn<'_>, rows: &Rows, create: &Create) -> Result<State, Stop> {
    Name::at(rows.name()).ok_or(Error::InvalidName)?;
    match rows.state(txn)? {
        Some(old) if old.is_deleted => Err(Error::BeingDeleted.into()),
        Some(_) => Err(Error::KeySpaceExists.into()),
        None => {
            let state = State {
                is_restoring: create.is_for_restore,
                recoveries: create.recoveries,
                cluster_retention: create.cluster_retention.clone(),
                overhead_from: create.counts_overhead.into(),
                ..State::new(create.id, create.quota_bytes)
            };
            rows.put_state(txn, &state);
            Ok(state)
        }
    }
}

/// Deletes a key space, or goes on with its deletion.
pub(crate) fn delete(txn: &mut Txn<'_>, rows: &Rows, mut state: State) -> Result<State, Stop> {
    if !std::mem::replace(&mut state.is_deleted, true) {
        state.clear_from = FIRST_ROW;
        if !rows.marks(txn)?.is_empty() {
            rows.put_marks(txn, Vec::new());
        }
    }
    clear_some_rows(txn, rows, &mut state)?;
    if !state.clear_from.is_empty() {
        rows.put_state(txn, &state);
    } else if rows.name().is_empty() {
        // The default key space always exists, so it begins anew.
        let id = state.id.wrapping_add(1);
        rows.put_state(
            txn,
            &State {
                id,
                ..state.emptied()
            },
        );
    } else {
        rows.delete_state(txn);
    }
    Ok(state)
}

/// Removes the next rows from [`State::clear_from`] on, which is empty after the last.
pub(crate) fn clear_some_rows(txn: &mut Txn<'_>, rows: &Rows, state: &mut State) -> Result<(), EngineError> {
    let rest = rows.all(txn, &state.clear_from);
    let (found, next) = step_of(txn, rest, CLEARED_ROWS_MAX, |(_, row)| row.len())?;
    found.into_iter().for_each(|(_, row)| txn.delete(row));
    state.clear_from = next.map_or_else(Bytes::new, |(cursor, _)| cursor);
    Ok(())
}
