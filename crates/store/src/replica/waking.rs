//! Answers the waits that a leader holds (rules W).

use bytes::Bytes;
use quorate_proto::{Answer, Op, Outcome, SessionWrite, Wait};
use quorate_storage::engine::{Engine, EngineError};

use super::promises::lines_of;
use super::waits::{Held, is_over};
use super::{Replica, Waiter};
use crate::host::Host;
use crate::io::Times;
use crate::kv::waits::{Prospect, try_out};
use crate::kv::{self, EntryTime, Txn, sessions};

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

impl Replica {
    /// A client waits no longer.
    pub(crate) fn leave_wait<E: Engine>(&mut self, host: &mut Host<E>, seed: u64) {
        for waiter in self.waits.leave(seed) {
            host.answer(waiter, Outcome::Done(Answer::Nil));
        }
    }

    /// Answers the waits whose time is over.
    pub(crate) fn end_late_waits<E: Engine>(&mut self, host: &mut Host<E>, times: Times) {
        for waiter in self.waits.tick(times) {
            host.answer(waiter, Outcome::Done(Answer::Nil));
        }
    }

    /// W1: wakes the clients that would find something, first come first served.
    pub(crate) fn wake<E: Engine>(&mut self, host: &mut Host<E>, times: Times) -> Result<(), EngineError> {
        self.answer_counts(host, times);
        if self.waits.next((0, 0)).is_none() {
            return Ok(());
        }
        let spaces = self.descriptor.spaces();
        let time = EntryTime {
            shard_ms: self.next_stamp_ms(times),
            wall_ms: Some(times.wall_ms),
        };
        let mut txn = Txn::new(&host.engine);
        for promise in self.waits.promises.given() {
            try_out(&mut txn, spaces, time, &promise.wait)?;
        }
        let (mut woken, mut last) = (Vec::new(), (0, 0));
        while self.waits.promises.given().len() < PROMISES_MAX {
            let Some(turn) = self.waits.next(last) else {
                self.waits.changed.clear();
                break;
            };
            last = turn;
            let is_new = self.waits.new.remove(&turn);
            let wait = &self.waits.held[&turn].wait;
            let has_answer = is_new && self.has_answer(&txn, time, wait)?;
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
                woken.push(read.waiter);
            } else if prospect == Prospect::Nothing && !reads_stream(wait) {
                // The keys are empty, so those behind it in their lines would find nothing either.
                for line in lines_of(wait) {
                    self.waits.changed.remove(&line);
                }
            }
        }
        for waiter in woken {
            host.answer(waiter, Outcome::Done(Answer::Ok));
        }
        Ok(())
    }

    /// Whether the command of a wait came with ONCE, and has run or never will.
    fn has_answer(&self, txn: &Txn<'_>, time: EntryTime, wait: &Wait) -> Result<bool, EngineError> {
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
        let space = self.descriptor.sessions;
        let standing = sessions::standing(
            |key| txn.get(key),
            space,
            &self.sessions,
            time.shard_ms,
            &write,
            &question,
        )?;
        Ok(matches!(standing, sessions::Standing::Settled(_)))
    }

    fn answer_counts<E: Engine>(&mut self, host: &mut Host<E>, times: Times) {
        for count in std::mem::take(&mut self.waits.counts) {
            let members = self.descriptor.membership.members.iter().map(|(id, _)| *id);
            let others = members.filter(|id| *id != self.descriptor.replica);
            let progress = others.filter_map(|id| self.raft.progress(id));
            let have = progress
                .filter(|progress| progress.matched >= count.index)
                .count() as u32;
            if have >= count.wanted || is_over(&count.read, times) {
                host.answer(count.read.waiter, Outcome::Done(Answer::Int(have.into())));
            } else {
                self.waits.counts.push(count);
            }
        }
    }
}
