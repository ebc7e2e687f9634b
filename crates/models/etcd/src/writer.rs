//! Writes the puts and deletes that make up one revision of an etcd key space, with the events that watches read.
//! Each change stores a version of its key (a `Record` and the value) and an event, and updates the key space's
//! `State`.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_common::txn::ROW_BYTES;
use quorate_storage::engine::EngineError;

use crate::messages::inner::State;
use crate::rows::{Change, EventId, Record, Rows};

/// A delete of many keys reads so many at a time. Its rows go to disk if they are many, so it needs bounded memory.
pub(crate) const DELETES_PER_STEP: usize = 256;

/// The first key after this one.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The changes that share a revision. The key space's revision rises with the first of them.
pub(crate) struct Writer<'a, 'b> {
    pub(crate) txn: &'a mut Txn<'b>,
    pub(crate) rows: &'a Rows,
    pub(crate) state: &'a mut State,
    next: EventId,
}

impl<'a, 'b> Writer<'a, 'b> {
    pub(crate) fn new(txn: &'a mut Txn<'b>, rows: &'a Rows, state: &'a mut State) -> Self {
        Self::at(txn, rows, state, 0)
    }

    /// Continues the present revision, which has `position` changes so far. With 0, begins the next revision.
    pub(crate) fn at(txn: &'a mut Txn<'b>, rows: &'a Rows, state: &'a mut State, position: u32) -> Self {
        let next = EventId {
            revision: state.revision + i64::from(position == 0),
            position,
        };
        Self {
            txn,
            rows,
            state,
            next,
        }
    }

    /// Sets a key, and returns the new version. `old` is its version so far, if it exists.
    pub(crate) fn put(&mut self, key: &Bytes, old: Option<Record>, value: &[u8], lease: i64) -> Record {
        let record = Record {
            id: self.next,
            create_revision: old.map_or(self.next.revision, |old| old.create_revision),
            version: old.map_or(1, |old| old.version + 1),
            lease,
            value_bytes: value.len() as u32,
        };
        self.change(key, old, record, value);
        record
    }

    /// Deletes a key that exists.
    pub(crate) fn delete(&mut self, key: &Bytes, old: Record) {
        self.change(
            key,
            Some(old),
            Record {
                id: self.next,
                ..Record::default()
            },
            &[],
        );
    }

    fn change(&mut self, key: &Bytes, old: Option<Record>, new: Record, value: &[u8]) {
        assert!(
            old.is_none_or(|old| old.is_live() && old.id < new.id),
            "{new:?} replaces {old:?}"
        );
        let change = Change {
            key: key.clone(),
            is_delete: !new.is_live(),
            replaced: old.map(|old| (old.id, old.value_bytes)),
        };
        self.rows.put_version(self.txn, key, &new, value);
        self.rows.put_event(self.txn, new.id, &change);
        self.rows
            .reattach(self.txn, key, old.map_or(0, |old| old.lease), new.lease);
        self.next.position += 1;
        self.state.revision = new.id.revision;
        self.state.new_events += 1;
        self.state.bytes += (key.len() + value.len()) as u64;
        if new.is_live() {
            self.state.bytes += self.state.overhead_at(new.id.revision);
        }
    }
}

/// The items that one step of a removal handles, and the next one. They are `count`, or fewer if their keys are long.
pub(crate) fn step_of<T>(
    txn: &Txn<'_>,
    mut items: impl Iterator<Item = Result<T, EngineError>>,
    count: usize,
    key_bytes: impl Fn(&T) -> usize,
) -> Result<(Vec<T>, Option<T>), EngineError> {
    let bytes_max = txn.budget().map_or(u64::MAX, |budget| budget.bytes / 16);
    let (mut step, mut bytes) = (Vec::new(), 0);
    while let Some(item) = items.next().transpose()? {
        if step.len() == count || bytes > bytes_max {
            return Ok((step, Some(item)));
        }
        bytes += (key_bytes(&item) + ROW_BYTES) as u64;
        step.push(item);
    }
    Ok((step, None))
}
