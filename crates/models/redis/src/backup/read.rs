//! Backup: reads the keys of a *view* (a snapshot of a shard's storage engine) as pages of records. A *record* has a key's
//! value, or as much of a large collection as fits into the page. A *row* is one key-value pair of the engine.
//!
//! Databases 1 to 15 come first, since they belong to slot 0, and then database 0. So the slots of the
//! records never decrease.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{Content, Field, PAGE_ROWS_MAX, Record, ScanPosition, limits};
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use crate::bloom::Filter;
use crate::collections::stream::Stream;
use crate::collections::{Collection, Hash, List, Members, SortedSet, score_of};
use crate::json::Document;
use crate::keys::Keys;
use crate::layout::{
    DATABASES, DATABASES_SLOT, Generations, Kind, Location, ReadTime, Spaces, Stored, malformed, slot_of,
};
use crate::txn::{Order, Txn};

/// The most rows in a page, unless its first item alone has more.
const PAGE_ROWS: usize = PAGE_ROWS_MAX / 4;

/// Where a page begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cursor {
    database: u8,
    /// The engine's key of the next key; `None` at the beginning of the database.
    row: Option<Bytes>,
    /// The next element of that key, if an earlier page ended within it.
    element: Option<Element>,
}

/// Where an element is in its collection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Element {
    /// An index in a list, a scan position, or the cursor in a Bloom filter.
    At(u64),
    /// The row name of a piece of a stream.
    Piece(Bytes),
}

impl Cursor {
    /// A cursor at the first key of the slots from `slot` on.
    #[must_use]
    pub fn first(slot: u16) -> Self {
        // The shard of slot 0 begins with database 1. So does a shard that has only one of the other databases, whose range
        // lies beyond the slots.
        Self::before(u8::from(slot == DATABASES_SLOT || slot >= SLOTS))
    }

    fn before(database: u8) -> Self {
        Self {
            database,
            row: None,
            element: None,
        }
    }
}

/// A page of backup records.
#[derive(Debug)]
pub struct Page {
    /// The encoded records. Empty if all examined keys have expired.
    pub records: Bytes,
    /// Where the next page begins; `None` after the last page.
    pub next: Option<Cursor>,
}

/// The size of a page so far.
#[derive(Default)]
pub(super) struct Taken {
    rows: usize,
    bytes: usize,
}

impl Taken {
    /// Adds an item's size if the item fits into the page, as the first always does. Returns whether it does.
    fn admit(&mut self, rows: usize, bytes: usize) -> bool {
        let fits = self.rows == 0
            || self.rows + rows <= PAGE_ROWS && self.bytes + bytes <= limits::current().backup_page_target;
        if fits {
            self.rows += rows;
            self.bytes += bytes;
        }
        fits
    }
}

/// The page that begins at a cursor. All pages have to be read from one view, at one time. Keys that have expired by then are
/// left out.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn page(
    view: &dyn View,
    (spaces, time): (Spaces, ReadTime),
    slots: &Range<u16>,
    from: &Cursor,
) -> Result<Page, EngineError> {
    let mut txn = Txn::new(view);
    let mut generations = Generations::new(spaces.sessions);
    let mut keys = Keys::for_read(&mut txn, spaces.data, time, &mut generations, 0);
    let (mut records, mut taken) = (Vec::new(), Taken::default());
    let mut from = from.clone();
    let next = loop {
        match from.database {
            0 => (keys.database, keys.location) = (0, Location::Sharded(spaces.data)),
            database => keys.enter(database)?,
        }
        let next = read_database(&keys, slots, &from, &mut taken, &mut records)?;
        if next.is_some() || from.database == 0 {
            break next;
        }
        // After database 15 comes database 0.
        from = Cursor::before((from.database + 1) % DATABASES);
    };
    let records = records.into();
    Ok(Page { records, next })
}

/// Appends records of the selected database. Returns where the next page begins, unless the database has ended.
fn read_database(
    keys: &Keys<'_, '_>,
    slots: &Range<u16>,
    from: &Cursor,
    taken: &mut Taken,
    out: &mut Vec<u8>,
) -> Result<Option<Cursor>, EngineError> {
    let first = ScanPosition {
        slot: if from.database == 0 {
            slots.start
        } else {
            DATABASES_SLOT
        },
        hash: 0,
    };
    let (start, end) = keys.location.scan_range(first, slots.end);
    let start = from.row.as_deref().unwrap_or(&start);
    let (database, mut element) = (from.database, from.element.clone());
    for pair in keys.txn.range(start, &end, Order::Ascending) {
        let (row, value) = pair?;
        let (_, key) = keys
            .location
            .split_key(&row)
            .ok_or_else(|| malformed("data key is too short"))?;
        let stored = Stored::decode(&value)?;
        let cursor = |element| Cursor {
            database,
            row: Some(row.clone()),
            element,
        };
        // An expired key yields no record, but counts towards the page, which bounds the work.
        if stored.has_ended(keys.read_time()) || stored.has_no_field_left(keys.now_ms()) {
            if !taken.admit(1, value.len()) {
                return Ok(Some(cursor(None)));
            }
            continue;
        }
        let Some((content, next)) = content_of(keys, &key, &stored, element.as_ref(), taken)? else {
            return Ok(Some(cursor(element)));
        };
        let record = Record {
            database,
            key,
            deadline_ms: stored.deadline_ms,
            is_first: element.take().is_none(),
            is_last: next.is_none(),
            content,
        };
        record.encode(out);
        if next.is_some() {
            return Ok(Some(cursor(next)));
        }
    }
    Ok(None)
}

