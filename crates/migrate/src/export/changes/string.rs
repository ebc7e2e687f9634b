//! For `export --follow`: changes a long string in place, with a SETRANGE for each of its stored chunks that differs.

use bytes::Bytes;
use quorate_model_redis::backup::KeyValue;

use super::rows::{Rows, Versions, number};
use super::transaction::{Sink, text};
use crate::failure::Failure;

/// Returns false if the string has become shorter, which no command can do in place.
pub(super) fn patch(
    Versions { old, new, .. }: &Versions<'_>,
    chunks: Rows<'_, Bytes>,
    out: &mut dyn Sink,
) -> Result<bool, Failure> {
    if new.string_len() < old.string_len() {
        return Ok(false);
    }
    let mut set =
        |offset: usize, bytes| out.push(vec!["SETRANGE".into(), new.key.clone(), text(offset), bytes]);
    // A string can grow by zeros, which have no chunk.
    if new.string_len() > old.string_len() {
        set(new.string_len() - 1, Bytes::from_static(&[0]))?;
    }
    for chunk in chunks {
        let (name, before, after) = chunk?;
        let (before, after) = (before.unwrap_or_default(), after.unwrap_or_default());
        let differs = |at: &usize| before.get(*at).unwrap_or(&0) != after.get(*at).unwrap_or(&0);
        let mut changed = (0..before.len().max(after.len())).filter(differs);
        if let Some(first) = changed.next() {
            let (start, last) = (
                number(&name) as usize * KeyValue::CHUNK_BYTES,
                changed.next_back().unwrap_or(first),
            );
            set(start + first, new.substring(start + first..start + last + 1)?)?;
        }
    }
    Ok(true)
}
