//! Answers the waits that a leader holds (rules W).

use std::sync::Arc;

use quorate_proto::{Answer, Query, Wait};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::Redis;
use super::promises::lines_of;
use super::trial::{Trial, Tried, Untried};
use super::waits::{Held, is_over};
use crate::model::context::ShardState;
use crate::model::verdicts::Returned;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Searcher;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::time::Times;

/// After this time a promise ends, because its client may be gone without a word.
const PROMISE_US: u64 = 500_000;

impl Redis {
    /// Takes a read that concerns those who wait, a hold, or the script that runs.
    pub(crate) fn adopt_read(
        &mut self,
        shard: &ShardState<'_>,
        times: Times,
        read: PendingRead,
    ) -> Vec<Returned> {
        let mut returned = Vec::new();
        match &read.query {
            Query::Wait(_) | Query::Replicas { .. } if !shard.serves() => returned.push(Returned::Read(read)),
            Query::Wait(wait) => self.waits.hold(Arc::new(Wait::clone(wait)), read),
            Query::Replicas { wanted } => self.waits.count(*wanted, shard.raft.commit(), read),
            Query::Leave { seed, .. } => {
                let left = self.waits.leave(*seed).into_iter();
                returned.extend(left.map(|waiter| Returned::Answered(waiter, Answer::Nil)));
                returned.push(Returned::Answered(read.waiter, Answer::Ok));
            }
            Query::Release(release) => {
                returned.push(Returned::Answered(read.waiter, self.take_release(shard, release)))
            }
            Query::KillScript => returned.push(Returned::Answered(read.waiter, self.kill_script(times))),
            query => unreachable!("{query:?} is answered at once"),
        }
        returned
    }

    #[inline]
    pub(crate) fn has_waits(&self) -> bool {
        !self.waits.is_empty()
    }

    pub(crate) fn take_waits(&mut self) -> Vec<PendingRead> {
        self.waits.take_all()
    }

    pub(crate) fn peer_down(&mut self, store: StoreId) {
        self.waits.peer_down(store);
    }

    /// W1: wakes the clients that would find something, first come first served.
    pub(crate) fn wake(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<Vec<Returned>, EngineError> {
        let mut woken = self.answer_counts(shard, times);
        if let Some(tried) = self.waits.trial.take()? {
            self.take_tried(times, tried, &mut woken);
        }
        let waits = &mut self.waits;
        // While a job tries earlier ones out, nobody may be promised what they will find.
        if waits.trial.is_under_way()
            || waits.next(&waits.untried, (0, 0)).is_none()
            || !Trial::can_promise(waits.promises.given().len())
        {
            return Ok(woken);
        }
        let trial = Trial {
            spaces: shard.descriptor.spaces(),
            time: shard.next_time(times),
            sessions: *shard.sessions,
        };
        let promised = waits.promises.given().iter().map(|promise| &*promise.wait);
        let tried = searcher.try_here(|rows| {
            trial.run(rows, promised, waits.untried.clone(), |left, after| {
                waits.next(left, after)
            })
        })?;
        if let Some(tried) = tried {
            waits.untried = Untried::default();
            self.take_tried(times, tried, &mut woken);
        } else {
            self.begin_trial(searcher, shard, trial);
        }
        Ok(woken)
    }

    /// Has a job try the waits out. What changes meanwhile is noted for the next trial.
    fn begin_trial(&mut self, searcher: &mut impl Searcher, shard: &ShardState<'_>, trial: Trial) {
        let waits = &mut self.waits;
        let promised: Vec<_> = waits
            .promises
            .given()
            .iter()
            .map(|promise| Arc::clone(&promise.wait))
            .collect();
        let (copies, untried) = (waits.copy_untried(), std::mem::take(&mut waits.untried));
        waits.new_on_trial.clone_from(&untried.new);
        let wake = Wake::Replica(shard.descriptor.shard);
        waits.trial = searcher.begin_search(JobKind::Short, wake, move |rows| {
            let mut rest = copies.iter().map(|(turn, wait)| (*turn, &**wait));
            trial.run(rows, promised.iter().map(|wait| &**wait), untried, |left, _| {
                rest.find(|(turn, wait)| {
                    left.new.contains(turn) || lines_of(wait).any(|line| left.changed.contains(&line))
                })
            })
        });
    }

    fn take_tried(&mut self, times: Times, tried: Tried, woken: &mut Vec<Returned>) {
        self.waits.new_on_trial.clear();
        self.waits.try_later(tried.left);
        for (turn, panic) in tried.failed {
            let held = turn.and_then(|turn| self.waits.remove(turn));
            woken.push(Returned::Panicked(
                held.map_or(Waiter::None, |held| held.read.waiter),
                panic,
            ));
        }
        for (turn, is_promised) in tried.woken {
            let Some(Held { wait, read }) = self.waits.remove(turn) else {
                // It has left while the job ran, so what it would have taken is there for another.
                self.waits.note(&[], true);
                continue;
            };
            if is_promised {
                let store = match read.waiter {
                    Waiter::Peer { store, .. } => Some(store),
                    _ => None,
                };
                self.waits.promises.give(wait, times.mono_us + PROMISE_US, store);
            }
            woken.push(Returned::Answered(read.waiter, Answer::Ok));
        }
    }

    fn answer_counts(&mut self, shard: &ShardState<'_>, times: Times) -> Vec<Returned> {
        let mut answered = Vec::new();
        for count in std::mem::take(&mut self.waits.counts) {
            let members = shard.descriptor.membership.members.iter().map(|(id, _)| *id);
            let others = members.filter(|id| *id != shard.descriptor.replica);
            let progress = others.filter_map(|id| shard.raft.progress(id));
            let have = progress
                .filter(|progress| progress.matched >= count.index)
                .count() as u32;
            if have >= count.wanted || is_over(&count.read, times) {
                answered.push(Returned::Answered(count.read.waiter, Answer::Int(have.into())));
            } else {
                self.waits.counts.push(count);
            }
        }
        answered
    }
}
