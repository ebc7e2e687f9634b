//! Encodes and decodes the *rows* (key-value pairs in shard 0) in which the state of the controller, Quorate's placement
//! service, is stored. A *config* is a numbered version of the desired placement, and a *border* is where two shards meet.
//!
//! ```text
//! 'a'  ->  a setting of releases up to 0.1.5, whether writes over several slots are atomic: version:u8 is_on:u8
//! 'b'  ->  what the cluster began with: version:u8, FirstState
//! 'c' num:u64 BE  ->  what the config of that number changed: version:u8, Delta. Configs 0 and 1 have no row, since they
//!         follow from what the cluster began with
//! 'd' store:u64 BE  ->  what the store is used for: version:u8, Service; no row for an active store
//! 'g'  ->  the safe point and its holds: version:u8, SafePoint; no row before their first change
//! 'i'  ->  the next id: version:u8 next_id:u64 LE
//! 'k' shard:u64 BE  ->  the shard with which a key space began: version:u8, FirstRegion
//! 'm'  ->  the borders that the scheduler has removed: version:u8 (slot:u16 LE)*; no row while there are none
//! 'p'  ->  how recent the archive and the last backup are: version:u8, Copies; no row before the first report
//! 'q'  ->  the archives: version:u8, TrackedArchives; no row while no archiver has reported an id
//! 'r' shard:u64 BE  ->  how the shard went on after it lost its majority: version:u8, Recovery
//! 's' store:u64 BE  ->  the store's newest registration: version:u8, StoreRecord
//! 'version of the cluster: start a newer quorate'  ->  the version that the cluster has switched to: version:u8 number:u16 LE;
//!         no row before the first switch
//! 't'  ->  the newest window of timestamps: version:u8 term:u64 LE start:u64 LE end:u64 LE
//! 'u'  ->  the users: version:u8, Users; no row before their first change
//! ```

use std::collections::BTreeSet;
use std::fmt::Display;

use bytes::{Buf, Bytes};
use quorate_proto::{
    CLUSTER_VERSION_FIRST, CLUSTER_VERSION_MAX, Copies, Delta, FirstRegion, FirstState, Recovery, SafePoint,
    Service, StoreRecord, TrackedArchives, Users, decode_copies, decode_delta, decode_first_region,
    decode_first_state, decode_recovery, decode_safe_point, decode_service, decode_store_record,
    decode_tracked_archives, decode_users, encode_copies, encode_delta, encode_first_region,
    encode_first_state, encode_recovery, encode_safe_point, encode_service, encode_store_record,
    encode_tracked_archives, encode_users,
};
use quorate_raft::Term;
use quorate_storage::StoreId;

use crate::timestamps::Window;

/// The row of the cluster's initial parameters.
pub(crate) const FIRST: &[u8] = b"b";
/// The row that says whether writes over several slots are atomic.
pub(crate) const ATOMIC: &[u8] = b"a";
/// The row that says how recent the archive and the last backup are.
pub(crate) const COPIES: &[u8] = b"p";
/// The row of the borders that the scheduler has removed.
pub(crate) const BORDERS: &[u8] = b"m";
/// The row of the archives.
pub(crate) const ARCHIVES: &[u8] = b"q";
/// The row of the next id.
pub(crate) const NEXT_ID: &[u8] = b"i";
/// The row of the safe point.
pub(crate) const SAFE_POINT: &[u8] = b"g";
/// The row of the newest window of timestamps.
pub(crate) const TIMESTAMPS: &[u8] = b"t";
/// The row of the cluster's version. An older program stops at a row that it does not know and prints its name, so the
/// name says what to do.
pub(crate) const CLUSTER: &[u8] = b"version of the cluster: start a newer quorate";
/// The row of the users.
pub(crate) const USERS: &[u8] = b"u";
/// First byte of the row of a store.
pub(crate) const STORE: u8 = b's';

/// First byte of the row of a config.
pub(crate) const CONFIG: u8 = b'c';

/// First byte of the row of a store's service state: draining or removed.
pub(crate) const SERVICE: u8 = b'd';

/// First byte of the row of a shard's recovery.
pub(crate) const RECOVERY: u8 = b'r';
/// First byte of the row of a key space.
pub(crate) const KEY_SPACE: u8 = b'k';

/// The version of the rows that this module encodes itself.
const VERSION: u8 = 1;

/// A row whose name is a byte for its kind and an id.
fn row_of(kind: u8, id: u64, encode: impl FnOnce(&mut Vec<u8>)) -> (Bytes, Bytes) {
    let mut row = vec![kind];
    row.extend_from_slice(&id.to_be_bytes());
    let mut value = Vec::new();
    encode(&mut value);
    (row.into(), value.into())
}

