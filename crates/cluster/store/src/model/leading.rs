//! Runs a data model's [`Leader`] for a shard of ordered keys. That is the model's in-memory state at the Raft leader, made
//! anew for each term. It sees each request, and may *keep* it and *release* it later. This file counts the kept requests,
//! and ends them when they time out or the term is over.
//!
//! To the store this is a [`ShardModel`](super::ShardModel) that intercepts every request. Most are released in the same
//! iteration of the event loop.
//!
//! Codes such as Z1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::{MergeStep, Op, RECOVERY_STRIDE};
use quorate_raft::Term;
use quorate_storage::ShardId;

use super::context::ShardState;
use super::data_model::DataModel;
use super::io::Io;
use super::leader::{Leader, LeaderAction, LeaderEvent, LeaderRequest, LeaderState};
use super::shard_events::{ShardEvent, ShardOutput};
use super::verdicts::{Awaits, Released};
use crate::api::Target;
use crate::pending::waiters::{NewWrite, QueuedWrite};
use crate::pending::waiting::{Interruption, Waiting};

/// The requests that wait at one replica of an ordered shard, and the [`Leader`] that decides when they go on.
pub(super) struct Leading {
    model: &'static dyn DataModel,
    /// The requests that the leader has not seen yet.
    arrived: VecDeque<Waiting>,
    /// `None` until the replica has had something to do in the term in which it leads.
    tenure: Option<Tenure>,
}

/// The state for one term.
struct Tenure {
    term: Term,
    /// `None` if the model keeps no state at leaders.
    leader: Option<Box<dyn Leader>>,
    /// Whether the leader has had a request or an event since it last had nothing to do.
    may_act: bool,
    /// How many requests the leader keeps.
    kept: usize,
    /// The cost at which they were admitted.
    kept_rows: u64,
    /// The shards from which it awaits answers, by its numbers for the requests.
    asked: BTreeMap<u64, ShardId>,
}

impl Leading {
    pub(super) fn new(model: &'static dyn DataModel) -> Self {
        Self {
            model,
            arrived: VecDeque::new(),
            tenure: None,
        }
    }

    /// Takes an event of the store.
    pub(super) fn on(&mut self, io: &mut dyn Io, shard: &ShardState<'_>, event: ShardEvent) -> ShardOutput {
        let mut output = ShardOutput::default();
        self.end_past_term(shard, &mut output);
        match event {
            ShardEvent::Intercepted(request) => self.arrived.push_back(request),
            ShardEvent::Answered(number, outcome) => {
                if let Some(tenure) = &mut self.tenure {
                    tenure.asked.remove(&number);
                    tenure.tell(io, shard, LeaderEvent::Answered(number, &outcome));
                    output.wants_turn = true;
                }
            }
            ShardEvent::Timeouts(_, timeouts) => {
                if let Some(tenure) = &mut self.tenure {
                    let cause = Interruption::Timeout(tenure.asked.values().next().copied());
                    let late = tenure.take_back(|request| request.has_expired(timeouts));
                    interrupt(late, cause, &mut output);
                }
            }
            // A leader outlasts a split. The store checks the keys of each request again when it applies or serves it.
            ShardEvent::Interrupted(cause) if cause != Interruption::Split => {
                let kept = self.tenure.iter_mut().flat_map(Tenure::take_back_all);
                interrupt(kept.chain(self.arrived.drain(..)), cause, &mut output);
            }
            _ => {}
        }
        output
    }

    /// Gives an event to the leader of the present term. The replica must lead.
    pub(super) fn tell(
        &mut self,
        io: &mut dyn Io,
        shard: &ShardState<'_>,
        event: LeaderEvent<'_>,
    ) -> ShardOutput {
        let mut output = ShardOutput::default();
        self.end_past_term(shard, &mut output);
        Tenure::of(&mut self.tenure, self.model, shard).tell(io, shard, event);
        output
    }

    /// See [`ShardModel::release`](super::ShardModel::release). The leader sees a request only after it has done all that the
    /// one before has led to.
    pub(super) fn release(
        &mut self,
        io: &mut dyn Io,
        shard: &ShardState<'_>,
        output: &mut ShardOutput,
    ) -> Option<Released> {
        self.end_past_term(shard, output);
        let tenure = Tenure::of(&mut self.tenure, self.model, shard);
        let mut state = state_of(io, shard);
        loop {
            let (request, awaits) = match tenure.poll(&mut state) {
                Some(LeaderAction::Release(request)) => (request.waiting, Awaits::All),
                Some(LeaderAction::Retry(request)) => {
                    interrupt([request.waiting], Interruption::Busy, output);
                    continue;
                }
                Some(LeaderAction::Ask(request)) => return Some(Released::Ask(request)),
                Some(LeaderAction::KeepStart) => return Some(change_start(shard, MergeStep::KeepStart)),
                Some(LeaderAction::ReleaseStart) => {
                    return Some(change_start(shard, MergeStep::ReleaseStart));
                }
                None => match tenure.intercept(&mut state, self.arrived.pop_front()?) {
                    Some(passed) => (passed.waiting, passed.awaits),
                    None => continue,
                },
            };
            return Some(match request {
                Waiting::Read(read) => Released::Read(read, awaits),
                Waiting::Write(write) => Released::Write(write),
            });
        }
    }

    /// Whether [`Self::release`] may have something.
    pub(super) fn may_release(&self) -> bool {
        !self.arrived.is_empty() || self.tenure.as_ref().is_some_and(|tenure| tenure.may_act)
    }

