//! Executes a *round*: a shard's waiting scripts and the writes between them, in order, on the state at the end
//! of the leader's log. That is a snapshot of the applied state with an `overlay` for the later entries.
//!
//! The driver (the server or the simulator) runs it on a script thread. It changes nothing, and only returns each
//! script's effects, which the leader then proposes: see `rounds`.
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_model_common::sessions::OpenSession;
use quorate_model_common::{Spaces, Txn, panics};
use quorate_model_redis::scripts::{self, FreeSlots, Runner, Setting};
use quorate_model_redis::{self as kv, EntryTime, Generations, KeyCounts};
use quorate_proto::{Answer, Command, KeyEvents, Op, Outcome, Ran, SessionTotals, SessionWrite};
use quorate_raft::{Entry, Index};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Snapshot};

use super::audience::Audience;
use super::overlay::{Change, Executor, Overlay};
use crate::model::verdicts::Encoded;

/// A round ends after the write that brings its changes, messages and replies above this size.
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// The input of a round: writes, and the state after all entries before them.
pub(crate) struct Round {
    pub(crate) shard: ShardId,
    /// Unique among the rounds of this process.
    pub(super) number: u64,
    /// The state in which the entries up to `applied` are applied.
    pub(super) view: Snapshot,
    pub(super) applied: Index,
    /// The entries after those of the overlay, up to the end of the log.
    pub(super) entries: Vec<Entry>,
    pub(super) executor: Executor,
    pub(super) spaces: Spaces,
    pub(super) time: EntryTime,
    pub(super) key_events: KeyEvents,
    pub(crate) cluster_version: u16,
    pub(super) audience: Arc<Audience>,
    pub(super) free_slots: FreeSlots,
    /// The writes, with absolute deadlines and checked watches. The first one has a script.
    pub(super) writes: Vec<(Op, Option<SessionWrite>)>,
    /// Smaller effects are left to the reactor to encode.
    pub(crate) large_bytes: usize,
    /// Whether the shard refuses scripts that add data (H1).
    pub(crate) is_out_of_space: bool,
    pub(crate) is_killed: Arc<AtomicBool>,
}

/// The result of a [`Round`].
#[derive(Debug)]
pub(crate) struct Rounded {
    pub(crate) shard: ShardId,
    pub(super) number: u64,
    /// The overlay for the log before the round's writes. It ends earlier if those entries could not be executed in
    /// advance, and then no write has run.
    pub(super) overlay: Overlay,
    /// One item for each write that ran: its effects if it has a script.
    pub(super) effects: Result<Vec<Option<Ran>>, EngineError>,
    /// What these writes change, and the totals of the session table after them. `None` if that is too large to keep.
    pub(super) written: Option<(Vec<Change>, SessionTotals)>,
    /// The encoded entry for the last of these writes, if it is large.
    pub(super) last: Option<Encoded>,
    /// The outcome of the next write, if it has a script that needs the coordinator, or adds data to a full disk.
    pub(super) refusal: Option<Outcome>,
    pub(crate) counts: KeyCounts,
    /// Set if the last of the writes has panicked. Its effects are an error reply.
    pub(crate) panic: Option<EngineError>,
}

