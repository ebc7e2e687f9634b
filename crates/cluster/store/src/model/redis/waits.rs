//! The leader's table of clients that are blocked on keys of its shard, by BLPOP and similar commands (rules W).
//!
//! A *wait* is a long poll: a read that is answered when its command would find something. The answer is only a hint.
//! The client's node then pops with an ordinary write (see `blocked`), so this table is not replicated and can be lost
//! safely.
//!
//! Until that write is applied, the client has a *reservation* for the element that it will find. The leader dry-runs
//! the waits in arrival order, on a state without the reserved elements. So a push wakes as many clients as it can
//! serve, and a later client does not overtake an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::waits::{Changed, changed};
use quorate_proto::Wait;
use quorate_raft::Index;
use quorate_storage::StoreId;

use super::promises::{Line, Promise, Promises, lines_of};
use super::trial::{Tried, Turn, Untried};
use crate::pending::search::Search;
use crate::pending::waiters::{PendingRead, Waiter};
use crate::pending::waiting::Timeouts;
use crate::time::Times;

#[derive(Debug)]
pub(super) struct BlockedClient {
    pub(super) wait: Arc<Wait>,
    pub(super) read: PendingRead,
}

/// A WAIT command, which needs `wanted` replicas to have the log up to `index`.
#[derive(Debug)]
pub(super) struct Count {
    pub(super) wanted: u32,
    pub(super) index: Index,
    pub(super) read: PendingRead,
}

#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(super) clients: BTreeMap<Turn, BlockedClient>,
    lines: BTreeMap<Line, BTreeSet<Turn>>,
    by_seed: BTreeSet<(u64, Turn)>,
    pub(super) untried: Untried,
    /// The dry run in a background job, and the new waits that it covers.
    pub(super) trial: Search<Tried>,
    pub(super) new_on_trial: BTreeSet<Turn>,
    pub(super) promises: Promises,
    pub(super) counts: Vec<Count>,
    came: u64,
}

/// Whether a long poll must be answered now, for the answer to arrive before its deadline.
pub(super) fn is_over(read: &PendingRead, times: Times) -> bool {
    times.mono_us + u64::from(Wait::GRACE_MS) * 1000 >= read.deadline_us
}

