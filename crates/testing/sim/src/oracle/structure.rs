//! Oracle: the rows in a replica's state engine are consistent with each other. Comparing digests cannot show this,
//! because a bug in a command has the same effect on every replica.
//!
//! A *generation* is the id under which the rows of one collection, chunked string or database are stored. A full scan
//! checks:
//!
//! - A collection that is stored in several rows has as many rows as its key says.
//! - A tree is ordered, balanced and correctly counted, according to [`kv::check_tree`]. So are the pages of a list or a
//!   stream, according to [`kv::check_pages`].
//! - Every element, and every key outside database 0, has a generation that is live or awaits garbage collection.
//! - No generation is used twice in a slot, or is above the shard's counter.
//! - Every chunk is within its string, and a shard that is marked as converted has no key in an old encoding.
//! - The earliest expiry time of each key and its fields is in the expiry index.
//!
//! Apart from trees and pages, rows are decoded as docs/internals/formats-engine.md specifies, independently of the code that
//! writes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::{self as kv, EncodingLevel, Kind, Spaces, Stored, database_ranges};
use quorate_proto::decode_pairs;
use quorate_storage::engine::{Pair, View};
use quorate_store::SLOTS;

use crate::violation::Violation;

/// The length of the prefix of every row key: kind and space (the shard's key prefix).
const HEADER: usize = 5;
/// The first of the reserved generations of databases that were never flushed. The shard's counter does not cover them.
const UNCOUNTED: u64 = u64::MAX - (kv::DATABASES as u64 - 1);
/// The generation of script sources, which are stored like an extra database.
const SCRIPTS: u64 = UNCOUNTED - 1;
/// Placeholders for databases that are stored in other shards. No row may use them.
const ELSEWHERE: [u64; 2] = [u64::MAX - 33, u64::MAX - 34];

/// The generation of the rows in which a move has recorded its progress. The dedicated shard removes them.
const PROGRESS_OF_MOVE: u64 = u64::MAX - 35;
const CHUNK_BYTES: u64 = 16 << 10;

/// The slot of a row, or `None` outside database 0.
type SlotOfRow = Option<u16>;

#[derive(Debug)]
enum Use {
    /// The number of rows that the collection's key claims, and the number found.
    Collection(u64, u64),
    /// The length of a chunked string.
    String(u64),
    Database,
    Gone,
}

struct Scan<'a> {
    view: &'a dyn View,
    spaces: Spaces,
    /// The last generation that was given out.
    last: u64,
    /// The level to which all keys are converted, if any.
    converted: Option<EncodingLevel>,
    uses: BTreeMap<(SlotOfRow, u64), Use>,
}