/// Reads as much of a value as fits into the page, starting at `element`. Also returns the next element.
/// `None` if nothing fits.
pub(super) fn content_of(
    keys: &Keys<'_, '_>,
    key: &[u8],
    stored: &Stored,
    element: Option<&Element>,
    taken: &mut Taken,
) -> Result<Option<(Content, Option<Element>)>, EngineError> {
    let payload = &stored.payload;
    let (from, place) = match element {
        None => (0, &[][..]),
        Some(Element::At(from)) => (*from, &[][..]),
        Some(Element::Piece(place)) => (0, &place[..]),
    };
    // The key counts once, with the first of its rows.
    let mut key_bytes = key.len();
    let mut admit = |rows, bytes| taken.admit(rows, bytes + std::mem::take(&mut key_bytes));
    let (content, next) = match stored.kind {
        Kind::String => {
            if !admit(1, stored.string_len()) {
                return Ok(None);
            }
            return Ok(Some((Content::String(keys.whole(key, stored)?), None)));
        }
        Kind::Json => {
            let mut document = Document::decode(key, stored)?;
            if !admit(1, document.bytes()) {
                return Ok(None);
            }
            (Content::Json(document.load(keys)?), None)
        }
        Kind::Bloom => chunks_of(keys, &Filter::decode(key, stored)?, from, admit)?,
        Kind::List => {
            let list = List::decode(payload, slot_of(key))?;
            let (mut elements, mut next) = (Vec::new(), None);
            for (index, element) in (from..).zip(list.range(keys, from..list.len(), Order::Ascending)) {
                let element = element?;
                if !admit(1, element.len()) {
                    next = Some(Element::At(index));
                    break;
                }
                elements.push(element);
            }
            (Content::List(elements), next)
        }
        Kind::Set => {
            let (members, next) = members_of(keys, &Members::decode(payload, slot_of(key))?, from, admit)?;
            let members = members.into_iter().map(|(member, _)| member);
            (Content::Set(members.collect()), next)
        }
        Kind::Hash if stored.field_times().is_some() => {
            let hash = Hash::decode(payload, slot_of(key))?;
            let (found, next) = members_of(keys, hash.stored(), from, admit)?;
            if !found.is_empty() {
                return Ok(Some((Content::TimedHash(unexpired(keys, &hash, found)?), next)));
            }
            (Content::Hash(found), next)
        }
        Kind::Hash => {
            let (fields, next) = members_of(keys, &Members::decode(payload, slot_of(key))?, from, admit)?;
            (Content::Hash(fields), next)
        }
        Kind::SortedSet => {
            let set = SortedSet::decode(payload, slot_of(key))?;
            let (members, next) = members_of(keys, set.members(), from, admit)?;
            let scored = members
                .into_iter()
                .map(|(member, score)| Ok((member, score_of(&score)?)));
            let scored = scored.collect::<Result<_, EngineError>>()?;
            (Content::SortedSet(scored), next)
        }
        Kind::Stream => {
            let stream = Stream::decode(payload, slot_of(key))?;
            let (mut pieces, mut next) = (Vec::new(), None);
            for piece in stream.pieces(keys, place) {
                let (place, piece) = piece?;
                let piece = piece.encode();
                if !admit(1, piece.len()) {
                    next = Some(Element::Piece(place));
                    break;
                }
                pieces.push(piece);
            }
            (Content::Stream(pieces), next)
        }
    };
    match (content.rows(), &next) {
        (0, None) => Err(malformed("collection without elements")),
        (0, Some(_)) => Ok(None),
        _ => Ok(Some((content, next))),
    }
}

fn chunks_of(
    keys: &Keys<'_, '_>,
    filter: &Filter,
    mut cursor: u64,
    mut admit: impl FnMut(usize, usize) -> bool,
) -> Result<(Content, Option<Element>), EngineError> {
    let mut chunks = Vec::new();
    for chunk in filter.chunks(keys, cursor) {
        let chunk = chunk?;
        if !admit(1, chunk.1.len()) {
            return Ok((Content::Bloom(chunks), Some(Element::At(cursor))));
        }
        cursor = chunk.0;
        chunks.push(chunk);
    }
    Ok((Content::Bloom(chunks), None))
}

/// Adds the deadlines to these fields, and drops the expired ones.
fn unexpired(
    keys: &Keys<'_, '_>,
    hash: &Hash,
    found: Vec<(Bytes, Bytes)>,
) -> Result<Vec<Field>, EngineError> {
    let mut fields = Vec::new();
    for (name, value) in found {
        let deadline_ms = hash.deadline_ms(keys, &name)?;
        if deadline_ms.is_none_or(|at_ms| at_ms > keys.now_ms() && !hash.hides(at_ms)) {
            fields.push(Field {
                name,
                value,
                deadline_ms,
            });
        }
    }
    Ok(fields)
}

/// Members with their values, and the position at which to continue.
type Found = (Vec<(Bytes, Bytes)>, Option<Element>);

fn members_of(
    keys: &Keys<'_, '_>,
    members: &Members,
    from: u64,
    mut admit: impl FnMut(usize, usize) -> bool,
) -> Result<Found, EngineError> {
    let (mut found, mut last) = (Vec::new(), None);
    for at in members.positions(keys, from) {
        let (position, members) = at?;
        let bytes = members.iter().map(|(member, value)| member.len() + value.len());
        // Members with the same position stay together, because the next page begins at a position.
        if !admit(members.len(), bytes.sum()) && last != Some(position) {
            return Ok((found, Some(Element::At(position))));
        }
        last = Some(position);
        found.extend(members);
    }
    Ok((found, None))
}
