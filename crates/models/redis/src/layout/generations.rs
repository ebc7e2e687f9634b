//! The numbers under which the elements of large collections lie.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::value::malformed;
use super::walk::{Stage, Walk};
use super::{Space, generations_key};
use crate::txn::Txn;

/// The generations that a shard has given out. The count is part of its replicated state, and a split hands it to both halves:
/// a number is never given twice in a slot, so a row that was left over never belongs to a collection that lives.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Generations {
    /// Where the count is kept: with the sessions, so that it survives a flush.
    space: Space,
    /// The last one given out, once it was read.
    last: Option<u64>,
    /// The forms that may lie under them, once that was read.
    stage: Option<Stage>,
}

impl Generations {
    /// Those of a shard whose sessions lie in `space`.
    #[must_use]
    pub fn new(space: Space) -> Self {
        Self {
            space,
            last: None,
            stage: None,
        }
    }

    /// Says whether new [forms](crate::encodings) may be created, where no shard's row does.
    #[must_use]
    pub fn with_new_forms(self, has_them: bool) -> Self {
        let stage = Some(if has_them { Stage::Converting } else { Stage::Old });
        Self { stage, ..self }
    }

    /// Whether the shard may create new [forms](crate::encodings).
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn has_new_encodings(&mut self, txn: &Txn<'_>) -> Result<bool, EngineError> {
        Ok(self.stage(txn)? != Stage::Old)
    }

    /// The forms that the shard has.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn stage(&mut self, txn: &Txn<'_>) -> Result<Stage, EngineError> {
        let stage = match self.stage {
            Some(stage) => stage,
            None => Walk::load(txn, self.space)?.map_or(Stage::Old, |walk| walk.stage()),
        };
        Ok(*self.stage.insert(stage))
    }

    pub(crate) fn put_walk(&mut self, txn: &mut Txn<'_>, walk: &Walk) {
        walk.save(txn, self.space);
        self.stage = Some(walk.stage());
    }

    /// The space of the shard's sessions.
    pub(crate) fn space(&self) -> Space {
        self.space
    }

    /// Gives the other half of a split, whose sessions lie in `space`, the same count and the same state of the conversion.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn copy_to(&mut self, txn: &mut Txn<'_>, space: Space) -> Result<(), EngineError> {
        let last = self.last(txn)?;
        if last > 0 {
            save(txn, space, last);
        }
        if let Some(walk) = Walk::load(txn, self.space)? {
            walk.save(txn, space);
        }
        Ok(())
    }

    /// Whether a collection was ever spread, or a string put in chunks.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn any(&mut self, txn: &Txn<'_>) -> Result<bool, EngineError> {
        Ok(self.last(txn)? > 0)
    }

    pub(crate) fn next(&mut self, txn: &mut Txn<'_>) -> Result<u64, EngineError> {
        let next = self.last(txn)? + 1;
        self.last = Some(next);
        save(txn, self.space, next);
        Ok(next)
    }

    /// Takes over the generations up to `last`, which a batch over shards has given out in the slots that it held. Other
    /// slots may have got the same numbers meanwhile, but their rows lie elsewhere.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn raise(&mut self, txn: &mut Txn<'_>, last: u64) -> Result<(), EngineError> {
        if last > self.last(txn)? {
            self.last = Some(last);
            save(txn, self.space, last);
        }
        Ok(())
    }

    /// The last one that was given out, or 0.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
    pub fn last(&mut self, txn: &Txn<'_>) -> Result<u64, EngineError> {
        if let Some(last) = self.last {
            return Ok(last);
        }
        let last = match txn.get(&generations_key(self.space))? {
            None => 0,
            Some(bytes) => {
                let last = <[u8; 8]>::try_from(&bytes[..]).map_err(|_| malformed("count of generations"))?;
                u64::from_le_bytes(last)
            }
        };
        self.last = Some(last);
        Ok(last)
    }
}

fn save(txn: &mut Txn<'_>, space: Space, last: u64) {
    txn.put(
        generations_key(space),
        Bytes::copy_from_slice(&last.to_le_bytes()),
    );
}

impl Walk {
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
    pub(crate) fn repeat(txn: &mut Txn<'_>, generations: &mut Generations) -> Result<(), EngineError> {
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
