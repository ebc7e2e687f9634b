//! Reads an RDB-encoded value in parts of bounded size, so that a large collection is never in memory as a whole.

use std::collections::VecDeque;

use quorate_model_redis::commands::dump::module::{self, Skipped};
use quorate_model_redis::commands::dump::timed_hash::{self, TimedHash};
use quorate_model_redis::commands::dump::{self, Input, Reader, StreamReader, Value};
use quorate_model_redis::{KEY_BYTES_MAX, Kind};
use quorate_proto::Field;

use super::stream::Pieces;
use super::templates::{self, TemplateHash, Templates};
use crate::bloom;
use crate::item::{Item, Key, PART_BYTES, Part, Reason, WORDS_MAX, weight};
use crate::stream::Piece;

/// Bytes reserved in the last part for the commands that set the deadline and rename the key.
const LAST_PART_BYTES: usize = 1024;
/// The longest score in RESP.
const SCORE_BYTES: usize = 31;

/// The limits and the time that apply while values are read.
#[derive(Clone, Copy)]
pub(super) struct ReadOptions {
    /// The size of the longest command.
    pub(super) bytes_max: usize,
    /// The time by which fields have expired. `None` in a replay, where nothing does.
    pub(super) now_ms: Option<i64>,
}

impl ReadOptions {
    /// The limits for replaying an append-only file. The cluster's limits apply only to the resulting keys.
    pub(super) const REPLAY: Self = Self {
        bytes_max: 512 << 20,
        now_ms: None,
    };

    pub(super) fn is_replay(self) -> bool {
        self.now_ms.is_none()
    }
}

/// A value that is being read.
pub(super) struct Parts {
    pub(super) key: Key,
    deadline_ms: Option<i64>,
    layout: Layout,
    /// How many pieces are left.
    pieces: u64,
    is_first: bool,
}

enum Layout {
    /// A value of this encoding and type.
    Plain(u8, Kind),
    Timed(TimedHash),
    Template(TemplateHash),
    /// A stream counts its pieces itself.
    Stream(Box<Pieces>),
    /// The parts of a module's value that are left. It is read whole, because a filter's header must be sent first and is
    /// spread over all of it.
    Module(Result<VecDeque<Value>, Skipped>),
}

impl Parts {
    /// Whether values of this encoding can be read.
    pub(super) fn knows(encoding: u8) -> bool {
        dump::kind_of(encoding).is_some()
            || encoding == module::ENCODING
            || StreamReader::ENCODINGS.contains(&encoding)
            || templates::ENCODINGS.contains(&encoding)
            || timed_hash::ENCODINGS.contains(&encoding)
    }

    pub(super) fn begin(
        reader: &mut Reader<impl Input>,
        encoding: u8,
        key: Key,
        deadline_ms: Option<i64>,
    ) -> Option<Self> {
        Some(if let Some(kind) = dump::kind_of(encoding) {
            Self::new(
                Layout::Plain(encoding, kind),
                reader.pieces(encoding)?,
                key,
                deadline_ms,
            )
        } else if encoding == module::ENCODING {
            let parts = module::read(reader, u64::MAX)?.map(|value| match value {
                Value::Bloom(chunks) => bloom::parts(chunks).into(),
                document => VecDeque::from([document]),
            });
            Self::new(Layout::Module(parts), 1, key, deadline_ms)
        } else if timed_hash::ENCODINGS.contains(&encoding) {
            Self::timed(TimedHash::begin(reader, encoding)?, key, deadline_ms)
        } else if templates::ENCODINGS.contains(&encoding) {
            Self::templated(Templates::default().begin(reader, encoding)?, key, deadline_ms)
        } else {
            Self::new(
                Layout::Stream(Box::new(Pieces::begin(reader, encoding)?)),
                0,
                key,
                deadline_ms,
            )
        })
    }

    pub(super) fn timed((hash, pieces): (TimedHash, u64), key: Key, deadline_ms: Option<i64>) -> Self {
        Self::new(Layout::Timed(hash), pieces, key, deadline_ms)
    }

    pub(super) fn templated((hash, fields): (TemplateHash, u64), key: Key, deadline_ms: Option<i64>) -> Self {
        Self::new(Layout::Template(hash), fields, key, deadline_ms)
    }

