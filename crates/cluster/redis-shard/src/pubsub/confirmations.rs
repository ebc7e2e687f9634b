//! Delays the reply to SUBSCRIBE until the whole cluster knows of the subscription (E4).
//!
//! The client's worker (a thread of its node) announces the subscription, and then sends a *probe*, which every worker of
//! every store answers with an *echo*. Connections keep their order, so a worker that answers has also seen the
//! announcement.
//!
//! Codes such as E4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::Echo;
use quorate_storage::StoreId;
use quorate_store::RequestId;

use super::key_sources::Source;

/// The probes that some worker has yet to answer. A probe is identified by its send time.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// Oldest first.
    waiting: VecDeque<Waiting>,
    stores: BTreeMap<StoreId, Answers>,
    /// The last probe whose wait has ended.
    pub(super) confirmed_us: u64,
}

#[derive(Debug)]
struct Waiting {
    sent_us: u64,
    stores: Vec<StoreId>,
    request: Option<RequestId>,
}

#[derive(Debug, Default)]
struct Answers {
    /// The last probe that each of the store's workers has answered.
    workers: Vec<u64>,
    /// The last probe that the store did not answer in time. Nothing waits for the store until it has answered that
    /// one, or each SUBSCRIBE of a pipeline would wait for the timeout again.
    missed_us: u64,
}

impl Answers {
    /// Whether to wait for this store: one of its workers has not answered this probe, and all have caught up with
    /// `missed_us`.
    fn holds_up(&self, sent_us: u64) -> bool {
        let answered_us = self.workers.iter().min().unwrap_or(&0);
        (self.missed_us..sent_us).contains(answered_us)
    }
}

impl Confirmations {
    pub(super) fn begin(&mut self, sent_us: u64, stores: Vec<StoreId>, request: Option<RequestId>) {
        self.waiting.push_back(Waiting {
            sent_us,
            stores,
            request,
        });
    }

    /// Whether this probe, or an earlier one, is still waited for.
    pub(super) fn is_open(&self, sent_us: u64) -> bool {
        self.waiting
            .front()
            .is_some_and(|oldest| oldest.sent_us <= sent_us)
    }

    pub(super) fn answered(&mut self, from: StoreId, echo: &Echo) {
        let workers = &mut self.stores.entry(from).or_default().workers;
        workers.resize(echo.workers.into(), 0);
        if let Some(last_us) = workers.get_mut(usize::from(echo.worker)) {
            *last_us = echo.probe.sent_us.max(*last_us);
        }
    }

    /// The last probe that a worker has answered on the present connection. If that is before `confirmed_us`, a
    /// confirmation has not waited for the worker, which may not have known what was confirmed.
    pub(super) fn answered_us(&self, (store, worker): Source) -> u64 {
        let workers = self.stores.get(&store).map(|answers| &answers.workers);
        *workers
            .and_then(|workers| workers.get(usize::from(worker)))
            .unwrap_or(&0)
    }

    pub(super) fn peer_down(&mut self, store: StoreId) {
        self.stores.remove(&store);
        for waiting in &mut self.waiting {
            waiting.stores.retain(|other| *other != store);
        }
    }

    /// Stops waiting for answers to the probes sent before this time.
    pub(super) fn give_up_before(&mut self, before_us: u64) {
        for waiting in self
            .waiting
            .iter()
            .take_while(|waiting| waiting.sent_us < before_us)
        {
            for store in &waiting.stores {
                self.stores.entry(*store).or_default().missed_us = waiting.sent_us;
            }
        }
    }

    /// Takes out the next request that is confirmed.
    pub(super) fn next_confirmed(&mut self) -> Option<RequestId> {
        loop {
            let oldest = self.waiting.front()?;
            let holds_up = |store| {
                self.stores
                    .get(store)
                    .is_none_or(|answers| answers.holds_up(oldest.sent_us))
            };
            if oldest.stores.iter().any(holds_up) {
                return None;
            }
            self.confirmed_us = oldest.sent_us;
            if let Some(request) = self.waiting.pop_front()?.request {
                return Some(request);
            }
        }
    }
}
