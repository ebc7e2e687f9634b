//! Stores how far a shard has converted its large keys from old encodings to the current ones (see `encodings`). The leader
//! *walks* over all keys, in one or more *passes*.
//!
//! The progress is one replicated row: `pass:u64 LE, flags:u8, next`.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use super::{Space, generations_key, malformed};
use crate::txn::Txn;

/// The row's key is the key of the generation counter with this suffix.
pub(crate) const WALK: &[u8] = b"f";

const UNDER_WAY: u8 = 1;
const REPEATS: u8 = 2;

/// Which encodings of large keys a shard has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// The shard creates the old encodings.
    Old,
    /// The shard creates the new encodings, and may still have old ones.
    Converting,
    /// The shard has no old encodings left.
    Converted,
}

/// The progress of the conversion's walk over a shard's keys.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The number of the pass, from 1, so that a duplicated entry cannot end a later pass.
    pub(crate) pass: u64,
    /// The row, without its space, at which the pass continues; `None` if the walk has ended.
    pub(crate) next: Option<Bytes>,
    /// Whether another pass is needed, because an old encoding may have moved to a key that this pass has
    /// visited.
    pub(super) repeats: bool,
}

impl Walk {
    pub(super) fn begin(pass: u64) -> Self {
        Self {
            pass,
            next: Some(Bytes::new()),
            repeats: false,
        }
    }

    /// Reads the progress of the shard whose session space (the row prefix that a flush keeps) is `space`; `None` if
    /// the walk has not begun.
    pub(crate) fn load(view: &dyn View, space: Space) -> Result<Option<Self>, EngineError> {
        let Some(row) = view.get(&key(space))? else {
            return Ok(None);
        };
        let Some((pass, [flags, next @ ..])) = row.split_first_chunk() else {
            return Err(malformed("state of the conversion"));
        };
        Ok(Some(Self {
            pass: u64::from_le_bytes(*pass),
            next: (flags & UNDER_WAY != 0).then(|| row.slice_ref(next)),
            repeats: flags & REPEATS != 0,
        }))
    }

    pub(crate) fn save(&self, txn: &mut Txn<'_>, space: Space) {
        let flags = u8::from(self.next.is_some()) * UNDER_WAY + u8::from(self.repeats) * REPEATS;
        let next = self.next.as_deref().unwrap_or_default();
        txn.put(
            key(space),
            [&self.pass.to_le_bytes()[..], &[flags], next].concat(),
        );
    }

    pub(crate) fn stage(&self) -> Stage {
        match self.next {
            Some(_) => Stage::Converting,
            None => Stage::Converted,
        }
    }
}

fn key(space: Space) -> Vec<u8> {
    [&generations_key(space)[..], WALK].concat()
}
