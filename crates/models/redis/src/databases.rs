//! Databases 1 to 15.
//!
//! The keys of each lie under a number, its generation, which no other database and no collection of the shard ever
//! had. So a flush gives a database a new generation, and a swap exchanges two: one row is written, whatever the databases
//! hold. The rows of an old generation are removed later, a few with each entry of the log ([`sweep_gone`]), as are those of
//! large collections.

use bytes::Bytes;
use quorate_proto::{Op, Unsplittable, UnsplittableSet};
pub use quorate_request::DATABASES;
use quorate_storage::engine::{EngineError, Pair, View};

use crate::collections::{Generations, ROWS_SWEPT, generations_of, remove_marked};
use crate::field_expiry::FIELDS_SWEPT;
use crate::frontier::Frontier;
use crate::home::{self, Home};
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::{HEADER_BYTES, Space, range_of};
use crate::txn::{Order, Txn};
use crate::value::{Stored, malformed};

/// Those that lie together.
const TOGETHER: usize = DATABASES as usize - 1;

/// The generations of databases that were never flushed nor swapped: database 1 has the last of them. None of them is ever
/// given out.
const FIRST: u64 = u64::MAX - 1;

/// In place of a generation: the database has got a shard of its own.
const GIVEN_AWAY: u64 = FIRST - 32;
/// In place of a generation: this shard is another database's own.
const FOREIGN: u64 = FIRST - 33;

/// Under which generation the keys of each database lie.
#[derive(Clone, Debug)]
pub(crate) struct Databases {
    space: Space,
    generations: [u64; TOGETHER],
}

impl Databases {
    /// Those of a shard whose sessions lie in `space`.
    pub(crate) fn load(txn: &Txn<'_>, space: Space) -> Result<Self, EngineError> {
        Self::of_row(txn.get(&home::table_key(space))?, space)
    }

