//! Executes a leader's entries before they are committed, so that scripts can see their rows (X1).
//!
//! This uses the code that later applies the entries, on a script thread and a copy of the replica's state. Only the rows
//! are kept. Answers, messages and all other effects come from the real apply.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_raft::{Entry, Payload};
use quorate_storage::engine::EngineError;

use super::execute::{ENTRY_BYTES_PER_ROW, Limits, Run, data_of};
use super::operations::WorkingShard;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::spaces::FreshSpaces;
use crate::model::{Change, Execution, Executor, LogState, Model, Models, Notifications, Overlaid};
use crate::records::descriptor::Descriptor;

/// About the most rows that are read or written. Entries that need more take so long that waiting for their
/// commit costs less than executing them twice.
const ROWS_MAX: u64 = 1 << 16;

pub(crate) fn executor(host: &Host) -> Executor {
    let (models, spaces) = (host.models, host.spaces.fresh().clone());
    Box::new(move |descriptor, view, state, entries| {
        execute(models, descriptor, &spaces, view, state, entries)
    })
}

fn execute(
    models: Models,
    descriptor: &Descriptor,
    spaces: &FreshSpaces,
    view: Overlaid<'_>,
    state: LogState,
    entries: &[Entry],
) -> Result<Option<(LogState, Vec<Change>)>, EngineError> {
    let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    if (bytes / ENTRY_BYTES_PER_ROW) as u64 > ROWS_MAX {
        return Ok(None);
    }
    let budgeted = Budgeted::waiting(view.base, 0);
    let (view, mut model) = (view.on(&budgeted), Model::of(models, descriptor, state.last));
    let mut run = Run::without_results(
        Execution::new(&view, descriptor, state.sessions, Notifications::default(), None),
        WorkingShard::new(&mut model, descriptor, state.last, spaces),
    );
    let mut rows = 0;
    for entry in entries {
        let limits = Limits {
            entry_rows: ROWS_MAX.saturating_sub(rows),
            run_rows: ROWS_MAX,
        };
        match (data_of(entry), &entry.payload) {
            (Some(data), _) => match run.entry(&budgeted, entry, data, limits, &mut rows) {
                Ok(()) => {}
                Err(StoreError::Engine(error)) if !error.is_would_block() => return Err(error),
                // The budget is spent, or the entry is damaged, which applying it reports.
                Err(_) => return Ok(None),
            },
            (None, Payload::ConfChange(_)) => {
                (run.shard.applied.index, run.shard.applied.term) = (entry.index, entry.term)
            }
            // A split changes which keys the shard has.
            (None, Payload::Normal(_)) => return Ok(None),
        }
        // After a flush the keys have another prefix, which is chosen when the entry is applied.
        if run.execution.has_flushed() {
            return Ok(None);
        }
    }
    let output = run.execution.finish();
    let state = LogState {
        last: run.shard.applied,
        sessions: output.sessions,
    };
    Ok(Some((state, output.rows.changes)))
}