impl Round {
    /// Runs at least the first write, and others as long as there is time. Runs none if `overlay` cannot be advanced to the
    /// end of the log.
    pub(crate) fn run(self, mut overlay: Overlay, runner: &mut dyn Runner) -> Rounded {
        let (counts, mut refusal, mut panic, mut written) = (RefCell::default(), None, None, None);
        let mut effects = self.advance(&mut overlay).and_then(|has_all| {
            if !has_all {
                return Ok(Vec::new());
            }
            let mut totals = overlay.state.sessions;
            let view = overlay.over(&*self.view, self.applied);
            let mut txn = Txn::new(&view);
            runner.start_clock();
            let state = (&mut txn, &mut totals);
            let effects = self.effects(state, runner, &counts, &mut refusal, &mut panic)?;
            if panic.is_none() && txn.bytes() <= 2 * CHANGED_BYTES_MAX {
                written = Some((txn.into_batch().changes, totals));
            }
            Ok(effects)
        });
        let last = effects
            .as_mut()
            .ok()
            .and_then(|effects| self.encode_last(effects));
        Rounded {
            shard: self.shard,
            number: self.number,
            overlay,
            effects,
            written,
            last,
            refusal,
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
        let executed = (self.executor)(overlay.over(&*self.view, self.applied), state, &self.entries)?;
        Ok(executed
            .map(|(state, changes)| overlay.advance(state, changes))
            .is_some())
    }

    /// Encodes large effects here, to spare the reactor. Only the last ones can be far above [`CHANGED_BYTES_MAX`].
    fn encode_last(&self, effects: &mut [Option<Ran>]) -> Option<Encoded> {
        let (effects, (_, session)) = effects.iter_mut().zip(&self.writes).next_back()?;
        let stamp_ms = self.time.shard_ms;
        let command = Command {
            stamp_ms,
            behind_ms: Some(stamp_ms - self.time.wall_ms?),
            session: *session,
            op: Op::Ran(Box::new(
                effects.take_if(|ran| bytes_of(ran) >= self.large_bytes)?,
            )),
        };
        let data = command.encode_to_bytes();
        if let Op::Ran(ran) = command.op {
            *effects = Some(*ran);
        }
        Some(Encoded { stamp_ms, data })
    }

    /// Each write is applied to a transaction as its entry will be, so that the next one sees it.
    fn effects(
        &self,
        (txn, totals): (&mut Txn<'_>, &mut SessionTotals),
        runner: &mut dyn Runner,
        counts: &RefCell<KeyCounts>,
        refusal: &mut Option<Outcome>,
        panic: &mut Option<EngineError>,
    ) -> Result<Vec<Option<Ran>>, EngineError> {
        let setting = Setting {
            spaces: self.spaces,
            time: self.time,
            key_events: self.key_events,
            cluster_version: self.cluster_version,
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts,
            adds_data: &Default::default(),
        };
        let (space, mut sessions) = (self.spaces.sessions, BTreeMap::new());
        let (mut effects, mut sent_bytes) = (Vec::new(), 0);
        for (op, identity) in &self.writes {
            // V2: the write's watches were checked when the round began. If the round may have broken one, the write
            // waits for the next.
            if kv::watches::may_break(txn, self.spaces, op)? {
                break;
            }
            let slot = kv::slot_of_op(op).unwrap_or_default();
            let get = |key: &[u8]| txn.get(key);
            let session = match identity.map(|write| (write, sessions.entry(write.session.client))) {
                Some((write, Occupied(open))) => Some((write, open.into_mut())),
                Some((write, Vacant(new))) => Some((
                    write,
                    new.insert(OpenSession::load(get, space, write.session.client)?),
                )),
                None => None,
            };
            if let Some((write, session)) = &session
                && session
                    .outcome(get, space, totals, self.time.shard_ms, write, op)?
                    .is_some()
            {
                // A duplicate. When its entry is applied, the exactly-once session table supplies the original outcome.
                let repeat = |_| scripts::nothing(slot, b"ERR the script has run before");
                effects.push(scripts::scripted(op).map(repeat));
                continue;
            }
            let (ran, answer) = match panics::contain(|| self.run_write(txn, setting, (op, slot), runner)) {
                Ok(Some(done)) => done,
                Ok(None) => {
                    let is_full = self.is_out_of_space && setting.adds_data.get();
                    *refusal = Some(if is_full {
                        Outcome::DiskFull
                    } else {
                        Outcome::LeavesSlot
                    });
                    break;
                }
                // O4: `txn` may contain part of the failed write, so the later writes wait for the next round.
                Err(error) if panics::is_panic(&error) => {
                    effects.push(Some(scripts::nothing(slot, panics::REPLY.as_bytes())));
                    *panic = Some(error);
                    break;
                }
                Err(error) => return Err(error),
            };
            if let Some((write, session)) = session {
                session.add(txn, space, totals, &write, kv::address_of_op(op), &answer);
            }
            sent_bytes += ran
                .iter()
                .flat_map(|ran| &ran.publications)
                .map(|sent| sent.bytes())
                .sum::<usize>();
            sent_bytes += ran.as_ref().map_or(0, |ran| ran.reply.as_bytes().len());
            effects.push(ran);
            let is_full = txn.bytes() + sent_bytes > CHANGED_BYTES_MAX;
            if is_full || !runner.has_time() || self.is_killed.load(Ordering::Relaxed) {
                break;
            }
        }
        for session in sessions.into_values() {
            session.close(txn, space, totals);
        }
        Ok(effects)
    }

    /// Applies a write to `txn`. Returns its effects if it has a script, and its answer; `None` if it is refused.
    fn run_write(
        &self,
        txn: &mut Txn<'_>,
        setting: Setting<'_>,
        (op, slot): (&Op, u16),
        runner: &mut dyn Runner,
    ) -> Result<Option<(Option<Ran>, Answer)>, EngineError> {
        if kv::dedicated::needs_coordinator(txn, self.spaces.sessions, op)? {
            return Ok(None);
        }
        let Some((database, run)) = scripts::scripted(op) else {
            let mut generations = Generations::new(self.spaces.sessions);
            let answer = kv::apply(txn, self.spaces.data, self.time, &mut generations, op)?;
            return Ok(Some((None, answer)));
        };
        let Some(ran) = scripts::run(txn, setting, (database, slot, &self.free_slots), run, runner)? else {
            return Ok(None);
        };
        if self.is_out_of_space && setting.adds_data.get() {
            return Ok(None);
        }
        let answer = scripts::apply(txn, self.spaces, &ran)?;
        Ok(Some((Some(ran), answer)))
    }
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