/// Checks that a row's key matches the id in its value.
fn check_row(row: &Bytes, own: &[u8], what: impl Display) -> Result<(), String> {
    if row != own {
        return Err(format!("{what} in row \"{}\"", row.escape_ascii()));
    }
    Ok(())
}

pub(crate) fn first_row(first: &FirstState) -> (Bytes, Bytes) {
    let mut value = Vec::new();
    encode_first_state(&mut value, first);
    (Bytes::from_static(FIRST), value.into())
}

pub(crate) fn read_first(value: &Bytes) -> Result<FirstState, String> {
    decode_first_state(value).map_err(|error| format!("the first state: {error}"))
}

pub(crate) fn config_row(num: u64, delta: &Delta) -> (Bytes, Bytes) {
    row_of(CONFIG, num, |value| encode_delta(value, delta))
}

/// Decodes the delta of config `num`. Fails if the row belongs to another number, which means that a config is missing.
pub(crate) fn read_config(num: u64, row: &Bytes, value: &Bytes) -> Result<Delta, String> {
    let delta = decode_delta(value).map_err(|error| format!("config {num}: {error}"))?;
    if config_row(num, &delta).0 != row {
        return Err(format!(
            "config {num} is missing before row \"{}\"",
            row.escape_ascii()
        ));
    }
    Ok(delta)
}

pub(crate) fn next_id_row(next_id: u64) -> (Bytes, Bytes) {
    let mut value = vec![VERSION];
    value.extend_from_slice(&next_id.to_le_bytes());
    (Bytes::from_static(NEXT_ID), value.into())
}

pub(crate) fn read_next_id(value: &Bytes) -> Result<u64, String> {
    let mut from = value.clone();
    if from.len() != 9 || from.get_u8() != VERSION {
        return Err(format!(
            "the next id: {} bytes, not version {VERSION} and 8 bytes",
            value.len()
        ));
    }
    Ok(from.get_u64_le())
}

pub(crate) fn atomic_row(is_on: bool) -> (Bytes, Option<Bytes>) {
    (
        Bytes::from_static(ATOMIC),
        Some(vec![VERSION, is_on.into()].into()),
    )
}

pub(crate) fn read_atomic(value: &[u8]) -> Result<bool, String> {
    match *value {
        [VERSION, is_on @ (0 | 1)] => Ok(is_on == 1),
        _ => Err(format!("the setting atomic: {value:?}")),
    }
}

pub(crate) fn borders_row(slots: &BTreeSet<u16>) -> (Bytes, Option<Bytes>) {
    let value = [VERSION]
        .into_iter()
        .chain(slots.iter().flat_map(|slot| slot.to_le_bytes()));
    (
        Bytes::from_static(BORDERS),
        (!slots.is_empty()).then(|| value.collect()),
    )
}

pub(crate) fn read_borders(value: &[u8]) -> Result<BTreeSet<u16>, String> {
    match value.strip_prefix(&[VERSION]).map(<[u8]>::as_chunks) {
        Some((slots, [])) => Ok(slots.iter().copied().map(u16::from_le_bytes).collect()),
        _ => Err(format!("the removed borders: {value:?}")),
    }
}

pub(crate) fn copies_row(copies: &Copies) -> (Bytes, Option<Bytes>) {
    let mut value = Vec::new();
    encode_copies(&mut value, copies);
    (Bytes::from_static(COPIES), Some(value.into()))
}

pub(crate) fn archives_value(archives: &TrackedArchives) -> Bytes {
    let mut value = Vec::new();
    encode_tracked_archives(&mut value, archives);
    value.into()
}

pub(crate) fn read_archives(value: &Bytes) -> Result<TrackedArchives, String> {
    decode_tracked_archives(value).map_err(|error| format!("the archives: {error}"))
}

pub(crate) fn read_copies(value: &Bytes) -> Result<Copies, String> {
    decode_copies(value).map_err(|error| format!("the age of the archive: {error}"))
}

pub(crate) fn cluster_row(version: u16) -> (Bytes, Bytes) {
    let mut value = vec![VERSION];
    value.extend_from_slice(&version.to_le_bytes());
    (Bytes::from_static(CLUSTER), value.into())
}

/// The cluster's version. Fails if this build does not know it.
pub(crate) fn read_cluster(value: &Bytes) -> Result<u16, String> {
    let mut from = value.clone();
    if from.len() != 3 || from.get_u8() != VERSION {
        let bytes = value.len();
        return Err(format!(
            "the cluster's version: {bytes} bytes, not version {VERSION} and 2 bytes"
        ));
    }
    match from.get_u16_le() {
        known @ CLUSTER_VERSION_FIRST..=CLUSTER_VERSION_MAX => Ok(known),
        version => Err(format!(
            "the cluster has switched to version {version}, and this program knows {CLUSTER_VERSION_FIRST} to \
             {CLUSTER_VERSION_MAX}: start a newer one"
        )),
    }
}

