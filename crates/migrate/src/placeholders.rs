//! Preserves a consumer group's pending entries whose stream entry was deleted, when an import or export writes a Redis
//! stream as commands. A stream arrives in *parts*, each a list of *pieces* such as entries and groups.
//!
//! XCLAIM can make only an existing entry pending, and XADD can add entries only in order. So the stream is buffered
//! until its groups are known. Then a placeholder entry is inserted for each deleted pending entry, and removed again
//! at the end.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufWriter, Seek as _, Write as _};

use bytes::Bytes;
use quorate_model_redis::commands::dump::{Input as _, Reader, put_length, put_string};
use tempfile::SpooledTempFile;

use crate::failure::Failure;
use crate::input::Input;
use crate::item::{Item, Part};
use crate::stream::{Counters, Id, Piece};

/// The most bytes that are buffered in memory. The rest goes to a temporary file.
const HELD_BYTES_MAX: usize = 16 << 20;

type Pieces = Box<dyn Iterator<Item = io::Result<Piece>> + Send>;

/// A filter that adds placeholder entries to streams, and passes all other items through.
#[derive(Default)]
pub(crate) struct Placeholders {
    /// Whether a stream of one part is written as commands too, and not by RESTORE.
    takes_small: bool,
    held: Option<Held>,
    /// The next part, and the pieces that are left.
    ready: Option<(Part<Vec<Piece>>, Pieces)>,
}

impl Placeholders {
    pub(crate) fn for_all_streams() -> Self {
        Self {
            takes_small: true,
            ..Self::default()
        }
    }

    /// Returns the item, unless it is buffered. Call [`Placeholders::pop`] until it returns `None` before pushing the next
    /// item.
    pub(crate) fn push(&mut self, item: Item) -> Result<Option<Item>, Failure> {
        let held = self.held.take();
        let mut part = match item {
            Item::Stream(part) if self.takes_small || !(part.is_first && part.is_last) => part,
            other => return Ok(Some(other)),
        };
        let mut held = held.filter(|_| !part.is_first).unwrap_or_default();
        part.value
            .drain(..)
            .try_for_each(|piece| held.put(piece))
            .map_err(failed)?;
        if part.is_last {
            (part.is_first, part.is_last) = (true, false);
            self.ready = Some((part, held.pieces().map_err(failed)?));
        } else {
            self.held = Some(held);
        }
        Ok(None)
    }

    /// The next part of a stream that has been buffered completely.
    pub(crate) fn pop(&mut self) -> Result<Option<Item>, Failure> {
        let Some((mut part, mut pieces)) = self.ready.take() else {
            return Ok(None);
        };
        let mut bytes = part.value.iter().map(Piece::bytes).sum();
        while let Some(piece) = pieces.next().transpose().map_err(failed)? {
            if !piece.fits_after(bytes) {
                let next = Part {
                    key: part.key.clone(),
                    value: vec![piece],
                    is_first: false,
                    ..part
                };
                self.ready = Some((next, pieces));
                break;
            }
            bytes += piece.bytes();
            part.value.push(piece);
        }
        part.is_last = self.ready.is_none();
        Ok(Some(Item::Stream(part)))
    }
}

fn failed(error: io::Error) -> Failure {
    Failure::new(format!(
        "cannot hold a stream in a temporary file: {error}; see TMPDIR"
    ))
}

#[derive(Default)]
struct Held {
    entries: Spool,
    /// The ids of the entries.
    ids: Spool,
    first_id: Option<Id>,
    counters: Counters,
    /// The groups and their consumers.
    groups: Vec<Piece>,
    pending: Spool,
    pending_ids: BTreeSet<Id>,
}

impl Held {
    fn put(&mut self, piece: Piece) -> io::Result<()> {
        match piece {
            Piece::Entry(id, strings) => {
                self.first_id.get_or_insert(id);
                self.ids.put(id, [0; 2], &[])?;
                self.entries.put(id, [0; 2], &strings)?;
            }
            Piece::Counters(counters) => self.counters = counters,
            Piece::Pending {
                group,
                consumer,
                id,
                at_ms,
                deliveries,
            } => {
                self.pending_ids.insert(id);
                self.pending.put(id, [at_ms, deliveries], &[group, consumer])?;
            }
            other => self.groups.push(other),
        }
        Ok(())
    }

    fn pieces(self) -> io::Result<Pieces> {
        let (mut gone, mut counters, first_id) = (self.pending_ids, self.counters, self.first_id);
        for record in self.ids.records()? {
            gone.remove(&record?.0);
        }
        counters.length += gone.len() as u64;
        let meanwhile = Counters {
            added: counters.added.max(counters.length),
            last_id: counters.last_id.max(gone.last().copied().unwrap_or(0)),
            ..counters
        };
        let (mut real, mut placeholders) = (
            self.entries.records()?.peekable(),
            VecDeque::from_iter(gone.iter().copied()),
        );
        let entries = std::iter::from_fn(move || {
            let is_next = |id: &Id| placeholders.front().is_none_or(|placeholder| id < placeholder);
            match real.next_if(|record| record.as_ref().map_or(true, |(id, ..)| is_next(id))) {
                Some(record) => Some(record.map(|(id, _, strings)| Piece::Entry(id, strings))),
                None => Some(Ok(Piece::Entry(placeholders.pop_front()?, vec!["x".into(); 2]))),
            }
        });
        let groups = [Piece::Counters(meanwhile)].into_iter().chain(self.groups);
        let pending = self.pending.records()?.map(|record| {
            record.map(|(id, [at_ms, deliveries], names)| Piece::Pending {
                group: names[0].clone(),
                consumer: names[1].clone(),
                id,
                at_ms,
                deliveries,
            })
        });
        let end = (!gone.is_empty()).then_some(Piece::Counters(counters));
        let removals = gone.into_iter().map(move |id| Piece::Gone {
            id,
            is_oldest: id < first_id.unwrap_or(Id::MAX),
        });
        Ok(Box::new(
            entries
                .chain(groups.map(Ok))
                .chain(pending)
                .chain(removals.chain(end).map(Ok)),
        ))
    }
}

type Record = (Id, [u64; 2], Vec<Bytes>);

/// Records that are written once and read once, and their number.
struct Spool(BufWriter<SpooledTempFile>, u64);

impl Default for Spool {
    fn default() -> Self {
        Self(BufWriter::new(SpooledTempFile::new(HELD_BYTES_MAX)), 0)
    }
}

impl Spool {
    fn put(&mut self, id: Id, numbers: [u64; 2], strings: &[Bytes]) -> io::Result<()> {
        let mut out = id.to_be_bytes().to_vec();
        for number in [numbers[0], numbers[1], strings.len() as u64] {
            put_length(&mut out, number);
        }
        strings.iter().for_each(|string| put_string(&mut out, string));
        self.1 += 1;
        self.0.write_all(&out)
    }

    fn records(self) -> io::Result<impl Iterator<Item = io::Result<Record>> + Send> {
        let mut file = self.0.into_inner()?;
        file.rewind()?;
        let mut reader = Reader::new(Input::new(file));
        Ok((0..self.1).map(move |_| {
            reader.renew();
            let mut record = || {
                let id = Id::from(reader.from.big(8)?) << 64 | Id::from(reader.from.big(8)?);
                let numbers = [reader.number()?, reader.number()?];
                let strings: Option<Vec<_>> = (0..reader.number()?).map(|_| reader.string()).collect();
                Some((id, numbers, strings?))
            };
            record().ok_or_else(|| io::Error::other(reader.from.explain("a stream")))
        }))
    }
}
