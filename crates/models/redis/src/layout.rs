//! How keys lie in the engine.

use bytes::Bytes;
use quorate_model_common::layout::is_session_body;
pub(super) use quorate_model_common::layout::{ANSWER, HEADER_BYTES, SESSION, prefix_of, range_of};
pub use quorate_model_common::layout::{KEY_BYTES_MAX, Space, Spaces, answer_range, session_range};
use quorate_proto::{ForwardBody, Op, Query, RunIn, ScanPosition};
use quorate_request::{Address, SLOTS};
pub use quorate_request::{DATABASES_SLOT, slot_of};
use siphasher::sip::SipHasher13;

use crate::home;

/// Whether an entry of the data space's expiry index is the shard's.
pub(super) fn is_own(spaces: &Spaces, key: &[u8]) -> bool {
    spaces
        .only
        .is_none_or(|(start, end)| (start..end).contains(&slot_of(key)))
}

/// `[start, end)` of the shard's data keys.
#[must_use]
pub fn own_keys(spaces: &Spaces) -> (Vec<u8>, Vec<u8>) {
    own_range(spaces, DATA)
}

/// `[start, end)` of the elements of the shard's large collections, in the order of slots like the data keys.
#[must_use]
pub fn own_elements(spaces: &Spaces) -> (Vec<u8>, Vec<u8>) {
    own_range(spaces, ELEMENT)
}

/// `[start, end)` of the shard's keys of a kind that is in the order of slots.
pub(super) fn own_range(spaces: &Spaces, kind: u8) -> (Vec<u8>, Vec<u8>) {
    match spaces.only {
        Some((start, end)) => slots_of(kind, spaces.data, start, end),
        None => range_of(kind, spaces.data),
    }
}

/// Length of the longest key in a request, 0 without any.
#[must_use]
pub fn longest_key(body: &ForwardBody) -> usize {
    match body {
        ForwardBody::Write(Op::CrossShard(across)) | ForwardBody::Read(Query::CrossShard(across)) => {
            across.work.keys().map(Bytes::len).max().unwrap_or(0)
        }
        ForwardBody::Write(op) => op.keys().map(Bytes::len).max().unwrap_or(0),
        ForwardBody::Manage(_) => 0,
        ForwardBody::Read(Query::Run(run) | Query::RunIn(RunIn { run, .. })) => {
            run.keys.iter().map(Bytes::len).max().unwrap_or(0)
        }
        ForwardBody::Read(Query::Wait(wait)) => wait.run.keys.iter().map(Bytes::len).max().unwrap_or(0),
        ForwardBody::Read(Query::OptimisticRead(look)) => look.keys.iter().map(Bytes::len).max().unwrap_or(0),
        ForwardBody::Read(query) => key_of_query(query).map_or(0, Bytes::len),
    }
}

/// The slot that a write was routed by; `None` for one on the whole shard.
#[must_use]
pub fn slot_of_op(op: &Op) -> Option<u16> {
    match op {
        Op::RunIn(_) | Op::FlushDatabases | Op::SweepDatabases { .. } => Some(DATABASES_SLOT),
        Op::Sets { last_slot, .. } => Some(*last_slot),
        Op::Load { slot, .. } | Op::ForgetSessions { slot } => Some(*slot),
        Op::SettleAt(address) if address.key_space().is_none() => Some(DATABASES_SLOT),
        Op::Convert { database: 1.., .. } => Some(DATABASES_SLOT),
        Op::Ran(ran) => Some(ran.slot),
        Op::Sweep { .. } | Op::SweepElements { .. } => None,
        op => op.keys().next().map(|key| slot_of(key)),
    }
}

/// The address that a write was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_op(op: &Op) -> Option<Address> {
    slot_of_op(op).map(Address::from_slot)
}

/// The address that a read was routed by; `None` for one on the whole shard.
#[inline]
#[must_use]
pub fn address_of_query(query: &Query) -> Option<Address> {
    slot_of_query(query).map(Address::from_slot)
}

/// The address that a request was routed by; `None` for one on the whole shard.
#[must_use]
pub fn address_of_body(body: &ForwardBody) -> Option<Address> {
    match body {
        ForwardBody::Write(op) => address_of_op(op),
        ForwardBody::Read(query) => address_of_query(query),
        ForwardBody::Manage(_) => None,
    }
}

