//! The simulated connection under the client library's TiKV transactions. It injects client-side faults: a
//! transaction's steps are delayed, duplicated much later, or followed by the client's crash.
//!
//! Clients are async *programs*. To wait, one leaves an `Action` in the shared state. The simulator carries that out,
//! stores the `outcome`, and polls the program again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_client_core::ordered::Link;
use quorate_client_core::resp::{Reply, decode};
use quorate_client_core::{Effect, Error, Moment, Reason, ServerError};
use quorate_proto::ordered::{OnePhase, OrderedAnswer, OrderedWrite, TxnStatus};
use quorate_proto::{Answer, ForwardBody, Op};
use quorate_resp::ordered::{reply_of, request_of};
use quorate_store::ClientOutcome;

use super::isolation::Record;
use super::keys::{Wanted, any_key, last_key};
use super::revisions::Revisions;
use super::waits::Waits;
use crate::counts::OrderedCounts;
use crate::linearizability::{History, Unit};
use crate::plan::OrderedPlan;
use crate::rng::Rng;

const RETRY_FOR: Duration = Duration::from_secs(2);

/// What a client program asks the simulator to do.
pub(super) enum Action {
    Sleep {
        us: u64,
    },
    Ask(ForwardBody),
    /// A request whose answer nobody gets.
    Stray {
        body: ForwardBody,
        after_us: u64,
    },
}

/// What the programs share with each other and with the simulator.
pub(super) struct Shared {
    pub(super) now_us: u64,
    /// Whether the run's faults have ended.
    pub(super) is_healing: bool,
    /// The result for the program that is being resumed.
    pub(super) outcome: Option<ClientOutcome>,
    pub(super) actions: Vec<Action>,
    /// By start timestamp.
    pub(super) transactions: BTreeMap<u64, Record>,
    pub(super) raw: History,
    pub(super) waits: Waits,
    pub(super) etcd: Revisions,
    /// The highest safe point that a client has asked for.
    pub(super) released_ts: u64,
    /// The timestamps of all snapshots that a client has tried to hold.
    pub(super) holds: Vec<u64>,
    pub(super) counts: OrderedCounts,
    rng: Rng,
}

#[derive(Clone)]
pub(super) struct SimLink {
    shared: Arc<Mutex<Shared>>,
    /// Whether the link is cut for good, or `None` for a link without faults. To the cluster a cut looks like the
    /// client's crash, but what the client then reports can still be checked.
    is_cut: Option<Arc<AtomicBool>>,
    pub(super) plan: OrderedPlan,
    pub(super) retention_ms: u64,
}

impl SimLink {
    pub(super) fn new(seed: u64, plan: OrderedPlan, retention_ms: u64) -> Self {
        let shared = Shared {
            now_us: 0,
            is_healing: false,
            outcome: None,
            actions: Vec::new(),
            transactions: BTreeMap::new(),
            raw: History::new(Unit::Microseconds),
            waits: Waits::default(),
            etcd: Revisions::default(),
            released_ts: 0,
            holds: Vec::new(),
            counts: OrderedCounts::default(),
            rng: Rng::new(seed ^ 0x0DE2_ED00),
        };
        Self {
            shared: Arc::new(Mutex::new(shared)),
            is_cut: None,
            plan,
            retention_ms,
        }
    }

