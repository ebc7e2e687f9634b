//! Streams in the RDB format. The entries are stored in nodes: listpacks, each preceded by the base id that
//! its entries' ids are relative to.
//!
//! ```text
//! node:   entries deleted names name... 0 entry...
//! entry:  flags ms number (value... | fields (name value)...) elements
//! ```
//!
//! The stream's counters follow the nodes, and then its groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::decode_elements;

use super::cursor::{Cursor, Input};
use super::packed::{self, Listpack};
use super::payload::{BAD_FORMAT, Drain, put_length, put_string};
use super::reader::Reader;
use crate::collections::stream::{Delivery, Group, History, Id, NAME_BYTES_MAX, Piece, Stream};
use crate::commands::limits::{self, check_reply};
use crate::commands::stream::fields_of;
use crate::commands::{Done, Stop};
use crate::keys::Keys;
use crate::layout::malformed;
use crate::text::integer;
use crate::txn::Order;

/// The encoding of Redis 7.0, and that of Redis 5 and 6, which has fewer counters.
pub(super) const ENCODING: u8 = 19;
pub(super) const OLD_ENCODING: u8 = 15;

const IS_DELETED: i64 = 1;
/// The entry has the same field names as its node, and stores only values.
const HAS_SAME_NAMES: i64 = 2;

/// A node ends at this many entries or bytes.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

/// Appends a stream.
pub(super) fn write(keys: &Keys<'_, '_>, stream: &Stream, out: &mut Vec<u8>) -> Done {
    let (mut nodes, mut count) = (Vec::new(), 0);
    let (mut node, mut bytes) = (Vec::new(), 0);
    for entry in stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending) {
        let (id, fields) = entry?;
        bytes += fields.len();
        node.push((id.0, strings_of(fields)?));
        if node.len() == NODE_ENTRIES || bytes >= NODE_BYTES || Some(id) == stream.entries.last() {
            put_stream_node(&mut nodes, &std::mem::take(&mut node));
            (count, bytes) = (count + 1, 0);
            check_reply(nodes.len())?;
        }
    }
    put_length(out, count);
    out.append(&mut nodes);
    put_rest(keys, stream, out, &mut |out| Ok(check_reply(out.len())?))
}

/// Appends a stream of any size. Each entry is a node, so that their number is known beforehand.
pub(super) fn write_long(
    keys: &Keys<'_, '_>,
    stream: &Stream,
    out: &mut Vec<u8>,
    drain: &mut Drain<'_>,
) -> Done {
    put_length(out, stream.entries.len());
    for entry in stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending) {
        let (id, fields) = entry?;
        put_stream_node(out, &[(id.0, strings_of(fields)?)]);
        drain(out)?;
    }
    put_rest(keys, stream, out, drain)
}

fn strings_of(fields: Bytes) -> Result<Vec<Bytes>, Stop> {
    let strings: Result<Vec<_>, _> = decode_elements(fields).collect();
    Ok(strings.map_err(|_| malformed("fields of an entry"))?)
}

/// Appends what follows the nodes.
fn put_rest(keys: &Keys<'_, '_>, stream: &Stream, out: &mut Vec<u8>, drain: &mut Drain<'_>) -> Done {
    put_length(out, stream.entries.len());
    put_id(out, stream.history.last_id);
    put_id(out, stream.entries.first().unwrap_or(Id::ZERO));
    put_id(out, stream.history.deleted_id);
    put_length(out, stream.history.added.cast_unsigned());
    put_length(out, stream.group_count());
    stream
        .groups(keys)
        .try_for_each(|group| put_group(keys, stream, &group?, out, drain))
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_length(out, id.ms());
    put_length(out, id.number());
}

