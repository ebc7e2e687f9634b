//! Executes a batch of cross-shard transactions in passes, and collects the writes for the prepare phase.
//!
//! A pass runs the transactions in order on the rows fetched so far. A transaction that reads only fetched
//! rows is final. From the first one that misses a row, the pass continues only to discover further misses,
//! so that one round trip can fetch them all.
//!
//! A *batch* is the transactions that a coordinator commits together, in one two-phase commit. It runs them on copies
//! of the shards' rows. Reading a row that is not fetched yet is a *miss*, and a *need* is a row, a range or a lock
//! to request from a shard before the next pass.
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_model_common::panics;
use quorate_proto::{BatchId, LockToken, Outcome, Prepare, Publication, RowRange, Work, limits};
use quorate_request::{Address, SLOTS};
use quorate_storage::engine::EngineError;

use super::chain::Trail;
use super::fetched::Fetched;
use super::need::Need;
use super::precedence::Precedence;
use super::recent::RecentKeys;
use super::rows::{slot_of, slot_of_engine_key, space_of, with_space};
use super::speculation::Speculation;
use super::transaction::{Effects, TOO_MUCH, Transaction};
use super::view::{PartialView, Region};
use crate::counts::KeyCounts;
use crate::keys::clocks::LocalTime;
use crate::keys::coordinator::flushed_to;
use crate::keys::deferred_copies::DeferredCopy;
use crate::layout::{self, EntryTime, FETCHED, FLUSHED, unsharded, without_space};
use crate::scripts::awaited::Awaited;
use crate::scripts::effects::{SizeLimit, pack};
use crate::scripts::{Runner, Setting};
use crate::txn::Txn;

/// After this many passes with misses, a transaction also gets the neighbors of missed elements fetched and its
/// chains of keys followed, and every second pass speculates on missing keys.
const STALLS_MAX: u32 = 3;

/// After this many passes with misses, the batch's time advances only once the transaction misses nothing. It
/// may derive key names from the time, and would then miss different keys in each pass.
const STALLS_WITH_NEW_TIME_MAX: u32 = 2;

/// No more neighbors are fetched once the batch holds this many bytes.
const AROUND_BYTES_MAX: usize = 128 << 20;

/// Flags that a running pass shares with the store.
#[derive(Clone, Debug, Default)]
pub struct Signals {
    /// The running script must be aborted, and no other may start.
    pub is_killed: Arc<AtomicBool>,
    /// How many needs the pass has found. From the first one on, whatever runs will be discarded.
    pub misses: Arc<AtomicUsize>,
}

/// The state of a batch between passes: the fetched rows, and the results of the transactions that have run
/// without a miss.
#[derive(Debug, Default)]
pub struct BatchExecutor {
    /// The rows that the transactions run on.
    pub fetched: Fetched,
    /// The clients that are blocked on these rows.
    pub precedence: Precedence,
    /// If set, the next transaction fails with this error instead of running.
    pub refusal: Option<&'static str>,
    /// If set, the next pass is a reconnaissance pass on these keys. Nothing may be fetched before it.
    pub recent: Option<Arc<RecentKeys>>,
    /// Whether the batch accepts no further transaction.
    pub is_full: bool,
    /// The panics that passes have [contained](panics::contain), and their errors in fetched rows. The caller takes and
    /// reports them.
    pub panics: Vec<EngineError>,
    written: Written,
    /// How many passes have run since a transaction last became final.
    stalls: u32,
    /// Whether the next transaction has run without a miss, but at a time that was outdated.
    awaits_new_time: bool,
    has_listed_keys: bool,
    reads: BTreeMap<Region, RowRange>,
}

/// The results of the transactions that are final.
#[derive(Debug, Default)]
struct Written {
    ran: Vec<Ran>,
    /// By slot, and row without its space (a shard's row prefix).
    changes: BTreeMap<(u16, Bytes), Option<Bytes>>,
    /// Whether database 0 is flushed before `changes` are applied.
    flushes: bool,
    /// The large copies that are still to be made. A transaction with such a copy is alone in its batch.
    copies: Vec<DeferredCopy>,
    /// The last generation (the number under which a large value's rows are stored) that was given out, or 0.
    generation: u64,
    bytes: usize,
    counts: KeyCounts,
}

