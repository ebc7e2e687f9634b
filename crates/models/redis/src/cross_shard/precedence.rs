//! Decides which cross-shard transactions must yield to blocked clients (BLPOP and the like), which Redis serves before the
//! next command on their keys (W5). A coordinator runs such transactions in *batches*, which lock their keys together.
//!
//! A woken client's command needs the locks that the batch has, or is itself a transaction. So a transaction cannot wait
//! for it inside the batch. The shards report their blocked clients with the rows, and a transaction that would overtake
//! one leaves the batch and tries again.
//!
//! Codes such as W5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::{BlockedClients, Work};

use super::transaction::Transaction;
use crate::scripts::awaited::{self, BURST_PUSHES};
use crate::waits::Changed;

/// What a batch knows of the clients that are blocked on its keys. Times are by the coordinator's monotonic clock.
#[derive(Debug, Default)]
pub struct Precedence {
    /// The keys with blocked clients, each with the arrival of the first.
    awaited: BTreeMap<Bytes, u64>,
    /// The keys that an earlier write or this batch has changed, and whose blocked clients are still to be served. Each has
    /// the arrival time of its first client. A transaction that uses such a key must yield.
    ready: BTreeMap<Bytes, u64>,
    /// The seeds of the woken clients' commands.
    woken: BTreeSet<u64>,
    /// For each transaction of the next pass, when it arrived. `None` if it has yielded for long enough.
    pub arrivals_us: Vec<Option<u64>>,
    /// The transactions that have left earlier batches to yield, and still wait. They count towards a burst.
    pub paused: Vec<Arc<Transaction>>,
    is_burst: bool,
    /// The transactions that the last pass has found to yield, counted from the first that has not run.
    pub yielding: Vec<usize>,
}

impl Precedence {
    /// Records a shard's answer to a request that was sent at `asked_us`.
    pub fn add(&mut self, blocked: BlockedClients, asked_us: u64) {
        self.woken.extend(blocked.woken);
        for awaited in blocked.keys {
            let since_us = asked_us.saturating_sub(awaited.blocked_us);
            if awaited.is_ready {
                self.ready.insert(awaited.key.clone(), since_us);
            }
            self.awaited.insert(awaited.key, since_us);
        }
    }

    /// Whether clients are blocked on any of the keys.
    #[must_use]
    pub fn has_clients(&self) -> bool {
        !self.awaited.is_empty()
    }

    pub(super) fn awaited_keys(&self) -> BTreeSet<Bytes> {
        self.awaited.keys().cloned().collect()
    }

    pub(super) fn begin_pass(&mut self, transactions: &[Arc<Transaction>]) {
        let pushes = transactions
            .iter()
            .chain(&self.paused)
            .map(|transaction| self.pushes_of(transaction.work()));
        self.is_burst = self.has_clients() && pushes.sum::<usize>() >= BURST_PUSHES;
    }

    fn pushes_of(&self, work: &Work) -> usize {
        match work {
            Work::Run { run, .. } => awaited::pushes_for_burst(run, &|key| self.awaited.contains_key(key)),
            _ => 0,
        }
    }

    /// Whether the transaction at `at` may take effect with these changes. If not, the pass must end.
    pub(super) fn admits(
        &mut self,
        transactions: &[Arc<Transaction>],
        at: usize,
        (changes, has_only_pushed): (&[(Bytes, Option<Bytes>)], bool),
    ) -> bool {
        if !self.has_clients() {
            return true;
        }
        let (work, mut changed) = (transactions[at].work(), Vec::new());
        for change in awaited::changed_by(changes) {
            match change {
                Changed::Key(key) => changed.push(key),
                Changed::Database => changed.extend(self.awaited.keys().cloned()),
            }
        }
        let may_join_burst = |work| self.is_burst && self.pushes_of(work) > 0;
        if self.must_yield(at, work, &changed) && !(has_only_pushed && may_join_burst(work)) {
            // Finding the later ones now saves a pass for each.
            let yields = |next: &usize| {
                let work = transactions[*next].work();
                *next == at || self.must_yield(*next, work, &[]) && !may_join_burst(work)
            };
            self.yielding = (at..transactions.len())
                .filter(yields)
                .map(|next| next - at)
                .collect();
            return false;
        }
        if !matches!(work, Work::Run { run, .. } if !awaited::may_wake(&run.commands)) {
            let awaited = changed
                .into_iter()
                .filter_map(|key| self.awaited.get(&key).map(|us| (key, *us)));
            self.ready.extend(awaited);
        }
        true
    }

    fn must_yield(&self, at: usize, work: &Work, changed: &[Bytes]) -> bool {
        let Some(Some(arrival_us)) = self.arrivals_us.get(at) else {
            return false;
        };
        let is_woken = matches!(work, Work::Run { run, .. } if self.woken.contains(&run.seed));
        let mut ready = work.keys().chain(changed).filter_map(|key| self.ready.get(key));
        !is_woken && ready.any(|since_us| since_us <= arrival_us)
    }
}
