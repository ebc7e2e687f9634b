//! The sending side of invalidations for client-side caching, or CLIENT TRACKING (E6).
//!
//! A worker (a node's thread) with tracking clients regularly sends a *probe*, which lists the key prefixes that they track.
//! The shards' leaders report the changed keys with those prefixes to every store that has recently asked. Reports are
//! numbered for each receiver, so that it can detect a lost one: see `key_sources`.
//!
//! Codes such as E6 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::ChangedKeys;
use quorate_storage::StoreId;
use quorate_store::RequestId;
use quorate_store::redis_hooks::Waiter;

use super::key_sources::Source;
use crate::messages::Notice;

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
            Some(Waiter::None | Waiter::BlindWrites(_)) | None => (None, None),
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

    /// The keys that a store wants. `None` stands for all keys.
    fn entries_for(&self, store: StoreId, is_wanted: impl Fn(&Bytes) -> bool) -> Option<Vec<ChangedKeys>> {
        let entry = |write: &Write| ChangedKeys {
            forward: write.forward.and_then(|(by, id)| (by == store).then_some(id)),
            keys: write.keys.iter().filter(|key| is_wanted(key)).cloned().collect(),
        };
        let entries = self.writes.iter().map(entry);
        (!self.is_of_all_keys).then(|| entries.filter(|entry| !entry.keys.is_empty()).collect())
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

/// The prefixes that match every key.
pub(super) fn all_keys() -> Vec<Bytes> {
    vec![Bytes::new()]
}

/// The stores that receive reports.
#[derive(Debug, Default)]
pub(super) struct KeyFeed {
    /// The last request of each worker of each store. No inner map is empty.
    requests: BTreeMap<StoreId, BTreeMap<u8, FeedRequest>>,
    /// The number of the last report to each store that has ever asked.
    numbers: BTreeMap<StoreId, u64>,
}

#[derive(Debug)]
struct FeedRequest {
    asked_us: u64,
    prefixes: Vec<Bytes>,
}

impl KeyFeed {
    #[inline]
    pub(super) fn is_wanted(&self) -> bool {
        !self.requests.is_empty()
    }

    pub(super) fn has_asked(&self, (store, worker): Source) -> bool {
        (self.requests.get(&store)).is_some_and(|workers| workers.contains_key(&worker))
    }

    pub(super) fn asked(&mut self, (store, worker): Source, asked_us: u64, prefixes: Vec<Bytes>) {
        let workers = self.requests.entry(store).or_default();
        if workers.is_empty() {
            // Skip a number, so that the store notices the reports that it was not sent.
            *self.numbers.entry(store).or_default() += 1;
        }
        workers.insert(worker, FeedRequest { asked_us, prefixes });
    }

    /// Ends the reports to workers that have not asked since this time.
    pub(super) fn forget_before(&mut self, before_us: u64) {
        self.requests.retain(|_, workers| {
            workers.retain(|_, request| request.asked_us >= before_us);
            !workers.is_empty()
        });
    }

    pub(super) fn last_number(&self, store: StoreId) -> u64 {
        self.numbers.get(&store).copied().unwrap_or(0)
    }

    /// Divides a new report among the stores that want a part of it. Each part has its store's next number.
    pub(super) fn parts_of(&mut self, report: &Report) -> Vec<(StoreId, u64, Option<Vec<ChangedKeys>>)> {
        let mut parts = Vec::new();
        for (store, workers) in &self.requests {
            let prefixes = workers.values().flat_map(|request| &request.prefixes);
            let entries = report.entries_for(*store, |key| {
                prefixes.clone().any(|prefix| key.starts_with(prefix))
            });
            if entries.as_ref().is_none_or(|entries| !entries.is_empty()) {
                let number = self.numbers.entry(*store).or_default();
                *number += 1;
                parts.push((*store, *number, entries));
            }
        }
        parts
    }
}