/// The result of one transaction, apart from its changed rows.
#[derive(Debug)]
struct Ran {
    effects: Effects,
    /// For each publication, the slot whose shard sends it.
    publishers: Vec<u16>,
    /// The slots that the transaction writes.
    slots: BTreeSet<u16>,
    frees_space: bool,
}

/// One run of a transaction.
struct Attempt {
    ran: Ran,
    changes: Vec<(Bytes, Option<Bytes>)>,
    copies: Vec<DeferredCopy>,
    /// The size of its writes, with whole pages, and of its messages and reply.
    bytes: usize,
    counts: KeyCounts,
    /// The error in the fetched rows for which the transaction was refused.
    damage: Option<EngineError>,
}

impl BatchExecutor {
    /// Chooses the batch's time in each shard. Must be called before a pass. Returns one slot of each shard
    /// whose last answer was too slow to tell what its clock shows. Send those another LockSlots, and call
    /// this again.
    pub fn choose_times(&mut self, now: LocalTime) -> Vec<u16> {
        let may_advance = self.stalls <= STALLS_WITH_NEW_TIME_MAX || self.awaits_new_time;
        let clocks = &mut self.fetched.clocks;
        let unconfirmed = clocks.choose(now);
        if unconfirmed.is_empty() && may_advance && clocks.is_outdated() {
            clocks.advance();
            return clocks.choose(now);
        }
        unconfirmed
    }

