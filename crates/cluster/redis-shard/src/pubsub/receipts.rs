//! Message ordering across shards, on the sending side (E9, E10). The receiving side is in `inbox`.
//!
//! If a client publishes A, gets the reply, and then publishes B through another shard, subscribers must see A first.
//! So a shard withholds its answers until each store with matching subscribers has acknowledged its messages with a
//! *receipt*.
//!
//! One slow store must not stall all writers. A store that does not acknowledge in time becomes *overdue*, and is not
//! waited for. Each shard records that in its log before it answers without the store, so that the store learns of it
//! from whichever replica leads next.
//!
//! A store that needs long to match patterns against the messages is not slow in that sense. It answers each request at once to say that
//! the receipt is *postponed*, and the writers wait for it (E15).
//!
//! Codes such as E9 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_proto::{Outcome, Receipt, ReceiptRequest, UnknownReason};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};
use quorate_store::redis_hooks::{Deadline, Waiter};

/// Election timeouts after which a store that is connected and does not acknowledge is overdue. Its last lease was granted in
/// the first of them and lasts for one, so it has expired by then.
const OVERDUE_TIMEOUTS: u64 = 2;
/// How many ticks in a row must find a store late. After a pause of this worker, the receipt may simply be unread.
const LATE_TICKS: u32 = 3;

/// The receipts that this worker's shards wait for. A receipt request is identified by its send time.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    stores: BTreeMap<StoreId, SubscriberStore>,
    /// Each shard's waits, oldest first. No queue is empty, and its first wait still lacks a receipt.
    waits: BTreeMap<ShardId, VecDeque<Wait>>,
    /// The send time of the last request.
    asked_us: u64,
    /// The stores that the next request goes to.
    to_ask: BTreeSet<StoreId>,
    /// Whether a wait may need an `Op::Overdue` that is not proposed yet.
    may_need_entry: bool,
    /// Answers that are ready to be sent.
    answers: Vec<(Waiter, Outcome)>,
    /// Shards whose last wait has just ended.
    settled: Vec<ShardId>,
    /// Shards that wait for a store which has just said that it is at work.
    progressed: BTreeSet<ShardId>,
}

/// A store that has had subscribers.
#[derive(Debug, Default)]
struct SubscriberStore {
    /// The last request that each of the store's workers has answered.
    workers: Vec<u64>,
    /// The last request for which each has given its receipt, and not only postponed it.
    receipts: Vec<u64>,
    /// The requests that some worker has not answered, oldest first. Empty while the store is overdue.
    open: VecDeque<u64>,
    late_ticks: u32,
    /// The time of the first tick that found the store disconnected.
    down_us: Option<u64>,
    overdue: Option<Overdue>,
}

#[derive(Debug, Default)]
struct Overdue {
    /// When each shard was last asked to propose an `Op::Overdue` for the store.
    proposed_us: BTreeMap<ShardId, u64>,
    /// The shards that have applied that entry, with the term in which it is valid.
    logged: BTreeMap<ShardId, Term>,
}

/// Entries of one shard whose messages were sent together.
#[derive(Debug)]
struct Wait {
    /// Only a request sent after this time covers these entries.
    after_us: u64,
    first: (Term, Index),
    last: (Term, Index),
    /// The stores that have not acknowledged.
    stores: BTreeSet<StoreId>,
    /// The answers to these entries and to later ones, each with its deadline.
    answers: Vec<(Waiter, Outcome, Deadline)>,
}

impl SubscriberStore {
    /// Notes that one of its workers has answered a request in either way.
    fn answered(&mut self, receipt: &Receipt, now_us: u64, timeout_us: u64) {
        let Some(answered_us) = raise(&mut self.workers, receipt) else {
            return;
        };
        let answered = self.open.partition_point(|sent_us| *sent_us <= answered_us);
        self.open.drain(..answered);
        // Only a prompt answer ends the overdue state: a store that still lags would soon stall the writers again.
        if answered_us + timeout_us > now_us {
            self.overdue = None;
        }
    }
}

