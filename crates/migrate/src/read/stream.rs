//! Reads an RDB-encoded Redis stream for an import. It yields *pieces*, such as entries and consumer groups,
//! in *parts* of bounded size.

use std::collections::VecDeque;

use quorate_model_redis::commands::dump::{Input, Reader, StreamItem, StreamReader};

use crate::stream::{Counters, Piece};

pub(super) struct Pieces {
    stream: StreamReader,
    /// How many entries were read.
    length: u64,
    ready: VecDeque<Piece>,
}

impl Pieces {
    pub(super) fn begin(reader: &mut Reader<impl Input>, encoding: u8) -> Option<Self> {
        Some(Self {
            stream: StreamReader::begin(reader, encoding)?,
            length: 0,
            ready: VecDeque::new(),
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.stream.is_done() && self.ready.is_empty()
    }

    /// Whether something oversized was skipped, so that the pieces are incomplete.
    pub(super) fn is_too_large(&self) -> bool {
        self.stream.is_too_large()
    }

    /// The next pieces, as many as make a part.
    pub(super) fn part(&mut self, reader: &mut Reader<impl Input>) -> Option<Vec<Piece>> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while !self.is_done() {
            match self.ready.front() {
                Some(piece) if piece.fits_after(bytes) => {
                    bytes += piece.bytes();
                    part.extend(self.ready.pop_front());
                }
                Some(_) => break,
                None => {
                    reader.renew();
                    for item in self.stream.step(reader)? {
                        let piece = self.piece_of(item);
                        self.ready.extend(piece);
                    }
                }
            }
        }
        Some(part)
    }

    fn piece_of(&mut self, item: StreamItem) -> Option<Piece> {
        match item {
            StreamItem::Entry(id, strings) => {
                self.length += 1;
                Some(Piece::Entry(id, strings))
            }
            // Old versions could miscount the length, and Redis loads such a stream.
            StreamItem::Counters { history, .. } => Some(Piece::Counters(Counters {
                length: self.length,
                last_id: history.last_id.0,
                deleted_id: history.deleted_id.0,
                added: history.added.cast_unsigned().max(self.length),
            })),
            StreamItem::Piece(piece) => Piece::of_group(piece),
        }
    }
}
