//! Counts the subscribers that will get a PUBLISH. That number is the command's reply, and the shard's leader adds it to the
//! command before it proposes it.
//!
//! Usually that is done when the write arrives. If matching its channels against the subscribed patterns would take the
//! event loop too long, the write is *incomplete*. It then waits in the leader's main queue, while background jobs do the
//! matching (E15).
//!
//! Codes such as E15 name rules in `docs/internals/rules.md`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_model_redis::commands::{count_receivers, publishes};
use quorate_proto::Op;
use quorate_storage::ShardId;
use quorate_store::redis_hooks::{QueuedWrite, Searcher, Wake};

use crate::pubsub::audience::Audience;
use crate::pubsub::patterns::Matcher;

/// The most queued writes that are counted together. None of them goes on before all are done.
const WRITES_MAX: usize = 64;

/// The counting for the first writes of a queue.
#[derive(Debug, Default)]
pub(crate) struct Receivers {
    matcher: Matcher,
    /// For each channel, its receivers once they are known.
    counts: BTreeMap<Bytes, Option<u64>>,
    /// The position in the queue after the last of these writes. A later one may follow a subscription that the counts lack.
    end: u64,
}

/// Adds its number of receivers to each command of a write that publishes. Returns whether `receivers` knew them all.
#[inline]
pub(crate) fn complete(op: &mut Op, receivers: impl FnMut(&[u8], bool) -> Option<u64>) -> bool {
    let has_message = op
        .commands()
        .is_some_and(|(_, run)| run.commands.iter().any(|args| publishes(args)));
    let Some(run) = has_message.then(|| op.run_mut()).flatten() else {
        return true;
    };
    let (receivers, is_known) = (RefCell::new(receivers), Cell::new(true));
    run.commands.iter_mut().all(|args| {
        count_receivers(args, &|channel, is_sharded| {
            let count = receivers.borrow_mut()(channel, is_sharded);
            is_known.set(count.is_some());
            count.unwrap_or(0)
        });
        is_known.get()
    })
}

impl Receivers {
    /// Whether a job is at work.
    pub(crate) fn awaits_job(&self) -> bool {
        self.matcher.awaits_job()
    }

    /// Completes the first `writes` of a queue, or begins the next job for them. They follow the position `start`.
    pub(crate) fn count(
        &mut self,
        searcher: &mut dyn Searcher,
        (shard, audience): (ShardId, &Audience),
        (start, writes): (u64, &mut VecDeque<QueuedWrite>),
    ) {
        let Self { matcher, counts, end } = self;
        matcher.collect();
        for (channel, patterns) in matcher.done.drain(..) {
            let count = audience.receivers_with(&channel, &patterns);
            counts.insert(channel, Some(count));
        }
        while matcher.is_idle() {
            let counted = writes.iter_mut().take(end.saturating_sub(start) as usize);
            for queued in counted.filter(|queued| queued.is_incomplete) {
                queued.is_incomplete = !complete(&mut queued.op, |channel, is_sharded| match is_sharded {
                    true => Some(audience.receivers(channel, is_sharded)),
                    false => *counts.get(channel)?,
                });
            }
            counts.clear();
            if !writes.front().is_some_and(|first| first.is_incomplete) {
                return;
            }
            *end = start + writes.len().min(WRITES_MAX) as u64;
            for queued in (writes.iter_mut().take(WRITES_MAX)).filter(|queued| queued.is_incomplete) {
                complete(&mut queued.op, |channel, is_sharded| {
                    counts.extend((!is_sharded).then(|| (Bytes::copy_from_slice(channel), None)));
                    Some(0)
                });
            }
            counts.keys().for_each(|channel| matcher.push(channel.clone()));
        }
        matcher.go_on(searcher, Wake::Replica(shard), audience.patterns());
    }
}
