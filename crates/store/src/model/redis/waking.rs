//! Answers the waits that a leader holds (rules W).

use bytes::Bytes;
use quorate_keyspace::waits::{Prospect, try_out};
use quorate_keyspace::{self as kv, EntryTime};
use quorate_proto::{Answer, Op, Query, SessionWrite, Wait};
use quorate_shard::{Txn, sessions};
use quorate_storage::StoreId;
use quorate_storage::engine::{EngineError, View};

use super::Redis;
use super::promises::lines_of;
use super::waits::{Held, is_over};
use crate::model::context::ShardState;
use crate::model::verdicts::Returned;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::time::Times;

/// The most promises of a shard. Each is tried out again whenever somebody may be woken.
const PROMISES_MAX: usize = 256;

/// After this time a promise ends, because its client may be gone without a word.
const PROMISE_US: u64 = 500_000;

/// Whether the command of a wait takes what it finds.
fn takes(wait: &Wait) -> bool {
    let mut specs = wait
        .run
        .commands
        .iter()
        .filter_map(|args| kv::commands::find(args.first()?));
    specs.any(|spec| spec.writes)
}

/// Whether it reads a stream. What it does not find, the next one may.
fn reads_stream(wait: &Wait) -> bool {
    let name = wait.run.commands.iter().flatten().next();
    name.is_some_and(|name| matches!(name.first(), Some(b'x' | b'X')))
}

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
            Query::Wait(wait) => self.waits.hold(wait.clone(), read),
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
        view: &impl View,
        shard: &ShardState<'_>,
        times: Times,
    ) -> Result<Vec<Returned>, EngineError> {
        let mut woken = self.answer_counts(shard, times);
        if self.waits.next((0, 0)).is_none() {
            return Ok(woken);
        }
        let spaces = shard.descriptor.spaces();
        let time = shard.next_time(times);
        let mut txn = Txn::new(view);
        for promise in self.waits.promises.given() {
            try_out(&mut txn, spaces, time, &promise.wait)?;
        }
        let mut last = (0, 0);
        while self.waits.promises.given().len() < PROMISES_MAX {
            let Some(turn) = self.waits.next(last) else {
                self.waits.changed.clear();
                break;
            };
            last = turn;
            let is_new = self.waits.new.remove(&turn);
            let wait = &self.waits.held[&turn].wait;
            let has_answer = is_new && has_answer(shard, &txn, time, wait)?;
            let prospect = if has_answer {
                Prospect::Something
            } else {
                try_out(&mut txn, spaces, time, wait)?
            };
            if prospect == Prospect::Something || prospect == Prospect::OtherType && is_new {
                let Some(Held { wait, read }) = self.waits.remove(turn) else {
                    continue;
                };
                if !has_answer && takes(&wait) {
                    let store = match read.waiter {
                        Waiter::Peer { store, .. } => Some(store),
                        _ => None,
                    };
                    self.waits.promises.give(wait, times.mono_us + PROMISE_US, store);
                }
                woken.push(Returned::Answered(read.waiter, Answer::Ok));
            } else if prospect == Prospect::Nothing && !reads_stream(wait) {
                // The keys are empty, so those behind it in their lines would find nothing either.
                for line in lines_of(wait) {
                    self.waits.changed.remove(&line);
                }
            }
        }
        Ok(woken)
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

/// Whether the command of a wait came with ONCE, and has run or never will.
fn has_answer(
    shard: &ShardState<'_>,
    txn: &Txn<'_>,
    time: EntryTime,
    wait: &Wait,
) -> Result<bool, EngineError> {
    let Some(session) = wait.session else {
        return Ok(false);
    };
    let (write, question) = (
        SessionWrite {
            session,
            fingerprint: 0,
        },
        Op::Settle { key: Bytes::new() },
    );
    let space = shard.descriptor.sessions;
    let standing = sessions::standing(
        |key| txn.get(key),
        space,
        shard.sessions,
        time.shard_ms,
        &write,
        &question,
    )?;
    Ok(matches!(standing, sessions::Standing::Settled(_)))
}
