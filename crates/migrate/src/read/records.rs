//! Turns the *records* of a backup, each a key or some elements of a large one, into the *items* that exports and
//! partial restores write. A collection is cut into *parts* of bounded size. A key that no command could carry is
//! reported as left out.

use bytes::Bytes;
use quorate_model_redis::backup::Piece as Stored;
use quorate_model_redis::commands::dump::Value;
use quorate_proto::{Content, Record, decode_elements};

use super::parts::{fits, pieces_fit};
use crate::bloom;
use crate::failure::Failure;
use crate::item::{Item, Key, PART_BYTES, Part, Reason, weight};
use crate::stream::{Counters, Piece};

/// Takes the records of one key, in their order.
pub(crate) struct Records {
    key: Key,
    deadline_ms: Option<i64>,
    /// The size of the longest command.
    bytes_max: usize,
    has_begun: bool,
    is_left_out: bool,
    /// A stream's counters. A backup stores them first, and without the length.
    counters: Counters,
    /// The pieces that do not fill a part yet. A small stream must be one part, wherever a page has ended.
    pieces: Vec<Piece>,
}

impl Records {
    pub(crate) fn new(key: Key, deadline_ms: Option<i64>, bytes_max: usize) -> Self {
        Self {
            key,
            deadline_ms,
            bytes_max,
            has_begun: false,
            is_left_out: false,
            counters: Counters::default(),
            pieces: Vec::new(),
        }
    }

    pub(crate) fn take(&mut self, record: Record) -> Result<Vec<Item>, Failure> {
        let one = |string: &Bytes| weight(1, string.len());
        let values = match record.content {
            Content::String(string) => vec![Value::String(string)],
            Content::Json(text) => vec![Value::Json(text)],
            Content::Bloom(chunks) => bloom::parts(chunks),
            Content::List(all) => cut(all, one).map(Value::List).collect(),
            Content::Set(all) => cut(all, one).map(Value::Set).collect(),
            Content::SortedSet(all) => cut(all, |(member, _)| weight(2, member.len()))
                .map(Value::SortedSet)
                .collect(),
            Content::Hash(all) => cut(all, |(field, value)| one(field) + one(value))
                .map(Value::Hash)
                .collect(),
            // Keep an empty record, because it may be the last one of its key.
            Content::TimedHash(all) if all.is_empty() => vec![Value::TimedHash(all)],
            Content::TimedHash(all) => cut(all, |field| one(&field.name) + one(&field.value))
                .map(Value::TimedHash)
                .collect(),
            Content::Stream(pieces) => {
                let parts = self
                    .stream(&pieces, record.is_last)
                    .ok_or_else(|| Failure::new("a piece of a stream cannot be read"))?;
                let fits = |key: &[u8], part: &Vec<Piece>, bytes_max| pieces_fit(key, part, bytes_max);
                return Ok(self.items(parts, record.is_last, fits, Item::Stream));
            }
        };
        Ok(self.items(values, record.is_last, fits, Item::Part))
    }

    /// Whether commands can at least rename something to this key.
    pub(crate) fn has_room_for_key(&self) -> bool {
        pieces_fit(&self.key.name, &[], self.bytes_max)
    }

    fn items<V>(
        &mut self,
        values: Vec<V>,
        is_last: bool,
        fits: impl Fn(&[u8], &V, usize) -> bool,
        item: fn(Part<V>) -> Item,
    ) -> Vec<Item> {
        if self.is_left_out {
            return Vec::new();
        }
        if !values
            .iter()
            .all(|value| fits(&self.key.name, value, self.bytes_max))
        {
            self.is_left_out = true;
            return vec![self.key.clone().left_out(Reason::TooLarge)];
        }
        let count = values.len();
        let parts = values.into_iter().enumerate().map(|(at, value)| Part {
            key: self.key.clone(),
            deadline_ms: self.deadline_ms,
            value,
            is_first: !std::mem::replace(&mut self.has_begun, true),
            is_last: is_last && at + 1 == count,
        });
        parts.map(item).collect()
    }

    /// Decodes a stream's pieces, and returns the parts that are full. `Placeholders` orders the pieces across parts.
    fn stream(&mut self, stored: &[Bytes], is_last: bool) -> Option<Vec<Vec<Piece>>> {
        let mut pieces = std::mem::take(&mut self.pieces);
        for bytes in stored {
            match Stored::decode(bytes)? {
                Stored::History(history) => {
                    self.counters.last_id = history.last_id.0;
                    self.counters.deleted_id = history.deleted_id.0;
                    self.counters.added = history.added.cast_unsigned();
                }
                Stored::Entry(id, fields) => {
                    self.counters.length += 1;
                    pieces.push(Piece::Entry(
                        id.0,
                        decode_elements(fields).collect::<Result<_, _>>().ok()?,
                    ));
                }
                other => pieces.extend(Piece::of_group(other)),
            }
        }
        pieces.extend(is_last.then_some(Piece::Counters(self.counters)));
        // A backup has all groups before the first consumer; Redis's form has each with what belongs to it.
        pieces.sort_by(|a, b| a.group().cmp(&b.group()));
        let mut parts = Vec::from_iter(cut(pieces, Piece::bytes));
        if !is_last {
            self.pieces = parts.pop().unwrap_or_default();
        }
        Some(parts)
    }
}

/// Parts of at most [`PART_BYTES`], or of one element.
fn cut<T>(elements: Vec<T>, weigh: impl Fn(&T) -> usize) -> impl Iterator<Item = Vec<T>> {
    let mut elements = elements.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut part = vec![elements.next()?];
        let mut bytes = weigh(&part[0]);
        while let Some(next) = elements.next_if(|next| bytes + weigh(next) <= PART_BYTES) {
            bytes += weigh(&next);
            part.push(next);
        }
        Some(part)
    })
}
