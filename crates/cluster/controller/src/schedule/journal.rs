//! The schedulers' operations (moves, splits and merges of shards) that have ended lately, and those that are needed but
//! impossible. They are kept so that an administrator can see why shards change, or do not. Only the controller's leader has
//! them, in its memory.

use std::collections::VecDeque;

use quorate_proto::{OperationRow, OperationState, Reason, Task};
use quorate_store::Counters;

use super::operators::Operators;

/// The most operations of each kind that are listed: ended, and impossible.
const ROWS_MAX: usize = 200;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Journal {
    /// With the time at which each ended, the newest first.
    ended: VecDeque<(u64, OperationRow)>,
    blocked: Vec<OperationRow>,
}

impl Journal {
    pub(crate) fn note_ended(&mut self, now_us: u64, row: OperationRow) {
        self.ended.truncate(ROWS_MAX - 1);
        self.ended.push_front((now_us, row));
    }

    pub(crate) fn set_blocked(&mut self, mut rows: Vec<OperationRow>, counters: &mut Counters) {
        let is_repair = |row: &&OperationRow| row.reason.is_urgent();
        counters.repairs_blocked = rows.iter().filter(is_repair).count() as u64;
        rows.sort_by_key(|row| !row.reason.is_urgent());
        rows.truncate(ROWS_MAX);
        self.blocked = rows;
    }

    /// The impossible operations, then the running ones, then those that have ended.
    pub(crate) fn rows(&self, now_us: u64, operators: &Operators) -> Vec<OperationRow> {
        let aged = |since_us: u64, row: OperationRow| OperationRow {
            age_ms: now_us.saturating_sub(since_us) / 1000,
            ..row
        };
        let running = operators.running();
        let running = running.map(|running| aged(running.since_us, running.row(OperationState::Running)));
        let ended = self.ended.iter().map(|(at_us, row)| aged(*at_us, row.clone()));
        self.blocked.iter().cloned().chain(running).chain(ended).collect()
    }
}

/// Counts a completed operator by its kind.
pub(super) fn count_done(task: &Task, reason: Reason, counters: &mut Counters) {
    let counter = match (task, reason) {
        (Task::Split { .. } | Task::MoveDatabase { .. }, _) => &mut counters.splits_ordered,
        (Task::Merge { .. }, _) => &mut counters.merges_ordered,
        (_, Reason::Space) => &mut counters.moves_for_space,
        (_, Reason::Hot | Reason::HotLeader) => &mut counters.moves_for_load,
        (_, Reason::Far) => &mut counters.moves_for_distance,
        _ => return,
    };
    *counter += 1;
}
