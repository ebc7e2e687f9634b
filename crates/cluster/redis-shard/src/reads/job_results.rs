//! The results of a Redis read on a background thread that are not yet an answer. The shard's leader finishes them on its
//! event loop, because that takes its in-memory state or a log entry.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::Spaces;
use quorate_model_redis::{Part, ReadTime};
use quorate_proto::{Answer, Reply};
use quorate_raft::Index;
use quorate_storage::engine::Snapshot;
use quorate_store::redis_hooks::Found;

pub(crate) enum Finding {
    /// A key of a database has expired, and must be removed first (T2).
    Expired(u8, Bytes),
    /// The beginning of a long reply, and the state from which the rest is to be read.
    FirstPart(Part, Snapshot, (Spaces, ReadTime)),
    /// The fingerprints of the values of a WATCH, and the marks (version tokens) that its keys got when the
    /// read took its snapshot.
    Watched(Answer, Vec<u128>),
    /// The rows for a `LockSlots`, by which a coordinator of cross-shard transactions locks and fetches keys.
    Fetched(Answer),
    /// A search index is not complete as of this entry. With the error for a query that cannot wait longer.
    IndexBehind(Index, Reply),
}

impl From<Finding> for Found {
    fn from(finding: Finding) -> Self {
        let bytes = match &finding {
            Finding::FirstPart(part, ..) => part.tokens.as_bytes().len(),
            _ => 0,
        };
        Self::ForModel(Box::new(finding), bytes)
    }
}
