//! Copies a database into the space of its future dedicated shard, while clients go on writing to it (rules I).
//!
//! Log entries copy the rows in bounded [`step`]s. Meanwhile a [`Mirror`] repeats each write of a row that has been copied.
//! The split then only has to [`finish`]: the new shard begins on the copy, and the old one drops the original like a flushed
//! database. All this is part of applying entries, so every replica has the same copy, and a crash or a new leader
//! changes nothing.
//!
//! The unit of copying is a *generation*: the keys of a database, or the elements of one large value. Elements do not name
//! their database, so their generation is *adopted* when a key that refers to it is copied. The generation that the table of
//! databases names is adopted too, also after a FLUSHDB or a SWAPDB. An adopted generation stays so until the move ends. If
//! it leaves the database, by MOVE or SWAPDB, the copy gets a garbage marker for it, and the new shard removes it.
//!
//! The expiry index and the key counts of the copy are derived from its keys. The progress is kept in the staging space, as
//! the elements of two reserved generations. Both have an adopted generation as their name:
//!
//! ```text
//! COVERAGE    ->  (empty) if all its rows are copied, or else  kind:u8 length:u32 next last
//! UNFINISHED  ->  (empty); only while it has rows left to copy
//! ```
//!
//! The rules are listed in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_request::Unsplittable;
use quorate_storage::engine::{EngineError, Pair, View};

use crate::key_stats;
use crate::layout::databases::{COVERAGE, UNFINISHED};
use crate::layout::staging::{MoveState, staging_space};
use crate::layout::unsharded::{ELEMENT, GARBAGE, KEY, NUMBER_BYTES, TABLE, numbered, under};
use crate::layout::{
    DATABASES, Databases, Generations, HEADER_BYTES, Location, Space, Spaces, Stored, generations_of,
    malformed, prefix_of,
};
use crate::txn::{Order, Txn};

/// The most rows that the split itself copies. All replicas must agree on this number, so it is part of the format.
const LAST_STEP_ROWS: u16 = 4096;
/// Each this many bytes of a row count as a further row. This is part of the format too.
const BYTES_PER_ROW: usize = 1024;
/// How many rows are read at once. Keys are read in small groups, because their elements may use up the step.
const GROUP_ROWS: usize = 64;

/// Applies [`Op::MoveDatabase`](quorate_proto::Op::MoveDatabase) in the shard of slot 0, and copies up to `rows` rows. Returns
/// whether the copy is complete, or `None` if the database cannot move now.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn step(txn: &mut Txn<'_>, spaces: Spaces, database: u8, rows: u16) -> Result<Option<bool>, EngineError> {
    let space = spaces.sessions;
    if !(1..DATABASES).contains(&database) || !Databases::load(txn, space)?.has(database) {
        return Ok(None);
    }
    match MoveState::load(&*txn, space)?.database() {
        Some(moving) if moving != database => return Ok(None),
        Some(_) => {}
        None => MoveState::Staging(database).save(txn, space),
    }
    // The counts of the copy are kept like the shard's own, and so only once those are complete.
    if !key_stats::is_complete(txn, spaces)? {
        return Ok(Some(false));
    }
    let mut copier = Copier::new(txn, space, database, rows.into(), u64::MAX);
    copier.adopt_database()?;
    copier.copy_unfinished().map(Some)
}

/// Whether a split can end the move now, which it does with a last [`step`].
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn can_finish(view: &dyn View, spaces: Spaces, database: u8) -> Result<bool, EngineError> {
    Ok(step(&mut Txn::new(view), spaces, database, LAST_STEP_ROWS)? == Some(true))
}

