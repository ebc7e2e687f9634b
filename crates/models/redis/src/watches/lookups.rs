//! What the watches of databases from 1 on must know of the state before a batch. It may need the disk, so any thread can read it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use super::{ABSENT, UNREAD, Watch, Watches, has};
use crate::databases::{DATABASES, Databases};
use crate::layout::Space;
use crate::txn::Txn;

/// What is to be read.
#[derive(Debug)]
pub struct Lookups {
    space: Space,
    swapped: u16,
    /// The watched keys that a swap might bring.
    keys: Vec<Bytes>,
}

/// What was found.
#[derive(Debug)]
pub struct Before {
    pub(super) databases: Databases,
    /// Watched keys that none of the swapped databases has. One that was first watched after the lookups began is missing.
    pub(super) absent: BTreeSet<Bytes>,
}

impl Watches {
    /// Whether each batch needs [`Watches::lookups`].
    #[must_use]
    #[inline]
    pub fn needs_lookups(&self) -> bool {
        self.has_databases && !self.is_empty()
    }

    /// Those for a batch that may swap these databases. `space` is that of the shard's sessions.
    #[must_use]
    pub fn lookups(&self, space: Space, swapped: u16) -> Lookups {
        let may_come = |watch: &Watch| watch.database > 0 && matches!(watch.fingerprint, ABSENT | UNREAD);
        let mut keys = Vec::new();
        if swapped != 0 {
            let wanted = self
                .keys
                .iter()
                .filter(|(_, watches)| watches.iter().any(may_come));
            keys.extend(wanted.map(|(key, _)| key.clone()));
        }
        Lookups { space, swapped, keys }
    }

    /// Takes their result. This comes before [`Watches::applied`] for the batch.
    pub fn note_before(&mut self, before: Box<Before>) {
        self.before = Some(before);
    }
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
                if view.get(&databases.home(database).data_key(key))?.is_some() {
                    continue 'keys;
                }
            }
            absent.insert(key.clone());
        }
        Ok(Box::new(Before { databases, absent }))
    }
}
