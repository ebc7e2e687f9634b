//! Schedules a shard's Lua scripts, and turns their results into proposals (rules X).
//!
//! Scripts run only at the leader, and the log gets their effects (effects replication), so followers never run Lua. To
//! be atomic, a script must see exactly the state that precedes its entry. So it runs on the applied state with an
//! `overlay` for the rest of the leader's log, and the leader proposes nothing else while it runs on another thread.
//!
//! A script may thus read rows that are not committed yet. That is safe because its own entry follows theirs in the same
//! term, and so cannot be committed without them. Its reply is part of that entry, even if it has written nothing.
//!
//! All waiting scripts and the writes between them run together, as a *round* (see `run_round`). If the term or the log has
//! changed when a round ends, its results are discarded and the scripts run again.
//!
//! Codes such as X1 name rules in `docs/internals/rules.md`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_model_redis as kv;
use quorate_model_redis::dedicated::database_of_op;
use quorate_model_redis::scripts::scripted;
use quorate_proto::{Answer, Command, Feature, Op, Ran, SessionTotals, UnsplittableSet};
use quorate_raft::Index;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{
    Change, ENTRY_BYTES_PER_ROW, Io, LogState, LookAhead, Proposals, QueuedWrite, Released, Searcher,
    ShardState, Waiter, Waiting, moved_address_of_op,
};
use quorate_store::{Applied, Times};

use crate::pubsub::PubSub;
use crate::scripts::overlay::Overlay;
use crate::scripts::queue::Running;
use crate::scripts::run_round::{Round, ShardRoundResult};
use crate::sequencer::{Sequencer, next_time};

/// The most writes of a round.
const WRITES_MAX: usize = 1024;

/// The most entries that a round executes in advance. If the overlay lacks more, the round waits until some are applied.
const ENTRIES_MAX: u64 = 16_384;

/// SCRIPT KILL spares a script younger than this, so that it does not hit other clients' quick scripts.
const KILLED_FROM_US: u64 = 100_000;

/// What the sequencer notes of a round once the index of its entries is known.
pub(crate) struct RoundChanges {
    /// The writes with scripts, as their clients have sent them.
    scripts: Vec<Op>,
    /// See [`ShardRoundResult::written`].
    written: Option<(Vec<Change>, SessionTotals)>,
}

/// Whether a write concerns nothing but keys, so that a round can apply it in advance. Any other ends the round.
fn fits_round(op: &Op) -> bool {
    op.commands().is_some() || op.keys().next().is_some() && !matches!(op, Op::Sweep { .. } | Op::Each(_))
}

/// Whether a write's keys are still in this shard, and have not been split off.
fn belongs_to(shard: &ShardState<'_>, queued: &QueuedWrite) -> bool {
    moved_address_of_op(shard.descriptor, &queued.op, database_of_op).is_none()
        && !may_overtake(shard, queued)
}

/// Whether a write may follow one of its connection for a slot or database that has just left (O8, I8). The writes of an
/// ordering queue keep their order only if they all go back to their node. Those for the databases from 1 on name slot 0.
fn may_overtake(shard: &ShardState<'_>, queued: &QueuedWrite) -> bool {
    let may_have_lost_database = || {
        shard.descriptor.given_away != UnsplittableSet::NONE
            && kv::slot_of_op(&queued.op) == Some(kv::DATABASES_SLOT)
    };
    queued.version != shard.descriptor.epoch.version
        && (queued.in_order || may_have_lost_database())
        && !matches!(queued.write.waiter, Waiter::None)
}

impl Sequencer {
    /// Moves the requests whose locks or reservations allow it to the main queue. Called once in a turn, before
    /// [`Sequencer::release`].
    pub(crate) fn begin_release(
        &mut self,
        searcher: &mut dyn Searcher,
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
        loop {
            if let Some(read) = self.queue.next_read() {
                if !self.read_yields(&read) {
                    return Some(Released::read(read));
                }
                self.set_aside(Waiting::Read(read));
            } else if self.queue.running.is_none()
                && self
                    .queue
                    .writes
                    .front()
                    .is_some_and(|first| self.write_yields(first))
            {
                let first = self.queue.writes.pop_front()?;
                self.set_aside(Waiting::Write(first));
            } else if !self.refill_queue(shard) {
                break;
            }
        }
        // Raft may have refused the split, which is then beyond the end of the log.
        (self.queue.awaited_split)
            .take_if(|split| *split <= shard.applied.index || *split > shard.last_taken());
        if self.has_watches() {
            // V4: watches from before this term are in doubt up to the end of the log.
            self.own_watches(shard);
        }
        let first = self
            .queue
            .writes
            .front()
            .filter(|_| self.queue.running.is_none() && self.queue.awaited_split.is_none())?;
        if first.is_incomplete {
            return (!self.queue.receivers.awaits_job()).then_some(Released::OnceComplete);
        }
        if matches!(first.op, Op::Merge(_) | Op::Split(_)) && !may_split {
            return None;
        }
        let is_here = belongs_to(shard, first);
        let has_script = scripted(&first.op).is_some();
        if !self.can_check_watches(shard, &first.op) {
            return None;
        }
        if is_here && has_script {
            return self.may_begin_round(shard).then_some(Released::OnceLogged);
        }
        let mut queued = self.queue.writes.pop_front()?;
        if has_script || may_overtake(shard, &queued) {
            return Some(Released::Moved(queued));
        }
        self.own_watches(shard).judge(&mut queued.op);
        Some(self.release_write(shard, queued))
    }

