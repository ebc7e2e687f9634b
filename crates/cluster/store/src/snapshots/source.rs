//! Chooses the sender of a snapshot: an up-to-date follower if there is one, and otherwise the leader.
//!
//! Sending a shard costs disk reads, bandwidth and time on the thread that drives Raft, and the leader is the busiest
//! replica. So it delegates the snapshot to a follower, and the receiver answers the leader as if the leader had sent
//! it. This is safe because everything that the follower has applied is committed. The snapshot also covers at least
//! what the leader had applied when it asked, so the leader's log continues where the snapshot ends.
//!
//! The follower reports its progress. If it refuses, falls silent or disconnects, the leader sends the snapshot itself,
//! from the start.
//!
//! A store that was away may need snapshots of thousands of shards. They take turns, since each one under way keeps
//! memtables and chunks in its sender's memory, and entries in its leader's log.

use std::cmp::Reverse;
use std::collections::VecDeque;

use quorate_proto::{PeerMessage, SnapshotReport, SnapshotRequest, SnapshotState};
use quorate_raft::{ProgressState, ReplicaId, Term};
use quorate_storage::{ShardId, StoreId};

use super::receive::STALL_TICKS;
use super::state::{Delegated, Receiver, Requester, Snapshots, Waiting};
use crate::error::StoreError;
use crate::host::Host;
use crate::shards::Shards;

/// The limit on concurrent snapshots to one store is the log's budget divided by this, so that it grows with the node's memory.
const LOG_BYTES_PER_SNAPSHOT: u64 = 64 << 20;
/// Ticks without a report of the follower after which the leader sends the snapshot itself.
const SILENT_TICKS: u64 = 16;
/// Ticks between two reports of a follower that sends a snapshot.
pub(super) const REPORT_TICKS: u64 = 4;
/// Ticks that a follower waits until it has applied enough for the snapshot and is connected to the receiver.
const CATCH_UP_TICKS: u64 = 10;

/// Whether this follower can send a requested snapshot. `to` is the receiver's store.
enum Readiness {
    Ready { replica_index: usize, to: StoreId },
    NotYet,
    Never,
}

impl Snapshots {
    /// Takes the request of a leader's Raft core for a snapshot for `peer`.
    pub(crate) fn send(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        replica_index: usize,
        peer: ReplicaId,
        to: StoreId,
        term: Term,
    ) -> Result<(), StoreError> {
        let key = (shards[replica_index].descriptor().shard, peer);
        // A snapshot that this replica sent as a follower belongs to another term.
        self.sending
            .retain(|of, sending| *of != key || sending.requester.is_none());
        let is_asked = self
            .delegated
            .get(&key)
            .is_some_and(|asked| asked.request.term == term);
        if is_asked || self.sending.contains_key(&key) {
            return Ok(());
        }
        self.delegated.remove(&key);
        self.queued.entry(to).or_default().push_back((key, term));
        self.begin_queued(host, shards)
    }

    /// Begins the snapshots whose turn has come, and which are still needed.
    pub(super) fn begin_queued(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        let at_once = (host.options.log_retention_store_bytes / LOG_BYTES_PER_SNAPSHOT).clamp(2, 8) as usize;
        for store in Vec::from_iter(self.queued.keys().copied()) {
            while self.under_way_to(store) < at_once
                && let Some((key, term)) = self.queued.get_mut(&store).and_then(VecDeque::pop_front)
            {
                let has_begun = self.sending.contains_key(&key) || self.delegated.contains_key(&key);
                if !has_begun && let Some((replica_index, to)) = needed(shards, key, term) {
                    self.send_or_delegate(host, shards, replica_index, (key.1, to), term)?;
                }
            }
        }
        self.queued.retain(|_, queue| !queue.is_empty());
        Ok(())
    }

    /// The number of snapshots of leaders here of which a store lacks chunks.
    fn under_way_to(&self, store: StoreId) -> usize {
        let own = self.sending.values().filter(|own| own.requester.is_none());
        let own = own.filter(|own| own.to == store && !own.chunks.is_done());
        let asked = self.delegated.values();
        let asked = asked.filter(|asked| asked.to == store && !asked.is_delivered);
        own.count() + asked.count()
    }

