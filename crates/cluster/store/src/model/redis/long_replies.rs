//! Streams replies that are too long for one message.
//!
//! The leader keeps a snapshot, and reads the next part each time it is asked. So the reply shows the collection at one
//! moment, and neither side has all of it in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model_common::Spaces;
use quorate_model_redis::{self as kv, KeyCounts, Part, ReadTime};
use quorate_proto::{Answer, Outcome, Query, Rest};

use crate::model::reading::{Found, Reading, Step};
use crate::model::verdicts::Served;
use crate::pending::waiters::PendingRead;
use crate::records::descriptor::Descriptor;
use quorate_storage::engine::Snapshot;

/// The most long replies in progress at a time. Further ones must wait.
const KEPT_MAX: usize = 64;
/// A reply whose next part is not requested for this long is dropped.
const IDLE_US_MAX: u64 = 60_000_000;

/// The replies under way.
pub(crate) struct LongReplies {
    next: u64,
    kept: BTreeMap<u64, Kept>,
}

struct Kept {
    view: Snapshot,
    spaces: Spaces,
    time: ReadTime,
    query: Query,
    asked_us: u64,
}

impl LongReplies {
    /// `first` is the first reply's number. It must differ between processes, so that none mistakes another's reply for
    /// its own.
    pub(crate) fn new(first: u64) -> Self {
        Self {
            next: first,
            kept: BTreeMap::new(),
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
        if self.kept.len() >= KEPT_MAX {
            return Served::Done(Outcome::Busy);
        }
        *counts += part.counts;
        let number = self.next;
        self.next = number.wrapping_add(1);
        let kept = Kept {
            view: view(),
            spaces,
            time,
            query: read.query.clone(),
            asked_us: now_us,
        };
        self.kept.insert(number, kept);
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

    /// Serves the next part, or nil if the snapshot is gone. A repeated question gets the same part.
    pub(crate) fn go_on(&mut self, rest: Rest, now_us: u64) -> Served {
        let Some(kept) = self.kept.get_mut(&rest.number) else {
            return Served::answer(Answer::Nil);
        };
        kept.asked_us = now_us;
        let (spaces, time, query) = (kept.spaces, kept.time, kept.query.clone());
        Served::Reading(Reading::of(Arc::clone(&kept.view), move |view| {
            let part = kv::part(view, spaces, time, &query, Some(rest.at))?;
            Ok(Found::Step(Step::Next(part.map_or(Answer::Nil, |part| {
                Answer::Part {
                    tokens: part.tokens,
                    rest: part.next.map(|at| Rest { at, ..rest }),
                }
            }))))
        }))
    }

    /// Drops the snapshot once the last part has been read.
    pub(crate) fn part_read(&mut self, asked: Rest, answer: &Answer) {
        if matches!(answer, Answer::Part { rest: None, .. }) {
            self.kept.remove(&asked.number);
        }
    }

    /// Drops the replies that have been idle for too long.
    pub(crate) fn tick(&mut self, now_us: u64) {
        self.kept
            .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < IDLE_US_MAX);
    }
}
