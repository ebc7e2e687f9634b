//! The retry logic of one command: where to send it next, and when to give up.
//!
//! A command is repeated until it has an answer or its deadline passes. Reads can always be repeated, and so can writes
//! under a session (the identity for exactly-once writes), because they run at most once. Other writes are repeated
//! only if the earlier attempt certainly did not run.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_random::SplitMix64;

use super::backoff;
use super::routes::{Mode, Route, Routes};
use super::verdict::{self, ReplyMeaning};
use crate::Moment;
use crate::error::{Error, Reason};
use crate::resp::Reply;

/// Redirections that are followed in a row without a pause. If there are more, the nodes do not agree yet who leads.
const HINTS_MAX: u32 = 3;

/// What happens if a command is sent twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Nothing: it changes no data.
    Read,
    /// It runs once, because it is sent under a session.
    Once,
    /// It may run twice.
    Plain,
}

/// What to do next.
#[derive(Debug)]
pub(crate) enum Step {
    /// Send the command there, and wait for an answer until then.
    Send { route: Route, until: Moment },
    /// Take another session and try again. The shard does not accept the current one, and the write certainly did not
    /// run.
    Reopen,
    /// Sleep until this time.
    Sleep(Moment),
    /// The command has ended.
    End(Result<Reply, Error>),
}

/// How an attempt ended.
#[derive(Clone, PartialEq, Debug)]
pub enum AttemptEnd {
    /// With a reply.
    Reply(Reply),
    /// The command was not sent.
    NotSent(String),
    /// The connection broke after at least a part of the command was sent.
    Lost(String),
    /// The command was sent, and no answer came in this time.
    Silence(Duration),
}

/// The timing of a blocking command such as BLPOP. Each attempt has the same arguments, and so waits for the full
/// timeout again.
#[derive(Clone, Copy, Debug)]
struct Blocking {
    /// How long a node may block an attempt.
    timeout: Duration,
    /// How long the command is retried after the node on which it was blocked has failed.
    patience: Duration,
    /// When the last attempt began.
    sent_at: Moment,
}

/// The state of a command between its attempts.
#[derive(Debug)]
pub(crate) struct Call {
    effect: Effect,
    slot: Option<u16>,
    deadline: Moment,
    /// The longest time to wait for one attempt, if the command can be repeated.
    attempt_max: Duration,
    blocking: Option<Blocking>,
    failures: u32,
    hints: u32,
    wake_at: Option<Moment>,
    /// The node of the last failed attempt.
    avoid: Option<String>,
    /// Why it is unknown whether an earlier attempt took effect.
    may_have_run: Option<Reason>,
    /// Why the last attempt failed.
    last: Option<Reason>,
    /// Whether the write needs another session.
    reopens: bool,
    /// Whether the command ends once all nodes are in `without_majority`.
    outage_ends: bool,
    /// Nodes that cannot be reached or reported that there is no majority.
    without_majority: BTreeSet<String>,
    ended: Option<Result<Reply, Error>>,
}

impl Call {
    pub(crate) fn new(effect: Effect, slot: Option<u16>, deadline: Moment, attempt_max: Duration) -> Self {
        Self {
            effect,
            slot,
            deadline,
            attempt_max,
            blocking: None,
            failures: 0,
            hints: 0,
            wake_at: None,
            avoid: None,
            may_have_run: None,
            last: None,
            reopens: false,
            outage_ends: false,
            without_majority: BTreeSet::new(),
            ended: None,
        }
    }

    /// See [`Settings::outage_ends`](crate::Settings::outage_ends).
    pub(crate) fn outage_ends(mut self, ends: bool) -> Self {
        self.outage_ends = ends;
        self
    }

    /// See [`Machine::begin_blocking`](crate::Machine::begin_blocking).
    pub(crate) fn blocks(mut self, timeout: Duration, patience: Duration) -> Self {
        self.blocking = Some(Blocking {
            timeout,
            patience,
            sent_at: Moment::ZERO,
        });
        self
    }

    pub(crate) fn is_blocking(&self) -> bool {
        self.blocking.is_some()
    }

    /// No attempt starts after this time.
    pub(crate) fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Says what to do next.
    pub(crate) fn next(&mut self, now: Moment, routes: &mut Routes) -> Step {
        if let Some(ended) = self.ended.take() {
            return Step::End(ended);
        }
        if now >= self.deadline {
            return Step::End(Err(self.final_error()));
        }
        if let Some(at) = self.wake_at.take().filter(|at| now < *at) {
            self.wake_at = Some(at);
            return Step::Sleep(at.min(self.deadline));
        }
        if std::mem::take(&mut self.reopens) {
            return Step::Reopen;
        }
        let Some(mut route) = routes.route(self.slot, self.avoid.as_deref(), now) else {
            return Step::End(Err(self.final_error()));
        };
        // Nodes without a majority are asked again only after all others.
        if self.outage_ends
            && self.without_majority.contains(&route.addr)
            && let Some(other) = routes
                .addrs()
                .iter()
                .find(|addr| !self.without_majority.contains(*addr))
        {
            route = Route {
                addr: other.clone(),
                mode: Mode::Proxy,
            };
        }
        let until = match (&mut self.blocking, self.effect) {
            // Wait past the deadline: only the reply can tell that the command has popped nothing.
            (Some(blocking), _) => {
                blocking.sent_at = now;
                now + blocking.timeout + blocking.patience
            }
            (None, Effect::Read | Effect::Once) => self.deadline.min(now + self.attempt_max),
            (None, Effect::Plain) => self.deadline,
        };
        Step::Send { route, until }
    }

    /// The result so far, for a command that is not repeated.
    pub(crate) fn into_result(mut self) -> Result<Reply, Error> {
        self.ended.take().unwrap_or_else(|| Err(self.final_error()))
    }

