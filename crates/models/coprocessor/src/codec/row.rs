//! Decodes a table row as TinySQL stores it: the value of one key-value pair holds the row's columns. All numbers are
//! little-endian.
//!
//! ```text
//! 128, flags, count of values (2 bytes), count of NULLs (2 bytes),
//! sorted ids of the columns with values, sorted ids of the NULL columns, end offset of each value, the values
//! ```
//!
//! Ids and offsets have 1 and 2 bytes, or 4 each if the lowest bit of the flags is set.

use crate::error::Error;

const VERSION: u8 = 128;

/// A row whose offsets have been checked.
#[derive(Default)]
pub(crate) struct Row<'a> {
    value_ids: Numbers<'a>,
    null_ids: Numbers<'a>,
    ends: Numbers<'a>,
    values: &'a [u8],
}

/// What a row has for a column.
pub(crate) enum Cell<'a> {
    Value(&'a [u8]),
    Null,
    /// The column was added after the row was written.
    Absent,
}

impl<'a> Row<'a> {
    /// Checks all offsets, also those of columns that nobody asks for. TinySQL writes wrong ones in a session that has
    /// written a large row before, and any one of them may look right by chance.
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        let Some((&[VERSION, flags, values_low, values_high, nulls_low, nulls_high], mut rest)) =
            bytes.split_first_chunk()
        else {
            return Err(Error::Data("a row has an unknown format"));
        };
        let (id_bytes, offset_bytes) = if flags & 1 == 0 { (1, 2) } else { (4, 4) };
        let values = u16::from_le_bytes([values_low, values_high]);
        let nulls = u16::from_le_bytes([nulls_low, nulls_high]);
        let row = Self {
            value_ids: Numbers::take(&mut rest, values, id_bytes)?,
            null_ids: Numbers::take(&mut rest, nulls, id_bytes)?,
            ends: Numbers::take(&mut rest, values, offset_bytes)?,
            values: rest,
        };
        let mut ends = (0..row.ends.count).map(|at| row.ends.get(at));
        if ends.try_fold(0, |start, end| (start <= end).then_some(end)) != Some(rest.len()) {
            return Err(Error::Data("a row's offsets do not match its data"));
        }
        Ok(row)
    }

    pub(crate) fn cell(&self, column_id: i64) -> Cell<'a> {
        match self.value_ids.position(column_id) {
            Some(at) => {
                let start = at.checked_sub(1).map_or(0, |before| self.ends.get(before));
                Cell::Value(&self.values[start..self.ends.get(at)])
            }
            None if self.null_ids.position(column_id).is_some() => Cell::Null,
            None => Cell::Absent,
        }
    }
}

/// Decodes an integer cell. A signed one is extended to 64 bits by its sign.
pub(crate) fn int(cell: &[u8], is_unsigned: bool) -> Result<u64, Error> {
    if !matches!(cell.len(), 1 | 2 | 4 | 8) {
        return Err(Error::Data(
            "an integer in a row does not have 1, 2, 4 or 8 bytes",
        ));
    }
    let (bits, unused) = (little_endian(cell), 64 - 8 * cell.len());
    Ok(if is_unsigned {
        bits
    } else {
        ((bits << unused) as i64 >> unused) as u64
    })
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rfold(0, |number, &byte| number << 8 | u64::from(byte))
}

/// An array of numbers that have `width` bytes each.
#[derive(Default)]
struct Numbers<'a> {
    bytes: &'a [u8],
    count: usize,
    width: usize,
}

impl<'a> Numbers<'a> {
    fn take(input: &mut &'a [u8], count: u16, width: usize) -> Result<Self, Error> {
        let count = usize::from(count);
        let bytes = input
            .split_off(..count * width)
            .ok_or(Error::Data("a row is cut short"))?;
        Ok(Self { bytes, count, width })
    }

    fn get(&self, at: usize) -> usize {
        little_endian(&self.bytes[at * self.width..][..self.width]) as usize
    }

    /// Finds a number by binary search.
    fn position(&self, wanted: i64) -> Option<usize> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            match (self.get(middle) as i64).cmp(&wanted) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Some(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        None
    }
}
