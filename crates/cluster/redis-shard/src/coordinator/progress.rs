//! Extends the timeouts of cross-shard transactions for as long as they make progress (O5), so that a long queue or a large
//! value does not fail a client's command, while an outage still does.
//!
//! The coordinator of two-phase commit runs transactions in *batches*, and calls each transaction a `Member`. If a batch
//! fails, for example because a lock is refused, its transactions are retried in a later one. What counts as progress
//! depends on where a transaction is:
//!
//! - In a batch: that batch advances. Merely beginning a retry does not count, or retries could go on for ever.
//! - Queued for its first attempt: any batch that is not a retry advances, so the queue is moving.
//! - Queued after a failed attempt (*delayed*): there is *evidence* that the cause is passing. A shard has reported progress
//!   on a request, a long transaction or a commit decision is being worked on, or another delayed transaction has committed.
//! - Waiting for a certain shard: that shard reports progress.
//!
//! A connection's transactions run in order, so one that is queued behind another of its connection is judged like that one.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::BatchId;
use quorate_store::redis_hooks::{Renew, Timeouts};

use super::batch::Phase;
use super::leader::Coordinator;
use super::member::Member;

/// A transaction gets no more time after this long, or after so many failed batches. Its keys may change between any two of
/// its time slices, so work alone does not prove that it will end.
const RENEWED_US_MAX: u64 = 600_000_000;
const FAILURES_MAX: u32 = 8;

impl Coordinator {
    pub(super) fn unanswered(&self) -> impl Iterator<Item = &Member> {
        let in_batches = self.batches.iter().flat_map(|batch| batch.members());
        in_batches
            .chain(&self.queue.waiting)
            .filter(|member| !member.is_answered())
    }

    pub(super) fn progressed(&mut self, id: BatchId, at_us: u64) {
        if let Some(batch) = self.batches.iter_mut().find(|batch| batch.id == id) {
            batch.progress_us = batch.progress_us.max(at_us);
            self.evidence_us = self.evidence_us.max(at_us);
        }
    }

    pub(super) fn is_stalled(&self, id: BatchId, since_us: u64) -> bool {
        let mut batches = self.batches.iter();
        batches.any(|batch| batch.id == id && batch.progress_us < since_us)
    }

    /// Passes the time of each transaction's last progress to `renew`, which extends its timeout. `log_us` is when the
    /// coordinator's own log last made progress.
    pub(super) fn renew(&mut self, log_us: u64, timeouts: Timeouts, renew: &mut Renew<'_>) {
        let now_us = timeouts.now_us;
        let mut renew_member = |member: &mut Member, progress_us: u64| {
            if member.failures <= FAILURES_MAX && now_us < member.since_us + RENEWED_US_MAX {
                member.renew(progress_us, renew);
            }
        };
        // A new leader begins no batch before it has applied its log.
        let mut working_us = if self.decisions.are_loaded {
            self.committed_us
        } else {
            log_us
        };
        // The connections with a transaction that is delayed or waits for a shard. The queue's progress does not count for
        // them.
        let mut held_up = BTreeSet::new();
        for batch in &mut self.batches {
            let at_work_us = match batch.phase {
                Phase::Deciding { since_us, .. } => log_us * u64::from(log_us > since_us),
                Phase::Running { since_us, .. } if now_us > since_us + timeouts.tick_us => now_us,
                _ if batch.is_at_long_work(now_us) => now_us,
                _ => 0,
            };
            batch.progress_us = batch.progress_us.max(at_work_us);
            self.evidence_us = self.evidence_us.max(at_work_us);
            let is_delayed = batch.is_delayed();
            for member in &mut batch.admitted.members {
                // The start of a batch is no progress for a transaction whose last batch has failed.
                let is_new = is_delayed && batch.progress_us <= batch.created_us;
                renew_member(member, if is_new { 0 } else { batch.progress_us });
                held_up.extend(is_delayed.then_some(member.origin));
            }
            working_us = working_us.max(if is_delayed { 0 } else { batch.progress_us });
        }
        // The connections that wait for an unresponsive shard, and for each waiting connection its shard's last progress.
        let (mut set_aside, mut awaiting) = (BTreeSet::new(), BTreeMap::new());
        for member in &mut self.queue.waiting {
            let is_unanswered =
                (member.waits_for).is_some_and(|shard| self.queue.unresponsive.contains_key(&shard));
            set_aside.extend(is_unanswered.then_some(member.origin));
            held_up.extend((member.is_delayed() || member.waits_for.is_some()).then_some(member.origin));
            if let Some(shard_us) = member
                .waits_for
                .and_then(|shard| self.queue.awaited_us.get(&shard))
            {
                awaiting.entry(member.origin).or_insert(*shard_us);
            }
            if let Some(shard_us) = awaiting.get(&member.origin) {
                renew_member(member, *shard_us);
            }
            if set_aside.contains(&member.origin) {
                continue;
            }
            let is_held_up = held_up.contains(&member.origin);
            renew_member(
                member,
                self.evidence_us.max(if is_held_up { 0 } else { working_us }),
            );
        }
    }
}