    /// Handles the end of the attempt that was sent to `route`.
    pub(crate) fn attempt_ended(
        &mut self,
        end: AttemptEnd,
        route: &Route,
        now: Moment,
        routes: &mut Routes,
        rng: &mut SplitMix64,
    ) {
        if let Some(blocking) = self.blocking
            && matches!(end, AttemptEnd::Lost(_))
            && now > blocking.sent_at + self.attempt_max
        {
            // The time spent blocked does not count against the retries.
            self.deadline = self.deadline.max(now + blocking.patience);
            self.failures = 0;
        }
        let addr = || route.addr.clone();
        let has_no_majority = match &end {
            AttemptEnd::NotSent(_) => true,
            AttemptEnd::Reply(Reply::Error(text)) => verdict::is_without_majority(text),
            _ => false,
        };
        if has_no_majority {
            self.without_majority.insert(addr());
        } else {
            self.without_majority.remove(&route.addr);
        }
        match end {
            AttemptEnd::NotSent(why) => {
                routes.failed(&route.addr, now);
                let reason = Reason::NoConnection { addr: addr(), why };
                self.attempt_failed(reason, route, now, rng);
            }
            AttemptEnd::Lost(why) => {
                routes.failed(&route.addr, now);
                let reason = Reason::ConnectionLost { addr: addr(), why };
                self.attempt_may_have_run(reason, route, now, rng);
            }
            AttemptEnd::Silence(waited) => {
                let reason = Reason::Silence { addr: addr(), waited };
                self.attempt_may_have_run(reason, route, now, rng);
            }
            AttemptEnd::Reply(reply) => {
                routes.answered(&route.addr);
                self.replied(verdict::of(reply), route, now, routes, rng);
            }
        }
        if self.outage_ends
            && self.ended.is_none()
            && self.knows_no_majority()
            && routes
                .addrs()
                .iter()
                .all(|addr| self.without_majority.contains(addr))
        {
            self.ended = Some(Err(self.final_error()));
        }
    }

    fn replied(
        &mut self,
        verdict: ReplyMeaning,
        route: &Route,
        now: Moment,
        routes: &mut Routes,
        rng: &mut SplitMix64,
    ) {
        match verdict {
            ReplyMeaning::Done(reply) => self.ended = Some(Ok(reply)),
            ReplyMeaning::Refused(error) => self.ended = Some(Err(Error::Refused(error))),
            ReplyMeaning::NeverRuns => self.ended = Some(Err(Error::NotApplied(Reason::NeverRuns))),
            ReplyMeaning::Moved { slot, addr } => {
                routes.moved(slot, &addr, &route.addr);
                self.avoid = None;
                self.hints += 1;
                self.last = Some(Reason::Server(format!("MOVED {slot} {addr}")));
                if self.hints > HINTS_MAX {
                    self.failures += 1;
                    self.wake_at = Some(now + backoff::wait(self.failures, rng));
                }
            }
            ReplyMeaning::NotApplied(reason) => self.attempt_failed(reason, route, now, rng),
            ReplyMeaning::Unknown(reason) => self.attempt_may_have_run(reason, route, now, rng),
            ReplyMeaning::Forgotten | ReplyMeaning::SessionFromFuture if self.effect != Effect::Once => {
                // This is a status request about the session of another write, which cannot be replaced.
                self.ended = Some(Err(self.error(Reason::Forgotten)));
            }
            ReplyMeaning::Forgotten if self.may_have_run.is_some() => {
                self.may_have_run = Some(Reason::Forgotten);
                self.ended = Some(Err(self.final_error()));
            }
            ReplyMeaning::SessionFromFuture if self.may_have_run.is_some() => {
                self.ended = Some(Err(self.final_error()))
            }
            // No attempt ran, so the write can get another identity.
            ReplyMeaning::Forgotten | ReplyMeaning::SessionFromFuture => {
                self.reopens = true;
                self.attempt_failed(Reason::Forgotten, route, now, rng);
            }
        }
    }

    /// The attempt did not run.
    fn attempt_failed(&mut self, reason: Reason, route: &Route, now: Moment, rng: &mut SplitMix64) {
        self.failures += 1;
        self.hints = 0;
        self.wake_at = Some(now + backoff::wait(self.failures, rng));
        self.avoid = Some(route.addr.clone());
        // A node's report that there is no majority is more informative than a connection error, so keep it.
        if !(matches!(reason, Reason::NoConnection { .. }) && self.knows_no_majority()) {
            self.last = Some(reason);
        }
    }

    /// Whether a node has reported that the shard has no majority, and no attempt since has shown something else.
    fn knows_no_majority(&self) -> bool {
        matches!(&self.last, Some(Reason::Server(text)) if verdict::is_without_majority(text))
    }

    /// The attempt may have run.
    fn attempt_may_have_run(&mut self, reason: Reason, route: &Route, now: Moment, rng: &mut SplitMix64) {
        if self.effect == Effect::Plain {
            self.ended = Some(Err(Error::Unknown { reason, write: None }));
            return;
        }
        if self.effect == Effect::Once {
            self.may_have_run = Some(reason.clone());
        }
        self.attempt_failed(reason, route, now, rng);
    }

    fn final_error(&mut self) -> Error {
        let reason = self
            .may_have_run
            .take()
            .map(|reason| Error::Unknown { reason, write: None });
        reason.unwrap_or_else(|| {
            let last = self.last.take().unwrap_or(Reason::NoTime);
            self.error(last)
        })
    }

    fn error(&self, reason: Reason) -> Error {
        match self.effect {
            Effect::Read => Error::Unavailable(reason),
            Effect::Once | Effect::Plain => Error::NotApplied(reason),
        }
    }
}

#[cfg(test)]
mod tests;
