//! Chooses which of the cross-shard transactions that wait at a coordinator enter a *batch*: a set of transactions that lock
//! their keys and commit together. A coordinator runs several batches at once.
//!
//! A transaction can run if no other batch has one of its locks or a transaction of its client's connection. Runnable
//! transactions that share a lock or a connection form a *group*, since they would have to wait for each other anyway. A
//! batch is as slow as its slowest transaction, so groups share a batch only if they are of the same [`Kind`].
//!
//! A `Member` is a transaction, its `origin` its client's connection, and its `needs` what must be locked and fetched for
//! it. A batch is *open* until its first locks are granted, and then takes the transactions that have come meanwhile.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model_redis::cross_shard::UnrecordedWrites;
use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_proto::Lock;
use quorate_storage::ShardId;
use quorate_store::redis_hooks::Progress;

use super::admitted::{Admitted, Kind};
use super::batch::Batch;
use super::io::{Environment, Outbox};
use super::member::{Member, Origin};
use super::pace::Pace;
use super::queue::Queue;

/// A batch admits no further transaction once it has this many, or once they are known to need `NEEDS_MAX` keys and
/// exactly-once sessions.
pub(super) const MEMBERS_MAX: usize = 256;
const NEEDS_MAX: usize = 2048;

/// A disjoint-set forest of transactions, by their positions.
#[derive(Default)]
struct Groups {
    /// Each one's parent, and for a root the kind of its group. A root is the first of its group.
    nodes: Vec<(usize, Kind)>,
    by_lock: BTreeMap<Lock, usize>,
    by_origin: BTreeMap<Origin, usize>,
}

impl Groups {
    fn add(&mut self, member: &Member, kind: Kind) {
        let new = self.nodes.len();
        self.nodes.push((new, kind));
        for lock in member.locks.iter() {
            let first = *self.by_lock.entry(lock).or_insert(new);
            self.unite(first, new);
        }
        let first = *self.by_origin.entry(member.origin).or_insert(new);
        self.unite(first, new);
    }

    fn unite(&mut self, one: usize, other: usize) {
        let [one, other] = [one, other].map(|at| self.root(at));
        let (root, child) = (one.min(other), one.max(other));
        self.nodes[root].1 = self.nodes[root].1.join(self.nodes[child].1);
        self.nodes[child].0 = root;
    }

    fn root(&self, mut at: usize) -> usize {
        while self.nodes[at].0 != at {
            at = self.nodes[at].0;
        }
        at
    }
}

impl Queue {
    /// Moves transactions to a batch, which is new or still open. `others` are the coordinator's other batches.
    pub(super) fn admit(
        &mut self,
        batch: &mut Admitted,
        (others, pace): (&VecDeque<Batch>, &Pace),
        env: &Environment<'_>,
        out: &mut Outbox,
    ) {
        if batch.members.first().is_some_and(|first| first.is_alone) {
            return;
        }
        let runnable = self.runnable(batch, (others, pace), env, out);
        if runnable.is_empty() {
            return self.waiting.retain(|member| !member.is_answered());
        }
        let mut groups = Groups::default();
        for (at, member) in batch.members.iter().enumerate() {
            groups.add(member, batch.kind);
            groups.unite(0, at);
        }
        runnable
            .iter()
            .for_each(|(at, kind)| groups.add(&self.waiting[*at], *kind));
        let mut chosen = BTreeSet::new();
        for ((at, _), node) in runnable.into_iter().zip(batch.members.len()..) {
            let (root, kind) = (groups.root(node), groups.nodes[0].1);
            // Node 0 is in the batch's own group; in a new batch it is the first runnable transaction. That group always
            // joins.
            if root == 0 || groups.nodes[root].1 == kind && !kind.is_apart && !kind.waits {
                chosen.insert(at);
                batch.is_mixed |= root > 0;
                batch.kind = kind;
            }
        }
        let Some(last) = chosen.last() else { return };
        let (taken, left): (Vec<_>, Vec<_>) =
            (self.waiting.drain(..=*last).enumerate()).partition(|(at, _)| chosen.contains(at));
        batch.members.extend(taken.into_iter().map(|(_, member)| member));
        for (_, member) in left.into_iter().rev().filter(|(_, member)| !member.is_answered()) {
            self.waiting.push_front(member);
        }
    }

