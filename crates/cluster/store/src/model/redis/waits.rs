//! The leader's table of clients that are blocked on keys of its shard, by BLPOP and similar commands (rules W).
//!
//! A *wait* is a long poll: a read that is answered when its command would find something. The answer is only a hint.
//! The client's node then pops with an ordinary write (see `blocked`), so this table is not replicated and can be lost
//! safely.
//!
//! Until that write is applied, the client has a *reservation* for the element that it will find. The leader dry-runs
//! the waits in arrival order, on a state without the reserved elements. So a push wakes as many clients as it can
//! serve, and a later client does not overtake an earlier one.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::waits::{Changed, changed};
use quorate_proto::Wait;
use quorate_raft::Index;
use quorate_storage::StoreId;

use super::dry_run::{Candidates, DryRunResult, WaitId};
use super::reservations::{Line, Reservation, Reservations, lines_of};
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
pub(super) struct ReplicaWait {
    pub(super) wanted: u32,
    pub(super) index: Index,
    pub(super) read: PendingRead,
}

#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(super) clients: BTreeMap<WaitId, BlockedClient>,
    /// For each key and database, the *line* (queue) of clients that wait for it, in arrival order.
    lines: BTreeMap<Line, BTreeSet<WaitId>>,
    /// The waits by their command's random seed, which identifies the command across its waits and its pop.
    by_seed: BTreeSet<(u64, WaitId)>,
    pub(super) candidates: Candidates,
    /// The dry run in a background job, and the new waits that it covers.
    pub(super) dry_run: Search<DryRunResult>,
    pub(super) new_in_dry_run: BTreeSet<WaitId>,
    pub(super) reservations: Reservations,
    pub(super) replica_waits: Vec<ReplicaWait>,
    /// How many waits have arrived. Orders the waits that began in the same millisecond.
    came: u64,
}

/// Whether a long poll must be answered now, for the answer to arrive before its deadline.
pub(super) fn is_over(read: &PendingRead, times: Times) -> bool {
    times.mono_us + u64::from(Wait::GRACE_MS) * 1000 >= read.deadline_us
}

