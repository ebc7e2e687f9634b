//! Streams replies that are too long for one message.
//!
//! The leader keeps a snapshot, and reads the next part each time it is asked. So the reply shows the collection at one
//! moment, and neither side has all of it in memory. The snapshot needs no replica: it stays readable if the shard
//! splits, changes its leader or leaves this store.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model_common::Spaces;
use quorate_model_redis::{self as kv, KeyCounts, Part, ReadTime};
use quorate_proto::continuation::IDLE_US_MAX;
use quorate_proto::{Answer, Outcome, Query, Rest};
use quorate_storage::StoreId;
use quorate_storage::engine::Snapshot;
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Found, JobKind, PendingRead, Reading, Served, Shared};

/// The most long replies in progress at a time, for each worker. Further ones must wait.
const KEPT_MAX: usize = 64;
/// A worker's handle of its store's replies in progress.
pub(crate) struct LongReplies {
    worker: usize,
    next: u64,
    /// Shared by all workers, because the request for a part may reach any of them.
    kept: Shared<BTreeMap<u64, Kept>>,
}

struct Kept {
    worker: usize,
    view: Snapshot,
    spaces: Spaces,
    time: ReadTime,
    query: Query,
    asked_us: u64,
}

impl LongReplies {
    /// `seed` must differ between processes, so that none mistakes the number of another's reply for its own. `first` is
    /// the first worker's handle.
    pub(crate) fn new(store: StoreId, worker: usize, seed: u64, first: Option<&Self>) -> Self {
        Self {
            worker,
            next: seed
                .wrapping_add(store.0 << 40)
                .wrapping_add((worker as u64) << 58),
            kept: first.map(|first| first.kept.clone()).unwrap_or_default(),
        }
    }

    /// Answers a read with its first part. `view` gives the view from which that was read.
    pub(crate) fn begin(
        &mut self,
        (part, view): (Part, impl FnOnce() -> Snapshot),
        (spaces, time): (Spaces, ReadTime),
        (read, shard): (&PendingRead, &Descriptor),
        now_us: u64,
        counts: &mut KeyCounts,
    ) -> Served {
        let bytes = part.tokens.as_bytes().len() as u32;
        if read.bytes_max.is_some_and(|max| bytes > max) {
            return Served::Done(Outcome::TooLong(bytes));
        }
        let Some(at) = part.next else {
            *counts += part.counts;
            return Served::answer(Answer::Reply(part.tokens));
        };
        let mut all = self.kept.lock();
        if all.values().filter(|kept| kept.worker == self.worker).count() >= KEPT_MAX {
            return Served::Done(Outcome::Busy);
        }
        *counts += part.counts;
        let number = self.next;
        self.next = number.wrapping_add(1);
        let kept = Kept {
            worker: self.worker,
            view: view(),
            spaces,
            time,
            query: read.query.clone(),
            asked_us: now_us,
        };
        all.insert(number, kept);
        let slot = match shard.span.database() {
            // A request for the next part names no database, so it must be routed by this shard's own slot.
            Some(_) => shard.span.first_slot(),
            None => kv::slot_of_query(&read.query).unwrap_or_default(),
        };
        Served::answer(Answer::Part {
            tokens: part.tokens,
            rest: Some(Rest { slot, number, at }),
        })
    }

    /// Serves the next part; `None` unless the snapshot is here. The last part drops the snapshot.
    pub(crate) fn go_on(&self, rest: Rest, now_us: u64) -> Option<Served> {
        let (shared, mut all) = (self.kept.clone(), self.kept.lock());
        let kept = all.get_mut(&rest.number)?;
        kept.asked_us = now_us;
        let (spaces, time, query) = (kept.spaces, kept.time, kept.query.clone());
        let reading = Reading::of(Arc::clone(&kept.view), move |view| {
            let part = kv::part(view, spaces, time, &query, Some(rest.at))?;
            let answer = part.map_or(Answer::Nil, |part| Answer::Part {
                tokens: part.tokens,
                rest: part.next.map(|at| Rest { at, ..rest }),
            });
            if matches!(answer, Answer::Part { rest: None, .. }) {
                shared.lock().remove(&rest.number);
            }
            Ok(Found::Answer(answer, KeyCounts::default()))
        });
        Some(Served::Job(reading, JobKind::Medium))
    }

    /// Drops the replies that have been idle for too long.
    pub(crate) fn tick(&self, now_us: u64) {
        self.kept
            .lock()
            .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < IDLE_US_MAX);
    }
}
