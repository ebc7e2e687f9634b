//! The leader's table of clients that are blocked on keys of its shard, by BLPOP and similar commands (rules W).
//!
//! A *wait* is a long poll: a read that is answered when its command would find something. The answer is only a hint.
//! The client's node then pops with an ordinary write (see `client`), so this table is not replicated and can be lost
//! safely.
//!
//! Until that write is applied, the client has a *reservation* for the element that it will find. The leader dry-runs
//! the waits in arrival order, on a state without the reserved elements. So a push wakes as many clients as it can
//! serve, and a later client does not overtake an earlier one. Other commands on the key wait too: see `ready_keys`.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::slot_of;
use quorate_model_redis::waits::{Changed, changed, sources};
use quorate_proto::Wait;
use quorate_raft::Index;
use quorate_storage::StoreId;
use quorate_store::Times;
use quorate_store::redis_hooks::{PendingRead, Search, Timeouts, Waiter};

use crate::blocking::client::Blocked;
use crate::blocking::dry_run::{Candidates, DryRunResult, WaitId};
use crate::blocking::ready_keys::ReadyKeys;
use crate::blocking::reservations::{
    Arrival, BlockedClient, Line, Reservation, Reservations, lines_named, lines_of,
};

/// How many clients at the head of a key's queue are looked at in place of all, so that a write to a key with thousands
/// stays cheap.
const FIRST_CLIENTS: usize = 8;

/// A client is expected to renew its wait if it has this much time left. The margin is for the difference between clocks.
const RENEWS_FROM_MS: u64 = 250;

/// The names of the keys that clients wait for, each with the number of waits. The threads that run scripts share it.
pub(crate) type AwaitedKeys = Arc<BTreeMap<Bytes, usize>>;

/// A WAIT command, which needs `wanted` replicas to have the log up to `index`.
#[derive(Debug)]
pub(crate) struct ReplicaWait {
    pub(crate) wanted: u32,
    pub(crate) index: Index,
    pub(crate) read: PendingRead,
}

#[derive(Debug, Default)]
pub(crate) struct Waits {
    pub(crate) clients: BTreeMap<WaitId, BlockedClient>,
    /// For each key and database, the *line* (queue) of clients that wait for it, in arrival order.
    lines: BTreeMap<Line, BTreeSet<WaitId>>,
    /// The waits by their command's random seed, which identifies the command across its waits and its pop.
    by_seed: BTreeSet<(u64, WaitId)>,
    /// The waits that the next dry run must try.
    pub(crate) candidates: Candidates,
    /// The dry run in a background job, and the candidates that it covers.
    pub(crate) dry_run: Search<DryRunResult>,
    pub(crate) in_dry_run: Candidates,
    pub(crate) reservations: Reservations,
    /// The clients whose wait was answered, and whose next request takes nothing: the read of a woken XREAD, or the
    /// renewal of a long poll. They are sorted by their seed and the number of their arrival.
    pub(crate) expected: BTreeMap<(u64, u64), Reservation>,
    /// The keys of `clients` and `expected`.
    pub(crate) awaited: AwaitedKeys,
    /// The keys with a write whose blocked clients are not served yet.
    pub(crate) ready: ReadyKeys,
    /// Whether a client was served since `ready` was last updated.
    pub(crate) has_served: bool,
    /// The WAIT commands. They concern no key, and only share the long poll.
    pub(crate) replica_waits: Vec<ReplicaWait>,
    /// How many waits have arrived. Orders the waits that began in the same millisecond.
    pub(crate) came: u64,
}

/// Whether a long poll must be answered now, for the answer to arrive before its deadline.
pub(crate) fn is_over(read: &PendingRead, times: Times) -> bool {
    times.mono_us + u64::from(Wait::GRACE_MS) * 1000 >= read.deadline.at_us()
}

/// Whether a wait was routed by this slot. A command on several shards has a wait at each, and all have the same seed.
fn is_at(wait: &Wait, slot: u16) -> bool {
    wait.database > 0 || wait.run.keys.first().is_none_or(|key| slot_of(key) == slot)
}

