//! Commands whose first form gave a wrong result.
//!
//! Logs hold that form, and it must do what it did, in a replay and beside older replicas. Even a reply is stored, under a
//! session. So a node asks for the corrected form by a mark behind the command's name, which clients cannot send.
//!
//! OBJECT told an idle time that is not measured, and XINFO and XREADGROUP a lag that counted trimmed entries. Commands on
//! the order of a sorted set went by a hash where long members begin alike. And the first form of any command refuses
//! options that came later.

use bytes::Bytes;

use super::Args;

const MARK: &[u8] = b" 2";

/// Marks a command that has a corrected form. In an entry that takes [`Corrections`](quorate_proto::Feature::Corrections).
pub fn correct(args: &mut [Bytes]) {
    if let Some(spec) = args.first().and_then(|name| super::find(name))
        && (spec.has_correction
            || spec
                .later_options
                .is_some_and(|(_, has_one)| has_one(&Args(args))))
    {
        args[0] = [&args[0][..], MARK].concat().into();
    }
}

/// The name as the client has sent it.
#[must_use]
pub fn unmarked(name: &[u8]) -> &[u8] {
    name.strip_suffix(MARK).unwrap_or(name)
}

/// Undoes [`correct`].
pub(crate) fn unmark(args: &mut [Bytes]) {
    if let [name, ..] = args {
        name.truncate(unmarked(name).len());
    }
}
