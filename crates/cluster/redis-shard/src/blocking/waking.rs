//! Registers blocked clients (BLPOP and the like) at a shard's leader, and wakes them when a *dry run* of their commands,
//! whose changes are discarded, shows that they would find something (rules W). These are methods of the `Sequencer`, the
//! leader's concurrency control. See `waits` for an overview.
//!
//! Codes such as W1 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use quorate_model_redis::slots_of_run;
use quorate_proto::{Answer, CommandError, Query, Wait};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;
use quorate_store::Times;
use quorate_store::redis_hooks::{JobKind, PendingRead, Searcher, ShardState, Wake};

use crate::blocking::dry_run::{Candidates, DryRun, DryRunResult, WaitId, takes};
use crate::blocking::reservations::{Reservation, lines_of};
use crate::blocking::waits::is_over;
use crate::sequencer::{Sequencer, next_time};

impl Sequencer {
    /// Takes a read that is answered from the leader's memory and not from rows (`Served::Kept`), after leadership was
    /// confirmed. It blocks a client, or concerns a blocked client, a lock, or the running script.
    pub(crate) fn serve(&mut self, shard: &ShardState<'_>, times: Times, read: PendingRead) {
        let answer = match &read.query {
            // The shard was split after the client's node had grouped the keys. The client looks at all of them, and
            // groups them anew if it finds nothing.
            Query::Wait(wait)
                if wait.database == 0
                    && !slots_of_run(&wait.run).all(|slot| shard.descriptor.has_slot(slot)) =>
            {
                Answer::Ok
            }
            Query::Wait(wait) => {
                if let Some(replaced) = self.waits.block(Arc::new(Wait::clone(wait)), read) {
                    self.output.answer(replaced, Answer::Nil);
                }
                return;
            }
            Query::Replicas { wanted } => return self.waits.count(*wanted, shard.raft.commit(), read),
            Query::Leave { seed, slot } => {
                for waiter in self.waits.leave(*seed, *slot) {
                    self.output.answer(waiter, Answer::Nil);
                }
                Answer::Ok
            }
            Query::Release(release) => self.take_release(shard, release).into(),
            Query::KillScript => self.kill_script(times),
            query => unreachable!("{query:?} is answered from the rows"),
        };
        self.output.answer(read.waiter, answer);
    }

    /// Whether clients are blocked or have reservations. If so, each turn (event-loop iteration) of the replica must
    /// end with [`Sequencer::wake`].
    #[inline]
    pub(crate) fn has_blocked(&self) -> bool {
        !self.waits.is_empty() || !self.yielding.is_empty()
    }

    /// Forgets the blocked clients of a store whose connection broke. That store sends their requests again.
    pub(crate) fn peer_down(&mut self, store: StoreId) {
        self.waits.peer_down(store);
    }

