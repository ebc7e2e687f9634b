//! When a replica's Raft log last made progress, and which followers are behind in applying it. Requests do not time out
//! while the log moves, and a leader admits fewer writes while its majority lags. `progress` has that logic.

use std::collections::VecDeque;

use quorate_raft::{Index, ReplicaId};

#[derive(Debug, Default)]
pub(super) struct LogProgress {
    pub(super) at_us: u64,
    /// When a member last got on with the writes that precede its vote.
    pub(super) election_us: u64,
    /// The commit index at the last tick. A follower that has not applied it by the next is behind.
    pub(super) commit: Index,
    /// The followers that are behind, each with its applied index and the tick of its report.
    pub(super) behind: Vec<(ReplicaId, Index, u64)>,
    /// The leader's applied index at the last ticks in which it did not wait for them, oldest first.
    pub(super) recent: VecDeque<Index>,
    /// Whether the leader admits only a few cheap writes until a majority has caught up.
    pub(super) is_ahead: bool,
}