    /// Runs the next transactions. The transactions after the first miss run only to find their own misses.
    ///
    /// Returns the needs of each transaction from the one with that miss on. The pass may end before it has
    /// run all of them.
    pub fn pass(
        &mut self,
        transactions: &[Arc<Transaction>],
        setting: Setting<'_>,
        signals: &Signals,
        runner: &mut dyn Runner,
    ) -> Vec<Vec<Need>> {
        self.precedence.begin_pass(transactions);
        let awaited_keys = self.precedence.awaited_keys();
        let are_only_pushed = Cell::new(true);
        let awaited = Awaited {
            contains: &|key| awaited_keys.contains(key),
            are_only_pushed: &are_only_pushed,
        };
        let mut setting = Setting {
            spaces: FETCHED.into(),
            awaited: (!awaited_keys.is_empty()).then_some(awaited),
            ..setting
        };
        if let Some(LocalTime { wall_ms, .. }) = self.fetched.clocks.moment {
            setting.time = EntryTime {
                shard_ms: wall_ms,
                wall_ms: Some(wall_ms),
            };
        }
        let recent = self.recent.take();
        let mut view = PartialView::new(&self.fetched, self.written.generation, &signals.misses);
        view.recent = recent.as_deref();
        let mut txn = Txn::new(&view);
        for ((_, row), value) in &self.written.changes {
            txn.change(with_space(row), value.clone());
        }
        let (mut missed, mut bytes) = (Vec::new(), self.written.bytes);
        self.stalls += u32::from(recent.is_none());
        for (at, transaction) in transactions.iter().enumerate() {
            let refusal = self.refusal.filter(|_| missed.is_empty());
            let is_stalled = missed.is_empty() && self.stalls > STALLS_MAX;
            view.speculation
                .replace((is_stalled && self.stalls.is_multiple_of(2)).then(Speculation::default));
            view.trail.replace(is_stalled.then(Trail::default));
            are_only_pushed.set(true);
            let mut run = |refusal| Attempt::run(transaction, refusal, (&txn, &view), setting, runner);
            let attempt = panics::contain(|| Ok(run(refusal))).unwrap_or_else(|panic| {
                self.panics.push(panic);
                // O4: only a run that would have been final fails its transaction. Any other run is repeated
                // on real rows.
                if !missed.is_empty() || view.has_needs() {
                    return None;
                }
                self.refusal = Some(panics::REPLY);
                run(self.refusal)
            });
            if is_stalled && self.fetched.bytes() < AROUND_BYTES_MAX {
                view.read_around(self.stalls - STALLS_MAX);
            }
            let mut needs = view.take_needs();
            if missed.is_empty() && needs.is_empty() && self.fetched.clocks.is_outdated() {
                // T6: it may have read a write from its own future.
                self.awaits_new_time = true;
                return vec![needs];
            }
            if missed.is_empty() && self.awaits_new_time {
                // The new time has led the transaction to other keys. Only locking their whole shards
                // guarantees that this ends.
                let slots = BTreeSet::from_iter(needs.iter().map(Need::slot));
                needs.extend(slots.into_iter().map(|slot| Need::Shards(slot..slot + 1)));
            }
            let is_final = needs.is_empty() && missed.is_empty() && recent.is_none();
            if !is_final {
                missed.push(needs);
            }
            let mut is_last = false;
            if let Some(mut attempt) = attempt {
                self.panics.extend(attempt.damage.take().filter(|_| is_final));
                if is_final
                    && !self
                        .precedence
                        .admits(transactions, at, (&attempt.changes, are_only_pushed.get()))
                {
                    (self.awaits_new_time, self.stalls, self.refusal) = (false, 0, None);
                    break;
                }
                bytes += attempt.bytes;
                // The watches of later transactions could not be checked after a flush or a swap.
                let has_copies = !attempt.copies.is_empty();
                is_last = bytes > limits::current().batch_target
                    || has_copies
                    || attempt.writes(FLUSHED)
                    || attempt.writes(unsharded::TABLE);
                self.is_full = is_last && is_final;
                for (row, value) in attempt.changes.iter().filter(|_| !is_last) {
                    txn.change(row.clone(), value.clone());
                }
                // A large transaction waits for the next batch, because together they might not fit into a log entry.
                // And a copy is made from the rows as they were before the batch (C23).
                if is_final
                    && (bytes <= limits::current().batch && !has_copies || self.written.ran.is_empty())
                {
                    self.written.add(attempt);
                    self.awaits_new_time = false;
                    (self.written.bytes, self.stalls, self.refusal) = (bytes, 0, None);
                }
            }
            if is_last || !runner.has_time() || signals.is_killed.load(Ordering::Relaxed) {
                break;
            }
        }
        self.has_listed_keys |= view.has_listed_keys.get();
        for (region, mut range) in view.take_reads() {
            range.limit = range
                .limit
                .max(self.reads.get(&region).map_or(0, |before| before.limit));
            self.reads.insert(region, range);
        }
        missed
    }

    /// When the leaders' clocks have reached the batch's times, by the coordinator's monotonic clock. The batch must
    /// not take effect earlier (T5).
    #[must_use]
    pub fn times_reached_us(&self) -> u64 {
        self.fetched.clocks.reached_us
    }

    /// Whether the transactions have listed or counted keys. Only so can a batch find a key expired without removing it.
    #[must_use]
    pub fn has_listed_keys(&self) -> bool {
        self.has_listed_keys
    }

    /// Takes a copy that must be made before the batch commits.
    pub fn take_copy(&mut self) -> Option<DeferredCopy> {
        self.written.copies.pop()
    }

