//! Reads a Bloom filter with BF.SCANDUMP. Additions only set bits, so the copy has every item that the filter had when
//! its header was read.

use quorate_model_redis::commands::dump::module::{Chunk, FilterHeader};

use super::walk::{Take, has_other_type};
use crate::bloom::{chunk_of, is_missing, parts};
use crate::item::{Item, Part};
use crate::link::{Link, LinkError};

/// Passes the parts of `key` to `take`. Returns false, and passes none, if the key was removed or replaced meanwhile.
pub(super) fn read(link: &mut Link, key: &Part, take: &mut Take<'_>) -> Result<bool, LinkError> {
    let name = &key.key.name;
    let Some(header) = read_header(link, name)? else {
        return Ok(false);
    };
    let (mut chunks, mut cursor) = (vec![header.chunk()], FilterHeader::CURSOR);
    loop {
        let Some(chunk) = chunk_after(link, name, cursor)? else {
            return Ok(false);
        };
        // The filter may have grown beyond this header.
        if chunk.0 <= cursor || chunk.0 > FilterHeader::CURSOR + header.bytes() {
            break;
        }
        cursor = chunk.0;
        chunks.push(chunk);
    }
    if !read_header(link, name)?.is_some_and(|now| now.continues(&header)) {
        return Ok(false);
    }
    let parts = parts(chunks);
    let count = parts.len();
    for (nth, value) in parts.into_iter().enumerate() {
        take(Item::Part(Part {
            key: key.key.clone(),
            deadline_ms: key.deadline_ms,
            value,
            is_first: nth == 0,
            is_last: nth + 1 == count,
        }))?;
    }
    Ok(true)
}

fn read_header(link: &mut Link, name: &[u8]) -> Result<Option<FilterHeader>, LinkError> {
    let chunk = chunk_after(link, name, 0)?;
    chunk
        .map(|(_, bytes)| FilterHeader::decode(&bytes).ok_or_else(|| link.unreadable()))
        .transpose()
}

/// `None` if the key holds no filter.
fn chunk_after(link: &mut Link, name: &[u8], cursor: u64) -> Result<Option<Chunk>, LinkError> {
    let reply = link.ask(&[b"BF.SCANDUMP", name, cursor.to_string().as_bytes()])?;
    if is_missing(&reply) || has_other_type(&reply) {
        return Ok(None);
    }
    chunk_of(&reply)
        .map(Some)
        .ok_or_else(|| link.unexpected("BF.SCANDUMP", &reply))
}
