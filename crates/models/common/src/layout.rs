//! The engine key layout that all models share. Every key begins with one byte for its kind, followed by a [`Space`]. A
//! *row* is a key-value pair of the storage engine. The *session table* stores the answers of exactly-once writes, so
//! that a retry does not run again.
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair};

/// A key prefix under which a shard's data is stored in the engine.
///
/// The indirection makes it cheap to replace all of a shard's data atomically: a snapshot is staged in a new space and
/// installed by switching to it (P5), and a flush switches to an empty one. Spaces are local to a store, and never sent
/// to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Space(pub u32);

/// The spaces of a shard's data and of its session table. They differ after a split or a flush, which replaces the data
/// but must not forget the sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Spaces {
    /// The model's data.
    pub data: Space,
    /// The session table (S2).
    pub sessions: Space,
    /// If the data space is shared with other shards, because a split copies no data: the slots `[start, end)` that
    /// belong to this shard. The session table is never shared.
    pub only: Option<(u16, u16)>,
}

impl From<Space> for Spaces {
    fn from(space: Space) -> Self {
        Self {
            data: space,
            sessions: space,
            only: None,
        }
    }
}

/// One page of a shard's exported key-value pairs. Keys are relative, that is, without the space.
#[derive(Debug)]
pub struct Exported {
    /// The pairs, in ascending order of their relative keys.
    pub pairs: Vec<Pair>,
    /// The relative key after which the next page begins; `None` at the end.
    pub more: Option<Bytes>,
}

/// The longest key that a client may use. Together with its prefix it must fit the engine's limit.
pub const KEY_BYTES_MAX: usize = quorate_proto::limits::DEFAULT.key;
const _: () = assert!(KEY_BYTES_MAX + 24 <= quorate_storage::engine::KEY_BYTES_MAX);

/// First byte of every row of an ordered key space, whichever model it has.
pub const ORDERED: u8 = b'o';

/// First byte of a session's row, and of the totals.
pub const SESSION: u8 = b's';

/// First byte of an answer's row.
pub const ANSWER: u8 = b'w';

/// The length of the kind and the space at the start of a key.
pub const HEADER_BYTES: usize = 5;

const CLIENT_BYTES: usize = 16;

/// The length of an answer's key after the header: session id, sequence number and position.
const ANSWER_BODY_BYTES: usize = CLIENT_BYTES + 8 + 4;

/// The key range `[start, end)` of all rows of a kind in a space.
#[inline]
#[must_use]
pub fn range_of(kind: u8, space: Space) -> (Vec<u8>, Vec<u8>) {
    let end = match space.0.checked_add(1) {
        Some(next) => prefix_of(kind, Space(next)),
        None => vec![kind + 1],
    };
    (prefix_of(kind, space), end)
}

/// The key prefix of all rows of a kind in a space.
#[inline]
#[must_use]
pub fn prefix_of(kind: u8, space: Space) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(HEADER_BYTES + CLIENT_BYTES);
    prefix.push(kind);
    prefix.extend_from_slice(&space.0.to_be_bytes());
    prefix
}

/// The key of a session's row. Ids begin with the opening time, so the oldest session sorts first.
pub(super) fn session_key(space: Space, client: u128) -> Vec<u8> {
    let mut encoded = prefix_of(SESSION, space);
    encoded.extend_from_slice(&client.to_be_bytes());
    encoded
}

/// The key of the session table's totals, which sorts before all of its sessions.
pub(super) fn totals_key(space: Space) -> Vec<u8> {
    prefix_of(SESSION, space)
}

/// The key of an answer that has a row of its own.
pub(super) fn answer_key(space: Space, client: u128, seq: u64, position: u32) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + ANSWER_BODY_BYTES);
    encoded.push(ANSWER);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&client.to_be_bytes());
    encoded.extend_from_slice(&seq.to_be_bytes());
    encoded.extend_from_slice(&position.to_be_bytes());
    encoded
}

/// The session id in the key of a session's row; `None` for the totals.
pub(super) fn client_of(encoded: &[u8]) -> Option<u128> {
    encoded
        .get(HEADER_BYTES..)?
        .try_into()
        .ok()
        .map(u128::from_be_bytes)
}

/// `[start, end)` of the sessions' rows and the totals.
#[must_use]
pub fn session_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(SESSION, space)
}

/// `[start, end)` of the answers' rows.
#[must_use]
pub fn answer_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(ANSWER, space)
}

/// Whether `body`, the part of a key after the header, is well-formed for a session table row of this kind.
#[must_use]
pub fn is_session_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        SESSION => body.is_empty() || body.len() == CLIENT_BYTES,
        ANSWER => body.len() == ANSWER_BODY_BYTES,
        _ => false,
    }
}

#[must_use]
/// The error for damaged data in the engine. It stops the replica, and never becomes an answer.
pub fn malformed(reason: &str) -> EngineError {
    EngineError {
        action: "decode",
        reason: reason.to_owned(),
    }
}

/// First byte of a row of the controller.
pub const CONTROL: u8 = b'c';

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

/// The spaces from this one on are *staging spaces*, into which a Redis database is copied before it gets a shard of
/// its own. A store allocates only those below it.
pub const FIRST_STAGING_SPACE: Space = Space(1 << 31);

const NUMBER_BITS: u32 = quorate_request::DATABASES.ilog2();

/// The space in which the shard with the session space `sessions` stages a copy of the database with this number.
#[must_use]
pub fn staging_space(sessions: Space, number: u8) -> Space {
    Space(FIRST_STAGING_SPACE.0 | sessions.0 << NUMBER_BITS | u32::from(number))
}

/// The allocated space that a space depends on: itself, or the one from which a staging space was computed.
#[must_use]
pub fn allocated_space(space: Space) -> Space {
    (space.0.checked_sub(FIRST_STAGING_SPACE.0)).map_or(space, |rest| Space(rest >> NUMBER_BITS))
}
