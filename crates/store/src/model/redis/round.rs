//! A round: the scripts of a shard that have waited, and the writes between them. The driver runs it beside the store.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_keyspace::scripts::{self, Runner, Setting};
use quorate_keyspace::{self as kv, EntryTime, Generations, KeyCounts};
use quorate_proto::{Feature, KeyEvents, Op, Ran, SessionTotals, SessionWrite};
use quorate_shard::sessions::{self, Standing};
use quorate_shard::{Spaces, Txn};
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, View};

use super::audience::Audience;

/// A round ends behind the write with which it has changed, published and replied so many bytes.
const CHANGED_BYTES_MAX: usize = 1 << 20;

/// Writes, and the state behind all entries before them.
pub struct Round {
    pub(super) shard: ShardId,
    /// No other round of this process has it.
    pub(super) number: u64,
    pub(super) view: Box<dyn View + Send>,
    pub(super) spaces: Spaces,
    pub(super) sessions: SessionTotals,
    pub(super) time: EntryTime,
    pub(super) key_events: KeyEvents,
    pub(super) cluster_version: u16,
    pub(super) audience: Arc<Audience>,
    /// With their deadlines made absolute and their watches judged. The first one has a script.
    pub(super) writes: Vec<(Op, Option<SessionWrite>)>,
    pub(super) is_killed: Arc<AtomicBool>,
}

/// What a [`Round`] has done. The driver passes it to [`Store::round_ended`](crate::Store::round_ended).
#[derive(Debug)]
pub struct Rounded {
    pub(super) shard: ShardId,
    pub(super) number: u64,
    /// For the first of its writes: the effects of those with scripts.
    pub(super) effects: Result<Vec<Option<Ran>>, EngineError>,
    pub(crate) counts: KeyCounts,
}

impl Rounded {
    /// The shard whose round it was.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

impl Round {
    /// What the store must know before it proposes the effects. X3: only then their entries have the wall clock.
    pub(crate) const FEATURE: Feature = Feature::Queues;

    /// The version of the cluster that is in force.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        self.cluster_version
    }

    /// Set when the script that runs is to be cut off.
    #[must_use]
    pub fn is_killed(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_killed)
    }

    /// Runs at least the first write, and others as long as there is time.
    pub fn run(self, runner: &mut dyn Runner) -> Rounded {
        let counts = RefCell::default();
        Rounded {
            shard: self.shard,
            number: self.number,
            effects: self.effects(runner, &counts),
            counts: counts.take(),
        }
    }

    /// Each write is applied to a transaction as its entry will be, so that the next one sees it.
    fn effects(
        &self,
        runner: &mut dyn Runner,
        counts: &RefCell<KeyCounts>,
    ) -> Result<Vec<Option<Ran>>, EngineError> {
        let setting = Setting {
            spaces: self.spaces,
            time: self.time,
            key_events: self.key_events,
            cluster_version: self.cluster_version,
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts,
        };
        let (mut txn, mut totals, space) = (Txn::new(&*self.view), self.sessions, self.spaces.sessions);
        let (mut effects, mut sent_bytes) = (Vec::new(), 0);
        for (op, session) in &self.writes {
            // V2: it was judged by the view, so it waits for the next round.
            if kv::watches::may_break(&txn, self.spaces, op)? {
                break;
            }
            let slot = kv::slot_of_op(op).unwrap_or_default();
            let standing = session.as_ref().map(|write| {
                sessions::standing(|key| txn.get(key), space, &totals, self.time.shard_ms, write, op)
            });
            let standing = standing.transpose()?;
            if matches!(standing, Some(Standing::Settled(_))) {
                // Its entry will find the same, and get the outcome of the first one.
                let repeat = |_| scripts::nothing(slot, b"ERR the script has run before");
                effects.push(scripts::scripted(op).map(repeat));
                continue;
            }
            let run = |(database, run)| scripts::run(&txn, setting, (database, slot), run, runner);
            let ran = scripts::scripted(op).map(run).transpose()?;
            let answer = match &ran {
                Some(ran) => scripts::apply(&mut txn, self.spaces, ran)?,
                None => kv::apply(
                    &mut txn,
                    self.spaces.data,
                    self.time,
                    &mut Generations::new(space),
                    op,
                )?,
            };
            if let (Some(write), Some(Standing::New(place))) = (session, standing) {
                let address = kv::address_of_op(op);
                sessions::record(&mut txn, space, &mut totals, place, write, address, &answer);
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
        Ok(effects)
    }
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
