//! The times by which commands decide whether a key has expired. Replicas must agree, so a write reads no clock, and uses
//! the times in its log entry.
//!
//! There are two. The *shard's time* is the highest timestamp in its log, and never goes back. The leader's *wall clock* may
//! go back. Each deadline records which of them it is compared with (`Clock`).
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use quorate_proto::Command;

/// The times that decide whether a key has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadTime {
    /// The shard's time: the timestamp of the last applied entry, or one received with a read index.
    pub shard_ms: u64,
    /// This node's wall clock. May be behind the shard's time.
    pub wall_ms: u64,
}

/// The times at which a log entry is applied. They come from the log, so they are the same on every replica.
/// A plain number converts to the times of a version 1 entry with that shard time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryTime {
    /// The shard's time: the highest timestamp in the log, up to and including this entry (T1).
    pub shard_ms: u64,
    /// The leader's wall clock when it proposed the entry. `None` in entries of version 1, which use the shard's time
    /// for deadlines.
    pub wall_ms: Option<u64>,
}

impl EntryTime {
    /// The times of a command after which the shard's time is `shard_ms`.
    #[must_use]
    pub fn of(shard_ms: u64, command: &Command) -> Self {
        Self {
            shard_ms,
            wall_ms: command.wall_ms(),
        }
    }

    /// The time from which relative deadlines count.
    pub(crate) fn now_ms(self) -> u64 {
        self.wall_ms.unwrap_or(self.shard_ms)
    }

    /// The times that decide whether a key has expired.
    pub(crate) fn read(self) -> ReadTime {
        ReadTime {
            shard_ms: self.shard_ms,
            wall_ms: self.now_ms(),
        }
    }

    pub(crate) fn clock(self) -> Clock {
        self.wall_ms.map_or(Clock::Shard, |_| Clock::Wall)
    }
}

impl From<u64> for EntryTime {
    fn from(shard_ms: u64) -> Self {
        Self {
            shard_ms,
            wall_ms: None,
        }
    }
}

/// The clock that a deadline goes by. It depends on the version of the entry that set the deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Clock {
    /// The shard's time, which never goes back: entries of version 1.
    #[default]
    Shard,
    /// The leader's wall clock, which may go back.
    Wall,
}