/// Records one worker's answer in a list with the last request that each has answered. Returns the last that all have answered,
/// unless some worker has yet to answer this one.
fn raise(workers: &mut Vec<u64>, receipt: &Receipt) -> Option<u64> {
    workers.resize(receipt.workers.into(), 0);
    let last_us = workers.get_mut(usize::from(receipt.worker))?;
    *last_us = receipt.sent_us.max(*last_us);
    let answered_us = workers.iter().min().copied().unwrap_or(0);
    (answered_us >= receipt.sent_us).then_some(answered_us)
}

/// The outcome for a request whose withheld answer cannot be released.
fn unanswered(waiter: Waiter, reason: UnknownReason) -> (Waiter, Outcome) {
    match &waiter {
        Waiter::Client(ticket) if !ticket.write => (waiter, Outcome::Busy),
        _ => (waiter, Outcome::Unknown(reason)),
    }
}

/// Withholding and releasing answers.
impl Receipts {
    pub(super) fn is_overdue(&self, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|of| of.overdue.is_some())
    }

    /// Records that an entry's messages were sent, and that `stores` have subscribers for them. `led` is the local
    /// replica's term, if it leads.
    pub(super) fn sent(
        &mut self,
        shard: ShardId,
        entry: (Term, Index),
        led: Option<Term>,
        mut stores: BTreeSet<StoreId>,
    ) {
        stores.retain(|store| match &self.stores.entry(*store).or_default().overdue {
            None => {
                self.to_ask.insert(*store);
                true
            }
            Some(overdue) => {
                let is_logged = led.is_some() && overdue.logged.get(&shard) == led.as_ref();
                self.may_need_entry |= !is_logged;
                !is_logged
            }
        });
        if stores.is_empty() {
            return;
        }
        let waits = self.waits.entry(shard).or_default();
        match waits.back_mut().filter(|wait| wait.after_us == self.asked_us) {
            Some(wait) => {
                (wait.first, wait.last) = (entry.min(wait.first), entry.max(wait.last));
                wait.stores.append(&mut stores);
            }
            None => waits.push_back(Wait {
                after_us: self.asked_us,
                first: entry,
                last: entry,
                stores,
                answers: Vec::new(),
            }),
        }
    }

    /// Whether the answer to an entry still waits for the receipt of `store`.
    pub(super) fn awaits(&self, shard: ShardId, entry: (Term, Index), store: StoreId) -> bool {
        let mut waits = self.waits.get(&shard).into_iter().flatten();
        waits.any(|wait| (wait.first..=wait.last).contains(&entry) && wait.stores.contains(&store))
    }

    /// Whether no shard waits for a receipt.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.waits.is_empty()
    }

    /// Whether all that a shard has published so far may count as delivered.
    pub(crate) fn is_settled(&self, shard: ShardId) -> bool {
        !self.waits.contains_key(&shard)
    }

    /// Keeps an answer until its shard's messages so far have their receipts. Returns it if it need not wait.
    pub(crate) fn withhold(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: Outcome,
        deadline: Deadline,
    ) -> Option<(Waiter, Outcome)> {
        let is_awaited = matches!(outcome, Outcome::Done(_)) && !matches!(waiter, Waiter::None);
        match self.waits.get_mut(&shard).and_then(VecDeque::back_mut) {
            Some(wait) if is_awaited => {
                wait.answers.push((waiter, outcome, deadline));
                None
            }
            _ => Some((waiter, outcome)),
        }
    }

    pub(crate) fn withholds_answers(&self) -> bool {
        self.waits.values().flatten().any(|wait| !wait.answers.is_empty())
    }

    /// Ends the waits that have all their receipts, in order.
    fn release(&mut self) {
        self.waits.retain(|shard, waits| {
            let ended = waits.iter().take_while(|wait| wait.stores.is_empty()).count();
            let answers = waits.drain(..ended).flat_map(|wait| wait.answers);
            self.answers
                .extend(answers.map(|(waiter, outcome, _)| (waiter, outcome)));
            self.settled.extend(waits.is_empty().then_some(*shard));
            !waits.is_empty()
        });
    }

    /// Answers the writes whose deadline has passed as unknown. Reporting success would imply an order that is not yet
    /// ensured.
    pub(crate) fn end_answers(
        &mut self,
        reason: UnknownReason,
        mut has_passed: impl FnMut(ShardId, &Waiter, &mut Deadline) -> bool,
    ) {
        for (shard, waits) in &mut self.waits {
            for wait in waits {
                let ended = (wait.answers)
                    .extract_if(.., |(waiter, _, deadline)| has_passed(*shard, waiter, deadline));
                (self.answers).extend(ended.map(|(waiter, ..)| unanswered(waiter, reason)));
            }
        }
    }

    /// Ends a shard's waits, because the local replica has lost leadership and cannot log that a store is overdue.
    /// Writes with an exactly-once session are retried, and get their answers from the next leader.
    pub(crate) fn give_up(&mut self, shard: ShardId) {
        let waits = self.waits.remove(&shard).into_iter().flatten();
        let unknown = |(waiter, _, _)| unanswered(waiter, UnknownReason::LeaderChanged);
        self.answers
            .extend(waits.flat_map(|wait| wait.answers).map(unknown));
    }

    /// Whether `take_answers`, `take_settled`, `take_progressed` or `take_overdue` may return something.
    #[inline]
    pub(super) fn has_output(&self) -> bool {
        self.may_need_entry
            || !self.answers.is_empty()
            || !self.settled.is_empty()
            || !self.progressed.is_empty()
    }

    pub(crate) fn take_answers(&mut self) -> Vec<(Waiter, Outcome)> {
        std::mem::take(&mut self.answers)
    }

    pub(crate) fn take_settled(&mut self) -> Vec<ShardId> {
        std::mem::take(&mut self.settled)
    }

    pub(crate) fn take_progressed(&mut self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.progressed)
    }

    /// The shards that must propose an `Op::Overdue` now. A proposal may be refused, so it is repeated after an election timeout.
    pub(crate) fn take_overdue(&mut self, now_us: u64, timeout_us: u64) -> Vec<(ShardId, StoreId)> {
        let mut due = Vec::new();
        if !std::mem::take(&mut self.may_need_entry) {
            return due;
        }
        for (store, subscriber) in &mut self.stores {
            let Some(overdue) = &mut subscriber.overdue else {
                continue;
            };
            for (shard, waits) in &self.waits {
                let last_us = overdue.proposed_us.get(shard);
                if waits.iter().any(|wait| wait.stores.contains(store))
                    && last_us.is_none_or(|last_us| last_us + timeout_us <= now_us)
                {
                    overdue.proposed_us.insert(*shard, now_us);
                    due.push((*shard, *store));
                }
            }
        }
        due
    }

    /// Stops waiting for a store, because a shard that is led here in `term` has applied its `Op::Overdue`.
    pub(super) fn logged(&mut self, shard: ShardId, term: Term, store: StoreId) {
        // A store that has caught up meanwhile may hold a new lease.
        let Some(overdue) = self.stores.get_mut(&store).and_then(|of| of.overdue.as_mut()) else {
            return;
        };
        overdue.logged.insert(shard, term);
        for wait in self.waits.get_mut(&shard).into_iter().flatten() {
            wait.stores.remove(&store);
        }
        self.release();
    }
}

