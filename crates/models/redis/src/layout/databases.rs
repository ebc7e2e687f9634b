//! The table that maps each of the databases 1 to 15 to its generation (the number in the keys of its rows).
//!
//! All keys of such a database are stored under a generation: a number that no other database or collection
//! of the shard has ever had. FLUSHDB gives the database a new generation and SWAPDB exchanges two, so both
//! take constant time. The rows of an old generation are garbage collected later, like those of a deleted
//! collection.

use bytes::Bytes;
use quorate_proto::{Unsplittable, UnsplittableSet};
use quorate_storage::engine::EngineError;

use super::generations::Generations;
use super::location::Location;
use super::{Space, malformed, tags, unsharded};
use crate::txn::{Order, Txn};

pub use quorate_request::DATABASES;

const UNSHARDED_COUNT: usize = DATABASES as usize - 1;

/// The initial generations count down from here, beginning with database 1. The generation counter never
/// reaches them.
const FIRST: u64 = u64::MAX - 1;

/// A marker in place of a generation: the database has moved to a dedicated shard.
const GIVEN_AWAY: u64 = FIRST - 32;
/// A marker in place of a generation: this shard is dedicated to another database.
const FOREIGN: u64 = FIRST - 33;

/// In a staging space, the generations under which a move keeps its own rows; see `dedicated::staging`.
pub(crate) const COVERAGE: u64 = FIRST - 34;
pub(crate) const UNFINISHED: u64 = FIRST - 35;

/// The error for a command that would use a database on a dedicated shard together with another database, and cannot go
/// to the coordinator for that.
pub const REFUSAL: &str = "ERR one of the databases has a shard of its own, so no command or transaction can use it together with another";

/// The generation of each of the databases 1 to 15.
#[derive(Clone, Debug)]
pub(crate) struct Databases {
    space: Space,
    generations: [u64; UNSHARDED_COUNT],
    /// At the coordinator, the [tag](tags) of the shard that has this table. Otherwise 0.
    tag: u8,
}

impl Databases {
    /// Reads the table of the shard whose session space (the row prefix that a flush keeps) is `space`.
    pub(crate) fn load(txn: &Txn<'_>, space: Space) -> Result<Self, EngineError> {
        Self::of_row(txn.get(&unsharded::table_key(space))?, space)
    }

    /// At the coordinator, reads the table of the shard that has a database.
    pub(crate) fn of_home(txn: &Txn<'_>, space: Space, database: u8) -> Result<Self, EngineError> {
        let colocated = Self::load(txn, space)?;
        if database == 0 || colocated.has(database) {
            return Ok(colocated);
        }
        let mut dedicated = Self {
            tag: database,
            ..colocated
        };
        dedicated.generations = Self::of_row(txn.get(&dedicated.row())?, space)?.generations;
        Ok(dedicated)
    }

    /// The slot of the shard that has this table.
    pub(crate) fn slot(&self) -> u16 {
        tags::slot(self.tag)
    }

    /// The engine key of the table.
    fn row(&self) -> Vec<u8> {
        let mut row = unsharded::table_key(self.space);
        row.extend((self.tag > 0).then_some(self.tag));
        row
    }

    /// Decodes the table from its row.
    pub(crate) fn of_row(row: Option<Bytes>, space: Space) -> Result<Self, EngineError> {
        let generations = match row {
            None => std::array::from_fn(|at| FIRST - at as u64),
            Some(row) => {
                let (numbers, rest) = row.as_chunks::<8>();
                let numbers: [[u8; 8]; UNSHARDED_COUNT] = numbers
                    .try_into()
                    .ok()
                    .filter(|_| rest.is_empty())
                    .ok_or_else(|| malformed("table of databases"))?;
                numbers.map(u64::from_le_bytes)
            }
        };
        Ok(Self {
            space,
            generations,
            tag: 0,
        })
    }

    /// Where the keys of a database from 1 to 15 are stored.
    pub(crate) fn location(&self, database: u8) -> Location {
        Location::Unsharded(self.space, self.tagged_generation(database))
    }

    /// The generation under which the keys of a database are stored.
    pub(crate) fn generation(&self, database: u8) -> u64 {
        self.generations[place(database)]
    }

