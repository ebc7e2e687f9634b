//! Executes a leader's entries before they are committed, so that scripts can see their rows (X1).
//!
//! This uses the code that later applies the entries, on a script thread and a copy of the replica's state. Only the rows
//! are kept. Answers, messages and all other effects come from the real apply.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use std::borrow::Cow;

use quorate_model_common::Budgeted;
use quorate_proto::KeyEvents;
use quorate_raft::{Entry, Payload};
use quorate_storage::engine::EngineError;

use super::Replica;
use super::execute::{ENTRY_BYTES_PER_ROW, Limits, Run, data_of};
use crate::error::StoreError;
use crate::host::Host;
use crate::host::spaces::FreshSpaces;
use crate::model::{Applying, Change, Executor, LogState, Model, Overlaid};
use crate::records::descriptor::Descriptor;

/// About the most rows that are read or written. Entries that need more take so long that waiting for their
/// commit costs less than executing them twice.
const ROWS_MAX: u64 = 1 << 16;

impl Replica {
    pub(crate) fn executor(&self, host: &Host) -> Executor {
        let (descriptor, spaces) = (self.descriptor.clone(), host.spaces.fresh().clone());
        Box::new(move |view, state, entries| execute((&descriptor, &spaces), view, state, entries))
    }
}

fn execute(
    (descriptor, spaces): (&Descriptor, &FreshSpaces),
    view: Overlaid<'_>,
    state: LogState,
    entries: &[Entry],
) -> Result<Option<(LogState, Vec<Change>)>, EngineError> {
    let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
    if (bytes / ENTRY_BYTES_PER_ROW) as u64 > ROWS_MAX {
        return Ok(None);
    }
    let budgeted = Budgeted::waiting(view.base, 0);
    let (view, mut model) = (view.on(&budgeted), Model::of(descriptor, state.last));
    let mut run = Run {
        state: Applying::new(&view, None, KeyEvents::default()),
        model: &mut model,
        descriptor: Cow::Borrowed(descriptor),
        applied: state.last,
        sessions: state.sessions,
        spaces,
        is_tracked: false,
        dropped: Vec::new(),
        results: Vec::new(),
        keeps_results: false,
        session: None,
    };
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
                (run.applied.index, run.applied.term) = (entry.index, entry.term)
            }
            // A split changes which keys the shard has.
            (None, Payload::Normal(_)) => return Ok(None),
        }
        // After a flush the keys have another prefix, which is chosen when the entry is applied.
        if !run.dropped.is_empty() {
            return Ok(None);
        }
    }
    run.close_session();
    let state = LogState {
        last: run.applied,
        sessions: run.sessions,
    };
    Ok(Some((state, run.state.txn.into_batch().changes)))
}
