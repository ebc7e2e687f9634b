//! The two encodings of a *page*, the part of a Bloom filter's bits that one row stores: its bytes, or a shorter list of its
//! set bits.
//!
//! The first items of a large filter each set a single bit in pages of their own. With whole pages, a filter would
//! reach its full size, and outgrow the caches, at a few thousandths of its capacity.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::layout::malformed;

/// The row of a page that has a set bit. It is a list only if that is shorter, so its length tells its form.
pub(super) fn shortest_row(page: Vec<u8>) -> Bytes {
    // A layer, and so each page, has a whole number of words.
    let words = page.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    let list_bytes = size_of::<u16>() * words.clone().map(u64::count_ones).sum::<u32>() as usize;
    if list_bytes >= page.len() {
        return page.into();
    }
    let mut list = Vec::with_capacity(list_bytes);
    for (nth, mut word) in words.enumerate() {
        while word != 0 {
            list.extend_from_slice(&((nth as u32 * u64::BITS + word.trailing_zeros()) as u16).to_le_bytes());
            word &= word - 1;
        }
    }
    list.into()
}

/// The bytes of a page of this length, from its row in either form.
pub(super) fn bytes_of(row: Bytes, page_bytes: usize) -> Result<Bytes, EngineError> {
    if row.len() >= page_bytes {
        return Ok(row);
    }
    let mut page = vec![0; page_bytes];
    for bit in row.as_chunks().0.iter().map(|bit| u16::from_le_bytes(*bit)) {
        let byte = page.get_mut(usize::from(bit / 8));
        *byte.ok_or_else(|| malformed("bit outside its page"))? |= 1 << (bit % 8);
    }
    Ok(page.into())
}
