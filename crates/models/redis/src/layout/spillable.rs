//! Which rows of a very large write may be *spilled*: kept in a temporary engine on disk, instead of in memory, until the
//! write is applied.

use quorate_model_common::layout::ANSWER;

use super::{ELEMENT, INDEX, unsharded};

/// Whether a large write may keep this row on disk until it is applied. That holds for elements, search indexes and recorded answers, because
/// watches, expiry and statistics look only at the rows of keys.
#[must_use]
pub fn is_spillable(row: &[u8]) -> bool {
    matches!(row[0], ELEMENT | unsharded::ELEMENT | ANSWER | INDEX)
}
