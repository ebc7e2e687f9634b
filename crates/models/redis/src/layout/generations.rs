//! The counter that gives out *generations*: the unique numbers in the engine keys of a large collection, a chunked string
//! or one of the databases 1 to 15. Deleting such a value thus changes one row, and its other rows are garbage collected
//! later.
//!
//! The counter also caches how far the shard has converted its keys to new encodings, and this file advances that `Walk`.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::walk::{EncodingLevel, Stage, Walk};
use super::{Space, generations_key, malformed};
use crate::txn::Txn;

/// A shard's generation counter. It is replicated state, and a split copies it to both halves. So a number is
/// never used twice in a slot, and a leftover row can never belong to a live collection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Generations {
    /// The shard's session space (a row prefix). The counter is stored there so that it survives a flush.
    space: Space,
    /// The cached value of the counter.
    last: Option<u64>,
    /// The cached stage of the conversion to new encodings.
    stage: Option<Stage>,
}

impl Generations {
    /// The counter of the shard whose session space is `space`.
    #[must_use]
    pub fn new(space: Space) -> Self {
        Self {
            space,
            last: None,
            stage: None,
        }
    }

    /// Sets which [encodings](crate::encodings) are created, for callers that have no shard to read this from.
    #[must_use]
    pub fn with_level(self, level: EncodingLevel) -> Self {
        let stage = Some(Stage {
            level,
            is_converted: false,
        });
        Self { stage, ..self }
    }

    /// Which encodings the shard has.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn stage(&mut self, txn: &Txn<'_>) -> Result<Stage, EngineError> {
        let stage = match self.stage {
            Some(stage) => stage,
            None => Walk::stage(txn.uncounted(|| Walk::load(txn, self.space))?.as_ref()),
        };
        Ok(*self.stage.insert(stage))
    }

    pub(crate) fn put_walk(&mut self, txn: &mut Txn<'_>, walk: &Walk) {
        walk.save(txn, self.space);
        self.stage = Some(Walk::stage(Some(walk)));
    }

    /// The shard's session space.
    pub(crate) fn space(&self) -> Space {
        self.space
    }

    /// Copies the counter and the progress of the conversion to the other half of a split, whose session
    /// space is `space`.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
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

    /// Takes over from a shard that is merged into this one: its counter, and the keys that it has yet to convert.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn merge(&mut self, txn: &mut Txn<'_>, other: &mut Self) -> Result<(), EngineError> {
        if other.stage(txn)?.level < self.stage(txn)?.level {
            Walk::repeat(txn, self)?;
        }
        let last = other.last(txn)?;
        self.raise(txn, last)
    }

    /// Whether any generation was ever given out. If not, no key has elements or chunks.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn any(&mut self, txn: &Txn<'_>) -> Result<bool, EngineError> {
        Ok(self.last(txn)? > 0)
    }

    /// Like [`Self::any`], but reads nothing, and so may be false although there are some.
    pub(crate) fn are_known_to_exist(&self) -> bool {
        self.last > Some(0)
    }

    pub(crate) fn next(&mut self, txn: &mut Txn<'_>) -> Result<u64, EngineError> {
        let next = self.last(txn)? + 1;
        self.last = Some(next);
        save(txn, self.space, next);
        Ok(next)
    }

    /// Raises the counter to `last`, after a cross-shard batch has used generations up to that in the slots
    /// that it locked. Other slots may have used the same numbers meanwhile, but their rows have other keys.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn raise(&mut self, txn: &mut Txn<'_>, last: u64) -> Result<(), EngineError> {
        if last > self.last(txn)? {
            self.last = Some(last);
            save(txn, self.space, last);
        }
        Ok(())
    }

    /// The last generation that was given out, or 0.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn last(&mut self, txn: &Txn<'_>) -> Result<u64, EngineError> {
        if let Some(last) = self.last {
            return Ok(last);
        }
        let last = match txn.uncounted(|| txn.get(&generations_key(self.space)))? {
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
    /// Applies [`Op::ConversionProgress`](quorate_proto::Op::ConversionProgress).
    pub(crate) fn advance(
        txn: &mut Txn<'_>,
        generations: &mut Generations,
        pass: u64,
        next: Option<Bytes>,
    ) -> Result<(), EngineError> {
        let walk = match Self::load(txn, generations.space())? {
            None => Self::begin(EncodingLevel::Indexed, 1),
            Some(walk) if walk.pass != pass || walk.next.is_none() => return Ok(()),
            Some(walk) if walk.repeats && next.is_none() => Self::begin(walk.level, pass + 1),
            Some(walk) => Self { next, ..walk },
        };
        generations.put_walk(txn, &walk);
        Ok(())
    }

    /// Applies [`Op::BeginPacking`](quorate_proto::Op::BeginPacking). The new pass also does what an unfinished one has left.
    pub(crate) fn begin_packing(txn: &mut Txn<'_>, generations: &mut Generations) -> Result<(), EngineError> {
        let pass = match Self::load(txn, generations.space())? {
            Some(walk) if walk.level >= EncodingLevel::Packed => return Ok(()),
            walk => walk.map_or(0, |walk| walk.pass),
        };
        generations.put_walk(txn, &Self::begin(EncodingLevel::Packed, pass + 1));
        Ok(())
    }

    /// Requests another pass. The current pass finishes first, or a busy key could keep the walk from ever
    /// reaching the last keys.
    pub(crate) fn repeat(txn: &mut Txn<'_>, generations: &mut Generations) -> Result<(), EngineError> {
        let walk = match Self::load(txn, generations.space())? {
            None => return Ok(()),
            Some(walk) if walk.next.is_none() => Self::begin(walk.level, walk.pass + 1),
            Some(walk) => Self {
                repeats: true,
                ..walk
            },
        };
        generations.put_walk(txn, &walk);
        Ok(())
    }
}
