//! Executes a *round*: a shard's waiting scripts and the writes between them, in order, on the state at the end
//! of the leader's log. That is a snapshot of the applied state with an `overlay` for the later entries.
//!
//! The driver (the server or the simulator) runs it on a script thread. It changes nothing, and only returns each
//! script's effects, which the leader then proposes: see `scheduling`.
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_model_common::txn::Budget;
use quorate_model_common::{Budgeted, panics};
use quorate_model_redis::cross_shard::participant::is_within;
use quorate_model_redis::scripts::{FreeSlots, Runner, Setting};
use quorate_model_redis::{self as kv, EntryTime, Generations, KeyCounts, scripts};
use quorate_proto::{Command, CoordinatorReason, KeyEvents, Op, Outcome, Ran, SessionTotals, limits};
use quorate_raft::{Entry, Index};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Snapshot, Temporaries};
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Change, Encoded, Execution, LookAhead, Notifications};

use crate::blocking::waits::AwaitedKeys;
use crate::execution::Execute as _;
use crate::pubsub::audience::Audience;
use crate::scripts::overlay::Overlay;

/// A round ends after the write that brings its changes, messages and replies above this size.
fn changed_bytes_max() -> usize {
    limits::current().row_step / 4
}

/// How many exactly-once sessions a round keeps decoded. The scripts of different nodes alternate in the queue.
const CACHED_SESSIONS: usize = 64;

/// For each write that has run, its effects if it has a script.
type Effects = Vec<Option<Box<Ran>>>;

/// The input of a round: writes, and the state after all entries before them.
pub(crate) struct Round {
    pub(crate) shard: ShardId,
    /// Unique among the rounds of this process.
    pub(crate) number: u64,
    /// The state in which the entries up to `applied` are applied.
    pub(crate) view: Snapshot,
    pub(crate) applied: Index,
    /// The entries after those of the overlay, up to the end of the log.
    pub(crate) entries: Vec<Entry>,
    pub(crate) look_ahead: LookAhead,
    pub(crate) descriptor: Descriptor,
    pub(crate) time: EntryTime,
    pub(crate) key_events: KeyEvents,
    pub(crate) cluster_version: u16,
    pub(crate) budget: Budget,
    pub(crate) temporaries: Option<Temporaries>,
    pub(crate) audience: Arc<Audience>,
    pub(crate) free_slots: FreeSlots,
    /// The keys of blocked clients, and those of clients that are being served (W5).
    pub(crate) awaited: AwaitedKeys,
    pub(crate) ready: BTreeSet<Bytes>,
    pub(crate) has_only_pushed: Cell<bool>,
    /// The writes, with absolute deadlines and checked watches. The first one has a script.
    pub(crate) writes: Vec<Command>,
    /// Smaller effects are left to the reactor to encode.
    pub(crate) large_bytes: usize,
    /// Whether the shard refuses scripts that add data (H1).
    pub(crate) is_out_of_space: bool,
    pub(crate) is_killed: Arc<AtomicBool>,
}

/// The result of a [`Round`].
#[derive(Debug)]
pub(crate) struct ShardRoundResult {
    pub(crate) shard: ShardId,
    pub(crate) number: u64,
    /// The overlay for the log before the round's writes. `None` if it could not be made or is not to be trusted: the next
    /// round must then wait until that log is applied.
    pub(crate) overlay: Option<Overlay>,
    /// One item for each write that ran: its effects if it has a script. An error was met in the applied state.
    pub(crate) effects: Result<Vec<Option<Box<Ran>>>, EngineError>,
    /// How long each of them has run.
    pub(crate) took_us: Vec<u64>,
    /// What these writes change, and the totals of the session table after them. `None` if the next round
    /// must find that out by executing their entries.
    pub(crate) written: Option<(Vec<Change>, SessionTotals)>,
    /// The encoded entry for the last of these writes, if it is large.
    pub(crate) last: Option<Encoded>,
    /// The outcome of the next write, if it has a script that needs the coordinator, or adds data to a full disk.
    pub(crate) refusal: Option<Outcome>,
    /// Whether the scripts have done nothing to the keys of blocked clients but push to them.
    pub(crate) has_only_pushed: bool,
    pub(crate) counts: KeyCounts,
    /// The bug that has ended the round, for the log (O4).
    pub(crate) panic: Option<EngineError>,
}

