//! Commands whose first form gave a wrong result.
//!
//! Logs hold that form, and it must do what it did, in a replay and beside older replicas. Even a reply is stored, under a
//! session. So a node asks for the corrected form by a mark behind the command's name, which clients cannot send.
//!
//! OBJECT told an idle time that is not measured, and XINFO and XREADGROUP a lag that counted trimmed entries. Commands on
//! the order of a sorted set went by a hash where long members begin alike. And the first form of any command refuses
//! options that came later.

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