    fn send_or_delegate(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        replica_index: usize,
        (peer, to): (ReplicaId, StoreId),
        term: Term,
    ) -> Result<(), StoreError> {
        let shard = shards[replica_index].descriptor().shard;
        let Some((follower, store)) = self.sender_among_followers(host, shards, replica_index, peer) else {
            return self.begin_sending(host, shards, replica_index, (peer, to), term, None);
        };
        self.last_id = self.last_id.wrapping_add(1);
        host.counters.snapshots_asked += 1;
        let replica = &shards[replica_index];
        let request = SnapshotRequest {
            shard,
            from: replica.descriptor().replica,
            to: follower,
            target: peer,
            id: self.last_id,
            term,
            index: replica.raft.log().snapshot_meta().index,
        };
        let asked = Delegated {
            store,
            to,
            request,
            heard_at: host.ticks(),
            is_delivered: false,
        };
        self.delegated.insert((shard, peer), asked);
        host.send((store, PeerMessage::SnapshotRequest(request)));
        Ok(())
    }

    /// Chooses the follower to delegate to: one that is up to date and on a healthy store, preferring the store with
    /// the fewest delegated snapshots.
    fn sender_among_followers(
        &self,
        host: &Host,
        shards: &Shards,
        replica_index: usize,
        peer: ReplicaId,
    ) -> Option<(ReplicaId, StoreId)> {
        let replica = &shards[replica_index];
        let members = replica.descriptor().membership.members.iter().copied();
        let able = members.filter_map(|(id, store)| {
            let progress = replica.raft.progress(id)?;
            let is_able = id != peer
                && store != host.id()
                && progress.state == ProgressState::Replicate
                && progress.recent_active
                && host.peers.is_up(store)
                && !host.health.is_peer_unhealthy(store);
            let busy = self
                .delegated
                .values()
                .filter(|asked| asked.store == store)
                .count();
            is_able.then_some((busy, Reverse(progress.matched), id, store))
        });
        able.min().map(|(_, _, id, store)| (id, store))
    }

    /// Handles a follower's progress report on a delegated snapshot.
    pub(crate) fn report(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        from: StoreId,
        report: SnapshotReport,
    ) -> Result<(), StoreError> {
        let key = (report.shard, report.target);
        let ticks = host.ticks();
        let asked = self.delegated.get_mut(&key).filter(|asked| {
            asked.store == from && asked.request.id == report.id && asked.request.to == report.from
        });
        let Some(asked) = asked else {
            return Ok(());
        };
        asked.heard_at = ticks;
        match report.state {
            SnapshotState::Sending => Ok(()),
            SnapshotState::Delivered => {
                asked.is_delivered = true;
                self.begin_queued(host, shards)
            }
            SnapshotState::Refused => self.send_from_here(host, shards, key),
        }
    }

    /// Sends a snapshot from the leader, after a follower has failed to. Does nothing if it is no longer needed.
    fn send_from_here(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        key: (ShardId, ReplicaId),
    ) -> Result<(), StoreError> {
        let Some(asked) = self.delegated.remove(&key) else {
            return Ok(());
        };
        match needed(shards, key, asked.request.term) {
            Some((replica_index, to)) => {
                self.begin_sending(host, shards, replica_index, (key.1, to), asked.request.term, None)
            }
            None => Ok(()),
        }
    }

    /// Ends delegated snapshots that were installed, and takes over those whose sender has fallen silent.
    pub(super) fn delegated_tick(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        let (mut arrived, mut lost, mut over) = (Vec::new(), Vec::new(), Vec::new());
        for (key, asked) in &self.delegated {
            let leader = shards
                .find(key.0)
                .map(|replica_index| &shards[replica_index])
                .filter(|replica| replica.is_leader() && replica.raft.term() == asked.request.term);
            let Some(progress) = leader.and_then(|leader| leader.raft.progress(key.1)) else {
                over.push(*key);
                continue;
            };
            let is_silent = if asked.is_delivered {
                host.ticks() >= asked.heard_at + STALL_TICKS
            } else {
                host.ticks() >= asked.heard_at + SILENT_TICKS || !host.peers.is_up(asked.store)
            };
            if progress.matched >= asked.request.index {
                arrived.push(*key);
            } else if is_silent {
                lost.push(*key);
            }
        }
        for key in over {
            self.delegated.remove(&key);
        }
        for key in arrived {
            self.delegated.remove(&key);
            host.counters.snapshots_sent += 1;
            self.hold_log(key.0, key.1);
            if let Some(replica_index) = shards.find(key.0) {
                shards[replica_index].raft.report_snapshot(key.1, true);
                shards[replica_index].mark_dirty(host);
            }
        }
        for key in lost {
            self.send_from_here(host, shards, key)?;
        }
        Ok(())
    }