pub(crate) fn timestamps_row(window: &Window) -> (Bytes, Bytes) {
    let mut value = vec![VERSION];
    for number in [window.term.0, window.start, window.end] {
        value.extend_from_slice(&number.to_le_bytes());
    }
    (Bytes::from_static(TIMESTAMPS), value.into())
}

pub(crate) fn read_timestamps(value: &Bytes) -> Result<Window, String> {
    let mut from = value.clone();
    if from.len() != 25 || from.get_u8() != VERSION {
        let bytes = value.len();
        return Err(format!(
            "timestamps: {bytes} bytes, not version {VERSION} and 24 bytes"
        ));
    }
    let (term, start, end) = (from.get_u64_le(), from.get_u64_le(), from.get_u64_le());
    if start >= end || end > i64::MAX as u64 {
        return Err(format!("timestamps from {start} to {end}"));
    }
    Ok(Window {
        term: Term(term),
        start,
        end,
    })
}

pub(crate) fn safe_point_row(point: &SafePoint) -> (Bytes, Option<Bytes>) {
    let mut value = Vec::new();
    encode_safe_point(&mut value, point);
    (Bytes::from_static(SAFE_POINT), Some(value.into()))
}

pub(crate) fn read_safe_point(value: &Bytes) -> Result<SafePoint, String> {
    decode_safe_point(value).map_err(|error| format!("the safe point: {error}"))
}

pub(crate) fn users_value(users: &Users) -> Bytes {
    let mut value = Vec::new();
    encode_users(&mut value, users);
    value.into()
}

pub(crate) fn users_row(users: &Users) -> (Bytes, Option<Bytes>) {
    (Bytes::from_static(USERS), Some(users_value(users)))
}

pub(crate) fn read_users(value: &Bytes) -> Result<Users, String> {
    decode_users(value).map_err(|error| format!("the users: {error}"))
}

pub(crate) fn store_row(record: &StoreRecord) -> (Bytes, Bytes) {
    row_of(STORE, record.store.0, |value| encode_store_record(value, record))
}

/// A store's record, which must be in the row of that store.
pub(crate) fn read_store(row: &Bytes, value: &Bytes) -> Result<StoreRecord, String> {
    let record = decode_store_record(value).map_err(|error| format!("a store: {error}"))?;
    check_row(row, &store_row(&record).0, format_args!("store {}", record.store))?;
    Ok(record)
}

pub(crate) fn service_row(store: StoreId, service: Service) -> (Bytes, Bytes) {
    row_of(SERVICE, store.0, |value| encode_service(value, &service))
}

/// Decodes a store's id and service state. Active stores have no row.
pub(crate) fn read_service(row: &Bytes, value: &Bytes) -> Result<(StoreId, Service), String> {
    let service = decode_service(value).map_err(|error| format!("what a store is used for: {error}"))?;
    match (row.get(1..).and_then(|id| <[u8; 8]>::try_from(id).ok()), service) {
        (Some(id), Service::Draining | Service::Removed) => Ok((StoreId(u64::from_be_bytes(id)), service)),
        _ => Err(format!("{service:?} in row \"{}\"", row.escape_ascii())),
    }
}

pub(crate) fn recovery_row(recovery: &Recovery) -> (Bytes, Bytes) {
    row_of(RECOVERY, recovery.shard.0, |value| {
        encode_recovery(value, recovery)
    })
}

/// A recovery, which must be in the row of its shard.
pub(crate) fn read_recovery(row: &Bytes, value: &Bytes) -> Result<Recovery, String> {
    let recovery = decode_recovery(value).map_err(|error| format!("a recovery: {error}"))?;
    let what = format_args!("the recovery of shard {}", recovery.shard);
    check_row(row, &recovery_row(&recovery).0, what)?;
    Ok(recovery)
}

pub(crate) fn key_space_row(first: &FirstRegion) -> (Bytes, Bytes) {
    row_of(KEY_SPACE, first.shard.0, |value| {
        encode_first_region(value, first)
    })
}

/// The first shard of a key space, which must be in the row of that shard.
pub(crate) fn read_key_space(row: &Bytes, value: &Bytes) -> Result<FirstRegion, String> {
    let first = decode_first_region(value).map_err(|error| format!("a key space: {error}"))?;
    check_row(row, &key_space_row(&first).0, first.space)?;
    Ok(first)
}
