//! The coordinators of cross-shard transactions: two-phase locking and two-phase commit, in batches (rules C,
//! docs/internals/transactions.md).
//!
//! A command, MULTI or script whose keys are in several shards must take effect atomically. Such a transaction goes to a
//! coordinator: the leader of a shard without keys, whose Raft log holds only commit decisions. A coordinator runs the
//! transactions of a batch serially, so they cannot conflict, and several batches at once if their keys differ. A batch
//! takes these steps:
//!
//! 1. `LockSlots` locks the keys at each shard's leader and fetches their rows. A transaction whose lock is refused leaves
//!    the batch.
//! 2. A *pass* executes the transactions on the fetched rows. If one misses a row, the batch locks and fetches more,
//!    and makes another pass.
//! 3. `Prepare` makes the writes durable at each written shard, and `Release` confirms that a shard that was only read
//!    still had its lock. These are the votes.
//! 4. `Decide`, in the coordinator's own log, is the commit point.
//! 5. `Finish` has the written shards apply the writes and unlock.
//!
//! Until `Decide` is proposed, a batch can be aborted and its transactions run in another one. A batch without a
//! recorded decision counts as aborted (presumed abort). The shards' side is in `participant`.
//!
//! | file | what it has |
//! | --- | --- |
//! | `leader` | one coordinator: when its batches begin, and how they end |
//! | `member`, `queue` | a transaction; the waiting ones, and unresponsive shards |
//! | `admission`, `admitted`, `pace` | which transactions share a batch, and how long they wait for one |
//! | `batch`, `conflicts` | the steps of a batch and its limits; what it does about refused locks and slow members |
//! | `progress` | whether transactions get on, so that they do not time out |
//! | `participants` | the requests to a batch's shards |
//! | `read_ahead` | what earlier batches tell about the reads of the next one |
//! | `pass` | one execution of the transactions, on a script thread |
//! | `decisions` | the replicated commit decisions, and their deletion |
//! | `growth` | when the cluster gets further coordinators |
//! | `io` | inputs from the store, and outputs to it |
//!
//! Codes such as C8 name rules in `docs/internals/rules.md`.

mod admission;
mod admitted;
mod batch;
mod conflicts;
pub(crate) mod decisions;
pub(crate) mod growth;
pub(crate) mod io;
mod leader;
pub(crate) mod member;
mod pace;
mod participants;
pub(crate) mod pass;
mod progress;
mod queue;
mod read_ahead;
pub(crate) mod shard;

use std::collections::BTreeMap;

use quorate_model_common::Space;
use quorate_proto::{BatchId, Decide};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{Held, Interruption, Renew, Searcher, Timeouts};
use quorate_store::{ClientOutcome, RequestId, Times};

use self::io::{Environment, Outbox, Output, Purpose};
use self::leader::Coordinator;
use self::member::Member;
use self::pass::PassResult;
use crate::two_phase::Decision;

/// The in-memory state of the coordinators whose shards a worker leads.
#[derive(Default)]
pub(crate) struct Coordinators {
    /// The coordinators, by the id of their own shard.
    led: BTreeMap<ShardId, Coordinator>,
    /// What they all have produced, until `take_output`.
    out: Outbox,
    is_due: bool,
    /// When a step is needed although no message may come, by the monotonic clock.
    alarm_us: Option<u64>,
}

impl Coordinators {
    /// Whether [`Coordinators::step`] must be called in this iteration of the event loop.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// When a coordinator next has something to do that cannot wait for a tick.
    pub(crate) fn alarm_us(&self) -> Option<u64> {
        self.alarm_us
    }

    /// Called at the time that [`Self::alarm_us`] has named.
    pub(crate) fn alarm(&mut self) {
        (self.is_due, self.alarm_us) = (true, None);
    }

