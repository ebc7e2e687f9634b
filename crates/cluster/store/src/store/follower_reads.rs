//! Reads that wait at a follower. `follow` serves them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use quorate_proto::ReadIndex;
use quorate_storage::ShardId;

use crate::api::RequestId;
use crate::pending::waiters::FollowerRead;

/// The request ids of the questions, which are used in turn.
pub(super) const QUESTIONS: Range<u64> = u64::MAX - (1 << 30)..u64::MAX;

/// The reads that replicas of this worker are to serve as followers.
#[derive(Default)]
pub(super) struct FollowerReads {
    /// Those of this turn.
    pub(super) new: Vec<FollowerRead>,
    /// Oldest first. No queue is empty.
    pub(super) waiting: BTreeMap<ShardId, VecDeque<Batch>>,
    /// The questions under way.
    pub(super) asked: BTreeMap<RequestId, ShardId>,
    pub(super) questions: u64,
}

/// Reads that came before one question was asked.
pub(super) struct Batch {
    pub(super) question: RequestId,
    pub(super) asked_us: u64,
    /// The tick from which it waits no longer.
    pub(super) until_tick: u64,
    pub(super) index: Option<ReadIndex>,
    pub(super) reads: Vec<FollowerRead>,
}

impl FollowerReads {
    pub(super) fn add(&mut self, read: FollowerRead) {
        self.new.push(read);
    }

    #[inline]
    pub(super) fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}
