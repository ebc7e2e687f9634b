//! The settings of one member of a Raft group.

use crate::{ConfigError, Index, ReplicaId};

/// How ReadIndex confirms leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReadOnlyOption {
    /// A round of heartbeats to a quorum (thesis §6.4).
    #[default]
    Safe,
    /// A leader lease based on ticks, as in etcd: a leader that check-quorum has not deposed answers at once. This is
    /// safe only if no member's ticks run faster than the leader's by more than `election_ticks` allows, nothing pauses
    /// the leader between the check and the answer, and no election is forced by `forget_leader` (ignored in this mode)
    /// or by a leadership transfer. Requires `check_quorum`. An application with a clock can build a safer lease on top
    /// of [`ReadOnlyOption::Safe`].
    LeaseBased,
}

/// The settings of one member of a Raft group. Start from the defaults of [`Config::new`]:
///
/// ```
/// use quorate_raft::{Config, ReplicaId};
///
/// let config = Config { seed: 42, max_inflight_messages: 64, ..Config::new(ReplicaId(1)) };
/// assert!(config.validate().is_ok());
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this member. Must not be zero.
    pub id: ReplicaId,
    /// The election timeout T: a follower campaigns after a random number of ticks in `[T, 2T)` without hearing from a
    /// leader (Raft paper §5.2). Ten times `heartbeat_ticks` is usual.
    pub election_ticks: u32,
    /// Ticks between heartbeats; at least 1, less than `election_ticks`.
    pub heartbeat_ticks: u32,
    /// Delays this member's campaigns, so that other members are preferred as leader. Zero, the default, campaigns
    /// first. With priority `p`, the first campaign after the loss of a leader starts after `[(p + 1) T, (p + 2) T)`
    /// ticks, so the ranges of different priorities do not overlap. Once `p` election timeouts have passed without a
    /// leader, the member campaigns like any other, so preferred members that cannot win do not block it.
    ///
    /// The priority affects only when a campaign starts, never who may vote or win, so it cannot affect safety (Raft
    /// paper §5.6). It costs at most `p` additional timeouts without a leader. A preferred member that comes back does
    /// not take over by itself: use [`crate::RawNode::transfer_leader`].
    pub priority: u8,
    /// The last index that the application has applied. Entries up to it are not handed out again. Zero means the index
    /// of the snapshot at which the stored log begins.
    pub applied: Index,
    /// The most payload bytes in one append message. At least one entry is always sent, so zero means one entry per
    /// message.
    pub max_bytes_per_message: u64,
    /// The most bytes of committed entries (the payload, plus 12 per entry) that are handed out but not yet reported as
    /// applied. At least one entry is always handed out.
    pub max_committed_bytes_per_ready: u64,
    /// The most payload bytes that a leader has proposed but not yet applied; `u64::MAX` means no limit. A proposal
    /// that would exceed the limit is refused, unless no other is outstanding.
    pub max_uncommitted_bytes: u64,
    /// The most unacknowledged append messages to one follower. At least 1.
    pub max_inflight_messages: usize,
    /// The most unacknowledged payload bytes to one follower. At least 1; `u64::MAX` means no limit. The append that
    /// crosses the limit is still sent.
    pub max_inflight_bytes: u64,
    /// Enables pre-vote: a member raises its term only after a quorum has said that it could win. A partitioned member
    /// then does not disrupt the group when it returns (thesis §9.6).
    pub pre_vote: bool,
    /// Enables check-quorum: a leader steps down if it has not heard from a quorum for an election timeout, and a
    /// follower ignores vote requests while it hears from a leader (thesis §6.2, §6.4.1).
    pub check_quorum: bool,
    /// How a leader confirms its leadership for [`crate::RawNode::read_index`].
    pub read_only: ReadOnlyOption,
    /// Lets the driver (the application that does the I/O) take the next [`crate::Ready`] while earlier ones are still
    /// being written or applied. It reports completions with [`crate::RawNode::append_done`] and
    /// [`crate::RawNode::apply_done`] instead of [`crate::RawNode::advance`].
    pub async_storage_writes: bool,
    /// Batches appends until the [`crate::Ready`] is taken, so that each follower normally gets one message per Ready.
    /// A new commit index then causes no message of its own: it is sent with the next append or heartbeat.
    pub gather_appends: bool,
    /// Followers refuse proposals instead of forwarding them.
    pub disable_proposal_forwarding: bool,
    /// Turns off the leader's check of proposed membership changes. The application must then check them itself: an
    /// invalid change stops every member when it is applied.
    pub disable_conf_change_validation: bool,
    /// Whether a leader steps down when it applies its own removal or demotion (Raft paper §6). Otherwise it stays
    /// leader until another member is elected, as etcd does by default.
    pub step_down_on_removal: bool,
    /// The seed for the randomized election timeouts. Give each member a different one.
    pub seed: u64,
}

