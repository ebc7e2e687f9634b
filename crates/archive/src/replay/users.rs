//! For a restore from an archive: finds the ACL users that the cluster had at the given time (Y10 in
//! `docs/internals/rules.md`).
//!
//! An archive has dumps of the users, but not the moments of their changes. So the users of a time are known only if
//! they were the same in the *rounds* (the archiver's readings of all logs) before and after that time.

use bytes::Bytes;

/// What an archive knows about the users of a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Users {
    /// The users, as a backup holds them.
    Known(Bytes),
    /// They were not archived then.
    Absent,
    /// They changed, or began or ceased to be archived, at an unknown moment of this period.
    Unknown {
        /// The period's start.
        from_ms: u64,
        /// Its end.
        to_ms: u64,
    },
}

/// Follows the dumps up to the first round after the time.
#[derive(Default)]
pub(super) struct Dumps {
    /// The id of the archiver that wrote the current piece (stored object).
    writer: u64,
    /// An archiver that includes the users dumps them before its first round ends.
    has_writer_dumped: bool,
    pub(super) newest: Option<Bytes>,
    /// Whether `newest` has changed since the last round before the time.
    pub(super) has_changed: bool,
}

impl Dumps {
    pub(super) fn begin_piece(&mut self, writer: u64) {
        self.has_writer_dumped &= self.writer == writer;
        self.writer = writer;
    }

    pub(super) fn take(&mut self, dump: Bytes) {
        self.has_changed |= self.newest.as_ref() != Some(&dump);
        (self.newest, self.has_writer_dumped) = (Some(dump), true);
    }

    pub(super) fn end_round(&mut self, is_before_time: bool) {
        if !self.has_writer_dumped {
            self.has_changed |= self.newest.take().is_some();
        }
        self.has_changed &= !is_before_time;
    }
}