/// Requests and receipts.
impl Receipts {
    /// The requests that are due. Each names every shard that still waits for its store, so any receipt covers all earlier ones.
    pub(super) fn take_requests(&mut self, worker: u8, now_us: u64) -> Vec<(StoreId, ReceiptRequest)> {
        if self.to_ask.is_empty() {
            return Vec::new();
        }
        let sent_us = now_us.max(self.asked_us + 1);
        self.asked_us = sent_us;
        let request = |store: StoreId| {
            let subscriber = self.stores.entry(store).or_default();
            if subscriber.overdue.is_none() {
                subscriber.open.push_back(sent_us);
            }
            let awaited = |(shard, waits): (&ShardId, &VecDeque<Wait>)| {
                let newest = waits.iter().rfind(|wait| wait.stores.contains(&store))?;
                Some((*shard, newest.last))
            };
            let entries = self.waits.iter().filter_map(awaited).collect();
            let request = ReceiptRequest {
                worker,
                sent_us,
                entries,
            };
            (store, request)
        };
        std::mem::take(&mut self.to_ask)
            .into_iter()
            .map(request)
            .collect()
    }

    pub(super) fn received(&mut self, from: StoreId, receipt: &Receipt, now_us: u64, timeout_us: u64) {
        let Some(subscriber) = self.stores.get_mut(&from) else {
            return;
        };
        subscriber.answered(receipt, now_us, timeout_us);
        let Some(answered_us) = raise(&mut subscriber.receipts, receipt) else {
            return;
        };
        for wait in self.waits.values_mut().flatten() {
            if wait.after_us < answered_us {
                wait.stores.remove(&from);
            }
        }
        self.release();
    }

