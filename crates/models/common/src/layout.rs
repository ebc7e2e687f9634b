//! How the rows of a shard lie in the engine. Each key begins with a byte for its kind, and a [`Space`].

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair};

/// A local prefix under which one shard's data lies. A snapshot is staged under a fresh one and installed by
/// switching to it in one batch (P5); a flush switches to an empty one. Never leaves the store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Space(pub u32);

/// Where the two parts of a shard's state lie. They part when a flush switches the data to an empty space: what
/// clients did before it stays known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Spaces {
    /// The model's data.
    pub data: Space,
    /// The session table (S2).
    pub sessions: Space,
    /// The data space holds keys of other shards as well, and only those of `[start, end)` are this one's: a split
    /// copies no data. The session table is always the shard's alone.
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

/// A part of a shard's pairs.
#[derive(Debug)]
pub struct Exported {
    /// The pairs, in ascending order of their relative keys.
    pub pairs: Vec<Pair>,
    /// The relative key behind which there may be more; `None` at the end.
    pub more: Option<Bytes>,
}

/// The longest key that a client may use: with what stands before it, it must fit the engine's own limit.
pub const KEY_BYTES_MAX: usize = 65_000;
const _: () = assert!(KEY_BYTES_MAX + 24 <= quorate_storage::engine::KEY_BYTES_MAX);

/// First byte of a session's row, and of the totals.
pub const SESSION: u8 = b's';

/// First byte of an answer's row.
pub const ANSWER: u8 = b'w';

/// Kind and space.
pub const HEADER_BYTES: usize = 5;

const CLIENT_BYTES: usize = 16;

/// Client, number and position.
const ANSWER_BODY_BYTES: usize = CLIENT_BYTES + 8 + 4;

/// `[start, end)` of the rows of a kind.
#[inline]
#[must_use]
pub fn range_of(kind: u8, space: Space) -> (Vec<u8>, Vec<u8>) {
    let end = match space.0.checked_add(1) {
        Some(next) => prefix_of(kind, Space(next)),
        None => vec![kind + 1],
    };
    (prefix_of(kind, space), end)
}

/// What the keys of the rows of a kind begin with.
#[inline]
#[must_use]
pub fn prefix_of(kind: u8, space: Space) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(HEADER_BYTES + CLIENT_BYTES);
    prefix.push(kind);
    prefix.extend_from_slice(&space.0.to_be_bytes());
    prefix
}

/// A session's row. Ids begin with the opening time, so the oldest comes first.
pub(super) fn session_key(space: Space, client: u128) -> Vec<u8> {
    let mut encoded = prefix_of(SESSION, space);
    encoded.extend_from_slice(&client.to_be_bytes());
    encoded
}

/// The totals of the session table: before all of its rows.
pub(super) fn totals_key(space: Space) -> Vec<u8> {
    prefix_of(SESSION, space)
}

/// The answer to a session's write.
pub(super) fn answer_key(space: Space, client: u128, seq: u64, position: u32) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + ANSWER_BODY_BYTES);
    encoded.push(ANSWER);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&client.to_be_bytes());
    encoded.extend_from_slice(&seq.to_be_bytes());
    encoded.extend_from_slice(&position.to_be_bytes());
    encoded
}

/// The client of a session's row; `None` for the totals.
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

/// Whether this is what follows the header in the key of a row of the session table.
#[must_use]
pub fn is_session_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        SESSION => body.is_empty() || body.len() == CLIENT_BYTES,
        ANSWER => body.len() == ANSWER_BODY_BYTES,
        _ => false,
    }
}

/// The error for a row that cannot be decoded.
#[must_use]
/// The error for damaged data in the engine. It stops the replica, and never becomes an answer.
pub fn malformed(reason: &str) -> EngineError {
    EngineError {
        action: "decode",
        reason: reason.to_owned(),
    }
}