    fn new(layout: Layout, pieces: u64, key: Key, deadline_ms: Option<i64>) -> Self {
        Self {
            key,
            deadline_ms,
            layout,
            pieces,
            is_first: true,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        match &self.layout {
            Layout::Stream(stream) => stream.is_done(),
            _ => self.pieces == 0,
        }
    }

    /// The next part. If it does not fit into a command, the rest is read and the key is left out.
    pub(super) fn next(&mut self, reader: &mut Reader<impl Input>, options: ReadOptions) -> Option<Item> {
        let ReadOptions { bytes_max, now_ms } = options;
        if let Layout::Module(parts) = &mut self.layout {
            let reason = match parts {
                Ok(parts) if fits(&self.key.name, parts.front()?, bytes_max) => {
                    let value = parts.pop_front()?;
                    self.pieces = parts.len() as u64;
                    return Some(Item::Part(self.part(value)));
                }
                Ok(_) | Err(Skipped::TooLarge) => Reason::TooLarge,
                Err(Skipped::Foreign) => Reason::Module,
                Err(Skipped::Invalid) => Reason::Unreadable,
            };
            self.pieces = 0;
            return Some(self.key.clone().left_out(reason));
        }
        if let Layout::Stream(stream) = &mut self.layout {
            let value = stream.part(reader)?;
            if stream.is_too_large() || !pieces_fit(&self.key.name, &value, bytes_max) {
                while !stream.is_done() {
                    stream.part(reader)?;
                }
                return Some(self.key.clone().left_out(Reason::TooLarge));
            }
            return Some(Item::Stream(self.part(value)));
        }
        let value = self.read(reader, now_ms)?;
        if reader.held().is_none() || !fits(&self.key.name, &value, bytes_max) {
            while !self.is_done() {
                self.read(reader, now_ms)?;
            }
            return Some(self.key.clone().left_out(Reason::TooLarge));
        }
        if self.is_first && value.elements() == 0 && self.is_done() {
            // All its fields have expired, or an old version has saved it empty. Redis does not load it either.
            return Some(Item::Abandoned(self.key.clone()));
        }
        Some(Item::Part(self.part(value)))
    }

    fn part<V>(&mut self, value: V) -> Part<V> {
        Part {
            key: self.key.clone(),
            deadline_ms: self.deadline_ms,
            value,
            is_first: std::mem::take(&mut self.is_first),
            is_last: self.is_done(),
        }
    }

    fn read(&mut self, reader: &mut Reader<impl Input>, now_ms: Option<i64>) -> Option<Value> {
        let kind = match self.layout {
            Layout::Plain(_, kind) => kind,
            _ => Kind::Hash,
        };
        let (mut value, mut fields) = (Value::new(kind), Vec::new());
        reader.renew();
        while !self.is_done()
            && reader
                .held()
                .is_some_and(|(strings, bytes)| weight(strings, bytes) < PART_BYTES)
        {
            self.pieces -= 1;
            match (&mut self.layout, &mut value) {
                (Layout::Plain(encoding, _), value) => reader.piece(*encoding, value)?,
                (Layout::Timed(hash), _) => fields.extend(hash.piece(reader)?),
                (Layout::Template(hash), Value::Hash(pairs)) => pairs.push(hash.field(reader)?),
                _ => return None,
            }
        }
        Some(if matches!(self.layout, Layout::Timed(_)) {
            self.hash_of(fields, now_ms)
        } else {
            value
        })
    }

    /// Builds a hash from the fields that have not expired.
    fn hash_of(&self, mut fields: Vec<Field>, now_ms: Option<i64>) -> Value {
        if let Some(now_ms) = now_ms {
            let has_ended =
                |at_ms: u64| at_ms.cast_signed().min(self.deadline_ms.unwrap_or(i64::MAX)) <= now_ms;
            fields.retain(|field| !field.deadline_ms.is_some_and(has_ended));
            if fields.iter().any(|field| field.deadline_ms.is_some()) {
                return Value::TimedHash(fields);
            }
        }
        let mut pairs = Vec::new();
        for Field {
            name,
            value,
            deadline_ms,
        } in fields
        {
            pairs.extend(deadline_ms.map(|at_ms| dump::replay::field_deadline(&name, at_ms.cast_signed())));
            pairs.push((name, value));
        }
        Value::Hash(pairs)
    }
}

/// Whether the commands for this part are within a node's limits.
pub(super) fn fits(key: &[u8], value: &Value, bytes_max: usize) -> bool {
    // In RESP a word has its length and five more bytes around it.
    let size = |word: &[u8]| word.len() + word.len().max(1).ilog10() as usize + 6;
    let (words, bytes): (usize, usize) = match value {
        // A node allows a command some bytes beyond its longest argument.
        Value::String(string) if string.len() > bytes_max => return false,
        Value::String(string) => (1, string.len().saturating_sub(2 * LAST_PART_BYTES)),
        Value::Json(text) => (2, size(text)),
        Value::Bloom(chunks) => (2, chunks.iter().map(|(_, bytes)| size(bytes)).sum()),
        Value::List(all) | Value::Set(all) => (all.len(), all.iter().map(|word| size(word)).sum()),
        Value::Hash(all) => (
            2 * all.len(),
            all.iter().map(|(field, value)| size(field) + size(value)).sum(),
        ),
        Value::TimedHash(all) => (
            2 * all.len(),
            all.iter()
                .map(|field| size(&field.name) + size(&field.value))
                .sum(),
        ),
        Value::SortedSet(all) => (
            2 * all.len(),
            all.iter().map(|(member, _)| size(member) + SCORE_BYTES).sum(),
        ),
    };
    key.len() <= KEY_BYTES_MAX && words <= WORDS_MAX && bytes + 2 * key.len() + LAST_PART_BYTES <= bytes_max
}

/// Whether the commands for this part of a stream are within a node's limits.
pub(super) fn pieces_fit(key: &[u8], pieces: &[Piece], bytes_max: usize) -> bool {
    let bytes: usize = pieces.iter().map(Piece::bytes).sum();
    key.len() <= KEY_BYTES_MAX
        && pieces.iter().all(|piece| piece.words() <= WORDS_MAX)
        && bytes + 2 * key.len() + LAST_PART_BYTES <= bytes_max
}
