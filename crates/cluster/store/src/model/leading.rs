//! Runs a model's [`Leader`] for one term, and accounts for the requests that it keeps.
//!
//! Codes such as Z1 name rules in `docs/internals/rules.md`.

use quorate_raft::Term;
use quorate_request::Span;

use super::key_space_model::Model;
use super::leader::{Awaits, Leader, LeaderAction, LeaderEvent, LeaderState, Request};
use super::models::Models;
use crate::pending::waiting::Waiting;

/// The [`Leader`]s that a replica has had, one for each term in which it has led.
pub(crate) struct Leaders {
    model: &'static dyn Model,
    /// The `Leader` of the last term in which the replica led. `None` if the model keeps no state at leaders.
    pub(crate) last: Option<Leading>,
    /// The last term for which the model was asked for one.
    led_in: Term,
}

impl Leaders {
    /// `None` unless the shard is in an ordered key space.
    pub(crate) fn of(models: Models, span: &Span) -> Option<Self> {
        span.key_space().map(models.ordered).map(|model| Self {
            model,
            last: None,
            led_in: Term(0),
        })
    }

    /// The leader for the term in which the replica leads now. That of an earlier term must keep no request.
    pub(crate) fn in_term(&mut self, term: Term) -> Option<&mut Leading> {
        if std::mem::replace(&mut self.led_in, term) != term {
            self.last = self.model.lead().map(|leader| Leading::new(term, leader));
        }
        self.last.as_mut()
    }

    /// Whether the last leader can do without ticks (Z1).
    pub(crate) fn is_idle(&self) -> bool {
        (self.last.as_ref()).is_none_or(|leading| leading.next_work_ms().is_some())
    }

    /// When the leader of `term` next has work; `None` while it has some, or has not been made yet.
    pub(crate) fn next_work_ms(&self, term: Term) -> Option<u64> {
        let leading = (self.led_in == term).then_some(self.last.as_ref())?;
        leading.map_or(Some(u64::MAX), Leading::next_work_ms)
    }
}

/// The [`Leader`] of one term.
pub(crate) struct Leading {
    term: Term,
    leader: Box<dyn Leader>,
    /// How many requests the leader keeps.
    kept: usize,
    /// The cost at which they were admitted.
    kept_rows: u64,
}

fn rows_of(request: &Request) -> u64 {
    match &request.waiting {
        Waiting::Write(queued) => queued.write.cost.rows(),
        Waiting::Read(_) => 0,
    }
}

impl Leading {
    fn new(term: Term, leader: Box<dyn Leader>) -> Self {
        Self {
            term,
            leader,
            kept: 0,
            kept_rows: 0,
        }
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    pub(crate) fn kept_rows(&self) -> u64 {
        self.kept_rows
    }

    /// See [`Leader::next_work_ms`]. Kept requests need ticks to time out.
    fn next_work_ms(&self) -> Option<u64> {
        self.leader.next_work_ms().filter(|_| self.kept == 0)
    }

    pub(crate) fn intercept(&mut self, shard: &mut LeaderState<'_>, waiting: Waiting) -> Option<Request> {
        let mut request = Request {
            waiting,
            awaits: Awaits::Committed,
        };
        if request.is_in_order() {
            request.follow_earlier_writes();
        }
        let rows = rows_of(&request);
        let passed = self.leader.intercept(shard, request);
        if passed.is_none() {
            (self.kept, self.kept_rows) = (self.kept + 1, self.kept_rows + rows);
        }
        passed
    }

    pub(crate) fn on(&mut self, shard: &mut LeaderState<'_>, event: LeaderEvent<'_>) {
        self.leader.on(shard, event);
    }

    pub(crate) fn poll(&mut self, shard: &mut LeaderState<'_>) -> Option<LeaderAction> {
        let action = self.leader.poll(shard)?;
        if let LeaderAction::Release(request) | LeaderAction::Retry(request) = &action {
            self.forget(request);
        }
        Some(action)
    }

    /// Takes back the requests that `which` selects.
    pub(crate) fn take_back(&mut self, which: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        if self.kept == 0 {
            return Vec::new();
        }
        let requests = self.leader.take_back(&|request| which(&request.waiting));
        requests.iter().for_each(|request| self.forget(request));
        requests.into_iter().map(|request| request.waiting).collect()
    }

    pub(crate) fn take_back_all(&mut self) -> Vec<Waiting> {
        let requests = self.take_back(|_| true);
        assert_eq!(self.kept, 0, "a model has dropped a request without an outcome");
        requests
    }

    fn forget(&mut self, request: &Request) {
        (self.kept, self.kept_rows) = (self.kept - 1, self.kept_rows - rows_of(request));
    }
}