    fn tagged_generation(&self, database: u8) -> u64 {
        tags::toggle(self.generation(database), self.tag)
    }

    /// The database that has this generation; `None` if it was flushed since.
    pub(crate) fn under(&self, generation: u64) -> Option<u8> {
        (1..DATABASES).find(|database| self.generations[place(*database)] == generation)
    }

    /// Whether this shard is dedicated to one database.
    pub(crate) fn is_dedicated(&self) -> bool {
        self.generations.contains(&FOREIGN)
    }

    /// Whether this shard may hold keys of the database.
    pub(crate) fn has(&self, database: u8) -> bool {
        match database {
            0 => !self.is_dedicated(),
            _ => !matches!(self.generations[place(database)], GIVEN_AWAY | FOREIGN),
        }
    }

    /// Whether this shard may hold keys of both databases.
    pub(crate) fn has_all(&self, pair: [u8; 2]) -> bool {
        pair.into_iter().all(|database| self.has(database))
    }

    /// The databases that have moved from this shard to dedicated shards.
    pub(crate) fn given_away(&self) -> UnsplittableSet {
        let gone = (1..DATABASES).filter(|database| self.generations[place(*database)] == GIVEN_AWAY);
        gone.map(Unsplittable::Database)
            .fold(UnsplittableSet::NONE, UnsplittableSet::with)
    }

    /// Marks a database as moved to a dedicated shard. Keys that it still has here are garbage collected.
    pub(crate) fn give_away(&mut self, txn: &mut Txn<'_>, database: u8) -> Result<(), EngineError> {
        if !self.is_empty(txn, database)? {
            let generation = self.generations[place(database)];
            txn.put(self.location(database).garbage_key(0, generation), Bytes::new());
        }
        self.generations[place(database)] = GIVEN_AWAY;
        self.save(txn);
        Ok(())
    }

    /// Dedicates a shard to a database, whose keys it has under `generation`. Without that the database is empty.
    pub(crate) fn dedicate(txn: &mut Txn<'_>, space: Space, database: u8, generation: Option<u64>) {
        let mut generations = [FOREIGN; UNSHARDED_COUNT];
        generations[place(database)] = generation.unwrap_or(FIRST);
        Self {
            space,
            generations,
            tag: 0,
        }
        .save(txn);
    }

    /// Whether a database has no key, not even an expired one.
    pub(crate) fn is_empty(&self, txn: &Txn<'_>, database: u8) -> Result<bool, EngineError> {
        let (start, end) = unsharded::under(unsharded::KEY, self.space, self.tagged_generation(database));
        Ok(txn
            .range(&start, &end, Order::Ascending)
            .next()
            .transpose()?
            .is_none())
    }

    /// Empties a database.
    pub(crate) fn flush(
        &mut self,
        txn: &mut Txn<'_>,
        generations: &mut Generations,
        database: u8,
    ) -> Result<(), EngineError> {
        if self.is_empty(txn, database)? {
            return Ok(());
        }
        let location = self.location(database);
        let generation = &mut self.generations[place(database)];
        txn.put(location.garbage_key(0, *generation), Bytes::new());
        *generation = generations.next(txn)?;
        self.save(txn);
        Ok(())
    }

    /// Exchanges the keys of two databases.
    pub(crate) fn swap(&mut self, txn: &mut Txn<'_>, one: u8, other: u8) {
        self.generations.swap(place(one), place(other));
        self.save(txn);
    }

    /// Sets the generations of the first databases.
    pub(crate) fn assign(&mut self, txn: &mut Txn<'_>, generations: &[u64]) {
        self.generations[..generations.len()].copy_from_slice(generations);
        self.save(txn);
    }

    /// Writes the table. That tells caching clients to drop their caches.
    pub(crate) fn save(&self, txn: &mut Txn<'_>) {
        let row: Vec<u8> = self
            .generations
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect();
        txn.put(self.row(), row);
    }
}

/// Where script sources are stored: like one more database, which is never flushed or swapped.
pub(crate) fn location_of_scripts(space: Space) -> Location {
    Location::Unsharded(space, FIRST - UNSHARDED_COUNT as u64)
}

fn place(database: u8) -> usize {
    assert!(
        (1..DATABASES).contains(&database),
        "database {database} is not an unsharded database"
    );
    usize::from(database) - 1
}