impl Config {
    /// Returns the default settings: elections after 10 to 20 ticks, a heartbeat every tick, pre-vote and check-quorum,
    /// appends of up to 1 MiB, at most 256 messages and 16 MiB in flight per follower, 64 MiB uncommitted, 4 MiB handed
    /// out for applying, synchronous storage writes, and `id` as the seed.
    #[must_use]
    pub const fn new(id: ReplicaId) -> Self {
        Self {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            priority: 0,
            applied: Index(0),
            max_bytes_per_message: 1 << 20,
            max_committed_bytes_per_ready: 4 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_inflight_messages: 256,
            max_inflight_bytes: 16 << 20,
            pre_vote: true,
            check_quorum: true,
            read_only: ReadOnlyOption::Safe,
            async_storage_writes: false,
            gather_appends: true,
            disable_proposal_forwarding: false,
            disable_conf_change_validation: false,
            step_down_on_removal: true,
            seed: id.0,
        }
    }

    /// Checks the settings. [`crate::RawNode::new`] calls this too.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the invalid setting and its valid range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self {
            election_ticks: election,
            heartbeat_ticks: heartbeat,
            priority,
            ..
        } = *self;
        if self.id == ReplicaId(0) {
            return Err(ConfigError::NoId);
        }
        if heartbeat == 0 || election <= heartbeat {
            return Err(ConfigError::Ticks { election, heartbeat });
        }
        if election.checked_mul(u32::from(priority) + 2).is_none() {
            return Err(ConfigError::TimeoutTooLong { election, priority });
        }
        if self.max_inflight_messages == 0 || self.max_inflight_bytes == 0 {
            return Err(ConfigError::NothingInFlight);
        }
        if self.read_only == ReadOnlyOption::LeaseBased && !self.check_quorum {
            return Err(ConfigError::LeaseWithoutCheckQuorum);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(adjust: impl Fn(&mut Config)) -> Option<ConfigError> {
        let mut config = Config::new(ReplicaId(1));
        adjust(&mut config);
        config.validate().err()
    }

    #[test]
    fn settings_that_cannot_work_are_named() {
        assert_eq!(refused(|_| {}), None);
        assert_eq!(refused(|c| c.id = ReplicaId(0)), Some(ConfigError::NoId));
        for (election, heartbeat) in [(10, 0), (1, 1), (3, 5), (0, 0)] {
            let found = refused(|c| (c.election_ticks, c.heartbeat_ticks) = (election, heartbeat));
            assert_eq!(found, Some(ConfigError::Ticks { election, heartbeat }));
        }
        assert_eq!(
            refused(|c| c.max_inflight_messages = 0),
            Some(ConfigError::NothingInFlight)
        );
        assert_eq!(
            refused(|c| c.max_inflight_bytes = 0),
            Some(ConfigError::NothingInFlight)
        );
        let leases = |c: &mut Config| (c.read_only, c.check_quorum) = (ReadOnlyOption::LeaseBased, false);
        assert_eq!(refused(leases), Some(ConfigError::LeaseWithoutCheckQuorum));
        let long = |c: &mut Config| (c.election_ticks, c.priority) = (u32::MAX / 3, 2);
        assert_eq!(
            refused(long),
            Some(ConfigError::TimeoutTooLong {
                election: u32::MAX / 3,
                priority: 2
            })
        );
        assert_eq!(refused(|c| c.election_ticks = u32::MAX / 2), None);
    }
}
