//! The reads that are jobs, and those that wait behind them. `read_jobs` moves them on.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::{Index, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use crate::api::RequestId;
use crate::model::{Found, Reading, Served};
use crate::pending::jobs::{Awaited, JobKind};
use crate::pending::waiters::{FollowerRead, Line, PendingRead, ReadPlace};

#[derive(Default)]
pub(super) struct ReadLines {
    pub(super) reads: BTreeMap<ReadPlace, Lined>,
    /// Those that were [`State::PutOff`] when they were last looked at.
    pub(super) put_off: BTreeSet<ReadPlace>,
    /// The jobs that the driver has, also of reads that have ended.
    pub(super) jobs: BTreeMap<JobKind, usize>,
    came: u64,
}

pub(super) struct Lined {
    pub(super) reader: Reader,
    pub(super) state: State,
}

/// Who waits for the answer.
pub(super) enum Reader {
    Leader(PendingRead, Leadership),
    Follower(FollowerRead),
    /// A client of this node whose request was not routed, with its deadline.
    Here(RequestId, u64),
}

/// What a read was confirmed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) shard: ShardId,
    pub(super) term: Term,
    pub(super) version: u64,
}

pub(super) enum State {
    /// With the tick in which it began, if it reads many rows.
    Job(Awaited<(Box<Reading>, Result<Found, EngineError>)>, Option<u64>),
    /// It is served again once the index is applied, or from the tick on.
    PutOff { index: Index, tick: u64 },
    /// It waits only for the reads before it.
    Ready(Served),
}

impl Reader {
    /// Whether an earlier read of its line may be of its own connection.
    pub(super) fn is_in_order(&self) -> bool {
        match self {
            Self::Leader(read, _) => read.in_order,
            Self::Follower(_) => true,
            Self::Here(..) => false,
        }
    }

    pub(super) fn bytes_max(&self) -> Option<u32> {
        match self {
            Self::Leader(read, _) => read.bytes_max,
            Self::Follower(read) => read.bytes_max,
            Self::Here(..) => None,
        }
    }
}

impl ReadLines {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// A place at the end of a line.
    pub(super) fn next_place(&mut self, line: Line) -> ReadPlace {
        self.came += 1;
        (line, self.came)
    }

    pub(super) fn first_of(&self, line: Line) -> Option<ReadPlace> {
        self.behind((line, 0)).next().map(|(place, _)| *place)
    }

    pub(super) fn behind(&self, (line, number): ReadPlace) -> impl Iterator<Item = (&ReadPlace, &Lined)> {
        self.reads.range((line, number + 1)..=(line, u64::MAX))
    }

    /// Takes a read out if it can be answered.
    pub(super) fn take_ready(&mut self, place: ReadPlace) -> Option<(Reader, Served)> {
        let lined = self.reads.get(&place)?;
        let is_its_turn = !lined.reader.is_in_order() || self.first_of(place.0) == Some(place);
        if is_its_turn
            && matches!(lined.state, State::Ready(_))
            && let Some(Lined {
                reader,
                state: State::Ready(served),
            }) = self.reads.remove(&place)
        {
            return Some((reader, served));
        }
        None
    }
}