    /// The positions and kinds of the first transactions that could join this batch.
    fn runnable(
        &mut self,
        batch: &Admitted,
        (others, pace): (&VecDeque<Batch>, &Pace),
        env: &Environment<'_>,
        out: &mut Outbox,
    ) -> Vec<(usize, Kind)> {
        let (now_us, members) = (env.times.mono_us, &batch.members);
        // The exactly-once writes in this batch. Their sessions have no answer until it commits.
        let mut unrecorded = UnrecordedWrites::default();
        for write in members.iter().flat_map(|member| member.transaction.sessions()) {
            unrecorded.add(write);
        }
        // The connections whose transactions cannot run now, because an earlier one is in another batch or is left waiting.
        let mut blocked =
            BTreeSet::from_iter(others.iter().flat_map(Batch::members).map(|member| member.origin));
        // C17: one batch in the cluster may wait for locks.
        let may_wait = env.is_first && !others.iter().any(Batch::waits_for_locks);
        let (mut runnable, mut reserved, mut needs) = (Vec::new(), LockSet::default(), 0);
        let mut waiting = std::mem::take(&mut self.waiting);
        for (at, next) in waiting.iter_mut().enumerate() {
            if members.len() + runnable.len() >= MEMBERS_MAX || needs >= NEEDS_MAX {
                break;
            }
            if next.is_answered() || blocked.contains(&next.origin) || now_us < next.paused_until_us {
                blocked.insert(next.origin);
                continue;
            }
            let waits = may_wait && next.must_wait_for_locks();
            let is_taken = |lock| {
                reserved.conflicts_with(lock) || others.iter().any(|other| other.locks.conflicts_with(lock))
            };
            let is_first = members.is_empty() && runnable.is_empty();
            // An open batch has already told its shards whether it waits.
            if next.is_alone && !is_first
                || waits && !members.is_empty() && !batch.kind.waits
                || next.locks.iter().any(is_taken)
            {
                // Keeps later transactions from taking its locks, so that it does not starve.
                if next.is_alone || waits || now_us >= next.since_us + pace.overtaking_us() {
                    reserved.extend(next.locks.iter());
                }
                blocked.insert(next.origin);
                continue;
            }
            let shards = self.shards_of(env, next);
            // C10: a retry of a write in this batch waits for a later batch, which finds the recorded answer.
            if next.waits_for.is_some() || next.transaction.sessions().any(|write| unrecorded.affect(write)) {
                blocked.insert(next.origin);
            } else if env.timeouts.expires_soon(next.since_us, next.deadline) {
                // Admission control: if it timed out in the batch, all transactions of the batch would have to run again.
                next.time_out(Progress::NotProposed, out);
            } else {
                next.transaction
                    .sessions()
                    .for_each(|write| unrecorded.add(write));
                let kind = Kind {
                    has_script: next.has_script,
                    slow_shard: shards.into_iter().rfind(|shard| pace.slow_shards.contains(shard)),
                    is_apart: next.is_apart,
                    waits,
                };
                runnable.push((at, kind));
                needs += next.needs.len();
                if next.is_alone {
                    break;
                }
            }
        }
        self.waiting = waiting;
        runnable
    }

    /// Works out what a transaction needs at first, and whether it must wait for an unresponsive shard. If not, returns
    /// its shards.
    fn shards_of(&self, env: &Environment<'_>, member: &mut Member) -> BTreeSet<ShardId> {
        if (member.waits_for).is_some_and(|shard| self.is_unresponsive(env, shard)) {
            return BTreeSet::new();
        }
        if member.needs.is_empty() {
            member.needs = member.transaction.needs();
            member.needs.extend_from_slice(&member.resumes_with);
        }
        member.divide_needs(env);
        let shards = BTreeSet::from_iter(member.needs.iter().map(|need| (env.shard_of)(need.slot())));
        member.waits_for = shards
            .iter()
            .copied()
            .find(|shard| self.is_unresponsive(env, *shard));
        shards
    }
}