/// Checks a replica's rows. Returns how many collections are stored in several rows.
pub(super) fn check(view: &dyn View, spaces: Spaces) -> Result<u64, Violation> {
    let mut scan = Scan {
        view,
        spaces,
        last: 0,
        converted: None,
        uses: BTreeMap::new(),
    };
    let (start, end) = spaces.only.unwrap_or((0, SLOTS));
    let [keys, elements, _, marks, _] = kv::slot_ranges(spaces.data, start, end);
    let space = spaces.sessions;
    scan.each(kv::generations_range(space), |scan, (row, value)| {
        match row.len() {
            HEADER => scan.last = u64::from_le_bytes(field(value, 0)?),
            _ if row.ends_with(b"f") => {
                scan.converted = match field(value, 8)? {
                    [0] => Some(EncodingLevel::Indexed),
                    [4] => Some(EncodingLevel::Packed),
                    _ => None,
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    scan.databases()?;
    scan.each(marks, Scan::mark)?;
    scan.each(database_ranges::garbage(space), Scan::mark)?;
    scan.each(keys, Scan::key)?;
    scan.each(database_ranges::keys(space), Scan::key)?;
    scan.each(elements, Scan::element)?;
    scan.each(database_ranges::elements(space), Scan::element)?;
    let mut spread = 0;
    for ((_, generation), used) in scan.uses {
        if let Use::Collection(counted, found) = used {
            if counted != found {
                let detail = format!("generation {generation} has {found} rows, not {counted}");
                return Violation::err("a collection has the rows that it counts", detail);
            }
            spread += 1;
        }
    }
    Ok(spread)
}

impl Scan<'_> {
    fn each(
        &mut self,
        (start, end): (Vec<u8>, Vec<u8>),
        look: impl Fn(&mut Self, &Pair) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let view = self.view;
        view.scan(&start, &end)
            .try_for_each(|pair| look(self, &pair.map_err(Violation::unreadable)?))
    }

    fn databases(&mut self) -> Result<(), Violation> {
        let (row, _) = database_ranges::table(self.spaces.sessions);
        let table = self.view.get(&row).map_err(Violation::unreadable)?;
        for (at, first) in (UNCOUNTED..u64::MAX).enumerate() {
            let generation = match &table {
                Some(table) => u64::from_le_bytes(field(table, 8 * at)?),
                None => first,
            };
            if !ELSEWHERE.contains(&generation) {
                self.claim(generation, None, Use::Database)?;
            }
        }
        self.claim(SCRIPTS, None, Use::Database)
    }

    fn claim(&mut self, generation: u64, place: SlotOfRow, used: Use) -> Result<(), Violation> {
        let detail = match self.uses.get(&(place, generation)) {
            Some(other) => format!("generation {generation} is {other:?} and {used:?}"),
            None if self.last < generation && generation < SCRIPTS && generation != PROGRESS_OF_MOVE => {
                format!(
                    "generation {generation} is in use, and the count is at {}",
                    self.last
                )
            }
            None => {
                self.uses.insert((place, generation), used);
                return Ok(());
            }
        };
        Violation::err("a generation has one use", detail)
    }

    fn mark(&mut self, (row, _): &Pair) -> Result<(), Violation> {
        self.claim(generation_of(row)?, place_of(row)?, Use::Gone)
    }

    fn key(&mut self, (row, value): &Pair) -> Result<(), Violation> {
        let place = place_of(row)?;
        if place.is_none()
            && !matches!(
                self.uses.get(&(None, generation_of(row)?)),
                Some(Use::Database | Use::Gone)
            )
        {
            return Err(orphan(row));
        }
        let stored = Stored::decode(value).map_err(Violation::unreadable)?;
        if self
            .converted
            .is_some_and(|level| kv::encodings::is_old(&stored, level))
            && self.is_of_clients(row)?
        {
            let detail = format!("\"{}\" has one", row.escape_ascii());
            return Violation::err("a converted shard has no old forms", detail);
        }
        let mut due_ms = stored.deadline_ms;
        if stored.kind == Kind::Hash && stored.payload.first() == Some(&2) {
            let number = |nth| number(&stored.payload, nth);
            let fields_ms = if number(2)? == 0 { number(0)? } else { 1 };
            due_ms = Some(fields_ms.min(due_ms.unwrap_or(u64::MAX)));
            let length = number(4)? as usize;
            let (fields, deadlines) = stored.payload[1 + 5 * 8..].split_at(length);
            self.collection(place, Kind::Hash, &value.slice_ref(fields))?;
            self.collection(place, Kind::SortedSet, &value.slice_ref(deadlines))?;
        }
        if let Some(deadline_ms) = due_ms {
            let (space, body) = (&row[1..HEADER], &row[HEADER..]);
            let deadline = deadline_ms.to_be_bytes();
            let entry = match place {
                Some(_) => [b"x", space, &deadline, &body[6..]].concat(),
                None => [b"X", space, &deadline, &body[..8], &body[12..]].concat(),
            };
            if self.view.get(&entry).map_err(Violation::unreadable)?.is_none() {
                let detail = format!("that of \"{}\" is not", row.escape_ascii());
                return Violation::err("every deadline is in the expiry index", detail);
            }
        }
        if stored.is_chunked {
            return self.claim(
                number(&stored.payload, 0)?,
                place,
                Use::String(number(&stored.payload, 2)?),
            );
        }
        self.collection(place, stored.kind, &stored.payload)
    }

    /// Whether a key is in a database that clients can select.
    fn is_of_clients(&self, row: &[u8]) -> Result<bool, Violation> {
        if place_of(row)?.is_some() {
            return Ok(true);
        }
        let generation = generation_of(row)?;
        Ok(generation != SCRIPTS && matches!(self.uses.get(&(None, generation)), Some(Use::Database)))
    }

    fn collection(&mut self, place: SlotOfRow, kind: Kind, payload: &Bytes) -> Result<(), Violation> {
        if kind == Kind::String || payload.first() != Some(&1) {
            return Ok(());
        }
        let number = |nth| number(payload, nth);
        // Long members with equal hashes would share a row, but no simulated client has any.
        // The top bit of the count of members says that there are buckets. Each is a row beside its members.
        let (count, has_buckets) = (number(3)? & u64::MAX >> 1, number(3)? >> 63 == 1);
        let after_rehash = 1 + 4 * 8 + if number(2)? >> 63 == 1 { 21 } else { 0 };
        let buckets = || {
            Ok::<_, Violation>(if has_buckets {
                u64::from_le_bytes(field(payload, after_rehash + 1)?)
            } else {
                0
            })
        };
        let rows = match kind {
            Kind::List => number(4)?.wrapping_sub(number(3)?),
            Kind::SortedSet => {
                let (entries, rows) = match payload.get(after_rehash + if has_buckets { 9 } else { 0 }..) {
                    Some([254, tree @ ..]) => self.tree(place, number(0)?, tree)?,
                    _ => (0, 0),
                };
                // A member that is not in the tree has a second row.
                (count.saturating_mul(2) + rows + buckets()?).wrapping_sub(entries)
            }
            Kind::Stream if number(2)? >> 63 == 1 => {
                let tree =
                    |nth: usize| self.tree(place, number(0)?, &field::<12>(payload, 1 + 4 * 8 + 12 * nth)?);
                count + tree(0)?.1 + tree(1)?.1
            }
            Kind::Set | Kind::Hash => count + buckets()?,
            _ => number(3)?,
        };
        let generation = number(0)?;
        let pages =
            kv::check_pages(kind, payload, &|name| self.row(place, generation, name)).map_err(|error| {
                Violation::new(
                    "pages keep their invariants",
                    format!("generation {generation}: {error}"),
                )
            })?;
        self.claim(generation, place, Use::Collection(rows + pages, 0))
    }

    /// Looks up a row of a collection.
    fn row(&self, place: SlotOfRow, generation: u64, name: &[u8]) -> Option<Bytes> {
        let prefix = match place {
            Some(slot) => [&b"e"[..], &self.spaces.data.0.to_be_bytes(), &slot.to_be_bytes()].concat(),
            None => [&b"E"[..], &self.spaces.sessions.0.to_be_bytes()].concat(),
        };
        self.view
            .get(&[&prefix[..], &generation.to_be_bytes(), name].concat())
            .ok()?
    }

    /// Checks a tree. Returns the numbers of its entries and of its rows.
    fn tree(&self, place: SlotOfRow, generation: u64, tree: &[u8]) -> Result<(u64, u64), Violation> {
        let (entries, rows) =
            kv::check_tree(tree, &|name| self.row(place, generation, name)).map_err(|error| {
                Violation::new(
                    "a tree keeps its invariants",
                    format!("generation {generation}: {error}"),
                )
            })?;
        Ok((entries.len() as u64, rows))
    }

    fn element(&mut self, (row, value): &Pair) -> Result<(), Violation> {
        let place = place_of(row)?;
        match self.uses.get_mut(&(place, generation_of(row)?)) {
            Some(Use::Collection(_, found)) => {
                let name = &row[HEADER + place.map_or(0, |slot| size_of_val(&slot)) + size_of::<u64>()..];
                let is_bucket = matches!((name, name.len()), ([..0x41, .., 2], 7) | ([0x41, .., 2], 12));
                *found += 1 + if is_bucket {
                    decode_pairs(value.clone()).count() as u64
                } else {
                    0
                };
            }
            Some(Use::String(length)) => {
                let first = u64::from(u32::from_be_bytes(field(row, row.len() - 4)?)) * CHUNK_BYTES;
                if first + value.len() as u64 > (first + CHUNK_BYTES).min(*length) {
                    let detail = format!("{} bytes lie at {first} of {length}", value.len());
                    return Violation::err("every chunk lies within its string", detail);
                }
            }
            Some(Use::Gone) => {}
            Some(Use::Database) | None => return Err(orphan(row)),
        }
        Ok(())
    }
}

fn orphan(row: &[u8]) -> Violation {
    let detail = format!(
        "nothing refers to \"{}\", and no sweep will find it",
        row.escape_ascii()
    );
    Violation::new("every row has an owner", detail)
}

/// Rows of database 0 have a lowercase kind byte, and only they have a slot.
fn place_of(row: &[u8]) -> Result<SlotOfRow, Violation> {
    let slot = u16::from_be_bytes(field(row, HEADER)?);
    Ok(row[0].is_ascii_lowercase().then_some(slot))
}

fn generation_of(row: &[u8]) -> Result<u64, Violation> {
    let at = HEADER + place_of(row)?.map_or(0, |slot| size_of_val(&slot));
    field(row, at).map(u64::from_be_bytes)
}

/// The `nth` number after the first byte of a collection's payload.
fn number(payload: &[u8], nth: usize) -> Result<u64, Violation> {
    field(payload, 1 + 8 * nth).map(u64::from_le_bytes)
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], Violation> {
    let field = bytes.get(at..).and_then(|rest| rest.first_chunk().copied());
    field.ok_or_else(|| Violation::unreadable(format!("\"{}\" is too short", bytes.escape_ascii())))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_model_redis::Generations;
    use quorate_model_redis::Space;
    use quorate_model_redis::Txn;
    use quorate_proto::{Op, Run, RunIn};
    use quorate_storage::engine::{Engine, ModelDisk, ModelEngine};

    use super::*;

    /// Checks a multi-row list with a deadline, in database 0 and in database 1, without the rows of one kind.
    fn without(kind: u8) -> Result<u64, &'static str> {
        let space = Space(1);
        let run = Run {
            keys: vec!["k".into()],
            commands: vec![
                vec!["rpush".into(), "k".into(), vec![0; 5000].into()],
                ["pexpire", "k", "9"].map(Bytes::from).into(),
            ],
            is_transaction: true,
            watched: Vec::new(),
            seed: 0,
        };
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let mut txn = Txn::new(&engine);
        for op in [
            Op::Run(run.clone().into()),
            Op::RunIn(RunIn { database: 1, run }.into()),
        ] {
            kv::apply(&mut txn, space, 1, &mut Generations::new(space), &op).unwrap();
        }
        let mut batch = txn.into_batch();
        batch.changes.retain(|(row, _)| row[0] != kind);
        engine.write(batch).unwrap();
        check(&engine, space.into()).map_err(|violation| violation.property)
    }

    #[test]
    fn any_kind_of_row_that_is_missing_is_seen() {
        assert_eq!(without(0), Ok(2));
        for (kinds, property) in [
            ("dD", "every row has an owner"),
            ("eE", "a collection has the rows that it counts"),
            ("xX", "every deadline is in the expiry index"),
            ("n", "a generation has one use"),
        ] {
            kinds
                .bytes()
                .for_each(|kind| assert_eq!(without(kind), Err(property)));
        }
    }
}
