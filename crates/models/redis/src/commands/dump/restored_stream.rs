//! Builds a stream from the payload of a RESTORE.
//!
//! The counters follow the entries, but must be known first. So if the entries are too many for memory, they are read
//! twice, a *part* (as many as fit) at a time. A *piece* is one item of a stream, such as an entry, a group, a consumer or
//! a pending entry.

use quorate_proto::limits;

use super::cursor::{Cursor, Input as _};
use super::payload::BAD_FORMAT;
use super::reader::Reader;
use super::stream::OLD_ENCODING;
use super::stream_reader::{StreamItem, StreamReader};
use crate::collections::stream::{History, Id, NAME_BYTES_MAX, Piece, Stream};
use crate::commands::stream::fields_of;
use crate::commands::{Done, Stop};
use crate::keys::Keys;

/// What a piece counts towards the limit, besides its bytes. All replicas must refuse the same payloads, so this must not
/// change.
const PIECE_BYTES: usize = 112;

/// A payload that has been parsed.
pub(super) enum Parsed {
    /// The stream, all in memory.
    Whole(Box<Stream>),
    /// The payload, and all that it has besides its entries.
    Large(Cursor, Box<Parts>),
}

/// Reads a stream a part at a time.
pub(super) struct Parts {
    stream: StreamReader,
    encoding: u8,
    history: History,
    /// The entries of the last part.
    entries: Vec<Piece>,
    /// The other pieces so far, each with its place in the order in which they must be added.
    others: Vec<((u64, Option<Id>), Piece)>,
    entry_count: u64,
    group_count: u64,
    /// What all pieces count towards the limit, and the memory of `others`.
    bytes: usize,
    other_bytes: usize,
}

impl Parsed {
    /// Reads a type byte and a stream.
    pub(super) fn read(keys: &mut Keys<'_, '_>, payload: Cursor) -> Result<Self, Stop> {
        let (mut parts, mut reader) = Parts::begin(payload.clone()).ok_or(BAD_FORMAT)?;
        let start = keys.txn.mark();
        parts.next(keys, &mut reader)?;
        if parts.stream.is_done() {
            let mut stream = parts.empty_stream();
            add_all(keys, &mut stream, std::mem::take(&mut parts.entries))?;
            parts.add_others(keys, &mut stream)?;
            return Ok(Self::Whole(Box::new(stream)));
        }
        while !parts.stream.is_done() {
            keys.txn.release_reads(start);
            keys.txn.hold(parts.other_bytes)?;
            parts.next(keys, &mut reader)?;
        }
        parts.entries = Vec::new();
        Ok(Self::Large(payload, Box::new(parts)))
    }

    /// Replaces a key's value.
    pub(super) fn put(self, keys: &mut Keys<'_, '_>, key: &[u8]) -> Done {
        keys.txn.set_holds_reads(false);
        let mut stream = match self {
            Self::Whole(stream) => *stream,
            Self::Large(payload, first) => {
                let (mut again, mut reader) = Parts::begin(payload).ok_or(BAD_FORMAT)?;
                let mut stream = first.empty_stream();
                while again.entry_count < first.entry_count {
                    let start = keys.txn.mark();
                    again.next(keys, &mut reader)?;
                    add_all(keys, &mut stream, std::mem::take(&mut again.entries))?;
                    stream.promote_if_large(keys, key)?;
                    keys.txn.release_reads(start);
                }
                first.add_others(keys, &mut stream)?;
                stream
            }
        };
        stream.promote_if_large(keys, key)?;
        keys.put(key, stream)
    }
}

impl Parts {
    fn begin(mut payload: Cursor) -> Option<(Self, Reader<Cursor>)> {
        let encoding = payload.byte()?;
        let mut reader = Reader::new(payload);
        let parts = Self {
            stream: StreamReader::begin(&mut reader, encoding)?,
            encoding,
            history: History::default(),
            entries: Vec::new(),
            others: Vec::new(),
            entry_count: 0,
            group_count: 0,
            bytes: 0,
            other_bytes: 0,
        };
        Some((parts, reader))
    }

    /// Fails if the input is corrupt, or more than can be stored at once.
    fn next(&mut self, keys: &Keys<'_, '_>, reader: &mut Reader<Cursor>) -> Done {
        self.entries.clear();
        let read = reader.read_part(keys, |reader| {
            for item in self.stream.step(reader)? {
                self.take(reader, item)?;
            }
            Some(!self.stream.is_done())
        })?;
        Ok(read.ok_or(BAD_FORMAT)?)
    }

    fn take(&mut self, reader: &mut Reader<Cursor>, item: StreamItem) -> Option<()> {
        let piece = match item {
            StreamItem::Entry(id, strings) => Piece::Entry(Id(id), fields_of(&strings).ok()?.into()),
            StreamItem::Counters { length, history } => {
                self.history = history;
                return (length == self.entry_count).then_some(());
            }
            StreamItem::Piece(piece) => piece,
        };
        // The pieces can far exceed the payload, which has a field name once per node and not once per entry.
        let bytes = PIECE_BYTES + piece.encode().len();
        self.bytes += bytes;
        reader.hold(bytes)?;
        (self.bytes <= limits::current().written_in_old_encodings).then_some(())?;
        // Each group's consumers come before its pending entries, and those in the order of their ids.
        let place = match &piece {
            Piece::Entry(..) => {
                self.entry_count += 1;
                self.entries.push(piece);
                return Some(());
            }
            Piece::Group { name, .. } | Piece::Consumer { name, .. } if name.len() > NAME_BYTES_MAX => {
                return None;
            }
            Piece::Group { .. } => {
                self.group_count += 1;
                (self.group_count, None)
            }
            Piece::Pending { id, .. } => (self.group_count, Some(*id)),
            Piece::Idempotence(_) => (0, None),
            Piece::Message(id, _) => (self.group_count + 1, Some(*id)),
            _ => (self.group_count, None),
        };
        self.other_bytes += 2 * bytes;
        self.others.push((place, piece));
        Some(())
    }

    fn empty_stream(&self) -> Stream {
        let mut stream = Stream::default();
        stream.history = self.history;
        stream
    }

    fn add_others(mut self, keys: &mut Keys<'_, '_>, stream: &mut Stream) -> Done {
        self.others.sort_by_key(|(place, _)| *place);
        for (_, mut piece) in self.others {
            // This encoding lacks a group's count of entries read, so it is derived.
            if self.encoding == OLD_ENCODING
                && let Piece::Group { last_id, read, .. } = &mut piece
            {
                *read = stream.added_through(*last_id);
            }
            add_all(keys, stream, [piece])?;
        }
        Ok(())
    }
}

fn add_all(keys: &mut Keys<'_, '_>, stream: &mut Stream, pieces: impl IntoIterator<Item = Piece>) -> Done {
    for piece in pieces {
        stream.add(keys, piece)?.then_some(()).ok_or(BAD_FORMAT)?;
    }
    Ok(())
}
