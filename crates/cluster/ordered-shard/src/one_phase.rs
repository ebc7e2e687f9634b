//! The leader's part of one-phase commits on ordered keys (D4, docs/adr/0054).
//!
//! A reader with a timestamp above a transaction's commit timestamp must see that transaction. In two phases it meets the
//! locks, because the client takes the commit timestamp after it has locked the keys. Here the leader does the same in
//! memory:
//!
//! 1. It *marks* the keys. Later requests for them wait.
//! 2. It fetches a timestamp. Every request that has passed the keys before has a lower one.
//! 3. It proposes the write with that timestamp, in the term of the marks. Later writes follow it in the log, and later
//!    reads wait until it is applied.
//!
//! The marks need not survive the leader: its successor applies the entry before it serves a read, or the entry is never
//! committed. Nor need they follow a split, after which the entry is refused. A write that is tried again begins anew.
//!
//! Codes such as D4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::ordered::{KeyRange, OnePhase, OrderedWrite};
use quorate_proto::{Answer, Call, ForwardBody, Op, Query};
use quorate_raft::Index;
use quorate_store::plugin::{Leader, LeaderAction, LeaderEvent, LeaderRequest, LeaderState, OwnRequest};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, Target};

/// The one-phase commits at a shard's leader, from their arrival until the first tick after they are applied.
#[derive(Default)]
pub(crate) struct OnePhaseCommits {
    marks: BTreeMap<Bytes, Mark>,
    /// The commits that are not proposed yet, and the requests that wait for them, in the order of arrival.
    queue: VecDeque<Queued>,
    /// What the store is to do before anything is released.
    actions: VecDeque<LeaderAction>,
    timestamps_asked: u64,
}

#[derive(Clone, Copy, Default)]
struct Mark {
    /// How many commits in the queue have the key.
    queued: usize,
    /// The last entry of a commit that had the key.
    index: Index,
}

struct Queued {
    request: LeaderRequest,
    /// The number of the request for the commit's timestamp, until that is answered.
    awaits: Option<u64>,
}

/// What a request must wait for. Later variants include earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    Nothing,
    /// Entries that are proposed already.
    Log,
    /// The requests that are in the queue.
    Queue,
}

fn commit_of(request: &mut LeaderRequest) -> Option<&mut OnePhase> {
    match request.op_mut()? {
        Op::Ordered(write) => match &mut **write {
            OrderedWrite::CommitInOnePhase(call) => Some(call),
            _ => None,
        },
        _ => None,
    }
}

impl OnePhaseCommits {
    fn wait_of(&self, request: &LeaderRequest, applied: Index) -> Wait {
        if self.marks.is_empty() && self.queue.is_empty() {
            return Wait::Nothing;
        }
        match request.call() {
            Some(_) if request.is_in_order() && !self.queue.is_empty() => Wait::Queue,
            Some(call) => self.wait_for_marks(call, applied),
            // A follower may read any key at the index that it is given.
            None if request.is_read_index() && self.queue.is_empty() => Wait::Log,
            None if request.is_read_index() => Wait::Queue,
            None => Wait::Nothing,
        }
    }

