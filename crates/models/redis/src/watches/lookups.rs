//! What the watches of databases from 1 on must know of the state before a batch. It may need the disk, so any thread can read it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use crate::layout::Space;
use crate::layout::databases::{DATABASES, Databases};
use crate::txn::Txn;

/// What is to be read.
#[derive(Debug)]
pub struct Lookups {
    pub(super) space: Space,
    pub(super) swapped: u16,
    /// The watched keys that a swap might bring.
    pub(super) keys: Vec<Bytes>,
}

/// What was found.
#[derive(Debug)]
pub struct Before {
    pub(super) databases: Databases,
    /// Watched keys that none of the swapped databases has. One that was first watched after the lookups began is missing.
    pub(super) absent: BTreeSet<Bytes>,
}

impl Lookups {
    /// `view` does not have the batch yet.
    ///
    /// # Errors
    ///
    /// The engine's, and damage found in it.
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
