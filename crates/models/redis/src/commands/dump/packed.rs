//! Redis's compact encodings of small collections: intset, zipmap, ziplist and listpack. Each parser returns
//! the elements, or `None` if the input is corrupt.

use bytes::Bytes;
use quorate_model_common::txn::ROW_BYTES;

use super::cursor::{Cursor, Input as _, signed, text};
use crate::commands::limits::RESTORED_MAX;

/// The end marker of a zipmap, ziplist or listpack.
const END: u8 = 255;

/// Counts the strings of a value, to limit memory. A string that takes a fraction of a byte when compressed
/// takes hundreds of bytes in memory.
#[derive(Default)]
pub(super) struct Count {
    pub(super) strings: usize,
    pub(super) bytes: usize,
    /// About the memory of all that was read so far.
    pub(super) memory_bytes: usize,
    /// Reading fails once that exceeds this.
    pub(super) room_bytes: Option<u64>,
}

impl Count {
    pub(super) fn add(&mut self, string: Bytes) -> Option<Bytes> {
        self.strings += 1;
        self.bytes += string.len();
        self.hold(ROW_BYTES / 2 + string.len())?;
        (!self.is_exceeded()).then_some(string)
    }

    pub(super) fn hold(&mut self, bytes: usize) -> Option<()> {
        self.memory_bytes += bytes;
        let has_room = self
            .room_bytes
            .is_none_or(|room| self.memory_bytes as u64 <= room);
        has_room.then_some(())
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.strings > RESTORED_MAX
    }
}

/// Numbers of the same size: `size:u32 count:u32 number...`.
pub(super) fn intset(string: Bytes, count: &mut Count) -> Option<Vec<Bytes>> {
    let mut from = Cursor(string);
    let (size, numbers) = (from.little(4)?, from.little(4)?);
    let is_whole = matches!(size, 2 | 4 | 8) && size * numbers == from.0.len() as u64;
    let mut all = Vec::new();
    while is_whole && !from.is_empty() {
        all.push(count.add(from.integer(size as usize)?)?);
    }
    is_whole.then_some(all)
}

/// Fields and values, as Redis 2.4 and older keep hashes: `count:u8 [length field length unused:u8 value unused bytes]... 255`.
pub(super) fn zipmap(string: Bytes, count: &mut Count) -> Option<Vec<Bytes>> {
    let mut from = Cursor(string);
    from.byte()?;
    let mut all = Vec::new();
    loop {
        let Some(length) = zipmap_length(&mut from)? else {
            return from.is_empty().then_some(all);
        };
        all.push(count.add(from.take_long(length)?)?);
        let length = zipmap_length(&mut from)??;
        let unused = from.byte()?;
        all.push(count.add(from.take_long(length)?)?);
        from.take(unused.into())?;
    }
}

/// A length, or the end.
fn zipmap_length(from: &mut Cursor) -> Option<Option<u64>> {
    Some(match from.byte()? {
        END => None,
        254 => Some(from.little(4)?),
        length => Some(length.into()),
    })
}

/// Elements that each begin with the length of the previous one, as Redis 6.2 and older store them:
/// `bytes:u32 last:u32 count:u16 [before kind element]... 255`.
pub(super) fn ziplist(string: Bytes, count: &mut Count) -> Option<Vec<Bytes>> {
    let length = string.len() as u64;
    let mut from = Cursor(string);
    let is_whole = from.little(4)? == length;
    from.take(6)?;
    let mut all = Vec::new();
    loop {
        match from.byte()? {
            END => return (is_whole && from.is_empty()).then_some(all),
            254 => drop(from.take(4)?),
            _ => {}
        }
        all.push(count.add(ziplist_element(&mut from)?)?);
    }
}

fn ziplist_element(from: &mut Cursor) -> Option<Bytes> {
    let kind = from.byte()?;
    let low = u64::from(kind & 63);
    match kind {
        0..=0x3f => from.take_long(low),
        0x40..=0x7f => {
            let length = low << 8 | u64::from(from.byte()?);
            from.take_long(length)
        }
        0x80 => {
            let length = from.big(4)?;
            from.take_long(length)
        }
        0xc0 => from.integer(2),
        0xd0 => from.integer(4),
        0xe0 => from.integer(8),
        0xf0 => from.integer(3),
        0xfe => from.integer(1),
        0xf1..=0xfd => Some(text(i64::from(kind) - 0xf1)),
        _ => None,
    }
}

/// Elements that each end with their own length, as Redis 7.0 stores them: `bytes:u32 count:u16 [kind element
/// length]... 255`.
pub(super) fn listpack(string: Bytes, count: &mut Count) -> Option<Vec<Bytes>> {
    let length = string.len() as u64;
    let mut from = Cursor(string);
    let is_whole = from.little(4)? == length;
    from.take(2)?;
    let mut all = Vec::new();
    loop {
        let before = from.0.len();
        let kind = from.byte()?;
        if kind == END {
            return (is_whole && from.is_empty()).then_some(all);
        }
        all.push(count.add(listpack_element(&mut from, kind)?)?);
        let length = before - from.0.len();
        from.take(length_bytes(length))?;
    }
}

fn listpack_element(from: &mut Cursor, kind: u8) -> Option<Bytes> {
    match kind {
        0..=0x7f => Some(text(kind.into())),
        0x80..=0xbf => from.take((kind & 63).into()),
        0xc0..=0xdf => {
            let number = u64::from(kind & 31) << 8 | u64::from(from.byte()?);
            Some(signed(number, 13))
        }
        0xe0..=0xef => {
            let length = u64::from(kind & 15) << 8 | u64::from(from.byte()?);
            from.take_long(length)
        }
        0xf0 => {
            let length = from.little(4)?;
            from.take_long(length)
        }
        0xf1 => from.integer(2),
        0xf2 => from.integer(3),
        0xf3 => from.integer(4),
        0xf4 => from.integer(8),
        _ => None,
    }
}

/// How many bytes the length of an element takes: 7 bits in each.
fn length_bytes(length: usize) -> usize {
    match length {
        0..128 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    }
}

/// Writes what [`listpack`] reads.
#[derive(Default)]
pub(super) struct Listpack {
    elements: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(super) fn integers(&mut self, numbers: &[i64]) {
        for number in numbers {
            match number {
                0..128 => self.element(&[*number as u8], &[]),
                -0x8000..0x8000 => self.element(&[0xf1], &(*number as i16).to_le_bytes()),
                _ => self.element(&[0xf4], &number.to_le_bytes()),
            }
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        match string.len() {
            length @ 0..64 => self.element(&[0x80 | length as u8], string),
            length => self.element(&[&[0xf0], &(length as u32).to_le_bytes()[..]].concat(), string),
        }
    }

    fn element(&mut self, kind: &[u8], content: &[u8]) {
        self.elements.extend_from_slice(kind);
        self.elements.extend_from_slice(content);
        let length = kind.len() + content.len();
        // The length is read backwards: a set high bit means that another byte precedes it.
        let mut goes_on = 0;
        for at in (0..length_bytes(length)).rev() {
            self.elements.push((length >> (7 * at)) as u8 & 127 | goes_on);
            goes_on = 128;
        }
        self.count += 1;
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let bytes = (self.elements.len() as u32 + 7).to_le_bytes();
        // The maximum count means "unknown".
        let count = u16::try_from(self.count).unwrap_or(u16::MAX).to_le_bytes();
        [&bytes[..], &count, &self.elements, &[END]].concat()
    }
}