    /// The cost of the writes that wait.
    pub(super) fn rows(&self) -> u64 {
        let kept_rows = self.tenure.as_ref().map_or(0, |tenure| tenure.kept_rows);
        kept_rows + self.arrived.iter().map(rows_of).sum::<u64>()
    }

    /// Whether the shard needs ticks (Z1).
    pub(super) fn is_busy(&self) -> bool {
        let has_work = |tenure: &Tenure| tenure.next_work_ms().is_none();
        !self.arrived.is_empty() || self.tenure.as_ref().is_some_and(has_work)
    }

    /// When the leader of `term` next has work; `None` while it has some, or has not been made yet.
    pub(super) fn next_work_ms(&self, term: Term) -> Option<u64> {
        let tenure = self.tenure.as_ref().filter(|tenure| tenure.term == term)?;
        tenure.next_work_ms()
    }

    /// Drops the leader if the replica no longer leads in its term, and returns its requests to their nodes.
    fn end_past_term(&mut self, shard: &ShardState<'_>, output: &mut ShardOutput) {
        let term = shard.serves().then(|| shard.raft.term());
        if let Some(mut past) = self.tenure.take_if(|tenure| Some(tenure.term) != term) {
            interrupt(past.take_back_all(), shard.not_leader(), output);
        }
    }
}

impl Tenure {
    /// The state in `slot`, which is made now if the term has had none.
    fn of<'a>(slot: &'a mut Option<Self>, model: &dyn DataModel, shard: &ShardState<'_>) -> &'a mut Self {
        slot.get_or_insert_with(|| Self {
            term: shard.raft.term(),
            leader: model.lead(),
            may_act: false,
            kept: 0,
            kept_rows: 0,
            asked: BTreeMap::new(),
        })
    }

    /// Returns the request unless the leader keeps it.
    fn intercept(&mut self, state: &mut LeaderState<'_>, waiting: Waiting) -> Option<LeaderRequest> {
        let rows = rows_of(&waiting);
        let mut request = LeaderRequest {
            waiting,
            awaits: Awaits::Committed,
        };
        if request.is_in_order() {
            request.follow_earlier_writes();
        }
        let Some(leader) = &mut self.leader else {
            return Some(request);
        };
        self.may_act = true;
        let passed = leader.intercept(state, request);
        if passed.is_none() {
            (self.kept, self.kept_rows) = (self.kept + 1, self.kept_rows + rows);
        }
        passed
    }

    fn tell(&mut self, io: &mut dyn Io, shard: &ShardState<'_>, event: LeaderEvent<'_>) {
        if let Some(leader) = &mut self.leader {
            leader.on(&mut state_of(io, shard), event);
            self.may_act = true;
        }
    }

    fn poll(&mut self, state: &mut LeaderState<'_>) -> Option<LeaderAction> {
        let action = self.leader.as_mut().filter(|_| self.may_act)?.poll(state);
        self.may_act = action.is_some();
        match action.as_ref()? {
            LeaderAction::Release(request) | LeaderAction::Retry(request) => self.forget(request),
            LeaderAction::Ask(request) => {
                if let Target::Shard(shard) = request.target {
                    self.asked.insert(request.number, shard);
                }
            }
            LeaderAction::KeepStart | LeaderAction::ReleaseStart => {}
        }
        action
    }

    /// Takes back the kept requests that `which` selects. Later ones may then go on.
    fn take_back(&mut self, which: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let Some(leader) = self.leader.as_mut().filter(|_| self.kept > 0) else {
            return Vec::new();
        };
        let requests = leader.take_back(&|request| which(&request.waiting));
        self.may_act |= !requests.is_empty();
        requests.iter().for_each(|request| self.forget(request));
        requests.into_iter().map(|request| request.waiting).collect()
    }

    fn take_back_all(&mut self) -> Vec<Waiting> {
        let requests = self.take_back(|_| true);
        assert_eq!(self.kept, 0, "a model has dropped a request without an outcome");
        requests
    }

    fn forget(&mut self, request: &LeaderRequest) {
        (self.kept, self.kept_rows) = (self.kept - 1, self.kept_rows - rows_of(&request.waiting));
    }

    /// See [`Leader::next_work_ms`]. Kept requests need ticks to time out.
    fn next_work_ms(&self) -> Option<u64> {
        let leader = self.leader.as_ref();
        let next_ms = leader.map_or(Some(u64::MAX), |leader| leader.next_work_ms());
        next_ms.filter(|_| self.kept == 0)
    }
}

fn state_of<'a>(io: &'a mut dyn Io, shard: &ShardState<'a>) -> LeaderState<'a> {
    LeaderState {
        span: &shard.descriptor.span,
        applied: shard.applied.index,
        last_taken: shard.last_taken(),
        // Each forced recovery raises the term by this stride, which elections alone do not reach.
        recoveries: shard.raft.term().0 / RECOVERY_STRIDE,
        cluster_version: io.cluster_version(),
        election_timeout_us: io.options().election_timeout_us(),
        etcd_retention: io.options().etcd_retention,
        counters: io.counters(),
    }
}

/// The write that allows or forbids a merge of the shard with the one before it.
fn change_start(shard: &ShardState<'_>, step: MergeStep) -> Released {
    let write = QueuedWrite::new(shard.descriptor, Op::Merge(step), None, NewWrite::own(), 0);
    Released::Write(write)
}

fn interrupt(requests: impl IntoIterator<Item = Waiting>, cause: Interruption, output: &mut ShardOutput) {
    let answers = requests.into_iter().map(|request| request.interrupt(cause));
    output.answers.extend(answers);
}

fn rows_of(request: &Waiting) -> u64 {
    match request {
        Waiting::Write(queued) => queued.write.cost.rows(),
        Waiting::Read(_) => 0,
    }
}
