//! Lists the errors for a command, script or transaction that is too large as a whole. They reach the client's node inside
//! an encoded reply, so that node can recognize them only by their text.

use crate::commands::limits::{REPLY_TOO_LONG, TOO_LONG_FOR_SCRIPT, WRITTEN_TOO_MUCH};
use crate::{cross_shard, scripts};

/// The whole text of each.
#[must_use]
pub fn limit_errors() -> [Vec<u8>; 6] {
    [
        REPLY_TOO_LONG.text().into(),
        TOO_LONG_FOR_SCRIPT.text().into(),
        WRITTEN_TOO_MUCH.text().into(),
        scripts::TOO_MUCH.into(),
        cross_shard::TOO_MUCH.into(),
        cross_shard::OVER_BUDGET.into(),
    ]
}