    /// A copy of this link that injects faults.
    pub(super) fn with_faults(&self) -> Self {
        Self {
            is_cut: Some(Arc::default()),
            ..self.clone()
        }
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    pub(super) fn now_us(&self) -> u64 {
        self.shared().now_us
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.shared().rng.below(end)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn any_key(&self) -> Bytes {
        any_key(&mut self.shared().rng)
    }

    /// Chooses how a transaction draws its keys. Some stay within a shard, so that they can commit in one phase.
    pub(super) fn key_source(&self) -> impl Fn() -> Bytes {
        let draw = if self.one_in(3) { last_key } else { any_key };
        move || draw(&mut self.shared().rng)
    }

    pub(super) fn any_range(&self) -> Wanted {
        Wanted::any(&mut self.shared().rng)
    }

    /// Sleeps for up to `us_max`. Returns false once the run's faults have ended, which tells a program to stop.
    pub(super) async fn think(&self, us_max: u64) -> bool {
        self.think_until(self.now_us() + self.below(us_max)).await
    }

    /// Like [`Self::think`], until just after this time.
    pub(super) async fn think_until(&self, until_us: u64) -> bool {
        let us = 1 + until_us - self.now_us();
        self.wait(Action::Sleep { us }).await;
        !self.shared().is_healing
    }

    async fn wait(&self, action: Action) -> ClientOutcome {
        self.shared().outcome = None;
        self.shared().actions.push(action);
        std::future::poll_fn(|_| self.shared().outcome.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Repeats a request until it has an answer, for up to `RETRY_FOR`. After an unknown outcome, only an
    /// `Effect::Read` is repeated.
    pub(super) async fn ask(&self, effect: Effect, body: &ForwardBody) -> Result<Answer, Error> {
        self.note_commit(body);
        let mut is_alive = self.survives(body).await;
        let until = self.now() + RETRY_FOR;
        while is_alive {
            match self.wait(Action::Ask(body.clone())).await {
                ClientOutcome::Done(answer) => {
                    self.note_one_phase(body, &answer);
                    return Ok(answer);
                }
                ClientOutcome::Unknown(_) if effect != Effect::Read => {
                    return Err(Error::Unknown {
                        reason: Reason::NoTime,
                        write: None,
                    });
                }
                _ => self.think(40_000).await,
            };
            is_alive = self.now() < until;
        }
        Err(Error::Unavailable(Reason::NoTime))
    }

    /// Records the commit timestamp from the request, because the client does not return it if the outcome is unknown.
    fn note_commit(&self, body: &ForwardBody) {
        if let ForwardBody::Write(Op::Ordered(write)) = body
            && let OrderedWrite::Commit {
                start_ts, commit_ts, ..
            } = **write
            && let Some(record) = self.shared().transactions.get_mut(&start_ts)
        {
            record.commit_ts = Some(commit_ts);
        }
    }

    /// Records the commit timestamp that a shard has chosen.
    fn note_one_phase(&self, body: &ForwardBody, answer: &Answer) {
        if let Some(call) = one_phase(body)
            && let Answer::Ordered(answer) = answer
            && let OrderedAnswer::Status(TxnStatus::Committed(commit_ts)) = **answer
        {
            let mut shared = self.shared();
            shared.counts.one_phase += 1;
            shared
                .transactions
                .entry(call.prewrite.start_ts)
                .or_default()
                .commit_ts = Some(commit_ts);
        }
    }

    /// Injects faults before a request. Returns whether the client is still alive.
    async fn survives(&self, body: &ForwardBody) -> bool {
        let Some(is_cut) = &self.is_cut else { return true };
        if is_cut.load(Relaxed) || !matches!(body, ForwardBody::Write(_)) {
            return !is_cut.load(Relaxed);
        }
        let long_us = 3_000 * self.plan.lock_ttl_ms;
        let stray = |us_max| {
            let action = Action::Stray {
                body: body.clone(),
                after_us: self.below(us_max),
            };
            self.shared().actions.push(action);
        };
        match self.below(self.plan.mishap_one_in * 6) {
            0 => stray(long_us + 2_000 * self.retention_ms),
            1 | 2 => _ = self.think(long_us).await,
            // The client crashes, and its last request arrives soon, late or never.
            fate @ 3..6 => {
                if fate < 5 {
                    stray(if fate == 3 { 1_000 } else { long_us });
                }
                self.shared().counts.deaths += 1;
                is_cut.store(true, Relaxed);
            }
            _ => {}
        }
        !is_cut.load(Relaxed)
    }
}

fn one_phase(body: &ForwardBody) -> Option<&OnePhase> {
    match body {
        ForwardBody::Write(Op::Ordered(write)) => match &**write {
            OrderedWrite::CommitInOnePhase(call) => Some(call),
            _ => None,
        },
        _ => None,
    }
}

impl Link for SimLink {
    async fn call(&self, effect: Effect, words: &[Bytes]) -> Result<Reply, Error> {
        let body = request_of(words).unwrap_or_else(|| panic!("a node refuses {words:?}"));
        let answer = self.ask(effect, &body).await?;
        match decode(&reply_of(&body, &answer)) {
            Ok(Some((Reply::Error(text), _))) => Err(Error::Refused(ServerError::new(text))),
            Ok(Some((reply, _))) => Ok(reply),
            _ => panic!("the reply for {answer:?} cannot be read"),
        }
    }

    async fn sleep(&self, time: Duration) {
        let us = time.as_micros() as u64;
        self.wait(Action::Sleep { us }).await;
    }

    fn now(&self) -> Moment {
        Duration::from_micros(self.now_us())
    }

    fn patience(&self) -> Duration {
        RETRY_FOR
    }
}