/// Turns the staging space into the state of the dedicated shard. `txn` must not be settled yet.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
///
/// # Panics
///
/// Unless [`can_finish`] holds.
pub fn finish(txn: &mut Txn<'_>, parent: Spaces, database: u8) -> Result<(), EngineError> {
    let is_copied = step(txn, parent, database, LAST_STEP_ROWS)?;
    assert_eq!(
        is_copied,
        Some(true),
        "database {database} leaves with all its rows (I3)"
    );
    key_stats::settle(txn, parent)?;
    let databases = Databases::load(txn, parent.sessions)?;
    let copier = Copier::new(txn, parent.sessions, database, 0, u64::MAX);
    let (child, mut garbage) = (copier.to, vec![COVERAGE]);
    for other in (1..DATABASES).filter(|other| *other != database) {
        let generation = databases.generation(other);
        garbage.extend(copier.coverage(generation)?.map(|_| generation));
    }
    for generation in garbage {
        txn.put(numbered(GARBAGE, child, generation, 0), Bytes::new());
    }
    Databases::dedicate(txn, child, database, Some(databases.generation(database)));
    key_stats::dedicate(txn, child, Unsplittable::Database(database).span().slots());
    MoveState::Ended.save(txn, child);
    Ok(())
}

/// Repeats the writes of one command in the copy (I2).
///
/// It works on single commands, and not on batches, because replicas group entries into batches differently.
#[derive(Clone, Copy, Debug)]
pub struct Mirror {
    space: Space,
    database: u8,
    last_generation: u64,
}

