//! The keys that one-phase commits have marked at a worker's leaders, and the requests that wait for them. `one_phase`
//! explains the protocol.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::Op;
use quorate_proto::ordered::{KeyRange, OnePhase, OrderedWrite};
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

use crate::api::RequestId;
use crate::host::Host;
use crate::pending::waiting::{Interruption, Waiting};
use crate::replica::Replica;

/// The one-phase commits of this worker's leaders, from their arrival until the first tick after they are applied.
#[derive(Default)]
pub(super) struct OnePhaseCommits {
    pub(super) shards: BTreeMap<ShardId, Commits>,
    /// The requests for timestamps that are under way.
    pub(super) asked: BTreeMap<RequestId, ShardId>,
    pub(super) requests_sent: u64,
}

pub(super) struct Commits {
    /// The term in which the keys were marked.
    pub(super) term: Term,
    pub(super) marks: BTreeMap<Bytes, Mark>,
    /// The commits that are not proposed yet, and the requests that wait for them, in the order of arrival.
    pub(super) queue: VecDeque<Queued>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Mark {
    /// How many commits in the queue have the key.
    pub(super) queued: usize,
    /// The last entry of a commit that had the key.
    pub(super) index: Index,
}

pub(super) struct Queued {
    pub(super) request: Waiting,
    /// The request for the commit's timestamp, until that is answered.
    pub(super) awaits: Option<RequestId>,
}

/// What a request must wait for. Later variants include earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    Nothing,
    /// Entries that are proposed already.
    Log,
    /// The requests that are in the queue.
    Queue,
}

pub(super) fn commit_of(op: &mut Op) -> Option<&mut OnePhase> {
    match op {
        Op::Ordered(write) => match &mut **write {
            OrderedWrite::CommitInOnePhase(call) => Some(call),
            _ => None,
        },
        _ => None,
    }
}

impl Commits {
    /// What a request for these keys and this range must wait for. `in_order` says that it must not overtake earlier
    /// requests, whatever their keys are.
    pub(super) fn wait_of<'a>(
        &self,
        keys: impl Iterator<Item = &'a Bytes>,
        range: Option<&KeyRange>,
        in_order: bool,
        applied: Index,
    ) -> Wait {
        if in_order && !self.queue.is_empty() {
            return Wait::Queue;
        }
        let in_range = range.into_iter().flat_map(|range| {
            let from = self
                .marks
                .range::<Bytes, _>((Bound::Included(&range.start), Bound::Unbounded));
            from.take_while(|(key, _)| range.contains(key))
                .map(|(_, mark)| mark)
        });
        let wait = |mark: &Mark| match mark {
            Mark { queued: 1.., .. } => Wait::Queue,
            Mark { index, .. } if *index > applied => Wait::Log,
            _ => Wait::Nothing,
        };
        let marks = keys.filter_map(|key| self.marks.get(key)).chain(in_range);
        marks.map(wait).max().unwrap_or(Wait::Nothing)
    }

    /// Takes a request out of the queue. If it is a commit, its keys stay marked until `index` is applied.
    pub(super) fn remove(&mut self, at: usize, index: Index) -> Option<Waiting> {
        let mut request = self.queue.remove(at)?.request;
        if let Waiting::Write(write) = &mut request
            && let Some(call) = commit_of(&mut write.op)
        {
            for mutation in &call.prewrite.mutations {
                let mark = self
                    .marks
                    .get_mut(&mutation.key)
                    .expect("a queued commit has marked its keys");
                (mark.queued, mark.index) = (mark.queued - 1, mark.index.max(index));
            }
        }
        Some(request)
    }

    fn interrupt(self, host: &mut Host, cause: Interruption) {
        for queued in self.queue {
            host.interrupt(queued.request, cause);
        }
    }
}

impl OnePhaseCommits {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// The commits of a shard, if `replica` still leads in their term. Otherwise their requests are sent back.
    pub(super) fn current(
        &mut self,
        host: &mut Host,
        shard: ShardId,
        replica: Option<&Replica>,
    ) -> Option<&mut Commits> {
        let term = self.shards.get(&shard)?.term;
        if replica.is_some_and(|replica| replica.serves() && replica.raft.term() == term) {
            return self.shards.get_mut(&shard);
        }
        let cause = replica.map_or(Interruption::LostLeadership(None), Replica::not_leader);
        self.shards.remove(&shard)?.interrupt(host, cause);
        None
    }

    pub(super) fn shut_down(&mut self, host: &mut Host) {
        for commits in std::mem::take(&mut self.shards).into_values() {
            commits.interrupt(host, Interruption::Shutdown);
        }
    }
}
