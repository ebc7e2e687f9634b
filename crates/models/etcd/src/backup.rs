//! Backups have the leases and the present keys, with their revisions and versions, but no history.
//!
//! A restore clears the key space, loads the pages, and opens it again. Clients are refused meanwhile. It then has a
//! revision that no client can have seen, and all earlier ones count as compacted. So every watcher learns that it must
//! list again, and no cache keeps changes that the restore has undone.

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_model_common::Txn;
use quorate_storage::engine::{EngineError, View};

use crate::check::check_key;
use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::leases::{granted_ttl, some_leases};
use crate::messages::etcd::Empty;
use crate::messages::inner::{BackupPage, Lease, RestoreStep, State};
use crate::range::{live, page_bytes};
use crate::rows::{EventId, Record, Rows};

/// The first byte of a cursor says what follows: the next lease's id, or the next key.
const LEASES: u8 = 0;
const KEYS: u8 = 1;

const CLEARED_ROWS_MAX: usize = 4_096;
/// The least by which a restore raises the revision.
const REVISION_GAP: i64 = 1_000_000_000;
/// A backup with a higher revision is refused, so that counting on from it cannot overflow.
const REVISION_MAX: i64 = i64::MAX / 2;

/// Reads a page of a backup, and the cursor of the next one. The first cursor is empty.
///
/// # Errors
/// If the engine cannot be read, or a row is damaged.
pub fn backup_page(
    view: &dyn View,
    rows: &Rows,
    cursor: &[u8],
) -> Result<(Bytes, Option<Bytes>), EngineError> {
    let mut page = BackupPage {
        revision: rows.state(view)?.revision,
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
    Ok((page.encode_to_vec().into(), next.map(Bytes::from)))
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
    for pair in &page.kvs {
        check_key(&pair.key)?;
        is_sound &= (1..=pair.mod_revision).contains(&pair.create_revision)
            && pair.mod_revision <= page.revision
            && (1..=REVISION_MAX).contains(&pair.version);
    }
    is_sound.then_some(()).ok_or(Error::Malformed)
}

/// Begins a restore if the step has the next number, and deletes some of the rows that the present restore has left.
pub(crate) fn clear(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    step: &RestoreStep,
) -> Result<State, Stop> {
    if step.restore == state.restore + 1 {
        (state.restore, state.is_restoring, state.bytes) = (step.restore, true, 0);
        state.clear_from = Bytes::from_static(&[0]);
    }
    if step.restore == state.restore && !state.clear_from.is_empty() {
        let found = rows.all(txn, &state.clear_from).take(CLEARED_ROWS_MAX + 1);
        let mut found = found.collect::<Result<Vec<_>, _>>()?;
        let rest = found.split_off(found.len().min(CLEARED_ROWS_MAX));
        found.into_iter().for_each(|(_, row)| txn.delete(row));
        state.clear_from = rest.first().map_or_else(Bytes::new, |(cursor, _)| cursor.clone());
    }
    Ok(state.clone())
}

pub(crate) fn load(
    txn: &mut Txn<'_>,
    rows: &Rows,
    state: &mut State,
    page: &BackupPage,
) -> Result<Empty, Stop> {
    check_page(page)?;
    if !state.is_restoring || !state.clear_from.is_empty() {
        return Err(Error::NotRestoring.into());
    }
    state.revision = state.revision.max(page.revision);
    page.leases.iter().for_each(|lease| rows.put_lease(txn, lease));
    for pair in &page.kvs {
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
    Ok(Empty {})
}

/// The lost cluster may have counted on after the backup, and so may an earlier restore of it. But none has made a million
/// revisions a second. So the time in microseconds is above them all. It is exact as a JSON number until the year 2255.
pub(crate) fn open(state: &mut State, step: &RestoreStep, stamp_ms: u64) -> Result<State, Stop> {
    if !state.is_restoring || step.restore != state.restore || !state.clear_from.is_empty() {
        return Ok(state.clone());
    }
    let by_time = stamp_ms.saturating_mul(1000).min(REVISION_MAX.cast_unsigned());
    let revision = (state.revision + REVISION_GAP).max(by_time.cast_signed());
    *state = State {
        revision,
        compacted: revision,
        swept_revision: revision,
        bytes: state.bytes,
        restore: state.restore,
        ..State::default()
    };
    Ok(state.clone())
}
