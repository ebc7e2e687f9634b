//! Spreads routing information between stores, without involving the controller.
//!
//! Each leader reports its shard to the stores that do not hold it, immediately after a change and also periodically. A
//! replica that has not heard from a leader for a few election timeouts asks other stores, which answer with what they
//! know.
//!
//! The same reports tell a replica that it was removed (M4). Replica ids are never reused (M3), so any store may report
//! that. But a report that is older than the replica's own configuration is ignored: after a forced recovery, it may
//! come from the lost majority.
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

use quorate_proto::{Membership, PeerMessage, ShardInfo, replaces};
use quorate_storage::{ShardId, StoreId};

use crate::host::Host;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Ticks between two reports of a leader.
const TELL_TICKS: u64 = 20;
/// Ticks between two questions of a replica that hears no leader.
const ASK_TICKS: u64 = 10;
/// Election timeouts without a leader after which a replica starts to ask.
const SILENT_TIMEOUTS: u64 = 3;

/// Asks other stores what they know of a replica's shard.
pub(crate) fn ask_about_shard(host: &mut Host, replica: &Replica) {
    let (shard, mut stores) = (replica.descriptor().shard, replica.stores_to_ask());
    // A replica without state knows no member. If its shard has been merged, no leader will ever contact it (F3).
    if stores.is_empty() && !replica.is_initialized() {
        stores.extend(host.peers.all_up());
    }
    for store in stores {
        host.send((store, PeerMessage::ShardQuery { shard }));
    }
}

impl Shards {
    /// Sends a store what is known of a shard, from the replica here or the tombstone of one (M4).
    pub(crate) fn tell(&self, host: &mut Host, to: StoreId, shard: ShardId) {
        let here = self.get(shard).and_then(|replica| replica.info());
        let left = || self.tombstone(shard).map(|left| left.info.clone());
        let Some(info) = here.or_else(left) else { return };
        // A replica of a merged shard ends only when it learns what replaces it (F3).
        let successor = self
            .shard_with(info.span.start())
            .filter(|other| *other != shard && !info.span.is_empty());
        let own = successor.and_then(|other| self.get(other)?.info());
        let successor = own.or_else(|| self.reported(successor?).cloned());
        let successor = successor.filter(|new| replaces((new.shard, &new.span), (shard, &info.span)));
        for info in successor.into_iter().chain([info]) {
            host.send((to, PeerMessage::ShardInfo(info)));
        }
    }

    /// Reports a shard to the stores without a replica, if it is led here. So is the child of a split that campaigns here,
    /// because its first election may take long.
    pub(crate) fn tell_non_members(&self, host: &mut Host, replica_index: usize) {
        let replica = &self[replica_index];
        let is_led = replica.serves() || replica.reconfiguration.is_campaigning();
        let Some(info) = replica.info().filter(|_| is_led) else {
            return;
        };
        let is_member = |store: StoreId| info.membership.members.iter().any(|(_, on)| *on == store);
        let others: Vec<StoreId> = host.peers.all_up().filter(|store| !is_member(*store)).collect();
        for store in others {
            host.send((store, PeerMessage::ShardInfo(info.clone())));
        }
    }

    /// Reports all shards that are led here to a store that has just connected, if it does not hold them.
    pub(crate) fn tell_new_peer(&self, host: &mut Host, store: StoreId) {
        for replica in self.iter() {
            if replica.serves() && replica.descriptor().replica_on(store).is_none() {
                self.tell(host, store, replica.descriptor().shard);
            }
        }
    }

    /// Repeats a leader's report if it has become due within the last `ticks` ticks.
    pub(crate) fn repeat_report(&self, host: &mut Host, replica_index: usize, ticks: u64) {
        if (host.ticks() + replica_index as u64) % TELL_TICKS < ticks {
            self.tell_non_members(host, replica_index);
        }
    }

    /// Repeats a leader's report, or asks for one, when that is due.
    pub(crate) fn map_tick(&self, host: &mut Host, times: Times, replica_index: usize) {
        let due = host.ticks() + replica_index as u64;
        self.repeat_report(host, replica_index, 1);
        let replica = &self[replica_index];
        if !due.is_multiple_of(ASK_TICKS) || replica.is_leader() {
            return;
        }
        let heard = replica.lease.heard_at_us().unwrap_or(host.process.started_us());
        let silent_us = host.options.election_timeout_us() * SILENT_TIMEOUTS;
        if times.mono_us >= heard.max(host.process.started_us()).saturating_add(silent_us) {
            ask_about_shard(host, replica);
        }
    }

    /// Handles another store's report about a shard. Returns whether waiting requests for the shard should be retried.
    pub(crate) fn take_shard_info(&mut self, host: &mut Host, from: StoreId, info: ShardInfo) -> bool {
        let shard = info.shard;
        let Some(replica_index) = self.find(shard) else {
            let has_leader = info.leader.is_some();
            let is_news = self.take_report(info);
            if is_news {
                host.routes_changed();
            }
            return is_news && has_leader;
        };
        if info.has_ended() {
            // An empty replica has no span by which it could tell what replaces it.
            if !self[replica_index].is_initialized() {
                host.actions.remove_replica(shard, info.clone());
            }
            self.take_report(info);
            return false;
        }
        let replica = &mut self[replica_index];
        let Membership { members, wanted, .. } = &info.membership;
        replica.note_addresses(members.iter().chain(wanted).copied());
        let own = replica.descriptor().epoch;
        if info.epoch.conf_ver > own.conf_ver {
            replica.note_membership(info.epoch.conf_ver, info.membership.clone());
        }
        // An older report may come from members that a forced recovery has left behind.
        let is_current = info.epoch.conf_ver >= own.conf_ver;
        if info.membership.has_removed(replica.descriptor().replica) && is_current {
            host.actions.remove_replica(shard, info);
            return false;
        }
        if let Some((theirs, _)) = members.iter().find(|(_, on)| *on == from)
            && replica.descriptor().membership.has_removed(*theirs)
        {
            // The sender's replica was removed and does not know it yet.
            self.tell(host, from, shard);
            return false;
        }
        // The report is newer if the replica here has not applied a split, or has no state yet.
        let is_news = info.epoch.version > own.version && self.take_report(info);
        if is_news {
            host.routes_changed();
        }
        is_news
    }

    /// Reports an applied membership change to the stores that it concerns.
    pub(crate) fn membership_changed(&self, host: &mut Host, replica_index: usize) {
        host.routes_changed();
        self.tell_non_members(host, replica_index);
        let replica = &self[replica_index];
        let is_removed = replica
            .descriptor()
            .membership
            .has_removed(replica.descriptor().replica);
        if let Some(info) = replica.info().filter(|_| is_removed) {
            host.actions.remove_replica(replica.descriptor().shard, info);
        }
    }
}
