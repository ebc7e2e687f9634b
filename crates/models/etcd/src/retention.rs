//! Automatic compaction. A key space has a *retention* of its own, or else that of the cluster.
//!
//! The shard's leader proposes [`Retain`] from time to time. For a retention by age, that also records which revision the
//! key space has at that time, in a *mark*. The marks are stored, so a new leader goes on where the last one has stopped.
//!
//! A quota takes precedence over a retention: rather than refuse puts, the key space gives up its oldest revisions early.

use quorate_model_common::Txn;
use quorate_proto::Retention;

use crate::compaction::{STEP_MAX, remove_events};
use crate::error::Stop;
use crate::messages::inner::{Mark, Retain, Retained, State, StoredRetention};
use crate::rows::{EventId, Rows};

/// The marks divide the age into so many parts. So history is kept for at most one such part too long.
pub const MARKS_PER_AGE: u64 = 16;

impl From<Retention> for StoredRetention {
    fn from(retention: Retention) -> Self {
        let (age_ms, revisions) = match retention {
            Retention::Forever => (0, 0),
            Retention::Age(ms) => (ms, 0),
            Retention::Revisions(count) => (0, count),
        };
        Self { age_ms, revisions }
    }
}

impl From<&StoredRetention> for Retention {
    fn from(stored: &StoredRetention) -> Self {
        match (stored.age_ms, stored.revisions) {
            (0, 0) => Self::Forever,
            (0, count) => Self::Revisions(count),
            (ms, _) => Self::Age(ms),
        }
    }
}

impl State {
    /// The retention that is in force.
    #[must_use]
    pub fn effective_retention(&self) -> Retention {
        let stored = self.retention.as_ref().or(self.cluster_retention.as_ref());
        stored.map_or(Retention::Forever, Retention::from)
    }

    /// Whether [`Retain`] would have no effect, now or later, in a cluster with this retention.
    #[must_use]
    pub fn needs_no_retaining(&self, of_cluster: Retention) -> bool {
        self.effective_retention() == Retention::Forever
            && (of_cluster == Retention::Forever || self.retention.is_some())
    }

    pub(crate) fn must_make_room(&self) -> bool {
        self.has_reached_quota()
            && !self.is_restoring
            && self.effective_retention() != Retention::Forever
            && (self.has_garbage() || self.compacted < self.revision)
    }

    /// Revision 1 has no events, so there is nothing to compact up to it.
    fn has_history_before(&self, revision: i64) -> bool {
        revision > self.compacted.max(1)
    }

    fn forget_before(&mut self, revision: i64) {
        if self.has_history_before(revision) {
            self.compacted = revision.min(self.revision);
        }
    }
}

/// Compacts as far as the retention allows, and tells when that is to be repeated if nobody writes meanwhile.
pub(crate) fn retain(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    call: &Retain,
) -> Result<Retained, Stop> {
    state.cluster_retention.clone_from(&call.cluster_retention);
    let before = rows.marks(txn)?;
    let (mut marks, mut next_ms) = (Vec::new(), None);
    match state.effective_retention() {
        Retention::Forever => {}
        Retention::Revisions(count) => state.forget_before(state.revision - i64::from(count)),
        Retention::Age(age_ms) => {
            marks.clone_from(&before);
            next_ms = follow_marks(state, &mut marks, age_ms, call.now_ms);
        }
    }
    if marks != before {
        rows.put_marks(txn, marks);
    }
    Ok(Retained {
        next_ms: if state.must_make_room() {
            Some(call.now_ms)
        } else {
            next_ms
        }
        .unwrap_or(0),
        state: Some(state.clone()),
    })
}

/// Compacts to the newest mark that is old enough, and adds one for the present. Returns when the next of either is due.
fn follow_marks(state: &mut State, marks: &mut Vec<Mark>, age_ms: u64, now_ms: u64) -> Option<u64> {
    let end_ms = |mark: &Mark| mark.at_ms.saturating_add(age_ms);
    if let Some(old) = marks.iter().rfind(|mark| end_ms(mark) <= now_ms) {
        state.forget_before(old.revision);
    }
    marks.retain(|mark| state.has_history_before(mark.revision));
    let mut mark_ms = match marks.last() {
        None => state.has_history_before(state.revision).then_some(now_ms),
        Some(last) => {
            (last.revision < state.revision).then(|| last.at_ms.saturating_add(age_ms / MARKS_PER_AGE))
        }
    };
    if mark_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
        marks.push(Mark {
            at_ms: now_ms,
            revision: state.revision,
        });
    }
    marks.first().map(end_ms).into_iter().chain(mark_ms).min()
}

/// Removes just enough of the oldest history of a key space that has a retention and has reached its quota. This follows each write in the
/// same log entry, so it keeps up however fast they come. It may take several entries, and puts are accepted meanwhile.
pub(crate) fn make_room(txn: &mut Txn<'_>, rows: &Rows, state: &mut State) -> Result<(), Stop> {
    if !state.must_make_room() {
        return Ok(());
    }
    let mut excess = state.used_bytes() - state.quota_bytes + 1;
    let (mut count, mut kept_from) = (0, state.revision);
    for found in rows.events(txn, state.sweep_cursor(), EventId::first_of(state.revision)) {
        let (id, change) = found?;
        count += 1;
        // What that revision has replaced no longer counts anyway.
        if id.revision != state.replaced_at {
            excess = excess.saturating_sub(change.garbage_bytes(state));
        }
        if excess == 0 || count == STEP_MAX {
            kept_from = id.revision + 1;
            break;
        }
    }
    state.compacted = state.compacted.max(kept_from);
    remove_events(txn, rows, state, count)
}
