//! Administrative operations that the simulator schedules like faults: random membership changes, splits of shards, and
//! moves of a Redis database to a shard of its own. Many requests are refused, which is fine.
//!
//! Codes such as L3 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use quorate_proto::{ForwardBody, Manage, Service, Unsplittable};
use quorate_request::DATABASES_SLOT;
use quorate_storage::StoreId;
use quorate_store::Target;

use super::Faults;
use crate::cluster::{Asker, Cluster, Event};
use crate::operators::Operators;
use crate::oracle::Ranges;
use crate::plan::Fault;

/// No more splits are requested above this number of shards.
const SHARDS_MAX: usize = 16;
/// The number of client requests in the burst that accompanies a split.
const BURST_REQUESTS: usize = 48;

impl Faults {
    /// Sends a random membership change, abort or leadership transfer through a random node.
    pub(super) fn change_members(&mut self, cluster: &mut Cluster, operators: &mut Operators) {
        let shard = self.any_shard(cluster);
        let node = self.any_node(cluster);
        let held = cluster.holders(shard);
        let (mut add, mut remove) = (Vec::new(), Vec::new());
        // Each store changes with probability `1 / part`, so rarely do all change at once.
        let part = *self.rng.pick(&[2, 3, 3, 4, 6]);
        for member in cluster.members() {
            let store = cluster.nodes[member].identity.store;
            let is_held = held.contains(&store);
            // Only active stores are added, as `QUORATE REPLICA` checks with the controller first. A store may still be
            // drained or removed while the change is in progress.
            let may_be = is_held || cluster.nodes[member].service == Some(Service::Active);
            if may_be && self.rng.one_in(part) {
                if is_held { &mut remove } else { &mut add }.push(store);
            }
        }
        if cluster.sim.plan.uses(Fault::Damage) {
            // Keep the number of replicas, because one damaged replica out of two is not a minority.
            let stores = cluster.stores(Service::Active).into_iter();
            let free: Vec<StoreId> = stores.filter(|store| !held.contains(store)).collect();
            let count = add.len().min(remove.len());
            add.truncate(count);
            remove.truncate(count);
            if count == 0 && !free.is_empty() && !held.is_empty() {
                add.push(*self.rng.pick(&free));
                remove.push(*self.rng.pick(&held));
            }
        }
        let to = StoreId(self.rng.range(1, cluster.nodes.len() as u64));
        let change = match self.rng.below(8) {
            0 => Manage::Abort,
            1 => Manage::Transfer { to },
            _ => Manage::Change { add, remove },
        };
        operators.shards.ask(cluster, node, shard, change);
        self.lose_log_of_next_replica(cluster);
    }

    /// Sends a burst of requests to the slots that a split gives away, so that writes follow the split in the log.
    pub(super) fn burst_on_slots(&mut self, cluster: &mut Cluster, given: Range<u16>) {
        let is_given = |key: &usize| self.slots[*key].is_some_and(|slot| given.contains(&slot));
        // Prefer a key group (the workload's keys with one hash tag): few splits move one, and few of its requests are
        // transactions with WATCH.
        let keys: Vec<usize> = match self.groups.iter().copied().find(is_given) {
            Some(group) => vec![group],
            None => (0..self.keys).filter(is_given).collect(),
        };
        let sim = &mut cluster.sim;
        if keys.is_empty() {
            return;
        }
        let commit_us = 2 * sim.plan.net.delay_us_max + sim.plan.disk.sync_us_max;
        for client in (0..self.clients).cycle().take(BURST_REQUESTS) {
            let hot = *self.rng.pick(&keys);
            sim.after(
                self.rng.below(commit_us),
                Event::Ask(Asker::Burst { client, hot, left: 0 }),
            );
        }
    }