    /// Takes a leader's request to send a snapshot to another follower.
    pub(crate) fn request(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        from: StoreId,
        request: SnapshotRequest,
    ) -> Result<(), StoreError> {
        let key = (request.shard, request.target);
        let requester = Requester { store: from, request };
        if self
            .sending
            .get(&key)
            .is_some_and(|sending| sending.requester == Some(requester))
        {
            return Ok(()); // the message came twice
        }
        let waiting = Waiting {
            requester,
            since: host.ticks(),
        };
        self.waiting.insert(key, waiting);
        shards.end_deferral(host, request.shard);
        self.send_if_ready(host, shards, key)
    }

    /// Whether a requested snapshot waits for the replica of this shard.
    #[inline]
    pub(crate) fn awaits(&self, shard: ShardId) -> bool {
        self.waiting.keys().any(|(of, _)| *of == shard)
    }

    /// Called when a replica has applied entries.
    #[inline]
    pub(crate) fn applied(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        if self.awaits(shard) {
            self.waiting_tick(host, shards)?;
        }
        Ok(())
    }

    /// Begins requested snapshots once enough is applied, and refuses those that have waited too long.
    pub(super) fn waiting_tick(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        let waiting: Vec<_> = self.waiting.keys().copied().collect();
        for key in waiting {
            self.send_if_ready(host, shards, key)?;
        }
        Ok(())
    }

    fn send_if_ready(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        key: (ShardId, ReplicaId),
    ) -> Result<(), StoreError> {
        let Some(waiting) = self.waiting.get(&key) else {
            return Ok(());
        };
        let requester = waiting.requester;
        match readiness(host, shards, requester) {
            Readiness::NotYet if host.ticks() < waiting.since + CATCH_UP_TICKS => Ok(()),
            Readiness::NotYet | Readiness::Never => {
                self.waiting.remove(&key);
                report(host, requester, SnapshotState::Refused);
                Ok(())
            }
            Readiness::Ready { replica_index, to } => {
                self.waiting.remove(&key);
                self.sending.remove(&key);
                report(host, requester, SnapshotState::Sending);
                let term = requester.request.term;
                self.begin_sending(host, shards, replica_index, (key.1, to), term, Some(requester))
            }
        }
    }
}

/// The index in `shards` of the leader of `term`, and the store of the receiver, if that leader is here and waits for the
/// snapshot.
fn needed(shards: &Shards, (shard, peer): Receiver, term: Term) -> Option<(usize, StoreId)> {
    let replica_index = shards.find(shard)?;
    let replica = &shards[replica_index];
    let leads = replica.is_leader() && replica.raft.term() == term;
    let waits = replica.raft.progress(peer)?.state == ProgressState::Snapshot;
    (leads && waits).then_some((replica_index, replica.address_of(peer)?))
}

fn readiness(host: &Host, shards: &Shards, requester: Requester) -> Readiness {
    let request = requester.request;
    let Some(replica_index) = shards.find(request.shard) else {
        return Readiness::Never;
    };
    let replica = &shards[replica_index];
    let is_sound = replica.takes_part()
        && !replica.is_being_rebuilt()
        && replica.is_initialized()
        && !replica.is_installing()
        && !host.is_stopping()
        && !host.health.is_unhealthy();
    if replica.descriptor().replica != request.to || !is_sound || !follows(shards, requester) {
        return Readiness::Never;
    }
    if replica.raft.log().snapshot_meta().index < request.index {
        return Readiness::NotYet;
    }
    // Only members get snapshots. At this index the receiver is a member, unless it has been removed since.
    match replica.descriptor().store_of(request.target) {
        Some(to) if host.peers.is_up(to) => Readiness::Ready { replica_index, to },
        // The receiver may have connected to the leader first.
        Some(_) => Readiness::NotYet,
        None => Readiness::Never,
    }
}

/// Whether this replica still follows the leader that made the request.
pub(super) fn follows(shards: &Shards, requester: Requester) -> bool {
    let request = requester.request;
    shards.get(request.shard).is_some_and(|replica| {
        replica.raft.term() == request.term
            && replica.raft.leader() == Some(request.from)
            && replica.address_of(request.from) == Some(requester.store)
    })
}

pub(super) fn report(host: &mut Host, requester: Requester, state: SnapshotState) {
    let request = requester.request;
    let report = SnapshotReport {
        shard: request.shard,
        from: request.to,
        to: request.from,
        target: request.target,
        id: request.id,
        state,
    };
    host.send((requester.store, PeerMessage::SnapshotReport(report)));
}
