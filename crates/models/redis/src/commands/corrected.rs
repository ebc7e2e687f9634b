//! Versioning for commands whose behavior had to change.
//!
//! Logs contain the first version of such a command, which must keep doing what it did: in a replay, and next
//! to replicas of an older release. That includes its reply, which sessions store. So a node requests the
//! *corrected* version by a mark after the command's name, which clients cannot send.
//!
//! In their first versions, OBJECT reports an idle time that is not measured, XINFO and XREADGROUP count
//! trimmed entries in the lag, and sorted set commands order long members with a common prefix by hash. The
//! first version of any command also refuses options that were added later.

use bytes::Bytes;

pub(super) const MARK: &[u8] = b" 2";

/// The name as the client has sent it.
#[must_use]
pub fn unmarked(name: &[u8]) -> &[u8] {
    name.strip_suffix(MARK).unwrap_or(name)
}

/// Undoes [`correct`](super::correct).
pub(crate) fn unmark(args: &mut [Bytes]) {
    if let [name, ..] = args {
        name.truncate(unmarked(name).len());
    }
}