/// The slot that a read was routed by; `None` for one on the whole shard.
#[must_use]
pub fn slot_of_query(query: &Query) -> Option<u16> {
    match query {
        Query::Scan { from, .. } => Some(from.slot),
        Query::ScanIn(scan) | Query::Listing { page: scan, .. } if scan.database == 0 => Some(scan.from.slot),
        Query::RunIn(_) | Query::ScanIn(_) | Query::Listing { .. } => Some(DATABASES_SLOT),
        Query::Rest(rest) => Some(rest.slot),
        Query::Wait(wait) if wait.database > 0 => Some(DATABASES_SLOT),
        Query::Leave { slot, .. } => Some(*slot),
        Query::Backup(backup) => Some(backup.slot),
        Query::ValidateRead(look) => look.slots.first().copied(),
        query => key_of_query(query).map(|key| slot_of(key)),
    }
}

/// The key that a read is about; `None` for one on more than that.
pub fn key_of_query(query: &Query) -> Option<&Bytes> {
    match query {
        Query::Get { key }
        | Query::Exists { key }
        | Query::StrLen { key }
        | Query::GetRange { key, .. }
        | Query::Deadline { key } => Some(key),
        Query::Run(run) => run.keys.first(),
        Query::RunIn(run_in) => run_in.run.keys.first(),
        Query::Wait(wait) => wait.run.keys.first(),
        Query::OptimisticRead(look) => look.keys.first(),
        Query::Scan { .. }
        | Query::ScanIn(_)
        | Query::Listing { .. }
        | Query::Rest(_)
        | Query::Backup(_)
        | Query::Ordered(_)
        | Query::RawBackup { .. }
        | Query::Control(_)
        | Query::Timestamps { .. }
        | Query::TxnTimestamps { .. }
        | Query::LockSlots(_)
        | Query::Release(_)
        | Query::Decision(_)
        | Query::CrossShard(_)
        | Query::ValidateRead(_)
        | Query::Leave { .. }
        | Query::Replicas { .. }
        | Query::KillScript
        | Query::ReadIndex
        | Query::Barrier => None,
    }
}

/// First byte of a row of the controller.
pub(super) const CONTROL: u8 = b'c';
/// First byte of a data key.
pub(super) const DATA: u8 = b'd';
/// First byte of an expiry-index key.
pub(super) const EXPIRY: u8 = b'x';
/// First byte of an element of a large collection.
pub(super) const ELEMENT: u8 = b'e';
/// First byte of the mark of a large collection that is gone, and whose elements are still to be removed.
pub(super) const BURIED: u8 = b'g';
/// First byte of a count of keys.
pub(super) const COUNT: u8 = b'h';
/// First byte of the count of generations.
pub(super) const GENERATIONS: u8 = b'n';
/// First byte of what a batch over shards has prepared.
pub(super) const PREPARED: u8 = b'p';

const POSITION_BYTES: usize = 6;
const DEADLINE_BYTES: usize = 8;
/// Slot and generation.
const COLLECTION_BYTES: usize = 10;

/// Fixed for ever: SCAN's cursors and the order of stored keys depend on it. It spreads keys, it hides nothing.
const HASH_KEY: [u8; 16] = *b"quorate/scan/v1\0";

/// Where a key stands in SCAN's order: its slot, then the low 32 bits of a fixed SipHash-1-3.
#[must_use]
pub fn scan_position(key: &[u8]) -> ScanPosition {
    let hash = SipHasher13::new_with_key(&HASH_KEY).hash(key) as u32;
    ScanPosition {
        slot: slot_of(key),
        hash,
    }
}

/// The engine's key of a user's key. Inside a slot the order is by hash, so that SCAN's 64-bit cursor needs no
/// state even inside one huge slot.
#[must_use]
pub fn data_key(space: Space, key: &[u8]) -> Vec<u8> {
    let mut encoded = data_bound(space, scan_position(key), key.len());
    encoded.extend_from_slice(key);
    encoded
}

/// The least data key at `position`.
pub(super) fn data_start(space: Space, position: ScanPosition) -> Vec<u8> {
    data_bound(space, position, 0)
}