/// What has become of one write of a round.
enum WriteResult {
    /// The write has run. Holds its effects if it has a script.
    Executed(Option<Box<Ran>>),
    /// The write is to be proposed, but is too large to be executed in advance. It ends the round.
    TooLarge(Option<Box<Ran>>),
    /// The write has changed nothing, and ends the round.
    Refused(Outcome),
}

impl Round {
    /// Runs at least the first write, and others as long as there is time. Runs none if `overlay` cannot be advanced to the
    /// end of the log, or leads to an error.
    pub(crate) fn run(self, mut overlay: Overlay, runner: &mut dyn Runner) -> ShardRoundResult {
        let (counts, mut refusal, mut panic, mut written) = (RefCell::default(), None, None, None);
        let is_speculative = overlay.state.last.index > self.applied || !self.entries.is_empty();
        let (mut has_whole_log, mut took_us) = (false, Vec::new());
        let effects = panics::contain(|| {
            has_whole_log = self.advance(&mut overlay)?;
            if !has_whole_log {
                return Ok(Vec::new());
            }
            let sessions = overlay.state.sessions;
            let budgeted = Budgeted::waiting(&*self.view, u64::MAX);
            let view = overlay.over(&budgeted, self.applied);
            // Clients are notified when the entries are applied.
            let mut execution = Execution::new(&view, &self.descriptor, sessions, Notifications::default());
            execution.cache_sessions(CACHED_SESSIONS);
            runner.start_clock();
            let (effects, is_complete) = self.effects(
                (&mut execution, &budgeted),
                runner,
                &counts,
                &mut refusal,
                &mut panic,
                &mut took_us,
            )?;
            if is_complete && panic.is_none() && execution.txn.bytes() <= 2 * changed_bytes_max() {
                let output = execution.finish();
                written = Some((output.rows.changes, output.sessions));
            }
            Ok(effects)
        });
        let mut effects = match effects {
            // O4: the overlay may be at fault, so all writes run again without it.
            Err(error) if is_speculative => {
                (refusal, panic) = (None, Some(error));
                Ok(Vec::new())
            }
            effects => effects,
        };
        let last = effects
            .as_mut()
            .ok()
            .and_then(|effects| self.encode_last(effects));
        ShardRoundResult {
            shard: self.shard,
            number: self.number,
            overlay: (has_whole_log && panic.is_none()).then_some(overlay),
            effects,
            took_us,
            written,
            last,
            refusal,
            has_only_pushed: self.has_only_pushed.get(),
            counts: counts.take(),
            panic,
        }
    }

    /// X1: adds the entries that the overlay lacks. Returns false if they cannot be executed in advance.
    fn advance(&self, overlay: &mut Overlay) -> Result<bool, EngineError> {
        if self.entries.is_empty() {
            return Ok(true);
        }
        let state = overlay.state;
        let budgeted = Budgeted::waiting(&*self.view, 0);
        let view = overlay.over(&budgeted, self.applied);
        let executed = self
            .look_ahead
            .execute(&self.descriptor, (&view, &budgeted), state, &self.entries)?;
        Ok(executed
            .map(|(state, changes)| overlay.advance(state, changes))
            .is_some())
    }

    /// Encodes large effects here, to spare the reactor. Only the last ones can be far above [`changed_bytes_max`].
    fn encode_last(&self, effects: &mut [Option<Box<Ran>>]) -> Option<Encoded> {
        let (effects, write) = effects.iter_mut().zip(&self.writes).next_back()?;
        let large = effects.take_if(|ran| bytes_of(ran) >= self.large_bytes)?;
        let (large, data) = as_command(write, large, Command::encode_to_bytes);
        *effects = Some(large);
        Some(Encoded {
            stamp_ms: write.stamp_ms,
            data,
        })
    }

