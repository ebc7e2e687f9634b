//! The settings of one member of a group.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_storage::ClusterId;
use quorate_storage::log::LogOptions;

use crate::NodeId;

/// How a member starts, and what it expects in its data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Start {
    /// Founds a new group with these voters, which must include this member. Give all of them the same list. If the
    /// directory already holds the member, it is opened as it is, so restarts can use the same setting. Do not use this
    /// after a disk was lost: the member's id must not be reused (P7).
    Bootstrap {
        /// The first voters and where each listens, `host:port`.
        voters: BTreeMap<NodeId, String>,
    },
    /// Joins an existing group: the member starts with an empty directory, and waits until the leader adds it.
    Join,
    /// Restarts an existing member. An empty directory is refused.
    Resume,
}

/// A member's settings. [`Config::new`] has defaults for all but the group, the member's id and how it starts.
///
/// Members of a group should agree on all limits and times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The group's id. Choose a number that no other group has: members of different groups refuse each other.
    pub cluster: ClusterId,
    /// This member's id.
    pub id: NodeId,
    /// How the member starts.
    pub start: Start,
    /// The length of a tick in microseconds, at least 1,000. Raft's timeouts are counted in ticks.
    pub tick_us: u64,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: u32,
    /// Ticks without a leader after which a member campaigns, randomized in `[T, 2T)`. Must be more than
    /// `heartbeat_ticks`.
    pub election_ticks: u32,
    /// The most bytes of one command.
    pub max_command_bytes: usize,
    /// The most bytes of commands that are started, but not yet committed and taken by the application.
    pub max_uncommitted_bytes: u64,
    /// The most bytes of committed commands that are delivered, but not yet taken by the application.
    pub max_untaken_bytes: u64,
    /// The most bytes of commands in one message. At least one command is always sent.
    pub max_bytes_per_message: u64,
    /// The most messages with commands in flight to one follower.
    pub max_inflight_messages: usize,
    /// The most bytes of one snapshot. The newest one is kept in memory, and a second one while it is made or received.
    pub max_snapshot_bytes: u64,
    /// Bytes of each chunk in which a snapshot is sent.
    pub snapshot_chunk_bytes: usize,
    /// Bytes of log entries that are kept although the newest snapshot covers them, so that a slightly lagging follower
    /// needs no snapshot.
    pub log_keep_bytes: u64,
    /// Microseconds after which a read barrier, a transfer or a membership change fails.
    pub request_timeout_us: u64,
    /// The size and reuse of the log's segment files.
    pub log: LogFiles,
}

/// Settings for the segment files of the Raft log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogFiles {
    /// The size of one segment file in bytes.
    pub segment_bytes: u64,
    /// The most obsolete segment files that are kept for reuse.
    pub recycled_segments_max: usize,
}

impl LogFiles {
    pub(crate) fn options(self) -> LogOptions {
        LogOptions {
            segment_bytes: self.segment_bytes,
            recycled_segments_max: self.recycled_segments_max,
        }
    }
}

/// The transport's frame limit, minus an allowance for the message's other fields.
const MESSAGE_BYTES_MAX: u64 = (quorate_transport::FRAME_BYTES_MAX_DEFAULT - (1 << 16)) as u64;

impl Config {
    /// A member with default limits: ticks of 50 ms, a heartbeat every 100 ms, an election after 500 ms to 1 s
    /// without one, commands up to 4 MiB.
    #[must_use]
    pub fn new(cluster: ClusterId, id: NodeId, start: Start) -> Self {
        Self {
            cluster,
            id,
            start,
            tick_us: 50_000,
            heartbeat_ticks: 2,
            election_ticks: 10,
            max_command_bytes: 4 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_untaken_bytes: 8 << 20,
            max_bytes_per_message: 1 << 20,
            max_inflight_messages: 64,
            max_snapshot_bytes: 1 << 30,
            snapshot_chunk_bytes: 256 << 10,
            log_keep_bytes: 4 << 20,
            request_timeout_us: 10_000_000,
            log: LogFiles {
                segment_bytes: 16 << 20,
                recycled_segments_max: 2,
            },
        }
    }

    /// Checks that all settings are in range.
    ///
    /// # Errors
    ///
    /// A text that names the setting, its value and the range.
    pub fn validate(&self) -> Result<(), String> {
        let check = |ok: bool, text: String| if ok { Ok(()) } else { Err(text) };
        check(self.id.0 > 0, "id must not be 0".into())?;
        check(
            self.tick_us >= 1000,
            format!("tick_us must be at least 1000, not {}", self.tick_us),
        )?;
        check(
            self.heartbeat_ticks > 0 && self.election_ticks > self.heartbeat_ticks,
            format!(
                "election_ticks ({}) must be more than heartbeat_ticks ({}), which must not be 0",
                self.election_ticks, self.heartbeat_ticks
            ),
        )?;
        let command = self.max_command_bytes as u64;
        check(
            self.max_command_bytes > 0
                && command < MESSAGE_BYTES_MAX
                && self.max_bytes_per_message < MESSAGE_BYTES_MAX,
            format!(
                "max_command_bytes ({command}) and max_bytes_per_message ({}) must be below {MESSAGE_BYTES_MAX}, the \
                 first not 0",
                self.max_bytes_per_message
            ),
        )?;
        check(
            self.max_inflight_messages > 0 && self.max_untaken_bytes > 0,
            "max_inflight_messages and max_untaken_bytes must not be 0".into(),
        )?;
        check(
            (1..MESSAGE_BYTES_MAX).contains(&(self.snapshot_chunk_bytes as u64)),
            format!("snapshot_chunk_bytes must be from 1 to {MESSAGE_BYTES_MAX}"),
        )?;
        check(
            self.log.segment_bytes >= 16 << 10,
            format!(
                "log.segment_bytes must be at least 16384, not {}",
                self.log.segment_bytes
            ),
        )?;
        if let Start::Bootstrap { voters } = &self.start {
            check(
                voters.contains_key(&self.id),
                format!(
                    "member {} is not among the voters that it is to begin with",
                    self.id
                ),
            )?;
            check(
                !voters.contains_key(&NodeId(0)),
                "a voter's id must not be 0".into(),
            )?;
        }
        Ok(())
    }
}
