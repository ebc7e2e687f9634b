//! The engine record that marks a replica as being rebuilt after damage (P3). It keeps the replica from voting even
//! across restarts; see `repair/rebuild.rs`.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use bytes::{Buf, BufMut, Bytes};
use quorate_raft::{HardState, Index, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, View};

use super::descriptor::{damaged, key_of};

const MARK_PREFIX: u8 = b'q';
const MARK_FORMAT: u8 = 1;

/// The highest term in which a replica may have lost something; `None` if it is not being rebuilt.
pub(crate) fn load_mark(view: &dyn View, shard: ShardId) -> Result<Option<Term>, EngineError> {
    let Some(mut value) = view.get(&key_of(MARK_PREFIX, shard.0))? else {
        return Ok(None);
    };
    if value.len() != 9 || value.get_u8() != MARK_FORMAT {
        return Err(damaged("rebuild mark"));
    }
    Ok(Some(Term(value.get_u64_le())))
}

/// The hard state with which a rebuilt replica starts: in a term in which it has neither voted nor acknowledged
/// anything.
pub(crate) fn fresh_state(lost_term: Term, applied: Index) -> HardState {
    HardState {
        term: lost_term.next(),
        vote: None,
        commit: applied,
    }
}

pub(crate) fn mark_record(shard: ShardId, lost_term: Option<Term>) -> (Bytes, Option<Bytes>) {
    let value = lost_term.map(|term| {
        let mut out = vec![MARK_FORMAT];
        out.put_u64_le(term.0);
        Bytes::from(out)
    });
    (key_of(MARK_PREFIX, shard.0), value)
}
