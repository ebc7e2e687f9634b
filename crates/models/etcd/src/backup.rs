//! Backup and restore of an etcd key space, page by page. A backup has the leases and the present keys, with their revisions
//! and versions, but no history.
//!
//! A restore clears the key space, loads the pages, and opens it again. Clients are refused meanwhile. It then has a
//! revision that no client can have seen.

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_model_common::Txn;
use quorate_proto::ordered::OrderedPiece;
use quorate_storage::engine::{EngineError, View};

use crate::check::check_pair;
use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::leases::{granted_ttl, some_leases};
use crate::lifecycle::{FIRST_ROW, clear_some_rows};
use crate::messages::etcd::{Empty, KeyValue};
use crate::messages::inner::{BackupPage, Lease, RestoreStep, State};
use crate::name::Name;
use crate::range::{live, page_bytes};
use crate::revisions::{self, REVISION_MAX};
use crate::rows::{EventId, Record, Rows};

/// The first byte of a cursor says what follows: the next lease's id, or the next key.
const LEASES: u8 = 0;
const KEYS: u8 = 1;

/// Reads a page of a backup, and the cursor of the next one. The first cursor is empty. If the key space does not exist,
/// its only page is empty too.
///
/// # Errors
/// If the engine cannot be read, or a row is damaged.
pub fn backup_page(
    view: &dyn View,
    rows: &Rows,
    cursor: &[u8],
) -> Result<(BackupPage, Option<Bytes>), EngineError> {
    let Some(state) = rows.state(view)?.filter(|state| !state.is_deleted) else {
        return Ok((BackupPage::default(), None));
    };
    let mut page = BackupPage {
        revision: state.revision,
        name: rows.name().to_vec().into(),
        quota_bytes: state.quota_bytes,
        retention: state.retention.clone(),
        is_unfinished: state.is_restoring,
        is_first: cursor.is_empty(),
        ..BackupPage::default()
    };
    let mut next = None;
    if let [KEYS, start @ ..] = cursor {
        let mut bytes = 0;
        for found in live(view, rows, Keys::From(start), 0, false) {
            let (key, record) = found?;
            if bytes >= page_bytes() / 4 {
                next = Some([&[KEYS], &key[..]].concat());
                break;
            }
            page.kvs.push(rows.version(view, &key, record.id)?);
            bytes += page.kvs.last().map_or(0, Message::encoded_len);
        }
    } else {
        let from_id = cursor.get(1..).and_then(|mut id| id.try_get_u64().ok());
        let (leases, has_more) = some_leases(view, rows, from_id.unwrap_or(0))?;
        next = Some(match leases.last().filter(|_| has_more) {
            Some(last) => [&[LEASES], &(last.id.cast_unsigned() + 1).to_be_bytes()[..]].concat(),
            None => vec![KEYS],
        });
        // A restored lease has its whole TTL again, so that its holder can come back.
        let renewed = |Lease { id, ttl, .. }| Lease {
            id,
            ttl,
            ..Lease::default()
        };
        page.leases = leases.into_iter().map(renewed).collect();
    }
    Ok((page, next.map(Bytes::from)))
}

impl State {
    /// Whether the restore that is under way is known to be that of another process than `run`.
    #[must_use]
    pub fn is_restored_by_another(&self, run: u64) -> bool {
        self.restore_run != run && self.restore_run != 0 && run != 0
    }
}

impl BackupPage {
    /// The page as a backup has it.
    #[must_use]
    pub fn into_piece(self) -> OrderedPiece {
        OrderedPiece::EtcdPage(self.encode_to_vec().into())
    }
}

/// Checks that a page has only what a key space can hold.
///
/// # Errors
/// If it has not.
pub fn check_page(page: &BackupPage) -> Result<(), Error> {
    let is_lease = |lease: &Lease| {
        lease.id != 0 && granted_ttl(lease.ttl) == Ok(lease.ttl) && lease.used_ms == 0 && lease.at.is_none()
    };
    let mut is_sound = (1..=REVISION_MAX).contains(&page.revision) && page.leases.iter().all(is_lease);
    Name::at(&page.name).ok_or(Error::InvalidName)?;
    for pair in &page.kvs {
        check_pair(pair)?;
        is_sound &= (1..=pair.mod_revision).contains(&pair.create_revision)
            && pair.mod_revision <= page.revision
            && (1..=REVISION_MAX).contains(&pair.version);
    }
    is_sound.then_some(()).ok_or(Error::Malformed)
}

/// The first phase of a restore. Restores are numbered: this begins one if the step has the next number. It then deletes
/// some of the key space's old rows, and is repeated until none is left.
pub(crate) fn clear(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    step: &RestoreStep,
) -> Result<State, Stop> {
    if step.restore == state.restore + 1 {
        (state.restore, state.is_restoring, state.clear_from) = (step.restore, true, FIRST_ROW);
        (state.bytes, state.leases, state.import) = (0, 0, None);
        state.restore_run = step.run;
    }
    if step.restore == state.restore && state.import.is_none() && !state.clear_from.is_empty() {
        clear_some_rows(txn, rows, state)?;
    }
    Ok(state.clone())
}

/// The second phase of a restore: stores a page. The key space must have been cleared.
pub(crate) fn load(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    page: &BackupPage,
) -> Result<Empty, Stop> {
    check_page(page)?;
    if !state.is_restoring || state.import.is_some() || !state.clear_from.is_empty() {
        return Err(Error::NotRestoring.into());
    } else if state.is_restored_by_another(page.run) {
        return Err(Error::OtherImport.into());
    }
    state.revision = state.revision.max(page.revision);
    state.quota_bytes = page.quota_bytes;
    state.retention.clone_from(&page.retention);
    load_leases(txn, rows, state, &page.leases)?;
    load_pairs(txn, rows, state, &page.kvs)?;
    Ok(Empty {})
}

pub(crate) fn load_leases(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    leases: &[Lease],
) -> Result<(), EngineError> {
    for lease in leases {
        state.leases += u64::from(rows.lease(txn, lease.id)?.is_none());
        rows.put_lease(txn, lease);
    }
    Ok(())
}

/// Stores keys with the revisions that they have, and without events.
pub(crate) fn load_pairs(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    pairs: &[KeyValue],
) -> Result<(), EngineError> {
    for pair in pairs {
        // A page that is sent twice changes nothing.
        if rows.head(txn, &pair.key)?.is_some() {
            continue;
        }
        let record = Record {
            id: EventId::first_of(pair.mod_revision),
            create_revision: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            value_bytes: pair.value.len() as u32,
        };
        rows.put_version(txn, &pair.key, &record, &pair.value);
        rows.reattach(txn, &pair.key, 0, pair.lease);
        state.bytes += (pair.key.len() + pair.value.len()) as u64;
    }
    Ok(())
}

/// Ends a restore, and raises the revision. A step that is repeated or comes too early changes nothing.
pub(crate) fn open(state: &mut State, step: &RestoreStep, stamp_ms: u64) -> Result<State, Stop> {
    if !state.is_restoring
        || state.import.is_some()
        || step.restore != state.restore
        || state.is_restored_by_another(step.run)
        || !state.clear_from.is_empty()
    {
        return Ok(state.clone());
    }
    let revision = match step.keeps_revision_short {
        true => revisions::unseen(state.revision, stamp_ms),
        false => revisions::long(state.revision, stamp_ms),
    };
    *state = State {
        revision,
        compacted: revision,
        swept_revision: revision,
        bytes: state.bytes,
        leases: state.leases,
        restore: state.restore,
        overhead_from: state.overhead_after(revision),
        ..state.emptied()
    };
    Ok(state.clone())
}
