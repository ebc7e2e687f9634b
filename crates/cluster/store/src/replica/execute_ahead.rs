//! Executes a leader's entries before they are committed, for a model that runs requests before it proposes them (X1).
//!
//! This uses the code that later applies the entries, on any thread and a copy of the replica's state. Only the rows
//! are kept. Answers, messages and all other effects come from the real apply.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_proto::{SessionTotals, limits};
use quorate_raft::{Entry, Payload};
use quorate_storage::engine::{EngineError, View};

use super::execute::{ENTRY_BYTES_PER_ROW, Limits, Run, data_of};
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{FreshSpaces, Models, WorkingShard};
use crate::records::descriptor::{Applied, Descriptor};

/// A row and its new value; `None` removes it.
pub type Change = (Bytes, Option<Bytes>);

/// A shard's state after some entry, besides its rows.
#[derive(Clone, Copy, Debug)]
pub struct LogState {
    /// The last entry that the state includes.
    pub last: Applied,
    /// The totals of the table of sessions.
    pub sessions: SessionTotals,
}

/// Executes entries ahead of their commit.
pub struct LookAhead {
    models: Models,
    spaces: FreshSpaces,
}

impl LookAhead {
    pub(crate) fn new(host: &Host) -> Self {
        Self {
            models: host.models,
            spaces: host.spaces.fresh().clone(),
        }
    }

    /// Executes the entries that follow `state`, whose rows `view` shows. It must read the engine through `budgeted`. Returns the
    /// state after them and the rows that they change, or `None` if the caller must wait until they are applied.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read.
    pub fn execute(
        &self,
        descriptor: &Descriptor,
        (view, budgeted): (&dyn View, &Budgeted<'_>),
        state: LogState,
        entries: &[Entry],
    ) -> Result<Option<(LogState, Vec<Change>)>, EngineError> {
        let rows_max = limits::current().rows_ahead;
        let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        if (bytes / ENTRY_BYTES_PER_ROW) as u64 > rows_max {
            return Ok(None);
        }
        let mut model = self.models.of(&descriptor.span).open(descriptor, state.last);
        let shard = WorkingShard::new(descriptor, state.last, &self.spaces);
        let mut run = Run::without_results(
            view,
            (descriptor, state.sessions),
            shard,
            (self.models, &mut *model),
        );
        run.execution.is_ahead = true;
        let mut rows = 0;
        for entry in entries {
            let limits = Limits {
                entry_rows: rows_max.saturating_sub(rows),
                run_rows: rows_max,
            };
            match (data_of(entry), &entry.payload) {
                (Some(data), _) => match run.entry(budgeted, entry, data, limits, &mut rows) {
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
            if run.execution.flushes() > 0 {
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
}