/// Appends what [`Reader::stream_node`] reads.
///
/// # Panics
///
/// If there is no entry.
pub fn put_stream_node(out: &mut Vec<u8>, entries: &[(u128, Vec<Bytes>)]) {
    let (base, first) = (Id(entries[0].0), &entries[0].1);
    let names = first.iter().step_by(2);
    let mut node = Listpack::default();
    node.integers(&[entries.len() as i64, 0, names.len() as i64]);
    names.clone().for_each(|name| node.string(name));
    node.integers(&[0]);
    for (id, strings) in entries {
        let id = Id(*id);
        let ms = id.ms().wrapping_sub(base.ms()).cast_signed();
        let number = id.number().wrapping_sub(base.number()).cast_signed();
        let fields = strings.len() as i64 / 2;
        if strings.iter().step_by(2).eq(names.clone()) {
            node.integers(&[HAS_SAME_NAMES, ms, number]);
            strings
                .iter()
                .skip(1)
                .step_by(2)
                .for_each(|value| node.string(value));
            node.integers(&[3 + fields]);
        } else {
            node.integers(&[0, ms, number, fields]);
            strings.iter().for_each(|string| node.string(string));
            node.integers(&[4 + 2 * fields]);
        }
    }
    put_string(out, &base.bytes());
    put_string(out, &node.finish());
}

fn put_group(
    keys: &Keys<'_, '_>,
    stream: &Stream,
    group: &Group,
    out: &mut Vec<u8>,
    drain: &mut Drain<'_>,
) -> Done {
    put_string(out, &group.name);
    put_id(out, group.last_id);
    put_length(out, group.read.unwrap_or(-1).cast_unsigned());
    put_length(out, group.pending.len());
    for pending in stream.deliveries(keys, group, None, Id::ZERO..=Id::MAX) {
        let (id, delivery) = pending?;
        out.extend_from_slice(&id.bytes());
        out.extend_from_slice(&delivery.at_ms.to_le_bytes());
        put_length(out, delivery.count);
        drain(out)?;
    }
    put_length(out, group.consumer_count);
    for consumer in stream.consumers(keys, group) {
        let consumer = consumer?;
        put_string(out, &consumer.name);
        out.extend_from_slice(&consumer.seen_ms.to_le_bytes());
        put_length(out, consumer.pending.len());
        for pending in stream.deliveries(keys, group, Some(&consumer), Id::ZERO..=Id::MAX) {
            out.extend_from_slice(&pending?.0.bytes());
        }
        drain(out)?;
    }
    Ok(())
}

impl<I: Input> Reader<I> {
    /// Reads the entries of a stream's next node, each as its id and its alternating field names and values.
    /// A skipped node yields no entries.
    pub fn stream_node(&mut self) -> Option<Vec<(u128, Vec<Bytes>)>> {
        let base = Id(u128::from_be_bytes(self.string()?[..].try_into().ok()?));
        let node = self.packed(packed::listpack)?;
        let mut entries = Vec::new();
        if self.held().is_none() {
            return Some(entries);
        }
        let rest = &mut &node[..];
        let number = |rest: &mut &[Bytes]| integer::parse(rest.split_off_first()?);
        let count = |rest: &mut &[Bytes]| usize::try_from(number(rest)?).ok();
        // The counts of entries are not needed.
        rest.split_off(..2)?;
        let names = count(rest).and_then(|count| rest.split_off(..count))?;
        rest.split_off_first()?;
        while !rest.is_empty() {
            let flags = number(rest)?;
            let ms = base.ms().wrapping_add_signed(number(rest)?);
            let id = Id::new(ms, base.number().wrapping_add_signed(number(rest)?));
            let strings: Vec<Bytes> = if flags & HAS_SAME_NAMES == 0 {
                let count = count(rest)?.checked_mul(2)?;
                rest.split_off(..count)?.to_vec()
            } else {
                let fields = names.iter().zip(rest.split_off(..names.len())?);
                fields
                    .flat_map(|(name, value)| [name.clone(), value.clone()])
                    .collect()
            };
            rest.split_off_first()?;
            if flags & IS_DELETED == 0 {
                entries.push((id.0, Some(strings).filter(|strings| !strings.is_empty())?));
            }
        }
        Some(entries)
    }
}

