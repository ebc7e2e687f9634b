//! The sequencer's handling of blocked clients: registers them, and wakes them when a dry run shows that their commands
//! would find something (rules W). See `waits` for an overview.

use std::sync::Arc;

use quorate_proto::{Answer, CommandError, Query, Wait};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::promises::lines_of;
use super::sequencer::Sequencer;
use super::trial::{Trial, Tried, Untried};
use super::waits::{BlockedClient, is_over};
use crate::model::context::ShardState;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Searcher;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::time::Times;

/// A reservation ends after this time, because its client may have gone without notice.
const PROMISE_US: u64 = 500_000;

impl Sequencer {
    /// Takes a confirmed read for which the model has said `Served::ForSequencer`. It blocks a client, or concerns a blocked
    /// client, a lock, or the running script.
    pub(crate) fn serve(&mut self, shard: &ShardState<'_>, times: Times, read: PendingRead) {
        let answer = match &read.query {
            Query::Wait(wait) => return self.waits.block(Arc::new(Wait::clone(wait)), read),
            Query::Replicas { wanted } => return self.waits.count(*wanted, shard.raft.commit(), read),
            Query::Leave { seed, .. } => {
                for waiter in self.waits.leave(*seed) {
                    self.output.answer(waiter, Answer::Nil);
                }
                Answer::Ok
            }
            Query::Release(release) => self.take_release(shard, release),
            Query::KillScript => self.kill_script(times),
            query => unreachable!("{query:?} is answered from the rows"),
        };
        self.output.answer(read.waiter, answer);
    }

    /// Whether clients are blocked or have reservations. If so, each turn of the replica must end with
    /// [`Sequencer::wake`].
    #[inline]
    pub(crate) fn has_blocked(&self) -> bool {
        !self.waits.is_empty()
    }

    /// Forgets the blocked clients of a store whose connection broke. That store sends their requests again.
    pub(crate) fn peer_down(&mut self, store: StoreId) {
        self.waits.peer_down(store);
    }

    /// W1: wakes the clients that would find something, first come first served.
    pub(crate) fn wake(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<(), EngineError> {
        self.answer_counts(shard, times);
        if let Some(tried) = self.waits.trial.take()? {
            self.take_tried(times, tried);
        }
        let waits = &mut self.waits;
        // While a job dry-runs earlier waits, the elements that they will find must not be reserved for others.
        if waits.trial.is_under_way()
            || waits.next(&waits.untried, (0, 0)).is_none()
            || !Trial::can_promise(waits.promises.given().len())
        {
            return Ok(());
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
            self.take_tried(times, tried);
        } else {
            self.begin_trial(searcher, shard, trial);
        }
        Ok(())
    }

    /// Starts the dry run as a background job. Changes in the meantime are recorded for the next one.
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

    fn take_tried(&mut self, times: Times, tried: Tried) {
        self.waits.new_on_trial.clear();
        self.waits.try_later(tried.left);
        for (turn, panic) in tried.failed {
            self.output.panics.push(panic);
            if let Some(client) = turn.and_then(|turn| self.waits.remove(turn)) {
                self.output
                    .answer(client.read.waiter, Answer::Error(CommandError::Internal));
            }
        }
        for (turn, is_promised) in tried.woken {
            let Some(BlockedClient { wait, read }) = self.waits.remove(turn) else {
                // The client left while the job ran, so its element is free for another.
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
            self.output.answer(read.waiter, Answer::Ok);
        }
    }

    /// Answers each WAIT that has enough replicas, or whose own timeout has passed.
    fn answer_counts(&mut self, shard: &ShardState<'_>, times: Times) {
        for count in std::mem::take(&mut self.waits.counts) {
            let members = shard.descriptor.membership.members.iter().map(|(id, _)| *id);
            let others = members.filter(|id| *id != shard.descriptor.replica);
            let progress = others.filter_map(|id| shard.raft.progress(id));
            let have = progress
                .filter(|progress| progress.matched >= count.index)
                .count() as u32;
            if have >= count.wanted || is_over(&count.read, times) {
                self.output.answer(count.read.waiter, Answer::Int(have.into()));
            } else {
                self.waits.counts.push(count);
            }
        }
    }
}