    /// Whether a round can be shown the state after the whole log (X1).
    fn may_begin_round(&self, shard: &ShardState<'_>) -> bool {
        let (applied, last) = (shard.applied, shard.last_taken());
        let known = (self.overlay.as_ref()).map_or(applied.index, |overlay| overlay.state.last.index);
        // Entries of earlier terms must be applied first: the sequencer does not know whether an overlay can hold them.
        let can_execute = applied.term == shard.raft.term()
            && applied.index >= self.rounds_await
            && last.0.saturating_sub(known.max(applied.index).0) <= ENTRIES_MAX;
        (applied.index == last || can_execute) && shard.raft.transferring_to().is_none()
    }

    /// Drops the overlay once all its entries are applied. From then on it could hide newer rows.
    pub(crate) fn drop_applied_overlay(&mut self, applied: Index) {
        self.overlay
            .take_if(|overlay| overlay.state.last.index <= applied);
    }

    /// Returns the work for the driver (the server or the simulator), after [`Released::OnceLogged`] and once all writes before
    /// it are in the log.
    pub(crate) fn begin_round(
        &mut self,
        io: &mut dyn Io,
        (shard, pubsub): (&ShardState<'_>, &PubSub),
        times: Times,
        look_ahead: LookAhead,
        is_out_of_space: bool,
    ) -> (Round, Overlay) {
        io.counters().script_rounds += 1;
        let number = io.counters().script_rounds;
        self.drop_applied_overlay(shard.applied.index);
        let overlay = self.overlay.take().unwrap_or_else(|| {
            Overlay::new(LogState {
                last: *shard.applied,
                sessions: *shard.sessions,
            })
        });
        let (known, log) = (overlay.state.last.index, shard.raft.log().iter().rev());
        let mut entries = Vec::from_iter(log.take_while(|entry| entry.index > known).cloned());
        entries.reverse();
        assert_eq!(
            known.0 + entries.len() as u64,
            shard.last_taken().0,
            "a round sees the whole log (X1)"
        );
        let fits = |queued: &&QueuedWrite| {
            fits_round(&queued.op)
                && !queued.is_incomplete
                && belongs_to(shard, queued)
                && self.can_check_watches(shard, &queued.op)
                && !self.write_yields(queued)
        };
        let fitting = self.queue.writes.iter().take(WRITES_MAX).take_while(fits);
        // What follows the last script need not be applied in advance.
        let scripts = fitting
            .enumerate()
            .filter(|(_, queued)| scripted(&queued.op).is_some());
        let count = scripts.last().map_or(0, |(last, _)| last + 1);
        let writes: Vec<QueuedWrite> = self.queue.writes.drain(..count).collect();
        let time = next_time(shard, times);
        let resolved = |queued: &QueuedWrite| {
            let mut op = kv::resolve(queued.op.clone(), times.wall_ms);
            self.own_watches(shard).judge(&mut op);
            Command {
                stamp_ms: time.shard_ms,
                behind_ms: Some(time.shard_ms - times.wall_ms),
                budget_bytes: None,
                session: queued.session,
                op,
            }
        };
        let resolved = writes.iter().map(resolved).collect();
        let round = Round {
            shard: shard.descriptor.shard,
            number,
            view: io.engine_and_budget().0.snapshot(),
            applied: shard.applied.index,
            entries,
            look_ahead,
            descriptor: shard.descriptor.clone(),
            time,
            key_events: pubsub.key_events(),
            cluster_version: io.cluster_version(),
            budget: io.budget(),
            temporaries: (io
                .knows(Feature::Budgets)
                .then(|| io.engine_and_budget().0.temporaries()))
            .flatten(),
            audience: Arc::clone(pubsub.audience()),
            free_slots: self.locks.free_slots(shard),
            awaited: Arc::clone(&self.waits.awaited),
            ready: self.waits.ready.since_us.keys().cloned().collect(),
            has_only_pushed: true.into(),
            writes: resolved,
            is_killed: Arc::default(),
            large_bytes: ENTRY_BYTES_PER_ROW.saturating_mul(io.options().work_rows_max as usize),
            is_out_of_space,
        };
        self.queue.running = Some(Running {
            number: round.number,
            log_end: (shard.raft.term(), shard.last_taken()),
            began: times,
            is_killed: Arc::clone(&round.is_killed),
            writes,
            verdicts: round
                .writes
                .iter()
                .map(|write| write.op.watched().to_vec())
                .collect(),
        });
        (round, overlay)
    }

    /// Takes the result of a round. Returns the writes to propose, or `None` if the round was given up meanwhile. What
    /// they change is for [`Sequencer::round_proposed`].
    pub(crate) fn round_ended(
        &mut self,
        shard: &ShardState<'_>,
        result: ShardRoundResult,
        io: &mut dyn Io,
    ) -> Result<Option<(Proposals, RoundChanges)>, EngineError> {
        let Some(round) = self.queue.running.take_if(|round| round.number == result.number) else {
            return Ok(None);
        };
        let mut ended_us = round.began.mono_us;
        for (queued, took_us) in round.writes.iter().zip(result.took_us) {
            ended_us += took_us;
            if scripted(&queued.op).is_some() {
                io.costs().learn(queued.write.cost, took_us);
            }
        }
        // X2: if the term or the log has changed, the scripts have seen a stale state, and must run again.
        let is_valid = shard.serves() && round.log_end == (shard.raft.term(), shard.last_taken());
        let mut effects = if is_valid { result.effects? } else { Vec::new() };
        let yields = |(ran, queued): (&Option<Box<Ran>>, _)| {
            ran.as_ref()
                .is_some_and(|ran| self.script_yields(queued, ran, result.has_only_pushed))
        };
        let yielding = effects.iter().zip(&round.writes).position(yields);
        effects.truncate(yielding.unwrap_or(usize::MAX));
        // A write that has run may have timed out meanwhile. Then it is not proposed, and neither are the later ones.
        let is_whole = is_valid && effects.len() <= round.writes.len() && yielding.is_none();
        let written = result.written.filter(|_| is_whole);
        let mut changes = RoundChanges {
            scripts: Vec::new(),
            written,
        };
        self.overlay = result.overlay.filter(|_| is_valid);
        if is_valid && self.overlay.is_none() {
            self.rounds_await = shard.last_taken();
        }
        io.counters().scripts += effects.iter().flatten().count() as u64;
        // X3: the entries have the time that the scripts have seen.
        let mut proposals = Proposals {
            wall_ms: round.began.wall_ms,

            writes: Vec::with_capacity(effects.len()),
            last: result.last.filter(|_| is_whole),
        };
        let mut writes = round.writes.into_iter();
        for ((ran, verdicts), mut queued) in effects.into_iter().zip(round.verdicts).zip(&mut writes) {
            queued.op.watched_mut().clone_from_slice(&verdicts);
            if let Some(ran) = ran {
                self.leftovers.note(&queued, &ran, ended_us);
                let script = std::mem::replace(&mut queued.op, Op::Ran(ran));
                changes.scripts.push(script);
            }
            proposals.writes.push(queued);
        }
        if let Some(script) = yielding.and_then(|_| writes.next()) {
            self.set_aside(Waiting::Write(script));
        } else if is_valid
            && let Some(refusal) = result.refusal
            && let Some(left) = writes.next()
        {
            self.output.answers.push((left.write.waiter, refusal));
        }
        writes
            .rev()
            .for_each(|queued| self.queue.writes.push_front(queued));
        Ok(Some((proposals, changes)))
    }

    /// Called right after the writes of a round were proposed. Raft has taken all of them or none.
    pub(crate) fn round_proposed(&mut self, shard: &ShardState<'_>, changes: RoundChanges) {
        let last = Applied {
            index: shard.raft.last_index(),
            term: shard.raft.term(),
            stamp_ms: shard.stamp_ms,
        };
        // Effects name rows, so the keys of scripts are noted here (R8).
        for script in &changes.scripts {
            self.logged.add_write(script, last.index.0, shard.applied.index.0);
        }
        // This spares the next round from executing the entries.
        if let (Some(overlay), Some((rows, sessions))) = (&mut self.overlay, changes.written)
            && last.index > overlay.state.last.index
        {
            overlay.advance(LogState { last, sessions }, rows);
        }
    }

    /// Answers SCRIPT KILL.
    pub(crate) fn kill_script(&self, times: Times) -> Answer {
        let Some(until_us) = times.mono_us.checked_sub(KILLED_FROM_US) else {
            return Answer::Int(0);
        };
        let round = self.queue.running.as_ref();
        let round = round.filter(|round| round.began.mono_us <= until_us);
        round.inspect(|round| round.is_killed.store(true, Ordering::Relaxed));
        let has_killed_read = self.script_reads.kill(until_us);
        Answer::Int((round.is_some() || has_killed_read).into())
    }
}
