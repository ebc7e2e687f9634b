//! Compaction forgets the history before a revision.
//!
//! The request only stores that revision. Later, the *sweep* removes the rows in small log entries. It goes through the
//! old events, each of which names the version that it has replaced, so its work is proportional to the garbage. The events
//! of the compacted revision itself stay, because a watch may start there.

use quorate_model_common::Txn;

use crate::error::{Error, Stop};
use crate::messages::inner::State;
use crate::rows::{EventId, Rows};
use crate::writer::step_of;

/// A step of the sweep removes this many events, and an eighth more than were added since the step before. So it
/// outruns the writers, and takes a fixed share of their work.
const STEP_MIN: u64 = 64;
pub(crate) const STEP_MAX: u64 = 8_192;

impl State {
    pub(crate) fn sweep_cursor(&self) -> EventId {
        EventId {
            revision: self.swept_revision,
            position: self.swept_position,
        }
    }

    /// The first revision at which a watch can start.
    #[must_use]
    pub fn first_event(&self) -> i64 {
        self.compacted.max(self.swept_revision)
    }

    /// Whether the sweep has work.
    #[must_use]
    pub fn has_garbage(&self) -> bool {
        self.swept_revision < self.compacted
    }
}

pub(crate) fn compact(state: &mut State, revision: i64) -> Result<State, Stop> {
    if revision <= state.compacted {
        return Err(Error::Compacted.into());
    } else if revision > state.revision {
        return Err(Error::FutureRevision.into());
    }
    if !state.has_garbage() {
        state.new_events = 0;
    }
    state.compacted = revision;
    Ok(state.clone())
}

pub(crate) fn sweep(txn: &mut Txn<'_>, rows: &Rows, state: &mut State) -> Result<State, Stop> {
    let new_events = state.new_events;
    let step = (STEP_MIN + new_events + new_events / 8).min(STEP_MAX);
    remove_events(txn, rows, state, step)?;
    state.new_events = new_events.saturating_sub(step);
    Ok(State {
        new_events,
        ..state.clone()
    })
}

/// Removes up to `count` of the compacted events, the oldest first, with the versions that they have replaced.
pub(crate) fn remove_events(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    count: u64,
) -> Result<(), Stop> {
    let end = EventId::first_of(state.first_event());
    let old = rows.events(txn, state.sweep_cursor(), end);
    let (old, next) = step_of(txn, old, count as usize, |(_, change)| change.key.len())?;
    let next = next.map_or(end, |(id, _)| id);
    for (id, change) in old {
        let key = &change.key;
        rows.delete_event(txn, id);
        state.bytes -= change.garbage_bytes(state);
        if id.revision == state.replaced_at {
            state.replaced_bytes -= change.garbage_bytes(state);
        }
        if let Some((replaced, _)) = change.replaced {
            rows.delete_version(txn, key, replaced);
        }
        // All older versions are gone now, so the tombstone has nothing left to hide.
        if change.is_delete {
            rows.delete_version(txn, key, id);
            if rows.head(txn, key)?.is_some_and(|head| head.id == id) {
                rows.delete_head(txn, key);
            }
        }
    }
    // A full key space cannot make a further revision, so what its last delete has replaced must stop counting now.
    if next == end
        && end.revision == state.compacted
        && std::mem::replace(&mut state.replaced_at, end.revision) != end.revision
    {
        state.replaced_bytes = 0;
        for found in rows.events(txn, end, EventId::first_of(end.revision + 1)) {
            state.replaced_bytes += found?.1.garbage_bytes(state);
        }
    }
    (state.swept_revision, state.swept_position) = (next.revision, next.position);
    Ok(())
}
