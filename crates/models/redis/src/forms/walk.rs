//! The row that says how far a shard has converted its keys: `pass:u64 LE, flags:u8, next`.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use crate::collections::Generations;
use crate::layout::{Space, generations_key};
use crate::txn::Txn;
use crate::value::malformed;

/// Follows the key of the count of generations.
pub(crate) const WALK: &[u8] = b"f";

const UNDER_WAY: u8 = 1;
const REPEATS: u8 = 2;

/// The forms that a shard has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// It creates old ones.
    Old,
    /// It creates new ones, and may have old ones.
    Converting,
    /// It has no old ones.
    Converted,
}

/// A walk over the keys of a shard.
#[derive(Debug)]
pub(crate) struct Walk {
    /// Counts from 1, so that an entry that comes twice cannot end a later pass.
    pub(super) pass: u64,
    /// The row, without its space, at which the pass goes on; `None` if the walk has ended.
    pub(super) next: Option<Bytes>,
    /// Whether an old form may have moved to where the pass has been.
    repeats: bool,
}

impl Walk {
    fn begin(pass: u64) -> Self {
        Self {
            pass,
            next: Some(Bytes::new()),
            repeats: false,
        }
    }

    /// That of the shard whose sessions lie in `space`, if it has begun.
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

    /// Applies [`Op::Walked`](quorate_proto::Op::Walked).
    pub(crate) fn advance(
        txn: &mut Txn<'_>,
        generations: &mut Generations,
        pass: u64,
        next: Option<Bytes>,
    ) -> Result<(), EngineError> {
        let walk = match Self::load(txn, generations.space())? {
            None => Self::begin(1),
            Some(walk) if walk.pass != pass || walk.next.is_none() => return Ok(()),
            Some(walk) if walk.repeats && next.is_none() => Self::begin(pass + 1),
            Some(walk) => Self { next, ..walk },
        };
        generations.put_walk(txn, &walk);
        Ok(())
    }

    /// Asks for another pass. One that is under way ends first, or a busy key could keep it from the last keys for ever.
    pub(super) fn repeat(txn: &mut Txn<'_>, generations: &mut Generations) -> Result<(), EngineError> {
        let walk = match Self::load(txn, generations.space())? {
            None => return Ok(()),
            Some(walk) if walk.next.is_none() => Self::begin(walk.pass + 1),
            Some(walk) => Self {
                repeats: true,
                ..walk
            },
        };
        generations.put_walk(txn, &walk);
        Ok(())
    }
}

fn key(space: Space) -> Vec<u8> {
    [&generations_key(space)[..], WALK].concat()
}