    /// Requests that one of the clients' databases move to a dedicated shard, and keeps their shard busy meanwhile.
    pub(super) fn move_database(&mut self, cluster: &mut Cluster, operators: &mut Operators) {
        let (node, database) = (
            self.any_node(cluster),
            Unsplittable::Database(self.rng.range(1, 3) as u8),
        );
        let body = ForwardBody::Manage(Manage::SplitAt(database.address()));
        operators
            .shards
            .send(cluster, node, Target::Slot(DATABASES_SLOT), body, None);
        let groups = Vec::from_iter(
            self.groups
                .iter()
                .copied()
                .filter(|key| self.slots[*key] == Some(DATABASES_SLOT)),
        );
        for client in (0..self.clients).cycle().take(BURST_REQUESTS) {
            let (hot, after_us) = (
                *self.rng.pick(&groups),
                self.rng.below(4 * cluster.sim.plan.store.tick_us),
            );
            cluster
                .sim
                .after(after_us, Event::Ask(Asker::Burst { client, hot, left: 0 }));
        }
        if cluster.sim.plan.uses(Fault::PowerLoss) && self.rng.one_in(3) {
            self.triggers.await_new_log(&mut self.rng);
        }
    }

    /// Requests a split of a random shard through a random node. Some of the requests are invalid.
    pub(super) fn split(&mut self, cluster: &mut Cluster, operators: &mut Operators, ranges: &Ranges) {
        let nth = self.rng.range(1, cluster.shards().len() as u64 - 1);
        let shard = cluster.shards()[nth as usize];
        let node = self.any_node(cluster);
        if cluster.shards().len() > SHARDS_MAX {
            return;
        }
        // A shard of ordered keys or of one database has no slot to split at.
        if !ranges.of(shard).has_hash_slots() {
            operators.shards.ask(
                cluster,
                node,
                shard,
                Manage::Split {
                    slot: None,
                    ids: None,
                },
            );
            return;
        }
        let Range { start, end } = ranges.of(shard).slots();
        let any = self.rng.range(u64::from(start), u64::from(end)) as u16;
        // Prefer to split next to a key that is in use.
        let keys = self.slots.iter().flatten().copied();
        let keys: Vec<u16> = keys.filter(|slot| (start..end).contains(slot)).collect();
        let slot = if keys.is_empty() || self.rng.one_in(4) {
            any
        } else {
            self.rng.pick(&keys) + self.rng.below(2) as u16
        };
        let replicas = cluster.holders(shard).len() as u64 + u64::from(self.rng.one_in(20));
        // Half of the time, the leader must allocate the ids, and perhaps choose the slot too. With merges it always
        // must: the operator's own ids are above the controller's, and a shard with such an id could not be merged.
        let split = match self
            .rng
            .below(if cluster.sim.plan.uses(Fault::Merge) { 2 } else { 4 })
        {
            0 => Manage::Split {
                slot: Some(slot),
                ids: None,
            },
            1 => Manage::Split {
                slot: None,
                ids: None,
            },
            _ => operators.shards.split(slot, replicas),
        };
        operators.shards.ask(cluster, node, shard, split);
        self.burst_on_slots(cluster, slot..end);
        // No command may fail in a run that tests only overload, so it gets none of the faults below.
        if cluster.sim.plan.is_only_overloaded() {
            return;
        }
        if cluster.sim.plan.uses(Fault::PowerLoss) && self.rng.one_in(2) {
            self.triggers.await_new_log(&mut self.rng);
        }
        self.lose_log_of_next_replica(cluster);
        // A leader with a stalled disk applies the split last, when the new shard may be far ahead elsewhere (L3, R2).
        if let Some(leader) = cluster.leader_of(shard).filter(|_| self.rng.one_in(2)) {
            let timeout_us = cluster.sim.plan.store.election_timeout_us();
            let until_us = cluster.sim.now_us + self.rng.range(timeout_us / 2, timeout_us * 4);
            let disks = &mut cluster.nodes[leader].disks;
            disks.stalled_until_us = until_us.max(disks.stalled_until_us);
        }
    }
}