    fn wait_for_marks(&self, call: Call<'_>, applied: Index) -> Wait {
        let in_range = call.range().into_iter().flat_map(|range| {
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
        let marks = call.keys().filter_map(|key| self.marks.get(key)).chain(in_range);
        marks.map(wait).max().unwrap_or(Wait::Nothing)
    }

    /// Asks for a commit's timestamp, and returns the number of that request.
    fn ask_for_timestamp(&mut self, shard: &LeaderState<'_>) -> u64 {
        self.timestamps_asked += 1;
        self.actions.push_back(LeaderAction::Ask(OwnRequest {
            number: self.timestamps_asked,
            target: Target::Shard(CONTROLLER),
            body: ForwardBody::Read(Query::TxnTimestamps { count: 1 }),
            // Readers wait meanwhile, so the commit does not hold on to its keys while the oracle has no leader.
            timeout_ms: (shard.election_timeout_us / 1000) as u32,
        }));
        self.timestamps_asked
    }

    /// Takes the outcome of a commit's request for its timestamp. Without a timestamp the commit is tried again.
    fn take_timestamp(&mut self, shard: &mut LeaderState<'_>, number: u64, outcome: &ClientOutcome) {
        let Some(position) = self.queue.iter().position(|queued| queued.awaits == Some(number)) else {
            return;
        };
        if let ClientOutcome::Done(Answer::Int(commit_ts)) = *outcome
            && let Some(call) = commit_of(&mut self.queue[position].request)
        {
            call.commit_ts = commit_ts as u64;
            self.queue[position].awaits = None;
            shard.counters.one_phase_commits += 1;
        } else if let Some(request) = self.remove(position, Index(0)) {
            self.actions.push_back(LeaderAction::Retry(request));
        }
    }

    /// Takes a request out of the queue. If it is a commit, its keys stay marked until `index` is applied.
    fn remove(&mut self, position: usize, index: Index) -> Option<LeaderRequest> {
        let mut request = self.queue.remove(position)?.request;
        for mutation in commit_of(&mut request)
            .iter()
            .flat_map(|call| &call.prewrite.mutations)
        {
            let mark = self
                .marks
                .get_mut(&mutation.key)
                .expect("a queued commit has marked its keys");
            (mark.queued, mark.index) = (mark.queued - 1, mark.index.max(index));
        }
        Some(request)
    }
}

impl Leader for OnePhaseCommits {
    fn intercept(
        &mut self,
        shard: &mut LeaderState<'_>,
        mut request: LeaderRequest,
    ) -> Option<LeaderRequest> {
        let wait = self.wait_of(&request, shard.applied);
        let (mut keys, mut awaits) = (Vec::new(), None);
        if let Some(call) = commit_of(&mut request) {
            call.commit_ts = 0;
            keys.extend(
                call.prewrite
                    .mutations
                    .iter()
                    .map(|mutation| mutation.key.clone()),
            );
            // A write that only prewrites needs no timestamp, nor does one that will be refused for keys of other shards.
            let own = KeyRange::new(shard.span.start_key().to_vec(), shard.span.end_key().to_vec());
            if call.max_commit_ts > 0 && keys.iter().all(|key| own.contains(key)) {
                awaits = Some(self.ask_for_timestamp(shard));
            }
        }
        if wait < Wait::Queue && awaits.is_none() {
            if wait == Wait::Log {
                request.follow_earlier_writes();
            }
            return Some(request);
        }
        for key in keys {
            self.marks.entry(key).or_default().queued += 1;
        }
        self.queue.push_back(Queued { request, awaits });
        None
    }

    fn take_back(&mut self, which: &dyn Fn(&LeaderRequest) -> bool) -> Vec<LeaderRequest> {
        let (mut taken, mut position) = (Vec::new(), 0);
        while let Some(queued) = self.queue.get(position) {
            if which(&queued.request) {
                taken.extend(self.remove(position, Index(0)));
            } else {
                position += 1;
            }
        }
        taken
    }

    fn on(&mut self, shard: &mut LeaderState<'_>, event: LeaderEvent<'_>) {
        match event {
            LeaderEvent::Answered(number, outcome) => self.take_timestamp(shard, number, outcome),
            LeaderEvent::Tick { .. } => {
                // A mark's index may be beyond the log, if its write has joined an entry or Raft has refused it.
                let (applied, last) = (shard.applied, shard.last_taken);
                self.marks
                    .retain(|_, mark| mark.queued > 0 || mark.index.min(last) > applied);
            }
        }
    }

    /// Lets the queued requests go on, up to the first commit that lacks its timestamp.
    fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction> {
        self.actions.pop_front().or_else(|| {
            self.queue.front().filter(|first| first.awaits.is_none())?;
            // A write begins a new entry, or joins the last one.
            self.remove(0, shard.last_taken.next()).map(LeaderAction::Release)
        })
    }

    fn next_work_ms(&self) -> Option<u64> {
        (self.marks.is_empty() && self.queue.is_empty()).then_some(u64::MAX)
    }
}
