//! Stores how far a shard has converted its large keys from old encodings to the current ones (see `encodings`). The leader
//! *walks* over all keys, in one or more *passes*.
//!
//! The progress is one replicated row: `pass:u64 LE, flags:u8, next`.

use bytes::Bytes;
use quorate_proto::Feature;
use quorate_storage::engine::{EngineError, View};

use super::{Space, generations_key, malformed};
use crate::txn::Txn;

/// The row's key is the key of the generation counter with this suffix.
pub(crate) const WALK: &[u8] = b"f";

const UNDER_WAY: u8 = 1;
const REPEATS: u8 = 2;
const PACKS: u8 = 4;

/// The encodings that a shard creates for large keys. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EncodingLevel {
    /// A row for each string and for each element.
    First,
    /// From cluster version 11: strings in chunks, trees for sorted sets, incremental rehash, and an index for streams.
    Indexed,
    /// From cluster version 22: many elements of a list or a stream in each row.
    Packed,
}

impl EncodingLevel {
    /// The highest level that a cluster of this version may use.
    #[must_use]
    pub fn of_version(version: u16) -> Self {
        match version >= Feature::PackedElements.since() {
            true => Self::Packed,
            false => Self::Indexed,
        }
    }
}

/// Which encodings of large keys a shard has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stage {
    /// What it creates.
    pub level: EncodingLevel,
    /// Whether it has converted all its keys to that level. Never true of the first.
    pub is_converted: bool,
}

/// The progress of the conversion's walk over a shard's keys.
#[derive(Debug)]
pub(crate) struct Walk {
    /// The level to which it converts. Not the first.
    pub(crate) level: EncodingLevel,
    /// The number of the pass, from 1, so that a duplicated entry cannot end a later pass.
    pub(crate) pass: u64,
    /// The row, without its space, at which the pass continues; `None` if the walk has ended.
    pub(crate) next: Option<Bytes>,
    /// Whether another pass is needed, because an old encoding may have moved to a key that this pass has
    /// visited.
    pub(super) repeats: bool,
}

impl Walk {
    pub(super) fn begin(level: EncodingLevel, pass: u64) -> Self {
        Self {
            level,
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
            level: if flags & PACKS == 0 {
                EncodingLevel::Indexed
            } else {
                EncodingLevel::Packed
            },
            pass: u64::from_le_bytes(*pass),
            next: (flags & UNDER_WAY != 0).then(|| row.slice_ref(next)),
            repeats: flags & REPEATS != 0,
        }))
    }

    pub(crate) fn save(&self, txn: &mut Txn<'_>, space: Space) {
        let flags = u8::from(self.next.is_some()) * UNDER_WAY
            + u8::from(self.repeats) * REPEATS
            + u8::from(self.level == EncodingLevel::Packed) * PACKS;
        let next = self.next.as_deref().unwrap_or_default();
        txn.put(
            key(space),
            [&self.pass.to_le_bytes()[..], &[flags], next].concat(),
        );
    }

    pub(crate) fn stage(walk: Option<&Self>) -> Stage {
        Stage {
            level: walk.map_or(EncodingLevel::First, |walk| walk.level),
            is_converted: walk.is_some_and(|walk| walk.next.is_none()),
        }
    }
}

fn key(space: Space) -> Vec<u8> {
    [&generations_key(space)[..], WALK].concat()
}