    /// The highest generation that the batch has given out, or 0.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.written.generation
    }

    /// How many transactions have run.
    #[must_use]
    pub fn count(&self) -> usize {
        self.written.ran.len()
    }

    /// The size of the batch's writes, messages and replies.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.written.bytes
    }

    /// The outcomes of the transactions that have run, in order.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.written.ran.iter().map(|ran| &ran.effects.outcome)
    }

    /// The messages that the batch has published, in order.
    pub fn publications(&self) -> impl Iterator<Item = &Publication> {
        self.written.ran.iter().flat_map(|ran| &ran.effects.publications)
    }

    /// The batch's hits, misses and expired keys.
    #[must_use]
    pub fn key_counts(&self) -> KeyCounts {
        self.written.counts
    }

    /// The ranges of elements that were read last, with their slots. The limit of each is the number of rows that were read.
    pub fn reads(&self) -> impl Iterator<Item = (u16, &RowRange)> {
        self.reads.values().map(|range| (slot_of(&range.start), range))
    }

    /// Records the keys that the batch has used, as it leaves them.
    pub fn leave_keys_in(&self, recent: &mut RecentKeys) {
        let written = self.written.changes.iter().map(|((_, row), value)| (row, value));
        let generation = self.fetched.generation.max(self.written.generation);
        recent.replace(self.fetched.rows.iter().chain(written), generation);
    }

    /// For each transaction, whether a store with these slots must refuse it if its disk is full (H1).
    pub fn needs_space(&self, slots: &Range<u16>) -> impl Iterator<Item = bool> {
        let all = self.written.ran.iter();
        all.map(|ran| !ran.frees_space && ran.slots.range(slots.clone()).next().is_some())
    }

    /// The prepare request for the shard that has these slots; `None` if the batch writes nothing there.
    #[must_use]
    pub fn prepare(&self, slots: &Range<u16>, batch: BatchId, lock_token: LockToken) -> Option<Prepare> {
        let Written { ran, changes, .. } = &self.written;
        let changes = changes.range((slots.start, Bytes::new())..(slots.end, Bytes::new()));
        let answers = ran.iter().flat_map(|ran| &ran.effects.answers);
        let publications = ran
            .iter()
            .flat_map(|ran| ran.publishers.iter().zip(&ran.effects.publications));
        let prepare = Prepare {
            at: Address::from_slot(slots.start),
            batch,
            lock_token,
            flushes: self.written.flushes,
            changes: changes
                .map(|((_, row), value)| (row.clone(), value.clone()))
                .collect(),
            publications: publications
                .filter(|(slot, _)| slots.contains(slot))
                .map(|(_, sent)| sent.clone())
                .collect(),
            answers: answers
                .filter(|answer| slots.contains(&answer.slot))
                .cloned()
                .collect(),
            generation: self.written.generation,
            frees_space: !self.needs_space(slots).any(|needs| needs),
        };
        let count = prepare.changes.len() + prepare.answers.len() + prepare.publications.len();
        (prepare.flushes || count > 0).then_some(prepare)
    }
}

impl Written {
    fn add(&mut self, attempt: Attempt) {
        assert!(!self.flushes, "a flush ends its batch");
        let flush = attempt.changes.iter().rfind(|(row, _)| row[0] == FLUSHED);
        let space = flushed_to(flush.and_then(|(_, value)| value.as_ref()));
        self.flushes = flush.is_some();
        if self.flushes {
            // A key that was created and then flushed must abort a WATCH, so its shard gets it as a removal.
            self.changes.retain(|(_, row), value| {
                value.take_if(|_| row[0] == layout::DATA);
                row[0] == layout::DATA || unsharded::KINDS.contains(&row[0])
            });
        }
        for (row, value) in attempt.changes {
            if row[0] == layout::GENERATIONS {
                let last = value.and_then(|value| value.first_chunk().copied());
                self.generation = last.map_or(self.generation, u64::from_le_bytes);
            } else if unsharded::KINDS.contains(&row[0]) || space_of(&row) == space {
                let row = without_space(&row);
                self.changes.insert((slot_of(&row), row), value);
            } else if row[0] == layout::DATA {
                let row = without_space(&row);
                self.changes.entry((slot_of(&row), row)).or_default();
            }
        }
        self.copies = attempt.copies;
        self.counts += attempt.counts;
        self.ran.push(attempt.ran);
    }
}