impl Mirror {
    /// Prepares for the next command of the shard whose session space is `space`, and which is staging `database`.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn before_command(txn: &Txn<'_>, space: Space, database: u8) -> Result<Self, EngineError> {
        let last_generation = Generations::new(space).last(txn)?;
        Ok(Self {
            space,
            database,
            last_generation,
        })
    }

    /// Brings the copy up to date with the rows that the command has written, and with the transaction's spill if the command
    /// `has_spilled`. Further rows do no harm.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn repeat(self, txn: &mut Txn<'_>, rows: Vec<Bytes>, has_spilled: bool) -> Result<(), EngineError> {
        self.repeat_rows(txn, rows)?;
        if has_spilled {
            let [start, end] = [self.space.0, self.space.0 + 1].map(|space| prefix_of(ELEMENT, Space(space)));
            txn.for_spilled_keys((start.to_vec(), &end), |txn, rows| self.repeat_rows(txn, rows))?;
        }
        Ok(())
    }

    fn repeat_rows(&self, txn: &mut Txn<'_>, mut rows: Vec<Bytes>) -> Result<(), EngineError> {
        rows.retain(|row| row.get(1..HEADER_BYTES) == Some(&self.space.0.to_be_bytes()[..]));
        // The table sorts before keys, and keys before elements: each may adopt the generation of the next.
        rows.sort_unstable();
        rows.dedup();
        let is_counted = rows.first().is_some_and(|row| row[0] == TABLE)
            && key_stats::is_complete(txn, self.space.into())?;
        let mut copier = Copier::new(txn, self.space, self.database, 0, self.last_generation);
        for row in rows {
            match row[0] {
                TABLE if is_counted => copier.adopt_database()?,
                KEY | ELEMENT | GARBAGE => copier.repeat(&row)?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// The rows of an adopted generation that are still to be copied: `[next, last]`, named without kind and space.
///
/// Rows after `last` were written since the generation was adopted, and are mirrored. So the steps cannot chase the end of
/// a growing list for ever.
struct Uncopied {
    kind: u8,
    next: Bytes,
    last: Bytes,
}

/// How much of an adopted generation the copy has.
enum Coverage {
    All,
    AllBut(Uncopied),
}

impl Coverage {
    fn has(&self, row: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::AllBut(rest) => {
                row[0] != rest.kind || !(&rest.next[..]..=&rest.last[..]).contains(&&row[HEADER_BYTES..])
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            Self::All => Vec::new(),
            Self::AllBut(Uncopied { kind, next, last }) => {
                [&[*kind][..], &(next.len() as u32).to_le_bytes(), next, last].concat()
            }
        }
    }

    fn decode(value: &Bytes) -> Option<Self> {
        let Some((&kind, rest)) = value.split_first() else {
            return Some(Self::All);
        };
        let (length, rest) = rest.split_first_chunk()?;
        let (next, last) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let (next, last) = (value.slice_ref(next), value.slice_ref(last));
        Some(Self::AllBut(Uncopied { kind, next, last }))
    }
}

/// Writes to the staging space for one log entry or command.
struct Copier<'t, 'v> {
    txn: &'t mut Txn<'v>,
    from: Space,
    to: Space,
    database: u8,
    /// How many more rows may be copied.
    budget: usize,
    /// Later generations were given out by the command that is being mirrored, which has thus written all their rows.
    last_old_generation: u64,
}

impl<'t, 'v> Copier<'t, 'v> {
    fn new(txn: &'t mut Txn<'v>, from: Space, database: u8, budget: usize, last_old_generation: u64) -> Self {
        let to = staging_space(from, database);
        Self {
            txn,
            from,
            to,
            database,
            budget,
            last_old_generation,
        }
    }

    /// The name of one of the move's own rows.
    fn note(&self, under: u64, generation: u64) -> Vec<u8> {
        Location::Unsharded(self.to, 0).element_key(0, under, &generation.to_be_bytes())
    }

    /// `None` unless the generation is adopted.
    fn coverage(&self, generation: u64) -> Result<Option<Coverage>, EngineError> {
        let value = self.txn.get(&self.note(COVERAGE, generation))?;
        let decode =
            |value| Coverage::decode(&value).ok_or_else(|| malformed("progress of the move of a database"));
        value.map(decode).transpose()
    }

    fn adopt_database(&mut self) -> Result<(), EngineError> {
        let generation = Databases::load(self.txn, self.from)?.generation(self.database);
        match self.coverage(generation)? {
            None => self.adopt(KEY, generation),
            Some(_) => Ok(()),
        }
    }

    /// Begins to copy a generation, whose rows are of this kind.
    fn adopt(&mut self, kind: u8, generation: u64) -> Result<(), EngineError> {
        let (start, end) = under(kind, self.from, generation);
        let is_new = generation > self.last_old_generation
            && generation <= Generations::new(self.from).last(self.txn)?;
        let last = match is_new {
            true => None,
            false => self
                .txn
                .range(&start, &end, Order::Descending)
                .next()
                .transpose()?,
        };
        let coverage = match last {
            None => Coverage::All,
            Some((last, _)) => self.copy(Uncopied {
                kind,
                next: Bytes::from(start).slice(HEADER_BYTES..),
                last: last.slice(HEADER_BYTES..),
            })?,
        };
        if matches!(coverage, Coverage::AllBut(_)) {
            self.txn.put(self.note(UNFINISHED, generation), Bytes::new());
        }
        self.txn.put(self.note(COVERAGE, generation), coverage.encode());
        Ok(())
    }

    /// Goes on with the adopted generations until the budget is spent. Returns whether all are copied.
    fn copy_unfinished(&mut self) -> Result<bool, EngineError> {
        let (start, end) = under(ELEMENT, self.to, UNFINISHED);
        loop {
            let first = self
                .txn
                .range(&start, &end, Order::Ascending)
                .next()
                .transpose()?;
            let Some((note, _)) = first else { return Ok(true) };
            if self.budget == 0 {
                return Ok(false);
            }
            let generation = generation_at(&note, start.len())?;
            let Some(Coverage::AllBut(rest)) = self.coverage(generation)? else {
                return Err(malformed("progress of the move of a database"));
            };
            // A generation whose rows have all been deleted is work too.
            self.budget -= 1;
            let coverage = self.copy(rest)?;
            if matches!(coverage, Coverage::All) {
                self.txn.delete(note);
            }
            self.txn.put(self.note(COVERAGE, generation), coverage.encode());
        }
    }

    /// Copies rows until the budget is spent.
    fn copy(&mut self, mut rest: Uncopied) -> Result<Coverage, EngineError> {
        let prefix = prefix_of(rest.kind, self.from);
        let end = [&prefix[..], &rest.last, &[0]].concat();
        let mut start = [&prefix[..], &rest.next].concat();
        while self.budget > 0 {
            let group = self.txn.range(&start, &end, Order::Ascending).take(GROUP_ROWS);
            let group: Vec<Pair> = group.collect::<Result<_, _>>()?;
            let is_last = group.len() < GROUP_ROWS;
            for (row, value) in group {
                if self.budget == 0 {
                    rest.next = row.slice(HEADER_BYTES..);
                    return Ok(Coverage::AllBut(rest));
                }
                self.budget = self
                    .budget
                    .saturating_sub(1 + (row.len() + value.len()) / BYTES_PER_ROW);
                self.write(&row, Some(value))?;
                start = [&row[..], &[0]].concat();
            }
            if is_last || start == end {
                return Ok(Coverage::All);
            }
        }
        rest.next = Bytes::from(start).slice(HEADER_BYTES..);
        Ok(Coverage::AllBut(rest))
    }

    /// Brings the copy up to date with a key, an element or a garbage marker that a command has written.
    fn repeat(&mut self, row: &[u8]) -> Result<(), EngineError> {
        let coverage = self.coverage(generation_at(row, HEADER_BYTES)?)?;
        if coverage.is_some_and(|coverage| coverage.has(row)) {
            return self.write(row, self.txn.get(row)?);
        }
        if row[0] == KEY
            && let Some(value) = self.txn.get(row)?
        {
            // A value that was copied may have been renamed or moved to this key, of which the copy knows nothing.
            for generation in generations_of(&Stored::decode(&value)?) {
                if self.coverage(generation)?.is_some() {
                    self.txn
                        .put(numbered(GARBAGE, self.to, generation, 0), Bytes::new());
                }
            }
        }
        Ok(())
    }

    /// Writes or deletes the copy of a row.
    fn write(&mut self, row: &[u8], value: Option<Bytes>) -> Result<(), EngineError> {
        let copy = Bytes::from([&prefix_of(row[0], self.to)[..], &row[HEADER_BYTES..]].concat());
        if row[0] == KEY {
            let stored = value.as_ref().map(Stored::decode).transpose()?;
            self.index(&copy, stored.as_ref())?;
            for generation in stored.iter().flat_map(generations_of) {
                self.claim(generation)?;
            }
        }
        self.txn.change(copy, value);
        Ok(())
    }

    /// Updates the copy's expiry index for a key that is about to get this value.
    fn index(&mut self, copy: &Bytes, new: Option<&Stored>) -> Result<(), EngineError> {
        let location = Location::Unsharded(self.to, generation_at(copy, HEADER_BYTES)?);
        let (_, key) = location
            .split_key(copy)
            .ok_or_else(|| malformed("data key is too short"))?;
        let old = self.txn.get(copy)?.as_ref().map(Stored::decode).transpose()?;
        let (old_ms, new_ms) = (old.and_then(|old| old.due_ms()), new.and_then(Stored::due_ms));
        if old_ms != new_ms {
            for (due_ms, entry) in [(old_ms, None), (new_ms, Some(Bytes::new()))] {
                if let Some(due_ms) = due_ms {
                    self.txn.change(location.expiry_key(due_ms, &key).into(), entry);
                }
            }
        }
        Ok(())
    }

    /// Makes sure that the copy gets and keeps the elements that one of its keys refers to.
    fn claim(&mut self, generation: u64) -> Result<(), EngineError> {
        if self.coverage(generation)?.is_none() {
            return self.adopt(ELEMENT, generation);
        }
        let marker = numbered(GARBAGE, self.to, generation, 0);
        if self.txn.get(&marker)?.is_some() {
            self.txn.delete(marker);
        }
        Ok(())
    }
}

fn generation_at(row: &[u8], at: usize) -> Result<u64, EngineError> {
    let generation = row.get(at..).and_then(<[u8]>::first_chunk::<NUMBER_BYTES>);
    generation
        .copied()
        .map(u64::from_be_bytes)
        .ok_or_else(|| malformed("row has no generation"))
}