impl Waits {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.promises.is_empty() && self.counts.is_empty()
    }

    /// The keys that are waited for.
    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.lines.keys().map(|(key, _)| key)
    }

    /// Adds a blocked client. `read` is answered when the client is woken or times out.
    pub(crate) fn block(&mut self, wait: Arc<Wait>, read: PendingRead) {
        // The client may have been woken before, and lost its element to a faster one.
        self.end_promises(|promise| promise.wait.run.seed == wait.run.seed);
        self.came += 1;
        let turn = (wait.since_ms, self.came);
        for line in lines_of(&wait) {
            self.lines.entry(line).or_default().insert(turn);
        }
        self.by_seed.insert((wait.run.seed, turn));
        self.untried.new.insert(turn);
        self.clients.insert(turn, BlockedClient { wait, read });
    }

    /// Keeps a read until `wanted` other replicas have the log up to `index`.
    pub(crate) fn count(&mut self, wanted: u32, index: Index, read: PendingRead) {
        self.counts.push(Count { wanted, index, read });
    }

    /// Ends a client's wait and reservation. Returns the requests to answer.
    pub(crate) fn leave(&mut self, seed: u64) -> Vec<Waiter> {
        self.end_promises(|promise| promise.wait.run.seed == seed);
        self.end(self.turns_of(seed))
    }

    /// Ends a client's reservation, because its write was applied.
    pub(crate) fn applied(&mut self, seed: u64) {
        if self.is_empty() {
            return;
        }
        self.end_promises(|promise| promise.wait.run.seed == seed);
        // Under ONCE the client may be waiting again on another connection. That wait can now get the recorded answer.
        self.untried.new.extend(self.turns_of(seed));
    }

    /// Marks the lines of changed keys for a dry run. `has_flushed` says that the shard was emptied, which affects all
    /// lines.
    pub(crate) fn note(&mut self, changes: &[(Bytes, Option<Bytes>)], has_flushed: bool) {
        let mut is_all = has_flushed;
        for change in changes.iter().filter_map(|(row, _)| changed(row)) {
            match change {
                Changed::Key(key) => {
                    let lines = self.lines.range((key.clone(), 0)..=(key, u8::MAX));
                    self.untried.changed.extend(lines.map(|(line, _)| line.clone()));
                }
                Changed::Database => is_all = true,
            }
        }
        if is_all {
            self.untried.changed.extend(self.lines.keys().cloned());
        }
    }

    /// Forgets the waits and reservations of a store whose connection broke. That store sends its requests again.
    pub(crate) fn peer_down(&mut self, peer: StoreId) {
        self.end_promises(|promise| promise.store == Some(peer));
        let is_its = |client: &BlockedClient| matches!(client.read.waiter, Waiter::Peer { store, .. } if store == peer);
        for turn in self.turns_where(is_its) {
            self.remove(turn);
        }
    }

    /// Takes out all reads, because they are for another leader or another shard now.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = PendingRead> + use<> {
        self.promises.end(|_| true);
        let Self {
            clients,
            counts,
            promises,
            ..
        } = std::mem::take(self);
        // Pops may still be waiting there.
        self.promises = promises;
        let blocked = clients.into_values().map(|client| client.read);
        blocked.chain(counts.into_iter().map(|count| count.read))
    }

    /// Ends the waits and reservations that have timed out. Returns the requests to answer.
    pub(crate) fn tick(&mut self, times: Times) -> Vec<Waiter> {
        self.end_promises(|promise| promise.until_us <= times.mono_us);
        let mut over = self.turns_where(|client| is_over(&client.read, times));
        over.retain(|turn| !self.untried.new.contains(turn) && !self.new_on_trial.contains(turn));
        self.end(over)
    }

    /// Takes out the waits that have timed out before their first dry run. [`Waits::tick`] cannot give them nil, because
    /// there may be an element for them.
    pub(super) fn take_expired(&mut self, timeouts: Timeouts) -> impl Iterator<Item = PendingRead> {
        let untried = self.untried.new.iter().chain(&self.new_on_trial).copied();
        let has_expired = |turn: &Turn| {
            self.clients
                .get(turn)
                .is_some_and(|client| client.read.has_expired(timeouts))
        };
        let expired = Vec::from_iter(untried.filter(has_expired));
        expired
            .into_iter()
            .filter_map(|turn| Some(self.remove(turn)?.read))
    }

    fn end(&mut self, turns: Vec<Turn>) -> Vec<Waiter> {
        let ended = turns.into_iter().filter_map(|turn| self.remove(turn));
        ended.map(|client| client.read.waiter).collect()
    }

    fn turns_of(&self, seed: u64) -> Vec<Turn> {
        let same = self.by_seed.range((seed, (0, 0))..=(seed, (u64::MAX, u64::MAX)));
        same.map(|(_, turn)| *turn).collect()
    }

    fn turns_where(&self, which: impl Fn(&BlockedClient) -> bool) -> Vec<Turn> {
        let chosen = self.clients.iter().filter(|(_, client)| which(client));
        chosen.map(|(turn, _)| *turn).collect()
    }

    /// Ends the chosen reservations, and marks their lines for a dry run: the elements may be free for the next client.
    fn end_promises(&mut self, which: impl Fn(&Promise) -> bool) {
        let lines = self.promises.end(which).into_iter();
        self.untried
            .changed
            .extend(lines.filter(|line| self.lines.contains_key(line)));
    }

    pub(super) fn remove(&mut self, turn: Turn) -> Option<BlockedClient> {
        let client = self.clients.remove(&turn)?;
        for line in lines_of(&client.wait) {
            if let Some(turns) = self.lines.get_mut(&line)
                && turns.remove(&turn)
                && turns.is_empty()
            {
                self.lines.remove(&line);
                self.untried.changed.remove(&line);
            }
        }
        self.by_seed.remove(&(client.wait.run.seed, turn));
        self.untried.new.remove(&turn);
        Some(client)
    }

    /// The first wait after `after` that is new, or on a key that has changed.
    pub(super) fn next(&self, untried: &Untried, after: Turn) -> Option<(Turn, &Wait)> {
        let behind = (after.0, after.1 + 1)..;
        let lines = untried.changed.iter().filter_map(|line| self.lines.get(line));
        let firsts = lines
            .chain([&untried.new])
            .filter_map(|turns| turns.range(behind.clone()).next());
        firsts.min().map(|turn| (*turn, &*self.clients[turn].wait))
    }

    /// Copies all candidates, for a dry run in a background job.
    pub(super) fn copy_untried(&self) -> BTreeMap<Turn, Arc<Wait>> {
        let lines = self
            .untried
            .changed
            .iter()
            .filter_map(|line| self.lines.get(line));
        let turns = lines.chain([&self.untried.new]).flatten();
        turns
            .map(|turn| (*turn, Arc::clone(&self.clients[turn].wait)))
            .collect()
    }

    /// Keeps these candidates for a later dry run, if they are still waiting.
    pub(super) fn try_later(&mut self, Untried { new, changed }: Untried) {
        self.untried
            .new
            .extend(new.into_iter().filter(|turn| self.clients.contains_key(turn)));
        self.untried
            .changed
            .extend(changed.into_iter().filter(|line| self.lines.contains_key(line)));
    }
}
