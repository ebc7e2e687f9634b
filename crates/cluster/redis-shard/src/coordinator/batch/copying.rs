//! Moves the elements of a large value that a cross-shard transaction copies or renames. The command has only noted a
//! [deferred copy](super::DeferredCopy). The coordinator carries it out here, after all transactions of the batch have run
//! and before the shards vote, while the batch keeps its locks (C23).
//!
//! One page is under way at a time: it is fetched from the old key's shard, and then staged in the new key's.
//!
//! Codes such as C23 name rules in `docs/internals/rules.md`.

use quorate_model_redis::cross_shard::Need;

use super::{Batch, Copying, End, Phase};
use crate::coordinator::io::{Environment, Outbox, Timeout};

impl Batch {
    /// Once all transactions have run: begins the next copy, or asks for votes.
    pub(super) fn copy_or_vote(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        self.phase = match self.executor.take_copy() {
            Some(copy) => Phase::Copying(Box::new(Copying {
                rest: copy.source(),
                copy,
                fetched: None,
            })),
            None => {
                let timeout_ms = self.lock_timeout(env).ms;
                Phase::Voting(self.participants.ask_for_votes(&self.executor, timeout_ms, out))
            }
        };
    }

    /// Sends the next request of a copy, once the last one is answered.
    pub(super) fn copy_on(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        let timeout = Timeout {
            ms: 2 * self.lock_timeout(env).ms,
            is_renewed: true,
        };
        let Phase::Copying(copying) = &mut self.phase else {
            unreachable!("{} copies nothing", self.id)
        };
        let Copying { copy, rest, fetched } = &mut **copying;
        match fetched.take().map(|ranges| ranges.into_iter().next()) {
            Some(Some(page)) if page.start == rest.start => {
                rest.start = page.end;
                let (slot, generation) = (
                    Need::Row(copy.target().clone()).slot(),
                    self.executor.generation(),
                );
                (self.participants).stage(slot, copy.changes(page.rows), generation, timeout, out);
            }
            Some(_) => self.fail(End::Refused),
            None if rest.start < rest.end => {
                self.asked_us = env.times.mono_us;
                let need = Need::Range(rest.clone());
                for (_, lock) in self.participants.lock_requests(env, [&need].into_iter()) {
                    self.participants.lock(lock, timeout, out);
                }
            }
            None => self.copy_or_vote(env, out),
        }
    }
}
