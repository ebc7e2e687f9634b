//! Builds a stream from the payload of a RESTORE.

use quorate_proto::limits;

use super::cursor::{Cursor, Input as _};
use super::payload::BAD_FORMAT;
use super::reader::Reader;
use super::stream::OLD_ENCODING;
use super::stream_reader::{StreamItem, StreamReader};
use crate::collections::stream::{History, Id, NAME_BYTES_MAX, Piece, Stream};
use crate::commands::Stop;
use crate::commands::stream::fields_of;
use crate::keys::Keys;

/// What a piece counts towards the limit, besides its bytes. All replicas must refuse the same payloads, so this must not
/// change.
const PIECE_BYTES: usize = 112;

/// Reads a type byte and a stream. The stream stays in memory until [`Stream::promote_if_large`].
pub(super) fn read(keys: &mut Keys<'_, '_>, mut payload: Cursor) -> Result<Stream, Stop> {
    let encoding = payload.byte().ok_or(BAD_FORMAT)?;
    let (history, pieces) = parse(&mut Reader::new(payload), encoding).ok_or(BAD_FORMAT)?;
    let mut stream = Stream::default();
    stream.history = history;
    for mut piece in pieces {
        if encoding == OLD_ENCODING
            && let Piece::Group { last_id, read, .. } = &mut piece
        {
            *read = stream.added_through(*last_id);
        }
        if !stream.add(keys, piece)? {
            return Err(BAD_FORMAT.into());
        }
    }
    Ok(stream)
}

/// The counters, and the pieces in the order in which they are added. `None` if the input is corrupt, or more than can be
/// stored at once.
fn parse(from: &mut Reader<Cursor>, encoding: u8) -> Option<(History, Vec<Piece>)> {
    let mut stream = StreamReader::begin(from, encoding)?;
    let (mut history, mut pieces, mut groups, mut bytes) = (History::default(), Vec::new(), 0, 0);
    while !stream.is_done() {
        for item in stream.step(from)? {
            let piece = match item {
                StreamItem::Entry(id, strings) => Piece::Entry(Id(id), fields_of(&strings).ok()?.into()),
                StreamItem::Counters {
                    length,
                    history: counted,
                } => {
                    history = Some(counted).filter(|_| length == pieces.len() as u64)?;
                    continue;
                }
                StreamItem::Piece(piece) => piece,
            };
            // Each group's consumers come before its pending entries, and those in the order of their ids.
            let place = match &piece {
                Piece::Group { name, .. } | Piece::Consumer { name, .. } if name.len() > NAME_BYTES_MAX => {
                    return None;
                }
                Piece::Group { .. } => {
                    groups += 1;
                    (groups, None)
                }
                Piece::Pending { id, .. } => (groups, Some(*id)),
                Piece::Idempotence(_) => (0, None),
                Piece::Message(id, _) => (groups + 1, Some(*id)),
                _ => (groups, None),
            };
            // The pieces can far exceed the payload, which has a field name once per node and not once per entry.
            bytes += PIECE_BYTES + piece.encode().len();
            (bytes <= limits::current().written_in_old_encodings).then_some(())?;
            pieces.push((place, piece));
        }
    }
    pieces.sort_by_key(|(place, _)| *place);
    Some((history, pieces.into_iter().map(|(_, piece)| piece).collect()))
}
