//! Databases 1 to 15.
//!
//! The keys of each lie under a number, its generation, which no other database and no collection of the shard ever
//! had. So a flush gives a database a new generation, and a swap exchanges two: one row is written, whatever the databases
//! hold. The rows of an old generation are removed later, a few with each entry of the log ([`sweep_garbage`]), as are those of
//! large collections.

use bytes::Bytes;
use quorate_proto::{Unsplittable, UnsplittableSet};
use quorate_storage::engine::EngineError;

use super::generations::Generations;
use super::location::Location;
use super::value::malformed;
use super::{Space, unsharded};
use crate::txn::{Order, Txn};

pub use quorate_request::DATABASES;

/// Those that lie together.
const UNSHARDED_COUNT: usize = DATABASES as usize - 1;

/// The generations of databases that were never flushed nor swapped: database 1 has the last of them. None of them is ever
/// given out.
const FIRST: u64 = u64::MAX - 1;

/// In place of a generation: the database has got a shard of its own.
const GIVEN_AWAY: u64 = FIRST - 32;
/// In place of a generation: this shard is another database's own.
const FOREIGN: u64 = FIRST - 33;

/// The error for what would use such a database together with another.
pub const REFUSAL: &str = "ERR one of the databases has a shard of its own, so no command or transaction can use it together with another";

/// Under which generation the keys of each database lie.
#[derive(Clone, Debug)]
pub(crate) struct Databases {
    space: Space,
    generations: [u64; UNSHARDED_COUNT],
}

impl Databases {
    /// Those of a shard whose sessions lie in `space`.
    pub(crate) fn load(txn: &Txn<'_>, space: Space) -> Result<Self, EngineError> {
        Self::of_row(txn.get(&unsharded::table_key(space))?, space)
    }

    /// The same from the value of its table's row.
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
        Ok(Self { space, generations })
    }

    /// Where the keys of a database from 1 on lie.
    pub(crate) fn location(&self, database: u8) -> Location {
        Location::Unsharded(self.space, self.generations[place(database)])
    }

    /// The database whose keys lie under a generation. There is none if they were flushed.
    pub(crate) fn under(&self, generation: u64) -> Option<u8> {
        (1..DATABASES).find(|database| self.generations[place(*database)] == generation)
    }

    /// Whether this shard is one database's own.
    pub(crate) fn is_dedicated(&self) -> bool {
        self.generations.contains(&FOREIGN)
    }

    /// Whether keys of a database may lie in this shard.
    pub(crate) fn has(&self, database: u8) -> bool {
        match database {
            0 => !self.is_dedicated(),
            _ => !matches!(self.generations[place(database)], GIVEN_AWAY | FOREIGN),
        }
    }

    /// Those that have left this shard.
    pub(crate) fn given_away(&self) -> UnsplittableSet {
        let gone = (1..DATABASES).filter(|database| self.generations[place(*database)] == GIVEN_AWAY);
        gone.map(Unsplittable::Database)
            .fold(UnsplittableSet::NONE, UnsplittableSet::with)
    }

    /// Marks a database as gone to another shard. Keys that it has here are swept like those of a flush.
    pub(crate) fn give_away(&mut self, txn: &mut Txn<'_>, database: u8) -> Result<(), EngineError> {
        if !self.is_empty(txn, database)? {
            let generation = self.generations[place(database)];
            txn.put(self.location(database).garbage_key(0, generation), Bytes::new());
        }
        self.generations[place(database)] = GIVEN_AWAY;
        self.save(txn);
        Ok(())
    }

    /// Makes an empty shard this database's own.
    pub(crate) fn dedicate(txn: &mut Txn<'_>, space: Space, database: u8) {
        let mut generations = [FOREIGN; UNSHARDED_COUNT];
        generations[place(database)] = FIRST;
        Self { space, generations }.save(txn);
    }

    /// Whether a database has no key, not even an expired one.
    pub(crate) fn is_empty(&self, txn: &Txn<'_>, database: u8) -> Result<bool, EngineError> {
        let (start, end) = unsharded::under(unsharded::KEY, self.space, self.generations[place(database)]);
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

    /// Puts the first databases under these generations.
    pub(crate) fn assign(&mut self, txn: &mut Txn<'_>, generations: &[u64]) {
        self.generations[..generations.len()].copy_from_slice(generations);
        self.save(txn);
    }

    fn save(&self, txn: &mut Txn<'_>) {
        let row: Vec<u8> = self
            .generations
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect();
        txn.put(unsharded::table_key(self.space), row);
    }
}

/// Where the texts of scripts lie: like one more database, which is never flushed nor swapped.
pub(crate) fn location_of_scripts(space: Space) -> Location {
    Location::Unsharded(space, FIRST - UNSHARDED_COUNT as u64)
}

fn place(database: u8) -> usize {
    assert!(
        (1..DATABASES).contains(&database),
        "database {database} does not lie with others"
    );
    usize::from(database) - 1
}