/// Exactly the capacity needed: `Bytes::from` a full vector moves nothing.
fn data_bound(space: Space, position: ScanPosition, key_bytes: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + POSITION_BYTES + key_bytes);
    encoded.push(DATA);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&position.slot.to_be_bytes());
    encoded.extend_from_slice(&position.hash.to_be_bytes());
    encoded
}

/// The entry of the expiry index for a key with this deadline. Its value is empty.
#[must_use]
pub fn expiry_key(space: Space, deadline_ms: u64, key: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + DEADLINE_BYTES + key.len());
    encoded.push(EXPIRY);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&deadline_ms.to_be_bytes());
    encoded.extend_from_slice(key);
    encoded
}

/// An element of a large collection.
pub(super) fn element_key(space: Space, slot: u16, generation: u64, name: &[u8]) -> Vec<u8> {
    let mut encoded = collection_key(ELEMENT, space, slot, generation, name.len());
    encoded.extend_from_slice(name);
    encoded
}

/// What stands before the name in an [`element_key`].
pub(super) const fn element_prefix_len() -> usize {
    HEADER_BYTES + COLLECTION_BYTES
}

/// The mark of a large collection whose elements are still to be removed.
pub(super) fn buried_key(space: Space, slot: u16, generation: u64) -> Vec<u8> {
    collection_key(BURIED, space, slot, generation, 0)
}

/// `[start, end)` of the elements of large collections.
#[must_use]
pub fn element_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(ELEMENT, space)
}

/// `[start, end)` of the marks of collections whose elements are still to be removed.
#[must_use]
pub fn buried_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(BURIED, space)
}

/// Slot and generation of a [`buried_key`]; `None` if it is not one.
pub(super) fn split_buried_key(encoded: &[u8]) -> Option<(u16, u64)> {
    let (slot, generation) = encoded.get(HEADER_BYTES..)?.split_first_chunk::<2>()?;
    let generation = generation.try_into().ok()?;
    Some((u16::from_be_bytes(*slot), u64::from_be_bytes(generation)))
}

/// `[start, end)` of the count of generations, and of the state of the conversion.
#[must_use]
pub fn generations_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(GENERATIONS, space)
}

/// How many generations of collections a shard has given out.
pub(super) fn generations_key(space: Space) -> Vec<u8> {
    prefix_of(GENERATIONS, space)
}

fn collection_key(kind: u8, space: Space, slot: u16, generation: u64, name_bytes: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + COLLECTION_BYTES + name_bytes);
    encoded.push(kind);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&slot.to_be_bytes());
    encoded.extend_from_slice(&generation.to_be_bytes());
    encoded
}

/// The engine's key of a row of the controller.
#[must_use]
pub fn control_key(space: Space, row: &[u8]) -> Vec<u8> {
    let mut encoded = prefix_of(CONTROL, space);
    encoded.extend_from_slice(row);
    encoded
}

/// `[start, end)` of the controller's rows.
#[must_use]
pub fn control_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(CONTROL, space)
}

/// `[start, end)` of the data keys of slots `[start, end)`.
#[must_use]
pub fn data_slots(space: Space, start: u16, end: u16) -> (Vec<u8>, Vec<u8>) {
    slots_of(DATA, space, start, end)
}

/// The same of everything that lies in the order of slots.
#[must_use]
pub fn slot_ranges(space: Space, start: u16, end: u16) -> [(Vec<u8>, Vec<u8>); 4] {
    [DATA, ELEMENT, COUNT, BURIED].map(|kind| slots_of(kind, space, start, end))
}

fn slots_of(kind: u8, space: Space, start: u16, end: u16) -> (Vec<u8>, Vec<u8>) {
    let bound = |slot: u16| {
        let mut bound = prefix_of(kind, space);
        bound.extend_from_slice(&slot.to_be_bytes());
        bound
    };
    let end = if end >= SLOTS {
        range_of(kind, space).1
    } else {
        bound(end)
    };
    (bound(start), end)
}

/// `[start, end)` of all data keys.
#[must_use]
pub fn data_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(DATA, space)
}

/// `[start, end)` of the expiry index.
#[must_use]
pub fn expiry_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(EXPIRY, space)
}