    /// Each write is executed as its entry will be, so that the next one sees it. Also returns whether the transaction has all their
    /// rows. `budgeted` must be the view beneath it.
    fn effects(
        &self,
        (execution, budgeted): (&mut Execution<'_>, &Budgeted<'_>),
        runner: &mut dyn Runner,
        counts: &RefCell<KeyCounts>,
        refusal: &mut Option<Outcome>,
        panic: &mut Option<EngineError>,
        took_us: &mut Vec<u64>,
    ) -> Result<(Effects, bool), EngineError> {
        let is_awaited = |key: &[u8]| self.awaited.contains_key(key) || self.ready.contains(key);
        let awaited = scripts::awaited::Awaited {
            contains: &is_awaited,
            are_only_pushed: &self.has_only_pushed,
        };
        let setting = Setting {
            spaces: self.descriptor.spaces(),
            time: self.time,
            key_events: self.key_events,
            cluster_version: self.cluster_version,
            budget: self.budget,
            temporaries: self.temporaries.as_ref(),
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts,
            adds_data: &Default::default(),
            is_out_of_space: self.is_out_of_space,
            awaited: (!self.awaited.is_empty() || !self.ready.is_empty()).then_some(awaited),
        };
        let (mut effects, mut sent_bytes) = (Vec::new(), 0);
        let (mut checked, mut elapsed_us) = (0, 0);
        for write in &self.writes {
            let (txn, op) = (&execution.txn, &write.op);
            // W5: the sequencer decides whether this write yields to a client that the last one may have woken.
            let changes = &txn.as_layer().1[checked..];
            if setting.awaited.is_some() && scripts::awaited::is_changed_by(changes, &is_awaited) {
                break;
            }
            checked += changes.len();
            // V2: the write's watches were checked when the round began. If the round may have broken one, the write
            // waits for the next.
            if kv::watches::may_break(txn, setting.spaces, op)? {
                break;
            }
            let slot = kv::slot_of_op(op).unwrap_or_default();
            if execution.recorded_outcome(write.stamp_ms, write)?.is_some() {
                // A duplicate. When its entry is applied, the exactly-once session table supplies the original outcome.
                let repeat = |_| Box::new(scripts::nothing(slot, b"ERR the script has run before"));
                effects.push(scripts::scripted(op).map(repeat));
                took_us.push(0);
                continue;
            }
            let run = || self.run_write((execution, budgeted), setting, (write, slot), runner);
            let ran = match panics::contain(run) {
                Ok(WriteResult::Executed(ran)) => ran,
                Ok(WriteResult::TooLarge(ran)) => {
                    effects.push(ran);
                    took_us.push(runner.elapsed_us().saturating_sub(elapsed_us));
                    return Ok((effects, false));
                }
                Ok(WriteResult::Refused(outcome)) => {
                    *refusal = Some(outcome);
                    break;
                }
                // O4: the transaction may contain part of the failed write, so the later writes wait for the next round.
                Err(error) if panics::is_panic(&error) => {
                    effects.push(Some(Box::new(scripts::nothing(slot, panics::REPLY.as_bytes()))));
                    *panic = Some(error);
                    break;
                }
                // The write has read the changes of earlier ones. Only as the first of a round can it prove damage.
                Err(error) if !effects.is_empty() => {
                    *panic = Some(error);
                    break;
                }
                Err(error) => return Err(error),
            };
            sent_bytes += ran
                .iter()
                .flat_map(|ran| &ran.publications)
                .map(|sent| sent.bytes())
                .sum::<usize>();
            sent_bytes += ran.as_ref().map_or(0, |ran| ran.reply.as_bytes().len());
            effects.push(ran);
            let before_us = std::mem::replace(&mut elapsed_us, runner.elapsed_us());
            took_us.push(elapsed_us.saturating_sub(before_us));
            let is_full = execution.txn.bytes() + sent_bytes > changed_bytes_max();
            if is_full || !runner.has_time() || self.is_killed.load(Ordering::Relaxed) {
                break;
            }
        }
        Ok((effects, true))
    }

