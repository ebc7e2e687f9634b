//! Imports a running etcd with its revisions: a copy of one revision, then the events since, and at last the leases.
//!
//! Clients are refused until the import ends. Its position is in the key space's state, and moves in the same log entry as
//! the data. So any importer can resume, and a step that is sent twice runs once.

use bytes::Bytes;
use quorate_model_common::Txn;

use crate::backup::{check_page, load_leases, load_pairs};
use crate::check::{check_pair, require};
use crate::compaction::sweep;
use crate::error::{Error, Stop};
use crate::leases::TTL_MIN;
use crate::lifecycle::{FIRST_ROW, clear_some_rows};
use crate::messages::etcd::{Event, EventType, KeyValue};
use crate::messages::inner::{BackupPage, BeginImport, Import, ImportStep, Lease, State};
use crate::rows::{Record, Rows};
use crate::writer::Writer;

/// No client can compact during an import, so it keeps only this much of the history.
const KEPT_REVISIONS: i64 = 100_000;

impl State {
    /// The newest revision that an unfinished import has whole. `None` without an import, and while it copies.
    #[must_use]
    pub fn imported_revision(&self) -> Option<i64> {
        let import = self.import.as_ref().filter(|import| import.next_key.is_empty())?;
        Some(self.revision - i64::from(import.position > 0))
    }
}

/// Applies one step of an importer. `run` identifies the importer's process, which numbers its steps. `next_key` is where
/// the copy goes on, and is empty once that is complete. `position` counts the events so far of a revision that came in
/// several steps.
pub(crate) fn step(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    step: &ImportStep,
) -> Result<State, Stop> {
    let mut import = match (
        state.import.clone().filter(|import| import.run == step.run),
        &step.begin,
    ) {
        (Some(import), _) if step.number <= import.step => return Ok(state.clone()),
        (Some(import), None) if step.number - 1 == import.step => import,
        (None, Some(from)) => begin(state, from)?,
        _ => return Err(Error::OtherImport.into()),
    };
    (import.run, import.step) = (step.run, step.number);
    let page = BackupPage {
        revision: state.revision,
        leases: step.leases.clone(),
        kvs: step.kvs.clone(),
        ..BackupPage::default()
    };
    check_page(&page)?;
    require(
        !state.is_full() || step.kvs.is_empty() && step.events.is_empty(),
        Error::NoSpace,
    )?;
    if !state.clear_from.is_empty() {
        clear_some_rows(txn, rows, state)?;
    }
    if !step.kvs.is_empty() || step.ends_copy {
        require(
            state.clear_from.is_empty() && !import.next_key.is_empty(),
            Error::Malformed,
        )?;
        load_pairs(txn, rows, state, &step.kvs)?;
        let last = step.kvs.last().filter(|_| !step.ends_copy);
        import.next_key = last.map_or_else(Bytes::new, |last| [&last.key[..], &[0]].concat().into());
    }
    let needs_copy = !step.events.is_empty() || !step.leases.is_empty() || step.ends;
    require(!needs_copy || import.next_key.is_empty(), Error::Malformed)?;
    if !step.events.is_empty() {
        for event in &step.events {
            import.position = replay(txn, rows, state, &import, event)?;
        }
        if !step.is_cut {
            import.position = 0;
        }
        state.compacted = state.compacted.max(state.revision - KEPT_REVISIONS);
        sweep(txn, rows, state)?;
    }
    if step.clears_leases {
        let leases = rows.leases(txn, 0).collect::<Result<Vec<_>, _>>()?;
        leases.iter().for_each(|lease| rows.delete_lease(txn, lease.id));
        state.leases = 0;
    }
    load_leases(txn, rows, state, &step.leases)?;
    if step.ends {
        require(import.position == 0, Error::Malformed)?;
        add_ended_leases(txn, rows, state)?;
    }
    (state.is_restoring, state.import) = (!step.ends, (!step.ends).then_some(import));
    Ok(state.clone())
}

/// Takes over an import, or begins a new copy.
fn begin(state: &mut State, from: &BeginImport) -> Result<Import, Error> {
    let last = state.import.take();
    require(last.is_some() || state.is_unused(), Error::NotEmpty)?;
    require(
        last.as_ref().map_or(0, |last| last.run) == from.last_run,
        Error::OtherImport,
    )?;
    if from.revision == 0 {
        return last
            .filter(|last| last.source == from.source && last.prefixes == from.prefixes)
            .ok_or(Error::OtherImport);
    }
    *state = State {
        revision: from.revision,
        compacted: from.revision,
        // The copy has the keys of its revision, but not that revision's events.
        swept_revision: from.revision.saturating_add(1),
        clear_from: FIRST_ROW,
        restore: state.restore,
        overhead_from: state.overhead_after(from.revision),
        ..state.emptied()
    };
    Ok(Import {
        source: from.source,
        next_key: Bytes::from_static(&[0]),
        prefixes: from.prefixes.clone(),
        ..Import::default()
    })
}

/// Repeats a change of the source at the import's position. Returns the position after it.
///
/// Each revision of etcd has an event, and each version follows from the one before. So a gap in the stream is noticed.
fn replay(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    import: &Import,
    event: &Event,
) -> Result<u32, Stop> {
    let pair @ KeyValue { key, .. } = event.kv.as_ref().ok_or(Error::Malformed)?;
    let is_imported =
        import.prefixes.is_empty() || import.prefixes.iter().any(|prefix| key.starts_with(prefix));
    if is_imported {
        check_pair(pair)?;
    }
    let position = if pair.mod_revision == state.revision {
        import.position
    } else {
        0
    };
    require(
        position > 0 || pair.mod_revision == state.revision + 1,
        Error::Diverged,
    )?;
    if !is_imported {
        state.revision = pair.mod_revision;
        return Ok(position + 1);
    }
    let old = rows.head(txn, key)?.filter(Record::is_live);
    let mut writer = Writer::at(txn, rows, state, position);
    if event.r#type == EventType::DELETE {
        writer.delete(key, old.ok_or(Error::Diverged)?);
    } else {
        let new = writer.put(key, old, &pair.value, pair.lease);
        require(
            (new.create_revision, new.version) == (pair.create_revision, pair.version),
            Error::Diverged,
        )?;
    }
    Ok(position + 1)
}

/// Gives the shortest TTL to each lease that a key has but that was not imported. The source's leases were listed after the
/// last event, so such a lease has ended there since, and must expire here too.
fn add_ended_leases(txn: &mut Txn<'_>, rows: &Rows, state: &mut State) -> Result<(), Stop> {
    let mut from_id = Some(0);
    while let Some(id) = from_id
        .map(|from| rows.next_attached_lease(txn, from))
        .transpose()?
        .flatten()
    {
        if rows.lease(txn, id)?.is_none() {
            load_leases(
                txn,
                rows,
                state,
                &[Lease {
                    id,
                    ttl: TTL_MIN,
                    ..Lease::default()
                }],
            )?;
        }
        from_id = id.cast_unsigned().checked_add(1);
    }
    Ok(())
}
