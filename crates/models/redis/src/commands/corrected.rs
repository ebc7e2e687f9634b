//! Versioning for commands whose behavior had to change.
//!
//! Logs contain the earlier revisions of such a command, which must keep doing what they did: in the replay of
//! a log or an archive. That includes their replies, which sessions store. So a node requests
//! a later [`Revision`] by a mark after the command's name, which clients cannot send.
//!
//! | revision | what its commands do differently from the one before |
//! | --- | --- |
//! | `Corrected` | OBJECT reports no idle time, XINFO and XREADGROUP leave trimmed entries out of the lag, and sorted set commands order long members with a common prefix by their bytes. |
//! | `Redis8` | They follow Redis 8 where that differs from Redis 7.0: in the times of consumers, the digits of scores and coordinates, the order of small collections, encodings and errors. |
//! | `Extended` | They take Valkey's options, and RESTORE takes documents and Bloom filters. |
//! | `LongElements` | Pops, HSCAN, XREAD and XINFO STREAM have room for any element that they must reply with, and RESTORE limits a field together with its value. |
//! | `Redis88` | They follow Redis 8.8 in the conditions of JSON paths, JSON.MSET, the 16-bit floats of restored documents, the order in which scores are added, and LPOS's range of ranks. Paths have room for more names and larger regular expressions, and random picks are uniform. Documents get summaries of their chunks, and filters store nearly empty pages as lists. |
//!
//! Each revision also refuses the options that were added after it.

use bytes::Bytes;

use super::spec::Addition;

pub(super) use crate::keys::Revision;

/// The revisions that have a mark, each with the addition that brought it.
pub(super) const MARKS: [(Revision, &[u8], Addition); 5] = [
    (Revision::Corrected, b" 2", Addition::Corrections),
    (Revision::Redis8, b" 3", Addition::Redis8Behavior),
    (Revision::Extended, b" 4", Addition::ValkeyOptions),
    (Revision::LongElements, b" 5", Addition::LongElements),
    (Revision::Redis88, b" 6", Addition::Redis88Results),
];

/// Splits a name into the one that the client has sent, and the revision that its mark requests.
#[inline]
pub(super) fn split(name: &[u8]) -> (&[u8], Revision) {
    let mut marks = MARKS.iter();
    let marked = marks.find_map(|(revision, mark, _)| Some((name.strip_suffix(*mark)?, *revision)));
    marked.unwrap_or((name, Revision::First))
}

/// The name as the client has sent it.
#[must_use]
pub fn unmarked(name: &[u8]) -> &[u8] {
    split(name).0
}

/// Undoes [`correct`](super::correct), and returns the revision that was requested.
pub(crate) fn unmark(args: &mut [Bytes]) -> Revision {
    let [name, ..] = args else {
        return Revision::First;
    };
    let (sent, revision) = split(name);
    name.truncate(sent.len());
    revision
}
