//! Tracks which keys are *ready* at a shard's leader: a write to them may wake blocked clients (BLPOP and the like), which
//! must be served before other requests use the keys. `ready_keys` has the data structure.
//!
//! A key becomes ready when such a write is proposed, and stops being so when its clients are served. A coordinator of
//! cross-shard transactions gets a report of the blocked clients on the keys that it locks, so that it can let them go
//! first.
//!
//! A *wait* is a blocked client's command at the leader. Such a client is *served* once a dry run has woken it, and its pop
//! is in the log or its read is answered. A command's random *seed* identifies it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::scripts::awaited;
use quorate_model_redis::waits::{Changed, sources};
use quorate_proto::{AwaitedKey, BlockedClients, LockSlots, Op};
use quorate_raft::Index;

use crate::blocking::ready_keys::{UsedKeys, Write, replaces_databases, visible_keys};
use crate::blocking::reservations::lines_named;
use crate::blocking::waits::Waits;

/// Records a client's arrival time for each key, unless an earlier client is there.
fn add_keys(since_us: &mut BTreeMap<Bytes, u64>, keys: &[Bytes], arrival_us: u64) {
    for key in keys {
        let first_us = since_us.entry(key.clone()).or_insert(arrival_us);
        *first_us = arrival_us.min(*first_us);
    }
}

impl Waits {
    /// Records a write that goes into the log at `index`.
    #[inline(never)]
    pub(crate) fn proposed(&mut self, op: &Op, index: Index) {
        if let Some((_, run)) = op.commands() {
            self.has_served |= self.reservations.proposed(run.seed);
        }
        if let Op::Ran(ran) = op {
            self.keys_proposed(UsedKeys::of_rows(ran.changes.iter().map(|(row, _)| row)), index);
        } else if replaces_databases(op) {
            self.keys_proposed(UsedKeys::All, index);
        } else if op.keys().any(|key| self.awaited.contains_key(key))
            && op
                .commands()
                .is_none_or(|(_, run)| awaited::may_wake(&run.commands))
        {
            visible_keys(op).for_each(|key| self.key_proposed(key, index));
        }
    }

    pub(crate) fn keys_proposed(&mut self, keys: UsedKeys, index: Index) {
        let keys = match keys {
            UsedKeys::These(keys) => keys,
            UsedKeys::All => self.awaited.keys().cloned().collect(),
        };
        keys.iter().for_each(|key| self.key_proposed(key, index));
    }

    /// Makes a key ready, if clients wait for it, because the entry at `index` writes it.
    #[inline(never)]
    pub(crate) fn key_proposed(&mut self, key: &[u8], index: Index) {
        let Some((key, _)) = self.awaited.get_key_value(key) else {
            return;
        };
        let last_wait = self.came;
        self.ready.writes.insert(key.clone(), Write { index, last_wait });
        let mut since_us = std::mem::take(&mut self.ready.since_us);
        self.add_clients_of(key, &mut since_us);
        // Its only clients may be between two requests, and so in no queue. The key is ready all the same.
        since_us.entry(key.clone()).or_default();
        self.ready.since_us = since_us;
    }

    /// Adds all keys of the first clients that are blocked on `key`. What a client gets also depends on its other keys, and
    /// BLMOVE changes its destination.
    fn add_clients_of(&self, key: &Bytes, since_us: &mut BTreeMap<Bytes, u64>) {
        for client in self.first_clients(key) {
            add_keys(since_us, &client.wait.run.keys, client.arrival.at_us);
        }
    }

    /// Drops the ready keys whose clients are served. Returns whether anything has changed.
    pub(crate) fn update_ready_keys(&mut self, applied: Index, log_end: Index) -> bool {
        self.has_served = false;
        if self.ready.is_empty() {
            return false;
        }
        let (mut since_us, mut kept) = (BTreeMap::new(), BTreeSet::new());
        for (key, write) in &self.ready.writes {
            let awaits_dry_run = [&self.candidates.changed, &self.in_dry_run.changed]
                .iter()
                .any(|lines| lines.range(lines_named(key)).next().is_some());
            // Writes that Raft has refused never got their index.
            if write.index.min(log_end) > applied || awaits_dry_run {
                self.add_clients_of(key, &mut since_us);
                kept.insert(key.clone());
            }
        }
        for client in self.reservations.unserved().chain(self.expected.values()) {
            let mut written = self.ready.written_for(&client.wait, client.arrival).peekable();
            if written.peek().is_some() {
                add_keys(&mut since_us, &client.wait.run.keys, client.arrival.at_us);
                kept.extend(written.cloned());
            }
        }
        self.ready.writes.retain(|key, _| kept.contains(key));
        std::mem::replace(&mut self.ready.since_us, since_us) != self.ready.since_us
    }

    /// What a cross-shard batch must know of the clients that are blocked on the keys that it locks.
    pub(crate) fn report(&self, lock: &LockSlots, now_us: u64) -> BlockedClients {
        if self.is_empty() {
            return BlockedClients::default();
        }
        let rows = lock
            .rows
            .iter()
            .chain(lock.ranges.iter().map(|range| &range.start));
        let (mut keys, mut may_flush) = (BTreeSet::new(), lock.is_whole);
        for named in rows.filter_map(|row| awaited::named_by(row)) {
            match named {
                Changed::Key(key) => _ = keys.insert(key),
                Changed::Database => may_flush = true,
            }
        }
        if may_flush {
            keys.extend(self.ready.since_us.keys().cloned());
        }
        let woken = (self.reservations.unserved().chain(self.expected.values()))
            .filter(|client| sources(&client.wait).iter().any(|key| keys.contains(key)))
            .map(|client| client.wait.run.seed)
            .collect();
        let keys = keys.into_iter().filter_map(|key| {
            let ready_us = self.ready.first_on([&key]);
            let first_us = self.first_clients(&key).map(|client| client.arrival.at_us).min();
            let since_us = ready_us
                .or(first_us)
                .or(self.awaited.contains_key(&key).then_some(0))?;
            Some(AwaitedKey {
                key,
                blocked_us: now_us.saturating_sub(since_us),
                is_ready: ready_us.is_some(),
            })
        });
        BlockedClients {
            keys: keys.collect(),
            woken,
        }
    }
}