    /// W1: wakes the clients that would find something, first come first served.
    pub(crate) fn wake(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<(), EngineError> {
        self.answer_replica_waits(shard, times);
        if let Some(result) = self.waits.dry_run.take()? {
            self.finish_dry_run(times, result);
        }
        // A cross-shard transaction is acknowledged before its shards apply it. A new client that was woken for what such
        // a transaction has removed would find nothing, and miss the writes until it waits again (W5).
        let (locks, clients) = (&self.locks, &self.waits.clients);
        let is_early =
            |wait_id: &WaitId| locks.may_have_committed(&clients[wait_id].wait, shard.applied.index);
        let (early, due) = std::mem::take(&mut self.waits.candidates.new)
            .into_iter()
            .partition(is_early);
        self.waits.candidates.new = due;
        let result = self.dry_run_candidates(searcher, shard, times);
        self.waits.try_later(Candidates {
            new: early,
            ..Candidates::default()
        });
        result
    }

    fn dry_run_candidates(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<(), EngineError> {
        let waits = &mut self.waits;
        // While a job dry-runs earlier waits, the elements that they will find must not be reserved for others.
        if waits.dry_run.is_under_way()
            || waits.next(&waits.candidates, (0, 0)).is_none()
            || !DryRun::can_reserve(waits.reservations.given().len())
        {
            return Ok(());
        }
        let dry_run = DryRun {
            spaces: shard.descriptor.spaces(),
            time: next_time(shard, times),
            sessions: *shard.sessions,
        };
        let given = waits.reservations.given().iter();
        let reserved = given.map(|reservation| &*reservation.wait);
        let result = searcher.try_here(|rows| {
            dry_run.run(rows, reserved, waits.candidates.clone(), |left, after| {
                waits.next(left, after)
            })
        })?;
        if let Some(result) = result {
            waits.candidates = Candidates::default();
            self.finish_dry_run(times, result);
        } else {
            self.begin_dry_run(searcher, shard, dry_run);
        }
        Ok(())
    }

    /// Starts the dry run as a background job. Changes in the meantime are recorded for the next one.
    fn begin_dry_run(&mut self, searcher: &mut dyn Searcher, shard: &ShardState<'_>, dry_run: DryRun) {
        let waits = &mut self.waits;
        let given = waits.reservations.given().iter();
        let reserved: Vec<_> = given.map(|reservation| Arc::clone(&reservation.wait)).collect();
        let (copies, candidates) = (waits.copy_candidates(), std::mem::take(&mut waits.candidates));
        waits.in_dry_run.clone_from(&candidates);
        let wake = Wake::Replica(shard.descriptor.shard);
        waits.dry_run = searcher.begin_search(JobKind::Short, wake, move |rows| {
            let mut rest = copies.iter().map(|(wait_id, wait)| (*wait_id, &**wait));
            let reserved = reserved.iter().map(|wait| &**wait);
            dry_run.run(rows, reserved, candidates, |left, _| {
                rest.find(|(wait_id, wait)| {
                    left.new.contains(wait_id) || lines_of(wait).any(|line| left.changed.contains(&line))
                })
            })
        });
    }

    fn finish_dry_run(&mut self, times: Times, result: DryRunResult) {
        self.waits.in_dry_run = Candidates::default();
        self.waits.try_later(result.left);
        for (wait_id, panic) in result.failed {
            self.output.panics.push(panic);
            if let Some(client) = wait_id.and_then(|wait_id| self.waits.remove(wait_id)) {
                self.output
                    .answer(client.read.waiter, Answer::Error(CommandError::Internal));
            }
        }
        for (wait_id, is_reserved) in result.woken {
            let Some(client) = self.waits.remove(wait_id) else {
                // The client left while the job ran, so its element is free for another. All keys are tried again.
                self.waits.note(&[], true);
                continue;
            };
            let reservation = Reservation::new(&client, times.mono_us);
            if is_reserved {
                self.waits.reservations.give(reservation);
            } else if !takes(&client.wait)
                && self
                    .waits
                    .ready
                    .written_for(&client.wait, client.arrival)
                    .next()
                    .is_some()
            {
                // An XREAD takes nothing and needs no reservation, but later writes must still let its read go first.
                self.waits.expect(reservation);
            }
            self.output.answer(client.read.waiter, Answer::Ok);
        }
    }

    /// Answers each WAIT that has enough replicas, or whose own timeout has passed.
    fn answer_replica_waits(&mut self, shard: &ShardState<'_>, times: Times) {
        for count in std::mem::take(&mut self.waits.replica_waits) {
            let members = shard.descriptor.membership.members.iter().map(|(id, _)| *id);
            let others = members.filter(|id| *id != shard.descriptor.replica);
            let progress = others.filter_map(|id| shard.raft.progress(id));
            let have = progress
                .filter(|progress| progress.matched >= count.index)
                .count() as u32;
            if have >= count.wanted || is_over(&count.read, times) {
                self.output.answer(count.read.waiter, Answer::Int(have.into()));
            } else {
                self.waits.replica_waits.push(count);
            }
        }
    }
}