    /// The shards that [`Coordinators::lead`] was last given a term for.
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.led.keys().copied().collect()
    }

    /// Sets the term in which this worker leads a coordinator's shard, if it does. A change ends all waits and aborts the
    /// undecided batches.
    pub(crate) fn lead(&mut self, shard: ShardId, term: Option<Term>) {
        if self.led.get(&shard).map(|coordinator| coordinator.term) == term {
            return;
        }
        if let Some(former) = self.led.remove(&shard) {
            former.resign(&mut self.out);
        }
        self.led
            .extend(term.map(|term| (shard, Coordinator::new(shard, term))));
        self.is_due = true;
    }

    /// Whether a coordinator has proposed a decision that its clients have not heard of yet.
    pub(crate) fn is_deciding(&self, shard: ShardId) -> bool {
        self.led.get(&shard).is_some_and(Coordinator::is_deciding)
    }

    /// Reports that a replica has applied entries. Schedules a step if it is a coordinator's.
    #[inline]
    pub(crate) fn applied(&mut self, shard: ShardId) {
        if self.led.contains_key(&shard) {
            self.is_due = true;
        }
    }

    /// Reports that a coordinator's replica has applied a decision.
    pub(crate) fn decided(&mut self, decide: &Decide) {
        let any = decide
            .commits
            .iter()
            .map(|(batch, _)| batch)
            .chain(&decide.forgets)
            .next();
        if let Some(coordinator) = any.and_then(|batch| self.led.get_mut(&batch.coordinator)) {
            coordinator.decisions.applied(decide);
        }
    }

    /// Called at each tick, with the time at which the coordinator's log last made progress.
    pub(crate) fn renew(&mut self, shard: ShardId, log_us: u64, timeouts: Timeouts, renew: &mut Renew<'_>) {
        if let Some(coordinator) = self.led.get_mut(&shard) {
            coordinator.renew(log_us, timeouts, renew);
        }
    }

    /// Notes that a shard has made progress with a request of a coordinator.
    pub(crate) fn progressed(&mut self, id: RequestId, at_us: u64) {
        let Some((_, purpose)) = self.out.asked.get(&id) else {
            return;
        };
        let Some(coordinator) = purpose.coordinator().and_then(|shard| self.led.get_mut(&shard)) else {
            return;
        };
        if let Purpose::Probe(_, shard) = purpose {
            coordinator.queue.shard_progressed(*shard, at_us);
        } else if let Some(batch) = purpose.batch() {
            coordinator.progressed(batch, at_us);
        }
    }

    /// Whether a batch is under way here, and has made no progress since `since_us`.
    pub(crate) fn is_stalled(&self, batch: BatchId, since_us: u64) -> bool {
        let coordinator = self.led.get(&batch.coordinator);
        coordinator.is_some_and(|coordinator| coordinator.is_stalled(batch, since_us))
    }

    /// Adds the cost of a coordinator's transactions. Batches run side by side, so each counts only against its client.
    pub(crate) fn add_held(&self, shard: ShardId, held: &mut Held) {
        for member in self.led.get(&shard).into_iter().flat_map(Coordinator::unanswered) {
            held.add_aside(member.client, member.cost, member.progress_us);
        }
    }

    /// The memory of the rows that each of its batches has fetched.
    pub(crate) fn fetched_bytes(&self) -> impl Iterator<Item = u64> {
        let batches = self.led.values().flat_map(|coordinator| &coordinator.batches);
        batches.map(|batch| batch.fetched_bytes as u64)
    }

    /// Whether transactions have ended since the output was last taken.
    pub(crate) fn has_answers(&self) -> bool {
        !self.out.output.answers.is_empty()
    }

    /// Answers the transactions that have timed out. The rest of a tick's work is left to the next step.
    pub(crate) fn tick(&mut self, timeouts: Timeouts) {
        for coordinator in self.led.values_mut() {
            coordinator.tick(timeouts, &mut self.out);
            self.is_due = true;
        }
    }

    /// Answers all waiting transactions with `cause`. Their batches are then dropped, unless the decision is already
    /// proposed.
    pub(crate) fn interrupt(&mut self, cause: Interruption) {
        for coordinator in self.led.values_mut() {
            coordinator.interrupt(cause, &mut self.out);
        }
    }

    /// Takes a transaction for a coordinator that is led here.
    pub(crate) fn take(&mut self, shard: ShardId, member: Member, in_order: bool) {
        let coordinator = self
            .led
            .get_mut(&shard)
            .expect("the store has checked that it leads");
        coordinator.queue.push(member, in_order, &mut self.out);
        self.is_due = true;
    }

    /// What a participant that has prepared a batch is to do with it (C8).
    pub(crate) fn decision(&self, batch: BatchId) -> Decision {
        let coordinator = self.led.get(&batch.coordinator);
        coordinator.map_or(Decision::Pending, |coordinator| coordinator.decision(batch))
    }

    /// Handles SCRIPT KILL. Returns whether a script is killed.
    pub(crate) fn kill_script(&mut self, shard: ShardId, now_us: u64) -> bool {
        (self.led.get_mut(&shard)).is_some_and(|coordinator| coordinator.kill_script(now_us))
    }

    /// Handles a shard's response to a request of a coordinator.
    pub(crate) fn answered(&mut self, times: Times, id: RequestId, outcome: &ClientOutcome) {
        if let Some((slot, purpose)) = self.out.asked.remove(&id)
            && let Some(coordinator) = purpose.coordinator().and_then(|shard| self.led.get_mut(&shard))
        {
            self.is_due |= coordinator.answered(times, (slot, purpose), outcome, &mut self.out);
        }
    }

    /// Takes the result of a pass from its script thread.
    pub(crate) fn passed(&mut self, passed: PassResult, now_us: u64) {
        if let Some(coordinator) = self.led.get_mut(&passed.batch.coordinator) {
            coordinator.passed(passed, now_us);
            self.is_due = true;
        }
    }

    /// Loads the decisions of earlier leaders. Called before each step, once the leader has applied its whole log.
    pub(crate) fn load(
        &mut self,
        shard: ShardId,
        searcher: &mut dyn Searcher,
        space: Space,
    ) -> Result<(), EngineError> {
        let coordinator = self
            .led
            .get_mut(&shard)
            .expect("the store has checked that it leads");
        coordinator.decisions.load(searcher, space, &mut self.out)
    }

    /// Advances the batches of the coordinator that `env` is for.
    pub(crate) fn step(&mut self, env: &Environment<'_>) {
        let coordinator = self
            .led
            .get_mut(&env.shard)
            .expect("the store has checked that it leads");
        coordinator.step(env, &mut self.out);
    }

    /// The transactions per second of a coordinator, whenever a new measurement is complete.
    pub(crate) fn take_rate(&mut self, shard: ShardId, now_us: u64) -> Option<u64> {
        self.led.get_mut(&shard)?.rate.take(now_us)
    }

    /// Ends the steps of all coordinators. Returns the requests, proposals, passes and answers that the store must carry
    /// out.
    pub(crate) fn take_output(&mut self) -> Output {
        self.is_due = false;
        self.alarm_us = self
            .led
            .values()
            .filter_map(|coordinator| coordinator.alarm_us)
            .min();
        std::mem::take(&mut self.out.output)
    }

    /// The pending output, from which a store that ticks or stops takes only the answers.
    pub(crate) fn output(&mut self) -> &mut Output {
        &mut self.out.output
    }
}