impl Attempt {
    /// Runs a transaction once. `None` if a miss has aborted it. Its needs are in `view` afterwards.
    fn run(
        transaction: &Transaction,
        refusal: Option<&'static str>,
        (earlier, view): (&Txn<'_>, &PartialView<'_>),
        setting: Setting<'_>,
        runner: &mut dyn Runner,
    ) -> Option<Self> {
        let (mut txn, counts, adds_data) = (Txn::new(earlier), RefCell::default(), Cell::new(false));
        let setting = Setting {
            counts: &counts,
            adds_data: &adds_data,
            is_out_of_space: false,
            ..setting
        };
        view.omits_strings.set(transaction.omits_strings);
        view.clock.reset();
        let result = loop {
            view.copies.truncate(0);
            let result = match refusal {
                Some(error) => Ok(Err(error)),
                None => transaction.run((&mut txn, earlier, view), setting, runner),
            };
            if view.has_needs() || !view.clock.has_replied_wrong_time() {
                break result;
            }
            txn = Txn::new(earlier);
            counts.take();
        };
        let mut damage = None;
        let (mut effects, mut changes) = match result {
            Ok(Ok(effects)) => (effects, txn.into_batch().changes),
            Ok(Err(error)) => (transaction.refuse(view, error).ok()?, Vec::new()),
            Err(_) if view.has_missed() => return None,
            // The corrupt data came from another store, so this store keeps running.
            Err(error) => {
                let error = format!(
                    "ERR {}; the transaction has changed nothing",
                    damage.insert(error)
                );
                (transaction.refuse(view, &error).ok()?, Vec::new())
            }
        };
        let rows = changes
            .iter()
            .map(|(row, value)| row.len() + value.as_ref().map_or(0, Bytes::len));
        let bytes = rows.sum::<usize>() + effects.bytes();
        // Only a batch's sole writer can use patches: shards apply them to the fetched pages, and no later
        // transaction can run on top of them.
        let is_alone = earlier.is_empty() && bytes > limits::current().batch_target;
        if is_alone && !view.has_needs() && matches!(transaction.work(), Work::Run { .. }) {
            let Ok(()) =
                pack::<Infallible>(&mut changes, |row| Ok(view.fetched.element(&without_space(row))));
            if !SizeLimit::new(setting.budget, runner.bytes_max()).admits_entry(&changes, effects.bytes()) {
                (effects, changes) = (transaction.refuse(view, TOO_MUCH).ok()?, Vec::new());
            }
        }
        let publishers = Vec::from_iter(
            effects
                .publications
                .iter()
                .map(|sent| transaction.publisher_of(sent, effects.home)),
        );
        let rows = changes
            .iter()
            .filter(|(row, _)| ![FLUSHED, layout::GENERATIONS].contains(&row[0]));
        let mut slots = BTreeSet::from_iter(rows.map(|(row, _)| slot_of_engine_key(row)));
        slots.extend(effects.answers.iter().map(|answer| answer.slot));
        slots.extend(&publishers);
        let frees_space = transaction.frees_space() && !adds_data.get();
        let attempt = Self {
            ran: Ran {
                effects,
                publishers,
                slots,
                frees_space,
            },
            copies: if changes.is_empty() {
                Vec::new()
            } else {
                view.copies.take()
            },
            changes,
            bytes,
            counts: counts.take(),
            damage,
        };
        attempt.note_missing_locks(view);
        Some(attempt)
    }

    /// C4: what is written without being read must be locked too, and so must the slots of new generations (C18).
    fn note_missing_locks(&self, view: &PartialView<'_>) {
        if self.writes(FLUSHED) {
            let mut all = Need::Shards(0..SLOTS);
            if view.fetched.lacks(&mut all) {
                return view.note(all);
            }
        }
        let has_generations = self.writes(layout::GENERATIONS);
        let changes = self.changes.iter();
        let written = changes.filter_map(|(row, value)| view.lock_for(row, value.as_ref(), has_generations));
        let mut slots = BTreeSet::new();
        for need in written {
            match need {
                Need::Slot(slot) => _ = slots.insert(slot),
                need => view.note(need),
            }
        }
        // A shard publishes only for a batch that it takes part in.
        if !view.has_needs() {
            let publishers = self.ran.publishers.iter();
            slots.extend(publishers.filter(|slot| !view.fetched.clocks.has_shard_of(**slot)));
        }
        slots.into_iter().for_each(|slot| view.note(Need::Slot(slot)));
    }

    fn writes(&self, kind: u8) -> bool {
        self.changes.iter().any(|(row, _)| row[0] == kind)
    }
}