    /// Executes a write that is no duplicate.
    fn run_write(
        &self,
        (execution, budgeted): (&mut Execution<'_>, &Budgeted<'_>),
        setting: Setting<'_>,
        (write, slot): (&Command, u16),
        runner: &mut dyn Runner,
    ) -> Result<WriteResult, EngineError> {
        let needs_coordinator = |reason| Ok(WriteResult::Refused(Outcome::NeedsCoordinator(reason)));
        let (txn, op) = (&execution.txn, &write.op);
        if kv::dedicated::needs_coordinator(txn, setting.spaces.sessions, op)? {
            return needs_coordinator(CoordinatorReason::DatabaseMoved);
        }
        let Some((database, run)) = scripts::scripted(op) else {
            // A13: the write's budget is not known yet. So it must stay too small for any budget to change what it does.
            let rows = Budget::rows_below(limits::current().budget_min as u64);
            budgeted.allow(rows);
            execution.txn.allow(rows);
            let executed = self.execute(execution, write);
            let is_large = budgeted.is_spent() || execution.txn.is_spent();
            budgeted.allow(u64::MAX);
            execution.txn.allow(u64::MAX);
            return match executed {
                _ if is_large => Ok(WriteResult::TooLarge(None)),
                executed => executed.map(|()| WriteResult::Executed(None)),
            };
        };
        let ran = scripts::run(txn, setting, (database, slot, &self.free_slots), run, runner)?;
        if self.is_out_of_space && setting.adds_data.get() {
            return Ok(WriteResult::Refused(Outcome::DiskFull));
        }
        let Some(ran) = ran else {
            return needs_coordinator(CoordinatorReason::UndeclaredData);
        };
        // X7: a row outside the shard's slots would be acknowledged, and never be found again.
        if !is_within(&ran, &self.descriptor.span.slots()) {
            return needs_coordinator(CoordinatorReason::UndeclaredData);
        }
        if scripts::calls_among(&ran.changes).is_some() || bytes_of(&ran) > 2 * changed_bytes_max() {
            return Ok(WriteResult::TooLarge(Some(Box::new(ran))));
        }
        let (ran, executed) = as_command(write, Box::new(ran), |command| self.execute(execution, command));
        executed.map(|()| WriteResult::Executed(Some(ran)))
    }

    /// Changes the rows as the command's entry will.
    fn execute(&self, execution: &mut Execution<'_>, command: &Command) -> Result<(), EngineError> {
        let spaces = self.descriptor.spaces();
        let mut generations = Generations::new(spaces.sessions);
        execution.execute(command.stamp_ms, command, None, |state, command| {
            match &command.op {
                Op::Ran(ran) => scripts::apply(&mut state.txn, spaces, ran),
                op => kv::apply(&mut state.txn, spaces.data, self.time, &mut generations, op),
            }
        })?;
        Ok(())
    }
}

/// Calls `visit` with the command that the log gets in place of a script, and hands the effects back without copying them.
fn as_command<T>(script: &Command, effects: Box<Ran>, visit: impl FnOnce(&Command) -> T) -> (Box<Ran>, T) {
    let command = Command {
        op: Op::Ran(effects),
        ..*script
    };
    let result = visit(&command);
    let Op::Ran(effects) = command.op else {
        unreachable!("the command was built from effects")
    };
    (effects, result)
}

fn bytes_of(ran: &Ran) -> usize {
    let rows = ran
        .changes
        .iter()
        .map(|(row, value)| row.len() + value.as_ref().map_or(0, |value| value.len()));
    let sent = ran.publications.iter().map(|sent| sent.bytes());
    rows.chain(sent).sum::<usize>() + ran.reply.as_bytes().len()
}

impl std::fmt::Debug for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "round {} of shard {} with {} writes",
            self.number,
            self.shard,
            self.writes.len()
        )
    }
}
