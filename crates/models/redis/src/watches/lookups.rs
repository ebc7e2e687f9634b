//! FLUSHDB and SWAPDB change keys of databases 1 to 15 without writing their rows. To decide which WATCHes such a write
//! batch aborts, the watch table needs the state from before the batch, which this module reads. This may need the
//! disk, so it is separate from the table and can run on another thread.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use crate::layout::{DATABASES, Databases, Space};
use crate::txn::Txn;

/// The reads to do before a batch.
#[derive(Debug)]
pub struct Lookups {
    /// The row prefix under which the shard stores its table of databases.
    pub(super) space: Space,
    /// The databases that the batch may swap; bit `n` stands for database `n`.
    pub(super) swapped: u16,
    /// Watched keys that are absent or not read yet, and that a swap might make exist.
    pub(super) keys: Vec<Bytes>,
}

/// The result of [`Lookups::run`].
#[derive(Debug)]
pub struct Before {
    pub(super) databases: Databases,
    /// Watched keys that exist in none of the swapped databases. Keys first watched after the lookups began
    /// are not included.
    pub(super) absent: BTreeSet<Bytes>,
}

impl Lookups {
    /// Does the reads. `view` must not contain the batch yet.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn run(&self, view: &dyn View) -> Result<Box<Before>, EngineError> {
        let databases = Databases::load(&Txn::new(view), self.space)?;
        let mut absent = BTreeSet::new();
        'keys: for key in &self.keys {
            for database in (1..DATABASES).filter(|database| has(self.swapped, *database)) {
                if view.get(&databases.location(database).data_key(key))?.is_some() {
                    continue 'keys;
                }
            }
            absent.insert(key.clone());
        }
        Ok(Box::new(Before { databases, absent }))
    }
}

pub(super) fn has(databases: u16, database: u8) -> bool {
    databases >> database & 1 == 1
}