/// Reads a type byte and a stream. The stream stays in memory until [`Stream::promote_if_large`].
pub(super) fn read(keys: &mut Keys<'_, '_>, payload: Cursor) -> Result<Stream, Stop> {
    let mut from = Reader::new(payload);
    let is_old = from.from.byte() == Some(OLD_ENCODING);
    let mut pieces = Pieces {
        from,
        is_old,
        all: Vec::new(),
        bytes: 0,
    };
    let history = pieces.stream().ok_or(BAD_FORMAT)?;
    let mut stream = Stream::default();
    stream.history = history;
    for mut piece in pieces.all {
        if is_old && let Piece::Group { last_id, read, .. } = &mut piece {
            *read = stream.added_through(*last_id);
        }
        if !stream.add(keys, piece)? {
            return Err(BAD_FORMAT.into());
        }
    }
    Ok(stream)
}

/// Parses a stream into pieces. The methods return `None` if the input is corrupt, or more than can be stored
/// at once.
struct Pieces {
    from: Reader<Cursor>,
    is_old: bool,
    all: Vec<Piece>,
    /// The size of the pieces. It can far exceed the payload, which has a field name once per node and not
    /// once per entry.
    bytes: usize,
}

impl Pieces {
    fn push(&mut self, piece: Piece) -> Option<()> {
        self.bytes += size_of::<Piece>() + piece.encode().len();
        self.all.push(piece);
        (self.bytes <= limits::WRITTEN_BYTES_MAX).then_some(())
    }

    fn id(&mut self) -> Option<Id> {
        Some(Id::new(self.from.number()?, self.from.number()?))
    }

    fn raw_id(&mut self) -> Option<Id> {
        Some(Id::new(self.from.from.big(8)?, self.from.from.big(8)?))
    }

    fn name(&mut self) -> Option<Bytes> {
        self.from.string().filter(|name| name.len() <= NAME_BYTES_MAX)
    }

    fn stream(&mut self) -> Option<History> {
        for _ in 0..self.from.number()? {
            self.node()?;
        }
        let length = self
            .from
            .number()
            .filter(|length| *length == self.all.len() as u64)?;
        let mut history = History {
            last_id: self.id()?,
            deleted_id: Id::ZERO,
            added: length.cast_signed(),
        };
        if !self.is_old {
            // Skip the first id, which the first entry has too.
            self.id()?;
            (history.deleted_id, history.added) = (self.id()?, self.from.number()?.cast_signed());
        }
        for _ in 0..self.from.number()? {
            self.group()?;
        }
        Some(history)
    }

    fn node(&mut self) -> Option<()> {
        for (id, strings) in self.from.stream_node()? {
            self.push(Piece::Entry(Id(id), fields_of(&strings).ok()?.into()))?;
        }
        Some(())
    }

    fn group(&mut self) -> Option<()> {
        let (group, last_id) = (self.name()?, self.id()?);
        let read = match self.is_old {
            true => None,
            false => Group::known(self.from.number()?.cast_signed()),
        };
        let name = group.clone();
        self.push(Piece::Group { name, last_id, read })?;
        let mut unowned = BTreeMap::new();
        for _ in 0..self.from.number()? {
            let (id, delivery) = (self.raw_id()?, (self.from.from.little(8)?, self.from.number()?));
            unowned.insert(id, delivery).is_none().then_some(())?;
        }
        let mut owned = BTreeMap::new();
        for _ in 0..self.from.number()? {
            let (name, seen_ms) = (self.name()?, self.from.from.little(8)?);
            for _ in 0..self.from.number()? {
                let (id, consumer) = (self.raw_id()?, name.clone());
                let (at_ms, count) = unowned.remove(&id)?;
                owned.insert(
                    id,
                    Delivery {
                        at_ms,
                        count,
                        consumer,
                    },
                );
            }
            let group = group.clone();
            self.push(Piece::Consumer { group, name, seen_ms })?;
        }
        for (id, delivery) in owned {
            let group = group.clone();
            self.push(Piece::Pending { group, id, delivery })?;
        }
        unowned.is_empty().then_some(())
    }
}
