//! A large batch that has been made into a memtable beforehand.

use std::fmt;

use bytes::Bytes;

use super::memtable::{Memtable, Position};
use crate::engine::{EngineError, WriteBatch, check_key};

/// A batch that [`Engine::write_prepared`](crate::engine::Engine::write_prepared) takes in constant time.
pub struct PreparedBatch(pub(super) Box<Memtable>);

impl PreparedBatch {
    /// Does all the work that grows with the batch, on any thread.
    ///
    /// # Errors
    ///
    /// A key is outside of the contract.
    pub fn new(batch: WriteBatch) -> Result<Self, EngineError> {
        let mut memtable = Box::<Memtable>::default();
        for (key, value) in batch.changes {
            check_key("write", &key)?;
            memtable.put(&key, value.as_deref());
        }
        Ok(Self(memtable))
    }

    /// Its changes in the order of their keys, and then those of `rest`.
    pub(crate) fn followed_by(self, rest: WriteBatch) -> WriteBatch {
        let (mut changes, mut at) = (Vec::new(), self.0.seek(b""));
        while at != Position::END {
            let value = self.0.value(at).map(Bytes::copy_from_slice);
            changes.push((Bytes::copy_from_slice(self.0.key(at)), value));
            at = self.0.next(at);
        }
        changes.extend(rest.changes);
        WriteBatch { changes }
    }
}

impl fmt::Debug for PreparedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PreparedBatch({} keys)", self.0.len())
    }
}
