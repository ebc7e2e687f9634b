//! For `export --follow`: changes a Bloom filter in place, with a BF.LOADCHUNK for each page that differs.
//!
//! Quorate also takes the new header that way. RedisBloom does not, so its count is raised by adding a dummy item, and a
//! filter with a new layer is written whole.

use bytes::Bytes;
use quorate_model_redis::backup::{ElementRows, KeyValue};
use quorate_model_redis::commands::dump::module::FilterHeader;

use super::rows::{Rows, Versions, number};
use super::transaction::{Sink as _, Transaction};
use crate::bloom::load;
use crate::failure::Failure;

const DUMMY: &str = "0";
/// About the size of the two commands that raise a count by one, without their keys.
const ADDITION_BYTES: u64 = 80;

/// Returns false if the filter has to be written whole.
pub(super) fn patch(
    Versions { old, new, .. }: &Versions<'_>,
    rows: &ElementRows,
    pages: Rows<'_, Bytes>,
    out: &mut Transaction,
) -> Result<bool, Failure> {
    let (before, after) = (old.filter_header()?, new.filter_header()?);
    if !after.continues(&before) {
        return Ok(false);
    }
    if after != before {
        if out.is_for_quorate {
            out.push(load(&new.key, after.chunk()))?;
        } else if let Some(added) = after.additions_since(&before)
            && added < after.bytes() / (ADDITION_BYTES + 2 * new.key.len() as u64)
        {
            raise_count(new, rows, added, out)?;
        } else {
            return Ok(false);
        }
    }
    for page in pages {
        let (name, _, row) = page?;
        let bytes = after.page(number(&name), row)?;
        out.push(load(
            &new.key,
            (FilterHeader::CURSOR + number(&name) + bytes.len() as u64, bytes),
        ))?;
    }
    Ok(true)
}

/// BF.ADD counts an item if each layer lacks one of its bits. So a byte of the dummy item is cleared in each layer, and
/// again in the last before each addition. Then all touched bytes get their true values, in the same transaction.
fn raise_count(
    new: &KeyValue<'_>,
    rows: &ElementRows,
    added: u64,
    out: &mut Transaction,
) -> Result<(), Failure> {
    let set = |(page, within): (u64, usize), byte: u8| {
        load(
            &new.key,
            (FilterHeader::CURSOR + page + within as u64 + 1, vec![byte].into()),
        )
    };
    let header = new.filter_header()?;
    let mut layers = header.places_of(DUMMY.as_bytes());
    let mut touched = layers.pop().expect("a filter has a layer");
    for places in layers {
        out.push(set(places[0], 0))?;
        touched.push(places[0]);
    }
    for _ in 0..added {
        out.push(set(touched[0], 0))?;
        out.push(vec!["BF.ADD".into(), new.key.clone(), DUMMY.into()])?;
    }
    for (page, within) in touched {
        let mut row = rows.range.start.clone();
        row.extend((page as u32).to_be_bytes());
        let bytes = header.page(page, new.view.get(&row)?)?;
        out.push(set((page, within), bytes[within]))?;
    }
    Ok(())
}
