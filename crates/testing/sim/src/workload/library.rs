//! Adapts the state machine of `quorate-client` to the simulator, which takes the place of the library's sockets and
//! timers.

use quorate_api::error_replies;
use quorate_client_core::resp::Reply;
use quorate_client_core::{
    AttemptEnd, BackgroundCall, Command, Error, Machine, Moment, Reason, Route, Settings,
};
use quorate_proto::{Answer, ForwardBody, Session, UnknownReason};
use quorate_request::Identity;
use quorate_store::{ClientOutcome, Refusal, RequestId};

use super::key::Operation;
use crate::rng::Rng;

/// The range of a command's total timeout, in milliseconds.
pub(super) const DEADLINE_MS: (u64, u64) = (100, 5_000);

/// Creates a client's state machine with random settings.
pub(super) fn machine(rng: &mut Rng, nodes: usize) -> Machine {
    let mut between = |low, high| Moment::from_millis(rng.range_log(low, high));
    let settings = Settings {
        attempt_max: between(200, 2_000),
        reopen: between(1_000, 60_000),
        outage_ends: rng.one_in(8),
    };
    // The same addresses that the nodes report: the port is the store's id.
    let nodes: Vec<String> = (1..=nodes).map(|id| format!("n{id}:{id}")).collect();
    Machine::new(&nodes, settings, rng.next_u64())
}

/// The node with this address.
pub(super) fn node_at(address: &str) -> Option<usize> {
    let (_, port) = address.rsplit_once(':')?;
    port.parse::<usize>().ok()?.checked_sub(1)
}

/// The session's part of a request.
pub(super) fn session(write: Identity, lowest: u64) -> Session {
    Session {
        client: write.session,
        seq: write.seq,
        lowest,
        position: 0,
    }
}

/// A command in progress in the client library.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) number: u64,
    pub(super) client: usize,
    pub(super) command: Command,
    pub(super) goal: Goal,
    pub(super) slot: Option<u16>,
    pub(super) deadline_us: u64,
    pub(super) state: State,
    /// When the current state times out.
    pub(super) until_us: u64,
    pub(super) attempts: u64,
    /// The outcome that the last reply stands for.
    pub(super) said: Option<ClientOutcome>,
}

#[derive(Debug)]
pub(super) enum Goal {
    /// An application's operation.
    Operation(Wanted),
    /// An application's status query for the write with this identity.
    Status(Wanted, Identity),
    /// A call that the library makes for itself.
    BackgroundCall(BackgroundCall),
}

#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) operation: Operation,
    /// The operation's id in the recorded history.
    pub(super) id: RequestId,
    pub(super) body: ForwardBody,
}

#[derive(Debug)]
pub(super) enum State {
    Sleeps,
    AwaitsSession,
    Sent {
        attempt: RequestId,
        route: Route,
        since_us: u64,
        /// Whether the connection breaks before the attempt times out.
        breaks: bool,
    },
    /// The attempt has ended.
    Ended(AttemptEnd, Route),
}

impl Running {
    /// Whether the command can continue. Wake-ups may be spurious.
    pub(super) fn is_due(&self, now_us: u64) -> bool {
        matches!(self.state, State::AwaitsSession | State::Ended(..)) || self.until_us <= now_us
    }

    /// Takes the result of the last attempt, if one was made since the state machine's last step.
    pub(super) fn take_end(&mut self, now_us: u64) -> Option<(AttemptEnd, Route)> {
        match std::mem::replace(&mut self.state, State::Sleeps) {
            State::Sleeps | State::AwaitsSession => None,
            State::Sent {
                route, breaks: true, ..
            } => Some((AttemptEnd::Lost("the connection broke".to_owned()), route)),
            State::Sent { route, since_us, .. } => {
                let waited = Moment::from_micros(now_us - since_us);
                Some((AttemptEnd::Silence(waited), route))
            }
            State::Ended(end, route) => Some((end, route)),
        }
    }

    /// Records the answer to an attempt, or `None` if its node died. Returns false if the command is not waiting for
    /// this attempt.
    pub(super) fn attempt_ended(&mut self, id: RequestId, outcome: Option<&ClientOutcome>) -> bool {
        let State::Sent { attempt, route, .. } = &self.state else {
            return false;
        };
        if *attempt != id {
            return false;
        }
        let end = match outcome {
            Some(outcome) => AttemptEnd::Reply(self.reply_to(outcome)),
            None => AttemptEnd::Lost("the node died".to_owned()),
        };
        self.state = State::Ended(end, route.clone());
        self.said = outcome.cloned();
        true
    }

    /// The RESP reply that a node would send for this outcome.
    fn reply_to(&self, outcome: &ClientOutcome) -> Reply {
        let is_write = match &self.goal {
            Goal::Operation(wanted) => matches!(wanted.body, ForwardBody::Write(_)),
            Goal::Status(..) | Goal::BackgroundCall(_) => false,
        };
        let text = match outcome {
            ClientOutcome::Done(Answer::Error(error)) => error.to_string().into_bytes(),
            // The content does not matter here, because `said` keeps the real answer.
            ClientOutcome::Done(_) => return Reply::Nil,
            ClientOutcome::Unknown(UnknownReason::Forgotten) if matches!(self.goal, Goal::Status(..)) => {
                return Reply::Nil;
            }
            ClientOutcome::Redirect { leader } => {
                // Nodes redirect only commands on keys.
                let slot = self.slot.unwrap_or_default();
                format!("MOVED {slot} n{leader}:{leader}").into_bytes()
            }
            ClientOutcome::NotApplied(refusal) if is_write => error_replies::not_applied(*refusal),
            ClientOutcome::NotApplied(refusal) => error_replies::not_read(*refusal),
            ClientOutcome::Unknown(reason) if is_write => error_replies::unknown(*reason),
            ClientOutcome::Unknown(reason) => {
                error_replies::unavailable(error_replies::unknown_reason(*reason))
            }
        };
        Reply::Error(String::from_utf8_lossy(&text).into_owned())
    }
}

/// Converts a time to microseconds, rounding up.
pub(super) fn micros(moment: Moment) -> u64 {
    moment.as_nanos().div_ceil(1000) as u64
}

/// The outcome that the library reported to the application. `said` is the outcome of the last reply.
pub(super) fn outcome_of(result: &Result<Reply, Error>, said: Option<ClientOutcome>) -> ClientOutcome {
    match (result, said) {
        (Ok(_) | Err(Error::Refused(_)), Some(said)) => said,
        (Err(Error::NotApplied(Reason::NeverRuns)), _) => ClientOutcome::NotApplied(Refusal::NeverRuns),
        (Err(Error::NotApplied(_) | Error::Unavailable(_)), _) => ClientOutcome::NotApplied(Refusal::Busy),
        _ => ClientOutcome::Unknown(UnknownReason::Timeout),
    }
}
