//! The entry of a document: all that an index knows about it, in one row. A write compares the old entry with the new one to
//! find the postings that change. A query tests and scores a document by its entry.
//!
//! An entry is a list of *items*: facts such as a word, a tag or a number that the document has. An item's name is a byte for
//! its kind, followed by the field or the value. A *posting* is the row that leads from an item back to the document.
//!
//! ```text
//! deadline_ms:u64 score:f32 length:u32 frequency_max:u32 key_bytes:u32 count:u32 key  (end of an item):u32...  item...
//! item: name_bytes:varint name data
//! ```
//!
//! Fixed-size numbers are little-endian. The items are sorted by their names, which `rows` lists. The data of a word or a stem
//! is a field and a position for each time that it occurs, as varints.

use std::ops::Range;

use bytes::{Buf, BufMut};
use postcard::varint::varint_u32;
use quorate_model_common::layout::malformed;
use quorate_proto::number_at;
use quorate_storage::engine::EngineError;

use crate::rows::{FAILURE, REJECTED};

const HEAD_BYTES: usize = 28;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    /// When the key expires, or `u64::MAX`.
    pub(crate) deadline_ms: u64,
    /// The factor of the document's scores.
    pub(crate) score: f32,
    /// The sum of the frequencies of its words, and the greatest among them.
    pub(crate) length: u32,
    pub(crate) frequency_max: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) head: Head,
    pub(crate) key: &'a [u8],
    ends: &'a [[u8; 4]],
    items: &'a [u8],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Item<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) data: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(crate) fn decode(row: &'a [u8]) -> Result<Self, EngineError> {
        let decode = || {
            let (mut fixed, rest) = row.split_at_checked(HEAD_BYTES)?;
            let head = Head {
                deadline_ms: fixed.get_u64_le(),
                score: fixed.get_f32_le(),
                length: fixed.get_u32_le(),
                frequency_max: fixed.get_u32_le(),
            };
            let (key, rest) = rest.split_at_checked(fixed.get_u32_le() as usize)?;
            let (ends, items) = rest.split_at_checked(4 * fixed.get_u32_le() as usize)?;
            let ends = ends.as_chunks().0;
            Some(Self {
                head,
                key,
                ends,
                items,
            })
        };
        decode().ok_or_else(|| malformed("entry of a search index"))
    }

    /// Whether queries can find the document.
    pub(crate) fn is_indexed(&self) -> bool {
        !matches!(self.item(0).map(|item| item.name), Some([FAILURE | REJECTED]))
    }

    /// If the document could not be indexed, why not.
    pub(crate) fn failure(&self) -> Option<&'a [u8]> {
        self.items()
            .next()
            .filter(|item| item.name == [FAILURE])
            .map(|item| item.data)
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Item<'a>> + use<'a> {
        self.items_from(&[])
    }

    /// The data of the item with this name.
    pub(crate) fn get(&self, name: &[u8]) -> Option<&'a [u8]> {
        self.items_from(name)
            .next()
            .filter(|item| item.name == name)
            .map(|item| item.data)
    }

    pub(crate) fn with_prefix(&self, prefix: &[u8]) -> impl Iterator<Item = Item<'a>> {
        self.items_from(prefix)
            .take_while(move |item| item.name.starts_with(prefix))
    }

    /// The items whose names are not less than this one.
    pub(crate) fn items_from(&self, name: &[u8]) -> impl Iterator<Item = Item<'a>> + use<'a> {
        let (entry, mut low, mut high) = (*self, 0, self.ends.len());
        while low < high && !name.is_empty() {
            let middle = low.midpoint(high);
            if entry.item(middle).is_some_and(|item| item.name < name) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        (low..).map_while(move |at| entry.item(at))
    }

    fn item(&self, at: usize) -> Option<Item<'a>> {
        let end = |at| self.ends.get(at).map(|end| u32::from_le_bytes(*end) as usize);
        let item = self
            .items
            .get(at.checked_sub(1).map_or(Some(0), end)?..end(at)?)?;
        let (name_bytes, start) = number_at(item, 0)?;
        let (name, data) = item[start..].split_at_checked(name_bytes as usize)?;
        Some(Item { name, data })
    }
}

/// The fields and positions in the data of a word or a stem.
pub(crate) fn occurrences(data: &[u8]) -> impl Iterator<Item = (u16, u32)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let (field, next) = number_at(data, at)?;
        let position;
        (position, at) = number_at(data, next)?;
        Some((field as u16, position as u32))
    })
}

/// The items of a new entry, in any order. The data of items with the same name is joined.
#[derive(Default)]
pub(crate) struct Draft {
    bytes: Vec<u8>,
    /// For each item, where its name is in `bytes`, and where its data ends.
    items: Vec<(Range<u32>, u32)>,
}

impl Draft {
    /// Adds an item whose name consists of these parts.
    pub(crate) fn add(&mut self, name: &[&[u8]], data: &[u8]) {
        let start = self.bytes.len() as u32;
        name.iter().for_each(|part| self.bytes.extend_from_slice(part));
        let name = start..self.bytes.len() as u32;
        self.bytes.extend_from_slice(data);
        self.items.push((name, self.bytes.len() as u32));
    }

    pub(crate) fn add_occurrence(&mut self, kind: u8, text: &[u8], field: u16, position: u32) {
        self.add(&[&[kind], text], varint_u32(field.into(), &mut [0; _]));
        self.bytes.extend_from_slice(varint_u32(position, &mut [0; _]));
        self.items.last_mut().expect("it was just added").1 = self.bytes.len() as u32;
    }

    /// Encodes the entry. `count` sees each of its items, and completes the head.
    pub(crate) fn finish(
        mut self,
        key: &[u8],
        mut head: Head,
        count: impl Fn(&mut Head, Item<'_>),
    ) -> Vec<u8> {
        let part = |range: &Range<u32>| &self.bytes[range.start as usize..range.end as usize];
        self.items
            .sort_by(|(one, _), (other, _)| part(one).cmp(part(other)));
        let (mut ends, mut items) = (
            Vec::new(),
            Vec::with_capacity(self.bytes.len() + self.items.len()),
        );
        for same in self
            .items
            .chunk_by(|(one, _), (other, _)| part(one) == part(other))
        {
            let name = part(&same[0].0);
            items.extend_from_slice(varint_u32(name.len() as u32, &mut [0; _]));
            items.extend_from_slice(name);
            let start = items.len();
            same.iter()
                .for_each(|(name, end)| items.extend_from_slice(part(&(name.end..*end))));
            let data = &items[start..];
            count(&mut head, Item { name, data });
            ends.put_u32_le(items.len() as u32);
        }
        let mut row = Vec::with_capacity(HEAD_BYTES + key.len() + ends.len() + items.len());
        row.put_u64_le(head.deadline_ms);
        row.put_f32_le(head.score);
        for number in [
            head.length,
            head.frequency_max,
            key.len() as u32,
            ends.len() as u32 / 4,
        ] {
            row.put_u32_le(number);
        }
        [key, &ends, &items]
            .iter()
            .for_each(|part| row.extend_from_slice(part));
        row
    }
}