    /// Handles a store's answer that it has the entries, and will send its receipt later.
    pub(super) fn postponed(&mut self, from: StoreId, receipt: &Receipt, now_us: u64, timeout_us: u64) {
        if let Some(subscriber) = self.stores.get_mut(&from) {
            subscriber.answered(receipt, now_us, timeout_us);
        }
        let is_held_up =
            |waits: &VecDeque<Wait>| waits.front().is_some_and(|wait| wait.stores.contains(&from));
        let held_up = self.waits.iter().filter(|(_, waits)| is_held_up(waits));
        self.progressed.extend(held_up.map(|(shard, _)| *shard));
    }

    /// Whether this worker can guarantee to wait for a store throughout the next election timeout (E10).
    pub(super) fn grants_lease(&self, store: StoreId, now_us: u64, timeout_us: u64) -> bool {
        self.stores.get(&store).is_none_or(|subscriber| {
            let oldest_us = subscriber.open.front();
            subscriber.overdue.is_none() && oldest_us.is_none_or(|sent_us| sent_us + timeout_us > now_us)
        })
    }

    pub(super) fn peer_up(&mut self, store: StoreId) {
        if let Some(subscriber) = self.stores.get_mut(&store) {
            (subscriber.down_us, subscriber.workers, subscriber.receipts) = (None, Vec::new(), Vec::new());
            self.to_ask.insert(store);
        }
    }

    /// Starts tracking a store with subscribers whose connection has ended, so that it can become overdue.
    pub(super) fn subscriber_down(&mut self, store: StoreId) {
        self.stores.entry(store).or_default();
    }

    /// Marks the stores that are overdue, and schedules a new request to each store that owes a receipt.
    pub(super) fn tick(&mut self, now_us: u64, timeout_us: u64, is_connected: impl Fn(StoreId) -> bool) {
        for (store, subscriber) in &mut self.stores {
            let is_connected = is_connected(*store);
            // A disconnected store gets no new lease, so its last one has expired after one election timeout.
            let is_gone = !is_connected && *subscriber.down_us.get_or_insert(now_us) + timeout_us <= now_us;
            let oldest_us = subscriber.open.front();
            let is_late = oldest_us.is_some_and(|sent_us| sent_us + OVERDUE_TIMEOUTS * timeout_us <= now_us);
            subscriber.late_ticks = if is_late { subscriber.late_ticks + 1 } else { 0 };
            if is_gone || subscriber.late_ticks >= LATE_TICKS {
                subscriber.overdue.get_or_insert_default();
                subscriber.open.clear();
            }
            let is_overdue = subscriber.overdue.is_some();
            self.may_need_entry |= is_overdue && !self.waits.is_empty();
            let mut waits = self.waits.values().flatten();
            if is_connected
                && (is_overdue
                    || !subscriber.open.is_empty()
                    || waits.any(|wait| wait.stores.contains(store)))
            {
                self.to_ask.insert(*store);
            }
        }
    }
}