    /// The same from the value of its table's row.
    pub(crate) fn of_row(row: Option<Bytes>, space: Space) -> Result<Self, EngineError> {
        let generations = match row {
            None => std::array::from_fn(|at| FIRST - at as u64),
            Some(row) => {
                let (numbers, rest) = row.as_chunks::<8>();
                let numbers: [[u8; 8]; TOGETHER] = numbers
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
    pub(crate) fn home(&self, database: u8) -> Home {
        Home::Together(self.space, self.generations[place(database)])
    }

    /// The database whose keys lie under a generation. There is none if they were flushed.
    pub(crate) fn under(&self, generation: u64) -> Option<u8> {
        (1..DATABASES).find(|database| self.generations[place(*database)] == generation)
    }

    /// Whether this shard is one database's own.
    pub(crate) fn is_apart(&self) -> bool {
        self.generations.contains(&FOREIGN)
    }

    /// Whether keys of a database may lie in this shard.
    pub(crate) fn has(&self, database: u8) -> bool {
        match database {
            0 => !self.is_apart(),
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
            txn.put(self.home(database).buried_key(0, generation), Bytes::new());
        }
        self.generations[place(database)] = GIVEN_AWAY;
        self.save(txn);
        Ok(())
    }

    /// Makes an empty shard this database's own.
    pub(crate) fn set_apart(txn: &mut Txn<'_>, space: Space, database: u8) {
        let mut generations = [FOREIGN; TOGETHER];
        generations[place(database)] = FIRST;
        Self { space, generations }.save(txn);
    }

    /// Whether a database has no key, not even an expired one.
    pub(crate) fn is_empty(&self, txn: &Txn<'_>, database: u8) -> Result<bool, EngineError> {
        let (start, end) = home::under(home::KEY, self.space, self.generations[place(database)]);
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
        let home = self.home(database);
        let generation = &mut self.generations[place(database)];
        txn.put(home.buried_key(0, *generation), Bytes::new());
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
        txn.put(home::table_key(self.space), row);
    }
}

/// Where the texts of scripts lie: like one more database, which is never flushed nor swapped.
pub(crate) fn home_of_scripts(space: Space) -> Home {
    Home::Together(space, FIRST - TOGETHER as u64)
}

fn place(database: u8) -> usize {
    assert!(
        (1..DATABASES).contains(&database),
        "database {database} does not lie with others"
    );
    usize::from(database) - 1
}

/// Empties all databases but database 0.
pub(crate) fn flush_all(keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
    let mut databases = Databases::load(keys.txn, keys.generations.space())?;
    for database in 1..DATABASES {
        databases.flush(keys.txn, keys.generations, database)?;
    }
    Ok(())
}

/// The entry that removes the next of what has expired by `until_ms` or is gone, if there is anything. `space` is that of the
/// shard's sessions.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn database_sweep(
    view: &dyn View,
    space: Space,
    until_ms: u64,
    deadlines: &mut Frontier,
    marks: &mut Frontier,
) -> Result<Option<Op>, EngineError> {
    let (_, end) = home::due_range(space, until_ms);
    let earliest = deadlines.first(view, range_of(home::EXPIRY, space), 1)?.pop();
    let due_from = earliest
        .filter(|(entry, _)| *entry < end)
        .map(|(entry, _)| entry.slice(HEADER_BYTES..));
    let mut buried = Vec::new();
    for (mark, _) in marks.first_marks(view, range_of(home::BURIED, space))? {
        buried.push(home::buried_generation(&mark).ok_or_else(|| malformed("buried generation"))?);
    }
    let has_work = due_from.is_some() || !buried.is_empty();
    Ok(has_work.then_some(Op::SweepDatabases {
        until_ms,
        due_from,
        buried,
    }))
}

/// The earliest deadline in the databases from 1 on, as [`database_sweep`] has found it, or `u64::MAX`. `None` if it has to
/// search again.
#[must_use]
pub fn first_database_deadline(deadlines: &Frontier) -> Option<u64> {
    match deadlines.first_known() {
        Some(entry) => Some(home::split_expiry(entry)?.0),
        None => deadlines.is_exhausted().then_some(u64::MAX),
    }
}

/// Removes keys whose deadline has passed by `until_ms` and by the entry's time, from an entry of the expiry index on. A
/// bounded number of them; returns how many.
pub(crate) fn sweep_due(keys: &mut Keys<'_, '_>, from: &[u8], until_ms: u64) -> Result<usize, EngineError> {
    let space = keys.generations.space();
    let now_ms = keys.now_ms();
    Index::Together(space).note_sweep(keys.txn, space, now_ms)?;
    let (mut start, end) = home::due_range(space, until_ms.min(keys.now_ms()));
    start.extend_from_slice(from);
    let due = keys.txn.range(&start, &end, Order::Ascending).take(ROWS_SWEPT);
    let due: Vec<Pair> = due.collect::<Result<_, _>>()?;
    let databases = Databases::load(keys.txn, space)?;
    let (mut expired, mut budget) = (Vec::new(), FIELDS_SWEPT);
    for (entry, _) in &due {
        let (deadline_ms, generation, key) =
            home::split_expiry(entry).ok_or_else(|| malformed("expiry key is too short"))?;
        keys.home = Home::Together(space, generation);
        let (database, published) = (databases.under(generation), keys.publications.len());
        keys.database = database.unwrap_or_default();
        let ended_ms = keys.sweep_key(deadline_ms, &key, until_ms, &mut budget)?;
        match database {
            Some(database) => expired.extend(ended_ms.map(|ended_ms| (ended_ms, database, key))),
            None => keys.publications.truncate(published),
        }
    }
    keys.notify_swept(expired);
    Ok(due.len())
}

/// Removes rows of those of these generations that are marked as gone. A bounded number of them; returns how many.
pub(crate) fn sweep_gone(keys: &mut Keys<'_, '_>, buried: &[u64]) -> Result<usize, EngineError> {
    let (space, txn) = (keys.generations.space(), &mut *keys.txn);
    let mut removed = 0;
    for generation in buried.iter().copied() {
        if removed == ROWS_SWEPT {
            break;
        }
        let home = Home::Together(space, generation);
        // It was a database's or a collection's.
        let ranges = [home::KEY, home::ELEMENT].map(|kind| home::under(kind, space, generation));
        let rows = remove_marked(txn, home.buried_key(0, generation), &ranges, ROWS_SWEPT - removed)?;
        removed += rows.len();
        for (row, value) in rows.iter().filter(|(row, _)| row[0] == home::KEY) {
            let (_, key) = home
                .split_key(row)
                .ok_or_else(|| malformed("data key is too short"))?;
            let stored = Stored::decode(value)?;
            if let Some(deadline_ms) = stored.due_ms() {
                txn.delete(home.expiry_key(deadline_ms, &key));
            }
            for elements in generations_of(&stored) {
                txn.put(home.buried_key(0, elements), Bytes::new());
            }
        }
    }
    Ok(removed)
}