/// Position and user's key of a data key; `None` if it is not one. Copies nothing.
pub(super) fn split_data_key(encoded: &Bytes) -> Option<(ScanPosition, Bytes)> {
    let (position, _) = split_position(encoded.get(HEADER_BYTES..)?)?;
    Some((position, encoded.slice(HEADER_BYTES + POSITION_BYTES..)))
}

/// The slot of a data key or of an element of a large collection; `None` if it is neither.
#[must_use]
pub fn slot_of_data_key(encoded: &[u8]) -> Option<u16> {
    split_position(encoded.get(HEADER_BYTES..)?).map(|(position, _)| position.slot)
}

/// Deadline and user's key of an expiry-index key; `None` if it is not one. Copies nothing.
pub(super) fn split_expiry_key(encoded: &Bytes) -> Option<(u64, Bytes)> {
    let deadline = encoded.get(HEADER_BYTES..)?.first_chunk::<DEADLINE_BYTES>()?;
    Some((
        u64::from_be_bytes(*deadline),
        encoded.slice(HEADER_BYTES + DEADLINE_BYTES..),
    ))
}

/// Whether this is what follows the header of some well-formed key of this kind.
pub(super) fn is_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        DATA => split_position(body).is_some_and(|(position, key)| position == scan_position(key)),
        COUNT => matches!(body, [_, _] | [_, _, 0..=2]),
        CONTROL => !body.is_empty(),
        EXPIRY => body.len() >= DEADLINE_BYTES,
        SESSION | ANSWER => is_session_body(kind, body),
        ELEMENT => body.len() >= COLLECTION_BYTES,
        BURIED => body.len() == COLLECTION_BYTES,
        GENERATIONS => body.is_empty() || body == crate::forms::WALK,
        PREPARED => body.is_empty(),
        kind => home::is_body(kind, body),
    }
}

fn split_position(body: &[u8]) -> Option<(ScanPosition, &[u8])> {
    let (slot, rest) = body.split_first_chunk::<2>()?;
    let (hash, key) = rest.split_first_chunk::<4>()?;
    Some((
        ScanPosition {
            slot: u16::from_be_bytes(*slot),
            hash: u32::from_be_bytes(*hash),
        },
        key,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored keys and handed-out cursors depend on these numbers: a change of them is a change of format.
    #[test]
    fn scan_positions_never_change() {
        assert_eq!(
            scan_position(b"foo"),
            ScanPosition {
                slot: 12182,
                hash: 0x42c4_ec30
            }
        );
        assert_eq!(
            scan_position(b""),
            ScanPosition {
                slot: 0,
                hash: 0x28f7_5f65
            }
        );
        assert_eq!(scan_position(b"a longer key, of several words").hash, 0x0a45_3a5c);
    }

    #[test]
    fn ranges_hold_their_keys_and_no_others() {
        for space in [Space(0), Space(1), Space(255), Space(u32::MAX)] {
            let (start, end) = data_range(space);
            for key in [&b""[..], b"a", &[0xff; 40]] {
                assert!((&start..&end).contains(&&data_key(space, key)));
                assert!(!(&start..&end).contains(&&data_key(Space(space.0 ^ 1), key)));
                assert!(!(&start..&end).contains(&&expiry_key(space, 7, key)));
            }
            let (start, end) = expiry_range(space);
            for deadline in [0, u64::MAX] {
                assert!((&start..&end).contains(&&expiry_key(space, deadline, &[0xff; 3])));
                assert!(!(&start..&end).contains(&&expiry_key(Space(space.0 ^ 1), deadline, b"")));
            }
        }
    }

    #[test]
    fn keys_come_apart_as_they_were_put_together() {
        let encoded = Bytes::from(data_key(Space(3), b"k"));
        assert_eq!(
            split_data_key(&encoded),
            Some((scan_position(b"k"), Bytes::from_static(b"k")))
        );
        let encoded = Bytes::from(expiry_key(Space(3), 77, b""));
        assert_eq!(split_expiry_key(&encoded), Some((77, Bytes::new())));
        assert_eq!(split_data_key(&Bytes::from_static(b"d0000slhas")), None);
        assert_eq!(split_expiry_key(&Bytes::from_static(b"x0000deadlin")), None);
    }
}