/// Whether the command goes on after its long poll has ended.
fn will_renew(wait: &Wait, times: Times) -> bool {
    let timeout_ms = wait
        .run
        .commands
        .first()
        .and_then(|args| Blocked::timeout_ms(args));
    timeout_ms.is_some_and(|ms| ms == 0 || wait.since_ms.saturating_add(ms) > times.wall_ms + RENEWS_FROM_MS)
}

impl Waits {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
            && self.reservations.is_empty()
            && self.replica_waits.is_empty()
            && self.expected.is_empty()
            && self.ready.is_empty()
    }

    /// The keys that are waited for.
    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.awaited.keys()
    }

    /// The first clients in each line for a key of this name.
    pub(crate) fn first_clients(&self, key: &Bytes) -> impl Iterator<Item = &BlockedClient> {
        let lines = self.lines.range(lines_named(key));
        lines
            .flat_map(|(_, wait_ids)| wait_ids.iter().take(FIRST_CLIENTS))
            .map(|wait_id| &self.clients[wait_id])
    }

    /// Whether this is the seed of a woken client's command.
    pub(crate) fn is_woken(&self, seed: u64) -> bool {
        self.expected.range((seed, 0)..=(seed, u64::MAX)).next().is_some()
            || self
                .reservations
                .given()
                .iter()
                .any(|given| given.wait.run.seed == seed)
    }

    /// Adds a blocked client. `read` is answered when the client is woken or times out.
    ///
    /// A node sends a wait again if it believes that the leader has changed, and then ignores the answer to the first.
    /// So `read` takes the place of an earlier request for the same wait, which is returned.
    pub(crate) fn block(&mut self, wait: Arc<Wait>, read: PendingRead) -> Option<Waiter> {
        // Under ONCE two connections may wait for the same command, and would displace each other for ever.
        for wait_id in self
            .wait_ids_of(wait.run.seed)
            .into_iter()
            .filter(|_| wait.session.is_none())
        {
            if let Some(client) = self
                .clients
                .get_mut(&wait_id)
                .filter(|client| client.wait == wait)
            {
                return Some(std::mem::replace(&mut client.read, read).waiter);
            }
        }
        // The client may have been woken before, and lost its element to a faster one.
        let is_same = |other: &Wait| other.run.seed == wait.run.seed && other.run.keys == wait.run.keys;
        self.end_reservations(|reservation| is_same(&reservation.wait));
        self.came += 1;
        let renewed = self.end_expected(wait.run.seed..=wait.run.seed, |expected| is_same(&expected.wait));
        let arrival = renewed.unwrap_or(Arrival {
            number: self.came,
            at_us: read.since_us,
        });
        if self.ready.written_for(&wait, arrival).next().is_some() {
            // This keeps its keys ready until its dry run.
            self.candidates.changed.extend(lines_of(&wait));
        }
        self.add_awaited(&wait);
        let wait_id = (wait.since_ms, self.came);
        for line in lines_of(&wait) {
            self.lines.entry(line).or_default().insert(wait_id);
        }
        self.by_seed.insert((wait.run.seed, wait_id));
        self.candidates.new.insert(wait_id);
        self.clients
            .insert(wait_id, BlockedClient { arrival, wait, read });
        None
    }

    /// Keeps a client's precedence over other commands until its next request has come.
    pub(crate) fn expect(&mut self, client: Reservation) {
        self.add_awaited(&client.wait);
        let earlier = self
            .expected
            .insert((client.wait.run.seed, client.arrival.number), client);
        assert!(earlier.is_none(), "a wait is answered once: {earlier:?}");
    }

    /// Records that a read sees the present state. It may be that of a woken XREAD.
    #[inline]
    pub(crate) fn read_served(&mut self, seed: u64) {
        if !self.expected.is_empty() {
            self.has_served |= self.end_expected(seed..=seed, |_| true).is_some();
        }
    }

    /// Stops expecting the chosen clients. Returns the arrival of the last.
    fn end_expected(
        &mut self,
        seeds: RangeInclusive<u64>,
        which: impl Fn(&Reservation) -> bool,
    ) -> Option<Arrival> {
        let all = self
            .expected
            .range((*seeds.start(), 0)..=(*seeds.end(), u64::MAX));
        let mut last = None;
        for id in Vec::from_iter(all.filter(|(_, client)| which(client)).map(|(id, _)| *id)) {
            let client = self.expected.remove(&id)?;
            self.remove_awaited(&client.wait);
            last = Some(client.arrival);
        }
        last
    }

    fn add_awaited(&mut self, wait: &Wait) {
        let awaited = Arc::make_mut(&mut self.awaited);
        for key in sources(wait) {
            *awaited.entry(key.clone()).or_default() += 1;
        }
    }

    fn remove_awaited(&mut self, wait: &Wait) {
        let awaited = Arc::make_mut(&mut self.awaited);
        for key in sources(wait) {
            let waits = awaited.get_mut(key).expect("the keys of each wait are counted");
            *waits -= 1;
            if *waits == 0 {
                awaited.remove(key);
            }
        }
    }

    /// Adds a WAIT command: `read` is answered once `wanted` other replicas have the log up to `index`.
    pub(crate) fn count(&mut self, wanted: u32, index: Index, read: PendingRead) {
        self.replica_waits.push(ReplicaWait { wanted, index, read });
    }

    /// Ends a client's wait and reservation at a slot. Returns the requests to answer.
    pub(crate) fn leave(&mut self, seed: u64, slot: u16) -> Vec<Waiter> {
        self.end_reservations(|reservation| {
            reservation.wait.run.seed == seed && is_at(&reservation.wait, slot)
        });
        self.end_expected(seed..=seed, |expected| is_at(&expected.wait, slot));
        let mut wait_ids = self.wait_ids_of(seed);
        wait_ids.retain(|wait_id| is_at(&self.clients[wait_id].wait, slot));
        self.end(wait_ids)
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
                Changed::Key(key) if !self.awaited.contains_key(&key) => {}
                Changed::Key(key) => {
                    let lines = self.lines.range(lines_named(&key));
                    self.ready.applied(key, self.came);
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
        self.end_expected(0..=u64::MAX, |expected| expected.store == Some(peer));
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
        self.end_expected(0..=u64::MAX, |expected| expected.until_us <= times.mono_us);
        let mut over = self.wait_ids_where(|client| is_over(&client.read, times));
        over.retain(|wait_id| {
            !self.candidates.new.contains(wait_id) && !self.in_dry_run.new.contains(wait_id)
        });
        for wait_id in &over {
            let client = &self.clients[wait_id];
            if will_renew(&client.wait, times) {
                self.expect(Reservation::new(client, times.mono_us));
            }
        }
        self.end(over)
    }

    /// Takes out the waits that have timed out before their first dry run. [`Waits::tick`] cannot give them nil, because
    /// there may be an element for them.
    pub(crate) fn take_expired(&mut self, timeouts: Timeouts) -> impl Iterator<Item = PendingRead> {
        let candidates = self.candidates.new.iter().chain(&self.in_dry_run.new).copied();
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

    pub(crate) fn remove(&mut self, wait_id: WaitId) -> Option<BlockedClient> {
        let client = self.clients.remove(&wait_id)?;
        self.remove_awaited(&client.wait);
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
    pub(crate) fn next(&self, candidates: &Candidates, after: WaitId) -> Option<(WaitId, &Wait)> {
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
    pub(crate) fn copy_candidates(&self) -> BTreeMap<WaitId, Arc<Wait>> {
        let changed = self.candidates.changed.iter();
        let lines = changed.filter_map(|line| self.lines.get(line));
        let wait_ids = lines.chain([&self.candidates.new]).flatten();
        wait_ids
            .map(|wait_id| (*wait_id, Arc::clone(&self.clients[wait_id].wait)))
            .collect()
    }

    /// Keeps these candidates for a later dry run, if they are still waiting.
    pub(crate) fn try_later(&mut self, Candidates { mut new, mut changed }: Candidates) {
        new.retain(|wait_id| self.clients.contains_key(wait_id));
        changed.retain(|line| self.lines.contains_key(line));
        self.candidates.new.extend(new);
        self.candidates.changed.extend(changed);
    }
}