impl Waits {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.reservations.is_empty() && self.replica_waits.is_empty()
    }

    /// The keys that are waited for. A key appears once for each database in which it has a line.
    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.lines.keys().map(|(key, _)| key)
    }

    /// Adds a blocked client. `read` is answered when the client is woken or times out.
    pub(crate) fn block(&mut self, wait: Arc<Wait>, read: PendingRead) {
        // The client may have been woken before, and lost its element to a faster one.
        self.end_reservations(|reservation| reservation.wait.run.seed == wait.run.seed);
        self.came += 1;
        let wait_id = (wait.since_ms, self.came);
        for line in lines_of(&wait) {
            self.lines.entry(line).or_default().insert(wait_id);
        }
        self.by_seed.insert((wait.run.seed, wait_id));
        self.candidates.new.insert(wait_id);
        self.clients.insert(wait_id, BlockedClient { wait, read });
    }

    /// Adds a WAIT command: `read` is answered once `wanted` other replicas have the log up to `index`.
    pub(crate) fn count(&mut self, wanted: u32, index: Index, read: PendingRead) {
        self.replica_waits.push(ReplicaWait { wanted, index, read });
    }

    /// Ends a client's wait and reservation. Returns the requests to answer.
    pub(crate) fn leave(&mut self, seed: u64) -> Vec<Waiter> {
        self.end_reservations(|reservation| reservation.wait.run.seed == seed);
        self.end(self.wait_ids_of(seed))
    }

    /// Ends a client's reservation, because its write was applied.
    pub(crate) fn applied(&mut self, seed: u64) {
        if self.is_empty() {
            return;
        }
        self.end_reservations(|reservation| reservation.wait.run.seed == seed);
        // A command sent with ONCE (exactly-once) may be waiting again on another connection. That wait can now get the
        // recorded answer.
        self.candidates.new.extend(self.wait_ids_of(seed));
    }

    /// Marks the lines of changed keys for a dry run. `changes` are the engine rows that were written or deleted.
    /// `has_flushed` says that the shard was emptied, which affects all lines.
    pub(crate) fn note(&mut self, changes: &[(Bytes, Option<Bytes>)], has_flushed: bool) {
        let mut is_all = has_flushed;
        for change in changes.iter().filter_map(|(row, _)| changed(row)) {
            match change {
                Changed::Key(key) => {
                    let lines = self.lines.range((key.clone(), 0)..=(key, u8::MAX));
                    self.candidates
                        .changed
                        .extend(lines.map(|(line, _)| line.clone()));
                }
                Changed::Database => is_all = true,
            }
        }
        if is_all {
            self.candidates.changed.extend(self.lines.keys().cloned());
        }
    }

    /// Forgets the waits and reservations of a store whose connection broke. That store sends its requests again.
    pub(crate) fn peer_down(&mut self, peer: StoreId) {
        self.end_reservations(|reservation| reservation.store == Some(peer));
        let is_its = |client: &BlockedClient| matches!(client.read.waiter, Waiter::Peer { store, .. } if store == peer);
        for wait_id in self.wait_ids_where(is_its) {
            self.remove(wait_id);
        }
    }

    /// Takes out all reads, because they are for another leader or another shard now.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = PendingRead> + use<> {
        self.reservations.end(|_| true);
        let Self {
            clients,
            replica_waits,
            reservations,
            ..
        } = std::mem::take(self);
        // The reservations have ended, but the pops that were queued for them still have to be taken out.
        self.reservations = reservations;
        let blocked = clients.into_values().map(|client| client.read);
        blocked.chain(replica_waits.into_iter().map(|count| count.read))
    }

    /// Ends the waits and reservations that have timed out. Returns the requests to answer.
    pub(crate) fn tick(&mut self, times: Times) -> Vec<Waiter> {
        self.end_reservations(|reservation| reservation.until_us <= times.mono_us);
        let mut over = self.wait_ids_where(|client| is_over(&client.read, times));
        over.retain(|wait_id| {
            !self.candidates.new.contains(wait_id) && !self.new_in_dry_run.contains(wait_id)
        });
        self.end(over)
    }

    /// Takes out the waits that have timed out before their first dry run. [`Waits::tick`] cannot give them nil, because
    /// there may be an element for them.
    pub(super) fn take_expired(&mut self, timeouts: Timeouts) -> impl Iterator<Item = PendingRead> {
        let candidates = self.candidates.new.iter().chain(&self.new_in_dry_run).copied();
        let has_expired = |wait_id: &WaitId| {
            self.clients
                .get(wait_id)
                .is_some_and(|client| client.read.has_expired(timeouts))
        };
        let expired = Vec::from_iter(candidates.filter(has_expired));
        expired
            .into_iter()
            .filter_map(|wait_id| Some(self.remove(wait_id)?.read))
    }

    fn end(&mut self, wait_ids: Vec<WaitId>) -> Vec<Waiter> {
        let ended = wait_ids.into_iter().filter_map(|wait_id| self.remove(wait_id));
        ended.map(|client| client.read.waiter).collect()
    }

    fn wait_ids_of(&self, seed: u64) -> Vec<WaitId> {
        let same = self.by_seed.range((seed, (0, 0))..=(seed, (u64::MAX, u64::MAX)));
        same.map(|(_, wait_id)| *wait_id).collect()
    }

    fn wait_ids_where(&self, which: impl Fn(&BlockedClient) -> bool) -> Vec<WaitId> {
        let chosen = self.clients.iter().filter(|(_, client)| which(client));
        chosen.map(|(wait_id, _)| *wait_id).collect()
    }

    /// Ends the chosen reservations, and marks their lines for a dry run: the elements may be free for the next client.
    fn end_reservations(&mut self, which: impl Fn(&Reservation) -> bool) {
        let lines = self.reservations.end(which).into_iter();
        self.candidates
            .changed
            .extend(lines.filter(|line| self.lines.contains_key(line)));
    }

    pub(super) fn remove(&mut self, wait_id: WaitId) -> Option<BlockedClient> {
        let client = self.clients.remove(&wait_id)?;
        for line in lines_of(&client.wait) {
            if let Some(wait_ids) = self.lines.get_mut(&line)
                && wait_ids.remove(&wait_id)
                && wait_ids.is_empty()
            {
                self.lines.remove(&line);
                self.candidates.changed.remove(&line);
            }
        }
        self.by_seed.remove(&(client.wait.run.seed, wait_id));
        self.candidates.new.remove(&wait_id);
        Some(client)
    }

    /// The first wait after `after` that is new, or on a key that has changed.
    pub(super) fn next(&self, candidates: &Candidates, after: WaitId) -> Option<(WaitId, &Wait)> {
        let later = (after.0, after.1 + 1)..;
        let lines = candidates.changed.iter().filter_map(|line| self.lines.get(line));
        let firsts = lines
            .chain([&candidates.new])
            .filter_map(|wait_ids| wait_ids.range(later.clone()).next());
        firsts
            .min()
            .map(|wait_id| (*wait_id, &*self.clients[wait_id].wait))
    }

    /// Copies all candidates, for a dry run in a background job.
    pub(super) fn copy_candidates(&self) -> BTreeMap<WaitId, Arc<Wait>> {
        let changed = self.candidates.changed.iter();
        let lines = changed.filter_map(|line| self.lines.get(line));
        let wait_ids = lines.chain([&self.candidates.new]).flatten();
        wait_ids
            .map(|wait_id| (*wait_id, Arc::clone(&self.clients[wait_id].wait)))
            .collect()
    }

    /// Keeps these candidates for a later dry run, if they are still waiting.
    pub(super) fn try_later(&mut self, Candidates { mut new, mut changed }: Candidates) {
        new.retain(|wait_id| self.clients.contains_key(wait_id));
        changed.retain(|line| self.lines.contains_key(line));
        self.candidates.new.extend(new);
        self.candidates.changed.extend(changed);
    }
}
