//! Decides at a shard's leader which locks a *batch* (cross-shard transactions that commit together) gets when its
//! coordinator asks with `LockSlots`, and whether the request waits for the others (C17). A lock is *marked* at once, so
//! that later requests wait, and granted when the earlier ones have completed.
//!
//! An ordinary batch never waits for one whose commit is undecided. It does without the lock, and its coordinator takes the
//! transactions that need it out of the batch. Only one batch in the cluster at a time may wait, so no cycle can form.
//!
//! A batch that asks for the first time has no *lock token* yet: the shard and term under which it was granted earlier
//! locks. A *lane* is its place at the coordinator. Lanes count from 1; lane 0 is an old format, whose batches always wait.
//!
//! Codes such as C17 name rules in `docs/internals/rules.md`.

use quorate_proto::{BatchId, Lock, LockSlots};
use quorate_raft::Term;
use quorate_store::redis_hooks::ShardState;

use super::footprint::asked_by;
use super::gate::Passage;
use super::locks::{Batch, Phase, SlotLocks, lane_of, lock_token_of};
use crate::sequencer::Sequencer;
use crate::two_phase::LockResult;

/// What keeps a batch from getting a lock now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// A batch that only has to be finished here.
    Decided,
    /// Another batch, or a request that has waited longer.
    Lasting,
}

/// Whether the existence of `new` shows that its coordinator has given up `old`, unless that is decided. A coordinator runs
/// one batch at a time in each *lane*.
fn supersedes(new: BatchId, old: BatchId) -> bool {
    lane_of(new) == lane_of(old) && old < new || new.coordinator == old.coordinator && old.term < new.term
}

impl Sequencer {
    /// Marks the locks of a `LockSlots`, so that later requests for them wait.
    pub(super) fn mark(&mut self, shard: &ShardState<'_>, lock: &LockSlots, deadline_us: u64) -> Passage {
        let (id, lane) = (lock.batch, lane_of(lock.batch));
        let is_new = |locks: &SlotLocks| {
            lock.lock_token.is_none() && Some(&id) > locks.ended.get(&lane) && locks.position(id).is_none()
        };
        while is_new(&self.locks)
            && let Some(abandoned) =
                (self.locks.batches.iter()).position(|old| old.is_unprepared() && supersedes(id, old.id))
        {
            self.end_batch(shard, abandoned);
        }
        let (is_new, locks) = (is_new(&self.locks), &mut self.locks);
        let lock_token = lock.lock_token.unwrap_or(lock_token_of(shard));
        if is_new && let Some(other) = locks.batches.iter_mut().find(|other| lane_of(other.id) == lane) {
            if other.id > id {
                return Passage::Answer(LockResult::Lost.into());
            }
            // The lane's previous batch is still prepared. A shard has only one row for a lane's Prepare, so this one
            // waits.
            other.is_awaited = true;
            return Passage::Wait(Vec::new());
        }
        if !is_new && locks.unbroken(shard, id, lock_token).is_none() || !shard.serves() {
            return Passage::Answer(LockResult::Lost.into());
        }

        // C19: once followers serve reads in this term, a key's lock is widened to its slot. A follower reads at any later
        // index, and could otherwise see a locked key from before the batch together with a later write in its slot.
        let is_by_slot = locks.serves_followers_in == shard.raft.term();
        let widened = |asked| match asked {
            Lock::Key { slot, .. } if is_by_slot => Lock::Slot(slot),
            asked => asked,
        };
        let asked = Vec::from_iter(
            asked_by(lock, shard.descriptor)
                .into_iter()
                .map(|(_, asked)| asked),
        );
        let (mut free, mut refused, mut must_wait) = (Vec::new(), Vec::new(), false);
        let own = locks.position(id);
        for &asked in &asked {
            // What the batch has already is not widened: another one may have a key of that slot by now.
            let has_it = own.is_some_and(|at| locks.batches[at].marked.covers(asked));
            let wanted = if has_it { asked } else { widened(asked) };
            match locks.obstacle(id, asked, wanted) {
                None => free.push(wanted),
                Some(Obstacle::Lasting) if !lock.waits && id.lane > 0 => refused.push(asked),
                Some(_) => must_wait = true,
            }
        }
        if must_wait {
            return Passage::Wait(asked.into_iter().map(widened).collect());
        }
        if free.is_empty() && !refused.is_empty() {
            return Passage::Answer(LockResult::Busy.into());
        }

        // The lock must not time out while the coordinator waits for this answer. It follows each renewal of the deadline.
        let phase = Phase::Locked {
            until_us: deadline_us,
        };
        let at = own.unwrap_or_else(|| {
            (locks.begun, locks.open_in) = (locks.begun + 1, Term(0));
            locks.counts.begun += 1;
            locks.batches.push(Batch::new(id, locks.begun, phase));
            locks.batches.len() - 1
        });
        let batch = &mut locks.batches[at];
        batch.phase = phase;
        batch.marked.extend(free);
        batch.refused.extend(refused);
        Passage::Pass
    }
}

impl SlotLocks {
    /// What keeps a batch from marking `lock`, when it has asked for `asked`.
    fn obstacle(&mut self, id: BatchId, asked: Lock, lock: Lock) -> Option<Obstacle> {
        let own = self.position(id).map(|at| &self.batches[at]);
        match own {
            Some(own) if own.refused.contains(asked) => return Some(Obstacle::Lasting),
            Some(own) if own.marked.covers(asked) => return None,
            _ => {}
        }
        // Parked requests may be waiting for this very batch, so they hold up only a new one.
        let is_wanted = own.is_none() && self.queue.wanted.conflicts_with(lock);
        let mut obstacle = None;
        for other in &mut self.batches {
            if other.id != id && other.marked.conflicts_with(lock) {
                other.is_awaited = true;
                if !other.is_decided {
                    return Some(Obstacle::Lasting);
                }
                obstacle = Some(Obstacle::Decided);
            }
        }
        obstacle.or(is_wanted.then_some(Obstacle::Lasting))
    }
}
