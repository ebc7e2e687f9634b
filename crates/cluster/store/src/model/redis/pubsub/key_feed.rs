//! The sending side of invalidations for client-side caching (E6).
//!
//! A worker's leaders report the keys that they change to every store that has recently asked in a probe. Reports are
//! numbered for each receiver, so that it can detect a lost one: see `key_sources`.
//!
//! Codes such as E6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::ChangedKeys;
use quorate_storage::StoreId;

use crate::api::{Notice, RequestId};
use crate::pending::waiters::Waiter;

/// The most bytes of key names in one report. A larger report says instead that any key may have changed.
const REPORT_BYTES_MAX: usize = 1 << 20;

/// The keys that one run of applied entries has changed.
#[derive(Debug, Default)]
pub(crate) struct Report {
    writes: Vec<Write>,
    bytes: usize,
    is_of_all_keys: bool,
}

#[derive(Debug)]
struct Write {
    keys: Vec<Bytes>,
    /// The write's request, if it came from a client of this worker.
    request: Option<RequestId>,
    /// The store that forwarded the write, and the id that it used.
    forward: Option<(StoreId, u64)>,
}

impl Report {
    /// Adds the keys of an entry; `None` stands for all.
    pub(crate) fn add(&mut self, keys: Option<Vec<Bytes>>, writer: Option<&Waiter>) {
        self.bytes += keys.iter().flatten().map(Bytes::len).sum::<usize>();
        let (request, forward) = match writer {
            Some(Waiter::Client(ticket)) => (Some(ticket.id), None),
            Some(Waiter::Session(routed)) => (Some(routed.ticket().id), None),
            Some(Waiter::Peer { store, id }) => (None, Some((*store, *id))),
            // The SETs of a client that tracks keys never go into a SET batch.
            Some(Waiter::None | Waiter::SetBatch(_)) | None => (None, None),
        };
        match keys.filter(|_| self.bytes <= REPORT_BYTES_MAX) {
            Some(keys) if keys.is_empty() => {}
            Some(keys) => self.writes.push(Write {
                keys,
                request,
                forward,
            }),
            None => self.is_of_all_keys = true,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && !self.is_of_all_keys
    }

    /// The report as it is sent to a store. `None` stands for all keys.
    pub(super) fn entries_for(&self, store: StoreId) -> Option<Vec<ChangedKeys>> {
        let entry = |write: &Write| ChangedKeys {
            forward: write.forward.and_then(|(by, id)| (by == store).then_some(id)),
            keys: write.keys.clone(),
        };
        (!self.is_of_all_keys).then(|| self.writes.iter().map(entry).collect())
    }

    /// The report as notices for this worker's driver (the server or the simulator). `None` stands for all keys.
    pub(super) fn notices(&self) -> Option<Vec<Notice>> {
        let notice = |write: &Write| Notice::KeysChanged {
            keys: write.keys.clone(),
            by: write.request,
        };
        (!self.is_of_all_keys).then(|| self.writes.iter().map(notice).collect())
    }
}

/// The stores that receive reports.
#[derive(Debug, Default)]
pub(super) struct KeyFeed {
    /// When each store last asked for reports.
    asked_us: BTreeMap<StoreId, u64>,
    /// The number of the last report to each store that has ever asked.
    numbers: BTreeMap<StoreId, u64>,
}

impl KeyFeed {
    #[inline]
    pub(super) fn is_wanted(&self) -> bool {
        !self.asked_us.is_empty()
    }

    pub(super) fn asked(&mut self, store: StoreId, now_us: u64) {
        if self.asked_us.insert(store, now_us).is_none() {
            // Skip a number, so that the store notices the reports that it was not sent.
            *self.numbers.entry(store).or_default() += 1;
        }
    }

    /// Ends the reports to stores that have not asked since this time.
    pub(super) fn forget_before(&mut self, before_us: u64) {
        self.asked_us.retain(|_, asked_us| *asked_us >= before_us);
    }

    pub(super) fn last_number(&self, store: StoreId) -> u64 {
        self.numbers.get(&store).copied().unwrap_or(0)
    }

    /// The receivers of a new report, each with its number.
    pub(super) fn next_numbers(&mut self) -> Vec<(StoreId, u64)> {
        let next = |store: &StoreId| {
            let number = self.numbers.entry(*store).or_default();
            *number += 1;
            (*store, *number)
        };
        self.asked_us.keys().map(next).collect()
    }
}
