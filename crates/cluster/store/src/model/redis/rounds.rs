//! Schedules a shard's Lua scripts, and turns their results into proposals (rules X).
//!
//! Scripts run only at the leader, and the log gets their effects (effects replication), so followers never run Lua. To
//! be atomic, a script must see exactly the state that precedes its entry. So the leader waits until its whole log is
//! applied, takes a snapshot, and proposes nothing else while the script runs on another thread.
//!
//! To share that cost, all waiting scripts and the writes between them run together, as a *round* (see `round`). If the
//! term or the log has changed when a round ends, its results are discarded and the scripts run again.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_model_redis as kv;
use quorate_model_redis::scripts::scripted;
use quorate_proto::{Answer, Op, Outcome};
use quorate_storage::engine::EngineError;

use super::queue::Running;
use super::round::{Round, Rounded};
use super::sequencer::Sequencer;
use crate::model::context::{Context, ShardState};
use crate::model::verdicts::{Proposals, Released};
use crate::pending::search::Searcher;
use crate::pending::waiters::QueuedWrite;
use crate::time::Times;

/// The most writes of a round.
const WRITES_MAX: usize = 1024;

/// SCRIPT KILL spares a round younger than this, so that it does not hit other clients' quick scripts.
const KILLED_FROM_US: u64 = 100_000;

/// Whether a write concerns nothing but keys, so that a round can apply it in advance. Any other ends the round.
fn fits_round(op: &Op) -> bool {
    op.commands().is_some() || op.keys().next().is_some() && !matches!(op, Op::Sweep { .. } | Op::Each(_))
}

/// Whether a write's keys are still in this shard, and have not been split off.
fn belongs_to(shard: &ShardState<'_>, op: &Op) -> bool {
    crate::model::moved_address_of_op(shard.descriptor, op).is_none()
}

impl Sequencer {
    /// Moves the requests whose locks or reservations allow it to the main queue. Called once in a turn, before
    /// [`Sequencer::release`].
    pub(crate) fn begin_release(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
    ) -> Result<(), EngineError> {
        self.inherit_locks(searcher, shard)?;
        self.queue_due_pops();
        Ok(())
    }

    /// Takes out the first request of the main queue, if it can go now. A split waits, with all requests after it, unless
    /// `may_split` is set.
    pub(crate) fn release(&mut self, shard: &ShardState<'_>, may_split: bool) -> Option<Released> {
        self.follow_finish(shard);
        if let Some(read) = self.queue.next_read() {
            return Some(Released::Read(read));
        }
        let first = self
            .queue
            .writes
            .front()
            .filter(|_| self.queue.running.is_none())?;
        if matches!(first.op, Op::Split(_)) && !may_split {
            return None;
        }
        let is_here = belongs_to(shard, &first.op);
        let has_script = scripted(&first.op).is_some();
        if is_here && has_script {
            // X1: the view must have all entries before those of the round.
            let is_ready =
                shard.applied.index == shard.last_taken() && shard.raft.transferring_to().is_none();
            return is_ready.then_some(Released::Round);
        }
        if !self.can_check_watches(shard, &first.op) {
            return None;
        }
        let mut queued = self.queue.writes.pop_front()?;
        if has_script {
            return Some(Released::Moved(queued));
        }
        self.own_watches(shard).judge(&mut queued.op);
        Some(self.release_write(shard, queued))
    }

    /// Returns the work for the driver (the server or the simulator), after [`Released::Round`]. No other round of this
    /// process may have the `number`.
    pub(crate) fn begin_round(&mut self, context: &Context<'_>, number: u64, cluster_version: u16) -> Round {
        let (shard, times, pubsub) = (&context.shard, context.times, &context.services.pubsub);
        let fits = |queued: &&QueuedWrite| fits_round(&queued.op) && belongs_to(shard, &queued.op);
        let fitting = self.queue.writes.iter().take(WRITES_MAX).take_while(fits);
        // What follows the last script need not be applied in advance.
        let scripts = fitting
            .enumerate()
            .filter(|(_, queued)| scripted(&queued.op).is_some());
        let count = scripts.last().map_or(0, |(last, _)| last + 1);
        let writes: Vec<QueuedWrite> = self.queue.writes.drain(..count).collect();
        let resolved = |queued: &QueuedWrite| {
            let mut op = kv::resolve(queued.op.clone(), times.wall_ms);
            self.own_watches(shard).judge(&mut op);
            (op, queued.session)
        };
        let resolved = writes.iter().map(resolved).collect();
        let round = Round {
            shard: shard.descriptor.shard,
            number,
            view: context.engine.snapshot(),
            spaces: shard.descriptor.spaces(),
            sessions: *shard.sessions,
            time: shard.next_time(times),
            key_events: pubsub.key_events(),
            cluster_version,
            audience: Arc::clone(pubsub.audience()),
            free_slots: self.locks.free_slots(shard, cluster_version),
            writes: resolved,
            is_killed: Arc::default(),
            large_bytes: usize::MAX,
        };
        self.queue.running = Some(Running {
            number: round.number,
            log_end: (shard.raft.term(), shard.last_taken()),
            began: times,
            is_killed: Arc::clone(&round.is_killed),
            writes,
            verdicts: round.writes.iter().map(|(op, _)| op.watched().to_vec()).collect(),
        });
        round
    }

    /// Takes the result of a round. Returns the writes to propose, or `None` if the round was given up meanwhile.
    pub(crate) fn round_ended(
        &mut self,
        shard: &ShardState<'_>,
        rounded: Rounded,
    ) -> Result<Option<Proposals>, EngineError> {
        let Some(round) = self.queue.running.take_if(|round| round.number == rounded.number) else {
            return Ok(None);
        };
        // X2: if the term or the log has changed, the scripts have seen a stale state, and must run again.
        let is_valid = shard.serves() && round.log_end == (shard.raft.term(), shard.last_taken());
        let effects = if is_valid { rounded.effects? } else { Vec::new() };
        // X3: the entries have the time that the scripts have seen.
        let mut proposals = Proposals {
            wall_ms: round.began.wall_ms,
            scripts: effects.iter().flatten().count() as u64,
            writes: Vec::with_capacity(effects.len()),
            // The write of the encoded entry may have timed out meanwhile.
            last: rounded.last.filter(|_| effects.len() <= round.writes.len()),
        };
        let mut writes = round.writes.into_iter();
        for ((ran, verdicts), mut queued) in effects.into_iter().zip(round.verdicts).zip(&mut writes) {
            queued.op.watched_mut().clone_from_slice(&verdicts);
            if let Some(ran) = ran {
                // The effects name rows, so the script's keys are noted here (R8).
                let index = shard.last_taken().next().0 + proposals.writes.len() as u64;
                self.logged.add_write(&queued.op, index, shard.applied.index.0);
                queued.op = Op::Ran(Box::new(ran));
            }
            proposals.writes.push(queued);
        }
        if is_valid
            && rounded.next_leaves
            && let Some(left) = writes.next()
        {
            self.output.answers.push((left.write.waiter, Outcome::LeavesSlot));
        }
        writes
            .rev()
            .for_each(|queued| self.queue.writes.push_front(queued));
        Ok(Some(proposals))
    }

    /// Answers SCRIPT KILL.
    pub(super) fn kill_script(&self, times: Times) -> Answer {
        let round = self.queue.running.as_ref();
        let round = round.filter(|round| times.mono_us >= round.began.mono_us + KILLED_FROM_US);
        round.inspect(|round| round.is_killed.store(true, Ordering::Relaxed));
        Answer::Int(round.is_some().into())
    }
}
